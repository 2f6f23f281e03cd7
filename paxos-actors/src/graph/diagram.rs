//! Describes the actors and the configuration of a node as text.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use paxos_core::internal::{HostedRoles, format_duration, is_forming};
use paxos_core::{Membership, NodeId};
use paxos_net::internal::Codec;

use crate::config::cluster_file::ClusterFile;

/// Draws the actors that a node runs, and lists the configuration that it uses.
pub fn draw(
    cluster: &ClusterFile,
    me: NodeId,
    hosted: HostedRoles,
    folder: &Path,
    membership: &Membership,
) -> String {
    let ClusterFile { election, gateway, .. } = cluster;
    let quorums = &membership.quorums;
    let all: Vec<_> = quorums.acceptors().collect();
    let codec = match cluster.codec {
        Codec::Binary => "binary (postcard)",
        Codec::Json => "json",
    };
    let mut text = String::from(match hosted {
        HostedRoles { learns: false, .. } => WITNESS,
        HostedRoles { leads: false, .. } => READ_REPLICA,
        HostedRoles { accepts: false, .. } => LEARNER,
        _ => ALL,
    });
    let mut line = |name: &str, value: String| {
        writeln!(text, "  {name:<12}{value}").expect("writing to a string cannot fail");
    };
    line("node", format!("{} of cluster {}", me.0, cluster.cluster));
    let hosted: Vec<_> = hosted.roles().map(|kind| kind.to_string()).collect();
    line("hosts", hosted.join(", "));
    // An empty node begins with the founder as the only voter, whatever the cluster has become.
    let knows_members = !is_forming(membership);
    for (node, address) in &cluster.nodes {
        let this = if *node == me { " (this node)" } else { "" };
        let member = membership.members.get(node).filter(|_| knows_members);
        let role = member.map(|member| format!(", {}", member.role)).unwrap_or_default();
        line("member", format!("{} at {address}{role}{this}", node.0));
    }
    let weights = format!(
        "weight {} in phase 1 and {} in phase 2, of {} in total",
        quorums.phase1(),
        quorums.phase2(),
        quorums.weight(&all)
    );
    line("quorums", if knows_members { weights } else { "not known yet: see `status`".to_owned() });
    line("window", format!("{} slots", membership.alpha));
    line("election", election.to_string());
    line("leases", leases(membership));
    line(
        "batching",
        format!("{} in flight, up to {} bytes", gateway.batches_in_flight, gateway.batch_bytes),
    );
    line(
        "snapshots",
        format!(
            "one every {} bytes of values, {} kept; log files of {} bytes",
            cluster.snapshots.every_bytes, cluster.snapshots.keep, cluster.log.segment_bytes
        ),
    );
    line(
        "sessions",
        format!(
            "at most {}, each removed after {} without use",
            membership.sessions.max,
            format_duration(membership.sessions.idle)
        ),
    );
    line("codec", codec.to_owned());
    line("folder", folder.display().to_string());
    text
}

/// The lease with which the cluster was created, and what leases rely on.
fn leases(membership: &Membership) -> String {
    let initial = match membership.lease {
        Duration::ZERO => "none".to_owned(),
        length => format_duration(length),
    };
    let drift = membership.drift_ppm as f64 / 10_000.0;
    format!("initially {initial} (see `lease show`), safe while clocks drift by up to {drift} %")
}

const ALL: &str = "\
clients -> gateway -> proposer -> links -> acceptor -> log -> learner -> apply -> gateway -> clients
             |           ^          |
             +- relay    +--- election <- heartbeats
";

const LEARNER: &str = "\
clients -> gateway -> proposer -> links -> learner -> apply -> gateway -> clients
             |           ^          |         |
             +- relay    |          |         +- log
                         +--- election <- heartbeats
";

const READ_REPLICA: &str = "\
clients -> gateway -> relay to the leader; links -> learner -> apply -> gateway -> clients
                                             |         |
          election (never campaigns) <- heartbeats     +- log
";

const WITNESS: &str = "\
clients -> gateway -> relay to the leader; links -> acceptor -> log -> links
                                             |
          election (never campaigns) <- heartbeats
";

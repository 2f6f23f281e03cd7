//! `members list`: shows the newest membership.

use std::time::Duration;

use paxos_core::{Member, MemberRole, NodeId, Slot};
use paxos_net::Client;
use paxos_net::internal::MembersReport;
use serde::Serialize;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::subcommands::quorums::tolerance;
use crate::subcommands::time_limit::within;

/// Minimum time to wait for the present lease, before that of a single node is shown.
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
struct Listed {
    from: u64,
    in_force: bool,
    settled: bool,
    phase1: u64,
    phase2: u64,
    members: Vec<ListedMember>,
    /// Current length of a leader lease in milliseconds; 0 if there are no leases.
    lease_ms: u64,
    /// Whether a quorum confirmed that this is the newest membership.
    confirmed: bool,
}

#[derive(Debug, Serialize)]
struct ListedMember {
    node: u64,
    role: MemberRole,
    addr: String,
    votes: u64,
}

/// Shows the newest membership. Without a quorum, it shows that of one node, and fails.
pub(super) fn run(common: &Common, output: &Output) -> anyhow::Result<Exit> {
    let (listed, quorums, knows_lease) = common.with_client(async |client| {
        let confirm = async {
            let index = client.read_index().await?;
            client.members_at(index).await
        };
        let (confirmed, lease) =
            tokio::join!(confirm, within(client, LEASE_TIMEOUT, client.lease()));
        let (report, confirmed) = match confirmed {
            Ok(report) => (report, true),
            Err(_) => (client.members().await?, false),
        };
        let lease = match lease {
            Some(Ok(lease)) => Some(lease.length),
            _ => unconfirmed_lease(client).await,
        };
        let listed = Listed::of(&report, lease.unwrap_or(report.membership.lease), confirmed);
        Ok((listed, report.membership.quorums, lease.is_some()))
    })?;
    output.result(listed.table(), &listed)?;
    for line in tolerance(&quorums) {
        output.message(line);
    }
    if !listed.confirmed {
        let text = "no quorum has confirmed this list: a newer membership may be in effect";
        return Err(Fault::new(Exit::NoQuorum, text).into());
    }
    if !knows_lease {
        output.message("warning: the lease is the initial one: a witness knows no other");
    }
    Ok(Exit::Done)
}

/// The lease of the node that has applied the most slots.
async fn unconfirmed_lease(client: &Client) -> Option<Duration> {
    let networks = client.statuses().await.into_values().flatten().map(|status| status.network);
    networks.max_by_key(|network| network.lease_next)?.lease
}

impl Listed {
    fn of(report: &MembersReport, lease: Duration, confirmed: bool) -> Self {
        let quorums = &report.membership.quorums;
        let member = |(node, member): (&NodeId, &Member)| ListedMember {
            node: node.0,
            role: member.role,
            addr: member.address.clone(),
            votes: quorums.weight([node]),
        };
        Listed {
            from: report.from.0,
            // A witness applies no slots.
            in_force: report.next >= report.from || (report.settled && report.from > Slot::FIRST),
            settled: report.settled,
            phase1: quorums.phase1(),
            phase2: quorums.phase2(),
            members: report.membership.members.iter().map(member).collect(),
            lease_ms: lease.as_millis() as u64,
            confirmed,
        }
    }

    fn table(&self) -> String {
        let state = match (self.in_force, self.settled) {
            (false, _) => "not in effect yet",
            (true, false) => "in effect; removed nodes are still needed",
            (true, true) => "in effect",
        };
        let leases = match self.lease_ms {
            0 => "no leader leases".to_owned(),
            ms => format!("leader leases of {ms}ms"),
        };
        let width = self.members.iter().map(|member| member.addr.len()).max().unwrap_or(0).max(7);
        let role_width = self.members.iter().map(|member| member.role.name().len()).max();
        let role_width = role_width.unwrap_or(0).max(7);
        let mut text = format!(
            "from slot {}: {state}; votes needed: {} to elect, {} to accept; {leases}\n",
            self.from, self.phase1, self.phase2
        );
        text.push_str(&format!("node  {:width$}  {:role_width$}  votes", "address", "role"));
        for ListedMember { node, role, addr, votes } in &self.members {
            text.push_str(&format!("\n{node:>4}  {addr:width$}  {role:role_width$}  {votes:>5}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use paxos_core::Membership;

    fn report(settled: bool) -> MembersReport {
        let voters = (1..=3).map(|id| (NodeId(id), format!("h{id}:7400")));
        let membership = Membership::of_voters(voters).unwrap();
        let genesis = membership.clone();
        MembersReport { genesis, from: Slot(7), membership, settled, next: Slot(9) }
    }

    #[test]
    fn json_has_the_documented_fields() {
        let text =
            crate::cli::output::json(&Listed::of(&report(true), Membership::LEASE, true)).unwrap();
        let start = concat!(
            r#"{"v":1,"from":7,"in_force":true,"settled":true,"phase1":2,"phase2":2,"#,
            r#""members":[{"node":1,"role":"voter","addr":"h1:7400","votes":1},"#
        );
        assert!(text.starts_with(start), "{text}");
    }

    #[test]
    fn table_shows_whether_removed_nodes_are_still_needed() {
        let table = |settled| Listed::of(&report(settled), Membership::LEASE, true).table();
        assert!(table(false).starts_with("from slot 7: in effect; removed nodes are still needed"));
        assert!(table(true).starts_with("from slot 7: in effect; votes needed: 2 to elect"));
        assert!(table(true).ends_with("   3  h3:7400  voter        1"), "{}", table(true));
    }
}

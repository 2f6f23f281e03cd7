//! What a running node with a list of peers does for its formation: the promotion of the first
//! hosts, its generated cluster file, and the search for members that have moved.
//!
//! The certificate identifies a member, not the address. While a link is down, a node asks every
//! listed address for its certificate. So hosts find each other after they have exchanged addresses
//! or volumes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use paxos_core::internal::{Life, MembershipStatus, formed_membership, is_forming};
use paxos_core::{Membership, NodeId, Slot};
use paxos_net::internal::{AddressSource, Discovery, EndpointCertificate, PeerAnswer};
use paxos_net::{Client, ClientConfig};
use tokio::time::sleep;

use super::LOG_TARGET;
use super::founder::quorum_options;
use super::host::{ADMIN_NAME, PeerHost, addresses_of};
use crate::config::merged_settings::MergedSettings;
use crate::graph::Graph;
use crate::node::config::NodeConfig;
use crate::runtime::router::Router;

/// The pause between two looks at the members, while the cluster forms.
const FORMING_INTERVAL: Duration = Duration::from_millis(50);

/// The pause between two looks at all other times, and between two searches.
const INTERVAL: Duration = Duration::from_secs(2);

/// A duty that has failed is repeated, so the error is only a reason for the log.
type DutyResult = Result<(), Box<dyn std::error::Error>>;

struct FormationDuties {
    host: Arc<PeerHost>,
    /// The configuration with which the node has started.
    config: NodeConfig,
    settings: MergedSettings,
    router: Weak<Router>,
    /// It closes when this run of the node ends.
    endpoint: EndpointCertificate,
    /// An admin at this node.
    local: Client,
}

/// Performs the duties until this run of the node ends.
pub(crate) fn start_duties(
    host: Arc<PeerHost>,
    config: NodeConfig,
    settings: MergedSettings,
    graph: &Graph,
) {
    let router = &graph.actors.router;
    router.gauges.set_formation(host.details());
    let local = graph.listener.client.with_identity(&format!("admin/{ADMIN_NAME}"));
    let duties = FormationDuties {
        host,
        config,
        settings,
        router: Arc::downgrade(router),
        endpoint: graph.listener.endpoint.certificate(),
        local: local.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS),
    };
    // A search waits for silent addresses, which must not delay the promotion.
    router.spawn_task("formation", async move {
        tokio::join!(biased; duties.follow_members(), duties.search_while_links_are_down());
    });
}

impl FormationDuties {
    async fn follow_members(&self) {
        let mut written = self.config.clone();
        let mut reported = String::new();
        while let Some(known) = self.known_members() {
            let newest = &known.configurations.newest().1;
            let is_closed = self.with_router(|router| Some(router.is_forming())) == Some(true);
            let is_forming = is_closed && is_forming(newest);
            let promoted = if is_forming { self.complete_formation(&known).await } else { Ok(()) };
            self.report(promoted.and(self.update_file(newest, &mut written)), &mut reported);
            sleep(if is_forming { FORMING_INTERVAL } else { INTERVAL }).await;
        }
    }

    async fn search_while_links_are_down(&self) {
        let lacks_link = |router: &Router| {
            Some(router.peers.get()?.links.report().values().any(|link| !link.up))
        };
        let mut reported = String::new();
        while let Some(known) = self.known_members() {
            if self.with_router(lacks_link) == Some(true) {
                let found = self.find_moved_members(&known.configurations.newest().1).await;
                self.report(found, &mut reported);
            }
            sleep(INTERVAL).await;
        }
    }

    /// The leader promotes all learners in one change, once each has the state. It skips the guard,
    /// which would watch their disks for two seconds to protect commands that do not exist yet.
    async fn complete_formation(&self, known: &MembershipStatus) -> DutyResult {
        let (from, forming) = known.configurations.newest();
        let is_ready = self.with_router(|router| {
            router.upkeep.status().leader.filter(|ballot| ballot.node == router.me)?;
            let heartbeats = router.peers.get()?.last_heartbeats();
            let links = router.peers.get()?.links.report();
            let has_state = |node: &NodeId| {
                links.get(node).is_some_and(|link| link.up)
                    && heartbeats.get(node).is_some_and(|last| {
                        Life::of(last.incarnation) == known.configurations.newest_life(*node)
                            && last.next > Slot::FIRST
                            && last.next >= *from
                    })
            };
            Some(forming.replicas().filter(|node| *node != router.me).all(|node| has_state(&node)))
        });
        if is_ready != Some(true) {
            return Ok(());
        }
        let formed = quorum_options(&self.settings).apply(formed_membership(forming)?)?;
        let changed = self.local.force_reconfigure(*from, formed).await;
        changed.map_err(|error| format!("the peers are not promoted yet: {error}"))?;
        tracing::info!(target: LOG_TARGET, "all listed peers vote, so the cluster opens");
        Ok(())
    }

    /// Hosts can exchange their addresses or their volumes, so any entry may lead to any member.
    /// The certificate in each answer proves which one it is.
    async fn find_moved_members(&self, newest: &Membership) -> DutyResult {
        let host = &self.host;
        let others = host.config.peers.addresses().iter().filter(|entry| !host.is_own(entry));
        let discovery = Discovery::new(&host.admin()?, &host.network)?;
        for (address, answer) in discovery.ask_all(others.cloned(), None, |_| None).await {
            if let Ok(PeerAnswer::Member(member)) = answer
                && member.cluster == self.config.cluster.cluster
                && member.node != self.config.node
                && !newest.has_removed(member.node)
            {
                self.with_router(|router| {
                    let links = &router.peers.get()?.links;
                    links.add_address(member.node, AddressSource::ClusterFile, address);
                    Some(())
                });
            }
        }
        Ok(())
    }

    /// `written` is the configuration in the file.
    fn update_file(&self, newest: &Membership, written: &mut NodeConfig) -> DutyResult {
        // A node that has just rejoined knows only the first members, and its file is newer.
        if written.cluster.nodes.keys().any(|known| *known >= newest.next_id) {
            return Ok(());
        }
        let cluster = written.cluster.cluster;
        let nodes = addresses_of(newest);
        let config = self.host.config_of_member(cluster, written.node, nodes, &self.settings);
        if config.cluster != written.cluster {
            self.host.folder.write_cluster_file(&config.cluster)?;
            *written = config;
        }
        Ok(())
    }

    /// `None` once this run of the node has ended.
    fn known_members(&self) -> Option<MembershipStatus> {
        if self.endpoint.is_closed() {
            return None;
        }
        self.with_router(|router| Some(router.peers.get()?.known()))
    }

    fn with_router<T>(&self, read: impl FnOnce(&Router) -> Option<T>) -> Option<T> {
        read(&*self.router.upgrade()?)
    }

    /// Logs a failure, unless it is the one that was `reported` last.
    fn report(&self, result: DutyResult, reported: &mut String) {
        if let Err(why) = result.map_err(|error| error.to_string())
            && why != *reported
            && !self.endpoint.is_closed()
        {
            tracing::info!(target: LOG_TARGET, "{why}");
            *reported = why;
        }
    }
}

//! What a running node with a list of peers does for its formation: the promotions, its generated
//! files, and the search for members that have moved.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use paxos_core::internal::{formed_membership, is_forming, works_without_listed};
use paxos_core::{Life, MemberRole, Membership, MembershipStatus, NodeId, Slot};
use paxos_net::endpoint::EndpointCertificate;
use paxos_net::internal::{Discovery, PeerAnswer};
use paxos_net::wire::PeerList;
use paxos_net::{AddressSource, Client, ClientConfig, Identity};
use tokio::time::{Instant, sleep};

use super::folder::{NodeFolder, PromotionIntent};
use super::plan::{ADMIN_NAME, FormationPlan, quorum_options};
use super::{LOG_TARGET, joining};
use crate::graph::Graph;
use crate::node::config::NodeConfig;
use crate::runtime::router::Router;

/// The pause between two looks at the members, while the cluster forms.
const FORMING_INTERVAL: Duration = Duration::from_millis(50);

/// The same at all other times.
const INTERVAL: Duration = Duration::from_secs(2);

/// The time between two checks whether the certificate needs a renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

/// A duty that has failed is repeated, so the error is only a reason for the log.
type DutyResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

struct FormationDuties {
    plan: FormationPlan,
    folder: NodeFolder,
    /// The configuration in the generated files.
    config: NodeConfig,
    router: Weak<Router>,
    /// An admin at this node.
    local: Client,
    /// `None` once the node has done all for its own promotion.
    intent: Option<PromotionIntent>,
    renew_at: Instant,
    /// The last reason in the log.
    reported: String,
}

/// Performs the duties until this run of the node ends.
pub(crate) fn start_duties(plan: FormationPlan, config: NodeConfig, data: PathBuf, graph: &Graph) {
    let router = &graph.actors.router;
    router.gauges.set_formation(plan.details());
    let folder = NodeFolder { path: config.folder.clone(), data };
    let local = graph.listener.client.with_identity(&format!("admin/{ADMIN_NAME}"));
    let duties = FormationDuties {
        intent: folder.intent().filter(|intent| intent.cluster == config.cluster.cluster),
        plan,
        folder,
        config,
        router: Arc::downgrade(router),
        local: local.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS),
        renew_at: Instant::now() + RENEWAL_INTERVAL,
        reported: String::new(),
    };
    router.spawn_task("formation", duties.run(graph.listener.endpoint.certificate()));
}

impl FormationDuties {
    async fn run(mut self, endpoint: EndpointCertificate) {
        while !endpoint.is_closed()
            && let Some(known) = self.with_router(|router| Some(router.peers.get()?.known()))
        {
            let newest = &known.configurations.newest().1;
            let is_closed = self.with_router(|router| Some(router.is_forming())) == Some(true);
            let is_forming = is_closed && is_forming(newest);
            let promoted = if is_forming {
                self.complete_formation(&known).await
            } else {
                self.promote_self().await
            };
            let found = self.find_moved_members(newest).await;
            let written = self.update_files(newest);
            if let Err(why) = promoted.and(found).and(written)
                && !endpoint.is_closed()
            {
                self.report(why.to_string());
            }
            sleep(if is_forming { FORMING_INTERVAL } else { INTERVAL }).await;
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
        let formed = quorum_options(&self.plan.settings).apply(formed_membership(forming)?)?;
        let changed = self.local.force_reconfigure(*from, formed).await;
        changed.map_err(|error| format!("the peers are not promoted yet: {error}"))?;
        tracing::info!(target: LOG_TARGET, "all listed peers vote, so the cluster opens");
        Ok(())
    }

    async fn promote_self(&mut self) -> DutyResult {
        let Some(intent) = self.intent else { return Ok(()) };
        if !self.plan.config.peers.contains(self.config.address()?) {
            return Err("this node stays a learner until PAXOS_PEERS lists it".into());
        }
        // Nodes relay no calls of an admin, so this one needs the network.
        let config = self.config.cluster.client(self.plan.admin()?);
        let admin = Client::new_on(config, &self.config.network)?;
        let admin = admin.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        let promoted = self.request_promotion(&admin, intent).await;
        admin.close().await;
        promoted.map_err(|why| format!("this node is no voter yet: {why}"))?;
        self.folder.remove_intent()?;
        self.intent = None;
        Ok(())
    }

    /// After `Ok`, the intent is fulfilled or void.
    async fn request_promotion(&mut self, admin: &Client, intent: PromotionIntent) -> DutyResult {
        let me = self.config.node;
        let next = admin.read_index().await?;
        let known = admin.members_at(next).await?;
        if known.membership.members.get(&me).is_none_or(|member| member.role != MemberRole::Learner)
        {
            return Ok(());
        }
        if intent.requested.is_some_and(|base| base != known.from) {
            tracing::warn!(
                target: LOG_TARGET,
                "the members have changed since this node asked for its promotion, so it stays a \
                 learner. Unless it was demoted, run `members promote {}`",
                me.0
            );
            return Ok(());
        }
        let applied = self.with_router(|router| Some(router.upkeep.status().replica?.next));
        if applied.is_none_or(|applied| {
            applied < known.from || applied.plus(known.membership.alpha) < next
        }) {
            return Err("it has yet to catch up".into());
        }
        let promoted = known.membership.with_role(me, MemberRole::Voter)?;
        check_lists(admin, &promoted).await?;
        self.store_intent(PromotionIntent { requested: Some(known.from), ..intent })?;
        let changed = admin.reconfigure(known.from, promoted).await;
        if changed.as_ref().is_err_and(|error| error.certainly_not_applied()) {
            self.store_intent(intent)?;
        }
        changed?;
        tracing::info!(target: LOG_TARGET, "this node has promoted itself to voter");
        Ok(())
    }

    fn store_intent(&mut self, intent: PromotionIntent) -> DutyResult {
        self.folder.store_intent(intent)?;
        self.intent = Some(intent);
        Ok(())
    }

    /// After all hosts have moved, only the list has their new addresses, and it has no ids.
    async fn find_moved_members(&self, newest: &Membership) -> DutyResult {
        let known =
            newest.members.values().filter_map(|member| PeerList::normalise(&member.address).ok());
        let known: BTreeSet<_> = known.chain([self.config.address()?.to_owned()]).collect();
        let mut unknown = self.plan.config.peers.addresses().to_vec();
        unknown.retain(|address| !known.contains(address));
        let lacks_link = |router: &Router| {
            Some(router.peers.get()?.links.report().values().any(|link| !link.up))
        };
        if unknown.is_empty() || self.with_router(lacks_link) != Some(true) {
            return Ok(());
        }
        let discovery = Discovery::new(&self.plan.admin()?, &self.config.network)?;
        for (address, answer) in discovery.ask_all(unknown, None, |_| None).await {
            if let Ok(PeerAnswer::Member(member)) = answer
                && member.cluster == self.config.cluster.cluster
                && !newest.has_removed(member.node)
            {
                self.with_router(|router| {
                    router.peers.get()?.links.add_address(
                        member.node,
                        AddressSource::ClusterFile,
                        address,
                    );
                    Some(())
                });
            }
        }
        Ok(())
    }

    /// The node reads a new certificate from its folder, as it does after `certs renew`.
    fn update_files(&mut self, newest: &Membership) -> DutyResult {
        let cluster = self.config.cluster.cluster;
        let node = self.config.node;
        if Instant::now() >= self.renew_at {
            let identity = Identity::peer(cluster, node);
            self.folder.write_certificate(&self.plan, &identity, self.config.address()?)?;
            self.renew_at = Instant::now() + RENEWAL_INTERVAL;
        }
        // A node that has just rejoined knows only the first members, and its file is newer.
        if self.config.cluster.nodes.keys().all(|known| *known < newest.next_id) {
            let nodes = joining::addresses_of(newest);
            let config = self.plan.config_of_member(self.config.clone(), cluster, node, nodes)?;
            if config.cluster != self.config.cluster {
                self.folder.write_cluster_file(&config.cluster)?;
                self.config = config;
            }
        }
        Ok(())
    }

    fn with_router<T>(&self, read: impl FnOnce(&Router) -> Option<T>) -> Option<T> {
        read(&*self.router.upgrade()?)
    }

    fn report(&mut self, why: String) {
        if why != self.reported {
            tracing::info!(target: LOG_TARGET, "{why}");
            self.reported = why;
        }
    }
}

/// Invariant: after an automatic promotion, every quorum has a peer from the list of each acceptor.
/// Those lists can be older than that of this node.
async fn check_lists(admin: &Client, promoted: &Membership) -> DutyResult {
    let details = admin.details().await;
    for node in promoted.quorums.acceptors() {
        let Some(Ok(details)) = details.get(&node) else {
            return Err(format!("node {} does not answer, so its list is unknown", node.0).into());
        };
        if let Some(formation) = &details.formation
            && works_without_listed(promoted, |address| formation.peers.contains(address))
        {
            return Err(format!(
                "a quorum could then consist of nodes that the list of node {} lacks. Restart that \
                 node with the longer PAXOS_PEERS",
                node.0
            )
            .into());
        }
    }
    Ok(())
}

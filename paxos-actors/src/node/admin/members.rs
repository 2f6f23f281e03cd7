//! Changes the members of a cluster through its log, and keeps the files of this host in step.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};

use paxos_core::internal::{MembershipError, Quorums};
use paxos_core::{MemberRole, Membership, NodeId, Slot};
use paxos_net::internal::{
    Authority, Discovery, MembersReport, PeerAnswer, add_member_addresses, measured_timeout,
};
use paxos_net::{Client, ClientConfig, ClientError, Credentials, Network, PeerList};
use tokio::time::{Instant, sleep};

use super::error::{AdminAdvice, AdminError};
use crate::config::cluster_file::{ClusterFile, ClusterFileError};
use crate::config::folders::node_folder;
use crate::log::DataIdentity;
use crate::node::bootstrap::{AUTHORITY_FOLDER, create_node_folder_at};
use crate::node::config::NodeConfig;

/// The pause between two questions whether a change has settled.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Changes the members of a cluster, as the command `members` does: see
/// [`NodeHandle::admin`](crate::NodeHandle::admin).
///
/// Each method waits until its change has settled, or until the timeout. It refuses a change after
/// which the nodes that work now could not run the cluster. All errors are an [`AdminError`], and
/// only one with [`ClientError::ChangeOutcomeUnknown`] can follow a change.
///
/// Await each method to its end, for example in a task of its own. A cancelled one has an unknown
/// outcome, and can leave its entry in the cluster file and the folder of a new node.
#[derive(Clone)]
pub struct ClusterAdmin {
    client: Client,
    config: ClientConfig,
    network: Network,
    /// `None` in a cluster with a secret, where each node writes its own files.
    cluster_file: Option<PathBuf>,
    is_forced: bool,
    advice: &'static AdminAdvice,
}

/// The result of a change of the members.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "a removed node is still needed unless the change has settled"]
pub struct MemberChange {
    /// The new membership.
    pub membership: Membership,
    /// The first slot in which it is in effect.
    pub from: Slot,
    /// Whether removed nodes are no longer needed. **Keep their disks until then**:
    /// [`ClusterAdmin::members`] shows it later.
    pub is_settled: bool,
    /// The node that was added.
    pub added: Option<NodeId>,
    /// Its new folder. Copy that and the cluster file to its host. In a cluster with a secret there
    /// is none: start the host with the usual variables.
    pub folder: Option<PathBuf>,
    /// Why the cluster file of this host still names a removed node. No member needs that edit.
    pub stale_file: Option<AdminError>,
    /// The new address of each node that [`ClusterAdmin::move_to`] has moved.
    pub moved: BTreeMap<NodeId, String>,
}

/// An admin that uses this client, which has this configuration.
pub fn admin_of_client(
    client: Client,
    config: ClientConfig,
    cluster_file: Option<PathBuf>,
) -> ClusterAdmin {
    ClusterAdmin {
        client,
        config,
        network: Network::default(),
        cluster_file,
        is_forced: false,
        advice: &AdminAdvice::OPTIONS,
    }
}

/// The authority in the folder of a cluster file.
///
/// # Errors
/// If this host does not have it.
pub fn load_authority(beside: &Path) -> Result<Authority, AdminError> {
    Authority::load(&beside.join(AUTHORITY_FOLDER)).map_err(|error| {
        let text = "only the folder ca/ beside the cluster file can issue certificates";
        AdminError::Configuration(format!("{text}: {error}"))
    })
}

impl ClusterAdmin {
    /// It calls the members that the client of a node knows, with the timeout of that client.
    pub(crate) fn of_node(
        node: &NodeConfig,
        local: &Client,
        credentials: Credentials,
        cluster_file: Option<PathBuf>,
    ) -> Result<Self, ClientError> {
        let config = ClientConfig { timeout: local.timeout(), ..node.cluster.client(credentials) };
        let client = Client::new_on(config.clone(), &node.network)?;
        let (from, addresses) = local.member_addresses();
        add_member_addresses(&client, from, &addresses);
        let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        let admin = admin_of_client(client, config, cluster_file);
        Ok(ClusterAdmin { network: node.network.clone(), advice: &AdminAdvice::METHODS, ..admin })
    }

    /// Makes changes even if nodes do not answer or lag, so that they may stop the cluster.
    #[must_use]
    pub fn forced(self) -> Self {
        ClusterAdmin { is_forced: true, ..self }
    }

    /// Its client, for other calls of an admin, such as a transfer of leadership.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The newest membership, and whether it has settled.
    pub async fn members(&self) -> Result<MembersReport, AdminError> {
        Ok(self.client.members().await?)
    }

    /// Adds a node with a new id to the cluster and to the cluster file, and creates its folder
    /// beside that file. This needs the folder `ca` there. A cluster with a secret needs no files.
    /// Add a voter as a learner first, and promote it once it runs.
    pub async fn add(&self, address: &str, role: MemberRole) -> Result<MemberChange, AdminError> {
        self.change_with_new_node(address, |known| Ok(known.added(role, address.to_owned())?)).await
    }

    /// Makes a learner a voter, if it has caught up.
    pub async fn promote(&self, node: NodeId) -> Result<MemberChange, AdminError> {
        if !self.is_forced {
            self.check_caught_up(node).await?;
        }
        self.change(|known| Ok(known.with_role(node, MemberRole::Voter)?)).await
    }

    /// Makes a voter a learner.
    pub async fn demote(&self, node: NodeId) -> Result<MemberChange, AdminError> {
        self.change(|known| Ok(known.with_role(node, MemberRole::Learner)?)).await
    }

    /// Removes a node, which may be the leader or a failed node. It stops by itself.
    pub async fn remove(&self, node: NodeId) -> Result<MemberChange, AdminError> {
        let changed = self.change(|known| Ok(known.without(node)?)).await?;
        Ok(self.remove_from_file(node, changed))
    }

    /// Replaces a node by a new one with its role and weight, in a single change. See
    /// [`add`](Self::add) for the files.
    pub async fn replace(&self, node: NodeId, address: &str) -> Result<MemberChange, AdminError> {
        let changed = self.change_with_new_node(address, |known| replaced(known, node, address));
        Ok(self.remove_from_file(node, changed.await?))
    }

    /// Records the new address of a node that already runs there, also in the cluster file. If that
    /// address belongs to a member that now answers elsewhere, the same change records its move.
    pub async fn move_to(&self, node: NodeId, address: &str) -> Result<MemberChange, AdminError> {
        if !self.is_forced {
            self.check_answer(node, address).await?;
        }
        let known = self.client.members().await?;
        let (moved, next) = self.plan_moves(&known.membership, node, address).await?;
        let change = async {
            let changed = self.reconfigure(&known, next).await?;
            Ok(MemberChange { moved: moved.clone(), ..changed })
        };
        let Some(path) = &self.cluster_file else {
            PeerList::normalise(address).map_err(AdminError::Invalid)?;
            return change.await;
        };
        let (_, before) = self.read_file(path)?;
        ClusterFile::set_addresses(path, &moved).map_err(invalid_address)?;
        match change.await {
            Err(AdminError::Call(cause @ ClientError::ChangeOutcomeUnknown(_))) => {
                let advice = format!("node {} may have moved: check `members list`", node.0);
                Err(AdminError::advised(advice, cause))
            }
            Err(error) => {
                restore_file(path, &before)?;
                Err(error)
            }
            changed => changed,
        }
    }

    /// The move of a node, and those of the members that it displaces one after the other. No order
    /// of single moves could record an exchange, because each would need a free address.
    async fn plan_moves(
        &self,
        known: &Membership,
        node: NodeId,
        address: &str,
    ) -> Result<(BTreeMap<NodeId, String>, Membership), AdminError> {
        let mut moved = BTreeMap::from([(node, address.to_owned())]);
        loop {
            let error = match known.with_addresses(&moved) {
                Ok(next) => return Ok((moved, next)),
                Err(error) => error,
            };
            if let MembershipError::AddressTaken { node: displaced, .. } = error
                && !moved.contains_key(&displaced)
                && let Some(address) = self.find_moved(displaced, known, &moved).await?
            {
                moved.insert(displaced, address);
            } else {
                return Err(error.into());
            }
        }
    }

    /// The address at which a member proves its id, among the known ones that no move has `taken`.
    async fn find_moved(
        &self,
        node: NodeId,
        known: &Membership,
        taken: &BTreeMap<NodeId, String>,
    ) -> Result<Option<String>, AdminError> {
        let recorded = known.members.values().map(|member| &member.address);
        let is_free = |address: &&String| !taken.values().any(|to| PeerList::is_same(to, address));
        let addresses: Vec<_> =
            recorded.chain(self.config.nodes.values()).filter(is_free).cloned().collect();
        let is_node = |answer: &PeerAnswer| {
            matches!(answer, PeerAnswer::Member(member)
                if member.cluster == self.config.cluster && member.node == node)
        };
        let discovery = Discovery::new(&self.config.credentials, &self.network)?;
        let deadline = Instant::now() + self.config.timeout;
        let patience = |answer: &PeerAnswer| is_node(answer).then_some(Duration::ZERO);
        let mut answers = discovery.ask_all(addresses, Some(deadline), patience).await.into_iter();
        Ok(answers.find(|(_, answer)| answer.as_ref().is_ok_and(is_node)).map(|(at, _)| at))
    }

    /// Fails if a learner lags: until it had caught up, the cluster would have one vote less.
    async fn check_caught_up(&self, node: NodeId) -> Result<(), AdminError> {
        let next = self.client.read_index().await?;
        let membership = self.client.members_at(next).await?.membership;
        // Only a learner can be promoted. The change itself reports that error.
        if membership.members.get(&node).is_none_or(|member| member.role != MemberRole::Learner) {
            return Ok(());
        }
        let text = match self.client.status(node).await {
            Ok(report) if report.next.plus(membership.alpha) >= next => return Ok(()),
            Ok(report) => {
                format!("node {} has not caught up: {}", node.0, lag_text(report.next, next))
            }
            Err(error) => format!("cannot tell whether node {} has caught up: {error}", node.0),
        };
        Err(AdminError::TryAgain(format!("{text}: try again later, or {}", self.advice.force)))
    }

    /// Fails if the node does not answer at the new address, which may be mistyped.
    async fn check_answer(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        let nodes = [(node, address.to_owned())].into();
        let config = ClientConfig { nodes, via: None, ..self.config.clone() };
        let client = Client::new_on(config, &self.network)?;
        let answer = client.status(node).await;
        client.close().await;
        let advice = format!("start the node at its new address first, or {}", self.advice.force);
        answer.map(drop).map_err(|cause| AdminError::advised(advice, cause))
    }

    /// Changes the newest membership to the result of `plan`.
    async fn change(
        &self,
        plan: impl FnOnce(&Membership) -> Result<Membership, AdminError>,
    ) -> Result<MemberChange, AdminError> {
        let known = self.client.members().await?;
        let next = plan(&known.membership)?;
        check_replica_count(&known.membership, &next)?;
        Ok(self.reconfigure(&known, next).await?)
    }

    /// Like [`change`](Self::change), for a plan that adds a node. Creates its folder first, so
    /// that a failure there leaves the membership unchanged.
    async fn change_with_new_node(
        &self,
        address: &str,
        plan: impl FnOnce(&Membership) -> Result<Membership, AdminError>,
    ) -> Result<MemberChange, AdminError> {
        let Some(path) = &self.cluster_file else {
            return self.add_empty_node(address, plan).await;
        };
        let beside = path.parent().unwrap_or(Path::new(""));
        let (ClusterFile { cluster, nodes, .. }, before) = self.read_file(path)?;
        let authority = load_authority(beside)?;
        let known = self.client.members().await?;
        let next = plan(&known.membership)?;
        check_replica_count(&known.membership, &next)?;
        let node = known.membership.next_id;
        let folder = node_folder(beside, node);
        // The node that is replaced, or the rest of an attempt with an unknown outcome.
        let outdated: Vec<_> = nodes
            .into_iter()
            .filter(|(id, at)| {
                *id == node || (PeerList::is_same(at, address) && !next.members.contains_key(id))
            })
            .map(|(id, _)| id)
            .collect();
        ClusterFile::add_node(path, node, address, &outdated).map_err(invalid_address)?;
        let role = next.members[&node].role;
        let identity = DataIdentity { cluster, node, genesis: known.genesis.clone(), role };
        if let Err(error) = create_node_folder_at(&folder, &authority, &identity, address) {
            restore_file(path, &before)?;
            return Err(error.into());
        }
        match self.reconfigure(&known, next).await {
            Ok(changed) => Ok(MemberChange { added: Some(node), folder: Some(folder), ..changed }),
            Err(cause @ ClientError::ChangeOutcomeUnknown(_)) => {
                let advice = format!(
                    "node {} may have been added: check `members list`; if it was not, delete {} \
                     and try again",
                    node.0,
                    folder.display()
                );
                Err(AdminError::advised(advice, cause))
            }
            Err(error) => {
                restore_file(path, &before)?;
                fs::remove_dir_all(&folder).map_err(|error| {
                    AdminError::Disk(format!("cannot remove {}: {error}", folder.display()))
                })?;
                Err(error.into())
            }
        }
    }

    /// Like [`change`](Self::change), for a new node that gets its data directory through a rejoin.
    async fn add_empty_node(
        &self,
        address: &str,
        plan: impl FnOnce(&Membership) -> Result<Membership, AdminError>,
    ) -> Result<MemberChange, AdminError> {
        PeerList::normalise(address).map_err(AdminError::Invalid)?;
        let mut added = None;
        let changed = self.change(|known| {
            let next = plan(known)?;
            let node = *added.insert(known.next_id);
            let others: Vec<_> =
                next.members.keys().copied().filter(|other| *other != node).collect();
            match next.shortfall(&others) {
                None => Ok(next),
                Some(shortfall) => Err(AdminError::Invalid(format!(
                    "the new node could never join, because without it there would be {shortfall}: \
                     add it as a learner, and promote it once it runs"
                ))),
            }
        });
        let changed = changed.await?;
        Ok(MemberChange { added, ..changed })
    }

    /// If the answer is lost, the newest membership shows the outcome.
    async fn reconfigure(
        &self,
        known: &MembersReport,
        membership: Membership,
    ) -> Result<MemberChange, ClientError> {
        let mut result = if self.is_forced {
            self.client.force_reconfigure(known.from, membership.clone()).await
        } else {
            self.client.reconfigure(known.from, membership.clone()).await
        };
        if let Err(ClientError::ChangeOutcomeUnknown(_)) = result
            && let Ok(now) = self.client.members().await
            && now.from > known.from
            && now.membership == membership
        {
            result = Ok(now.from);
        }
        let from = result?;
        let is_settled = self.settles_in_time(from).await;
        Ok(MemberChange {
            membership,
            from,
            is_settled,
            added: None,
            folder: None,
            stale_file: None,
            moved: BTreeMap::new(),
        })
    }

    /// Waits until the membership in effect from slot `from` has settled. With an adaptive timeout,
    /// a slow cluster gets further time.
    async fn settles_in_time(&self, from: Slot) -> bool {
        let settled = async {
            while !self.client.members().await.is_ok_and(|now| now.from >= from && now.settled) {
                sleep(POLL_INTERVAL).await;
            }
        };
        let expiry = async {
            let began = Instant::now();
            sleep(self.config.timeout).await;
            // Slow disks show only while they write.
            while let Some(rest) = measured_timeout(&self.client).await.checked_sub(began.elapsed())
            {
                sleep(rest).await;
            }
        };
        tokio::select! {
            biased;
            () = settled => true,
            () = expiry => false,
        }
    }

    /// The cluster file, and its text.
    fn read_file(&self, path: &Path) -> Result<(ClusterFile, String), AdminError> {
        let file = ClusterFile::load(path)?;
        let text = fs::read_to_string(path);
        let path = path.display();
        if file.cluster != self.config.cluster {
            return Err(AdminError::Configuration(format!("{path} belongs to another cluster")));
        }
        Ok((file, text.map_err(|error| AdminError::Disk(format!("cannot read {path}: {error}")))?))
    }

    fn remove_from_file(&self, node: NodeId, changed: MemberChange) -> MemberChange {
        let Some(path) = &self.cluster_file else { return changed };
        let removed = self.read_file(path).and_then(|_| Ok(ClusterFile::remove_node(path, node)?));
        MemberChange { stale_file: removed.err(), ..changed }
    }
}

impl fmt::Debug for ClusterAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an admin of cluster {}", self.config.cluster)
    }
}

fn restore_file(path: &Path, text: &str) -> Result<(), AdminError> {
    ClusterFile::restore(path, text)
        .map_err(|error| AdminError::Disk(format!("cannot restore {}: {error}", path.display())))
}

/// A removal and an addition would lose the weight, and could change the thresholds.
fn replaced(known: &Membership, node: NodeId, address: &str) -> Result<Membership, AdminError> {
    let remaining = known.without(node)?;
    let role = known.members.get(&node).map_or(MemberRole::Learner, |member| member.role);
    let next = remaining.added(role, address.to_owned())?;
    let old = &known.quorums;
    let successor = |acceptor| if acceptor == node { remaining.next_id } else { acceptor };
    let weights = old.acceptors().map(|acceptor| (successor(acceptor), old.weight([&acceptor])));
    let quorums = Quorums::weighted(weights.collect(), old.phase1(), old.phase2());
    Ok(Membership {
        quorums: quorums.map_err(|error| AdminError::Invalid(error.to_string()))?,
        ..next
    })
}

/// Rejects a change after which too few members store the state: witnesses could no longer trim
/// their logs, and no removal would complete. A cluster that already has too few can be changed.
fn check_replica_count(known: &Membership, next: &Membership) -> Result<(), AdminError> {
    if let Some(needed) = next.replicas_needed()
        && !next.can_have_enough_snapshots()
        && known.can_have_enough_snapshots()
    {
        let count = next.replicas().count();
        let text = format!(
            "the number of members that store the state would be {count}, but must be at least \
             {needed}: otherwise witnesses cannot trim their logs. Add a replica first"
        );
        return Err(AdminError::Invalid(text));
    }
    Ok(())
}

/// A restored cluster begins at a high slot, so the distance from the first slot says nothing.
fn lag_text(node_next: Slot, cluster_next: Slot) -> String {
    if node_next <= Slot::FIRST {
        return "it has no state yet".to_owned();
    }
    format!("it lags by {} slots", cluster_next.0 - node_next.0)
}

/// The file was read successfully just before, so only the new address can be invalid.
fn invalid_address(error: ClusterFileError) -> AdminError {
    match error {
        ClusterFileError::Invalid { what, .. } => AdminError::Invalid(what),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_with_a_state_has_a_lag() {
        assert_eq!(lag_text(Slot::FIRST, Slot(1 << 50)), "it has no state yet");
        assert_eq!(lag_text(Slot(100), Slot(900)), "it lags by 800 slots");
    }
}

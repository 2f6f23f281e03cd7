//! The members of a cluster, and the slots in which each membership is in effect.

mod encoding;
pub mod hosted_roles;
mod rejoins;
pub(crate) mod shortfall;

use rejoins::Rejoins;
pub use shortfall::Shortfall;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use twox_hash::XxHash3_64;

use crate::base::ids::{NodeId, Origin, Slot};
use crate::cluster::quorums::{Quorums, QuorumsError};

/// The members, their quorums and all other settings that the nodes must agree on. It is replicated
/// and changes only through the log. Settings that a node may choose alone are in its own file.
///
/// Invariant: the acceptors of `quorums` are exactly the members with an accepting role.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The name of the service that the cluster runs
    /// ([`StateMachine::NAME`](crate::StateMachine::NAME)). Never changes.
    pub service: String,
    /// The version of the service that the cluster runs. The leader proposes a higher version as
    /// soon as the programs of all members support it. It never decreases.
    pub service_version: u32,
    /// Members by id.
    pub members: BTreeMap<NodeId, Member>,
    /// The id of the next node that is added. Ids are never reused: a node with a lower id that is
    /// not a member was removed.
    pub next_id: NodeId,
    /// The quorums of the acceptors among the members.
    pub quorums: Quorums,
    /// The window, in slots. A membership change takes effect `alpha` slots after its own, and a
    /// leader proposes only for the `alpha` slots from the first one not known to be chosen. Never
    /// changes (Lamport, *Reconfiguring a State Machine*, 2010).
    pub alpha: u64,
    /// The initial length of a leader lease; zero disables leases. Never changes: a
    /// [`LeaseSetting`](crate::cluster::lease_setting::LeaseSetting) overrides it.
    pub lease: Duration,
    /// How much faster one clock may run than another, in parts per million. Never changes.
    pub drift_ppm: u64,
    /// The limits of client sessions.
    pub sessions: SessionLimits,
    /// The minimum number of replicas with a synced snapshot before a witness trims its log.
    /// [`Membership::has_enough_snapshots`] may require more. In a cluster that a list of peers
    /// has founded, the value 0 means that it is still forming, and refuses clients.
    pub snapshot_replicas: u64,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The role.
    pub role: MemberRole,
    /// The address for its peers: `host:port`.
    pub address: String,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberRole {
    /// Votes and stores the state.
    Voter,
    /// Votes and stores no state. It keeps this role.
    Witness,
    /// Stores the state, can lead and does not vote. It can become a voter, and a voter can become
    /// a learner.
    Learner,
    /// Stores the state, and neither votes nor leads. It keeps this role.
    ReadReplica,
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl MemberRole {
    /// Every role.
    #[doc(hidden)]
    pub const ALL: [MemberRole; 4] =
        [MemberRole::Voter, MemberRole::Witness, MemberRole::Learner, MemberRole::ReadReplica];

    /// Its name on the command line and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            MemberRole::Voter => "voter",
            MemberRole::Witness => "witness",
            MemberRole::Learner => "learner",
            MemberRole::ReadReplica => "read-replica",
        }
    }

    /// Whether the member votes.
    #[doc(hidden)]
    pub fn accepts(self) -> bool {
        matches!(self, MemberRole::Voter | MemberRole::Witness)
    }

    /// Whether the member learns the chosen values and stores the state.
    pub fn learns(self) -> bool {
        self != MemberRole::Witness
    }

    /// Whether the member can lead.
    pub fn leads(self) -> bool {
        matches!(self, MemberRole::Voter | MemberRole::Learner)
    }
}

/// Why a membership is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The quorums are invalid.
    #[error(transparent)]
    Quorums(#[from] QuorumsError),
    /// The window is 0.
    #[error("alpha must be at least 1: with 0 a leader could propose nothing")]
    NoWindow,
    /// The node is not a member.
    #[error("{node} is not a member: `members list` shows the members")]
    NotAMember {
        /// The node.
        node: NodeId,
    },
    /// The member has the role already.
    #[error("{node} is already a {role}")]
    Already {
        /// The node.
        node: NodeId,
        /// Its role.
        role: MemberRole,
    },
    /// Another member has the address.
    #[error("{address} is the address of {node}: each member needs its own address")]
    AddressTaken {
        /// The address.
        address: String,
        /// The member that has it.
        node: NodeId,
    },
}

/// Why a chosen membership change has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// It is based on a membership that is not the newest, or that is not in effect yet.
    #[error(
        "another membership change came first and takes effect in slot {newest}: check \
         `members list`, then try again"
    )]
    InProgress {
        /// The first slot of the newest membership.
        newest: Slot,
    },
    /// It changes a setting that never changes, or a client has tried to change the version of the
    /// service.
    #[error("the service, window, initial lease and clock drift of a cluster cannot be changed")]
    FixedSetting,
    /// It reuses the id of a node, or skips ids.
    #[error("node ids are assigned in order and never reused: the next id is {next}")]
    Ids {
        /// The next id.
        next: NodeId,
    },
    /// Its quorums do not consist of its acceptors.
    #[error("the quorums must contain exactly the voters and witnesses")]
    Acceptors,
    /// It has no member that can lead.
    #[error("a cluster needs a voter or a learner: a witness stores no state and cannot lead")]
    NoCandidate,
    /// It has too many members.
    #[error("a cluster has at most {MEMBERS_MAX} members")]
    TooMany,
    /// It changes the role of a witness or a read replica, or it gives a member one of these roles.
    #[error(
        "only voters and learners can change their roles: add a node with the new role and remove \
         {node}"
    )]
    FixedRole {
        /// The member.
        node: NodeId,
    },
    /// It is an invalid rejoin.
    #[error("only a member can rejoin, at most 65,535 times, and without any other change")]
    Rejoin,
}

/// The maximum number of members of a cluster.
pub const MEMBERS_MAX: usize = 64;

impl Membership {
    /// Default of [`Membership::alpha`], in slots.
    #[doc(hidden)]
    pub const ALPHA: u64 = 256;

    /// Default of [`Membership::lease`]. After a leader has failed, its lease delays the next one
    /// by up to this time.
    #[doc(hidden)]
    pub const LEASE: Duration = Duration::from_millis(100);

    /// A membership of voters with majority quorums and default settings.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub fn of_voters(
        addresses: impl IntoIterator<Item = (NodeId, String)>,
    ) -> Result<Self, MembershipError> {
        let voter = |(node, address)| (node, Member { role: MemberRole::Voter, address });
        Self::of(addresses.into_iter().map(voter).collect())
    }

    /// A membership with majority quorums of its acceptors and default settings.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub fn of(members: BTreeMap<NodeId, Member>) -> Result<Self, MembershipError> {
        let accepts = |(node, member): (&NodeId, &Member)| member.role.accepts().then_some(*node);
        let quorums = Quorums::majority(members.iter().filter_map(accepts))?;
        let next_id = NodeId(members.keys().last().map_or(1, |last| last.0.saturating_add(1)));
        Ok(Membership {
            service: String::new(),
            service_version: 1,
            members,
            next_id,
            quorums,
            alpha: Self::ALPHA,
            lease: Self::LEASE,
            drift_ppm: 50_000,
            sessions: SessionLimits::default(),
            snapshot_replicas: 1,
        })
    }

    /// This membership for a service with this name and version.
    #[doc(hidden)]
    pub fn with_service(self, name: &str, version: u32) -> Self {
        Membership { service: name.to_owned(), service_version: version, ..self }
    }

    /// Whether a cluster with this membership runs the service `name`. A membership without a name
    /// belongs to a test that runs parts of a node.
    #[doc(hidden)]
    pub fn runs(&self, name: &str) -> bool {
        self.service == name || self.service.is_empty()
    }

    /// This membership with another window.
    ///
    /// # Errors
    /// [`MembershipError::NoWindow`] for 0.
    #[doc(hidden)]
    pub fn with_alpha(mut self, alpha: u64) -> Result<Self, MembershipError> {
        if alpha == 0 {
            return Err(MembershipError::NoWindow);
        }
        self.alpha = alpha;
        Ok(self)
    }

    /// A hash of the membership. Nodes with different initial memberships reject each other by it.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        let encoded = postcard::to_stdvec(self);
        XxHash3_64::oneshot(&encoded.expect("a membership is plain data and always encodes"))
    }

    /// This membership with one more member, which gets the next id.
    ///
    /// # Errors
    /// [`MembershipError::AddressTaken`] and errors of [`Quorums`].
    pub fn added(&self, role: MemberRole, address: String) -> Result<Self, MembershipError> {
        self.check_address_is_free(&address, self.next_id)?;
        let mut next = self.clone();
        next.members.insert(self.next_id, Member { role, address });
        next.next_id = NodeId(self.next_id.0.saturating_add(1));
        next.with_quorums_of_its_acceptors()
    }

    /// This membership with another role for a member.
    ///
    /// # Errors
    /// [`MembershipError::NotAMember`], [`MembershipError::Already`] and errors of [`Quorums`].
    #[doc(hidden)]
    pub fn with_role(&self, node: NodeId, role: MemberRole) -> Result<Self, MembershipError> {
        let mut next = self.clone();
        let member = next.members.get_mut(&node).ok_or(MembershipError::NotAMember { node })?;
        if member.role == role {
            return Err(MembershipError::Already { node, role });
        }
        member.role = role;
        next.with_quorums_of_its_acceptors()
    }

    /// This membership with other addresses for some members, which may exchange theirs.
    ///
    /// # Errors
    /// [`MembershipError::NotAMember`] and [`MembershipError::AddressTaken`].
    #[doc(hidden)]
    pub fn with_addresses(
        &self,
        moved: &BTreeMap<NodeId, String>,
    ) -> Result<Self, MembershipError> {
        let mut next = self.clone();
        for (&node, address) in moved {
            let member = next.members.get_mut(&node).ok_or(MembershipError::NotAMember { node })?;
            member.address.clone_from(address);
        }
        for (node, address) in moved {
            next.check_address_is_free(address, *node)?;
        }
        Ok(next)
    }

    /// Checks that no member except `node` has this address, in any spelling.
    fn check_address_is_free(&self, address: &str, node: NodeId) -> Result<(), MembershipError> {
        let wanted = comparable_address(address);
        let mut others = self.members.iter().filter(|(other, _)| **other != node);
        match others.find(|(_, member)| comparable_address(&member.address) == wanted) {
            Some((node, _)) => {
                Err(MembershipError::AddressTaken { address: address.to_owned(), node: *node })
            }
            None => Ok(()),
        }
    }

    /// This membership without a member.
    ///
    /// # Errors
    /// [`MembershipError::NotAMember`] and errors of [`Quorums`].
    pub fn without(&self, node: NodeId) -> Result<Self, MembershipError> {
        let mut next = self.clone();
        next.members.remove(&node).ok_or(MembershipError::NotAMember { node })?;
        next.with_quorums_of_its_acceptors()
    }

    fn with_quorums_of_its_acceptors(mut self) -> Result<Self, MembershipError> {
        let accepts = |(node, member): (&NodeId, &Member)| member.role.accepts().then_some(*node);
        self.quorums = self.quorums.of(self.members.iter().filter_map(accepts))?;
        Ok(self)
    }

    /// Whether the node was a member earlier and is not one now.
    #[doc(hidden)]
    pub fn has_removed(&self, node: NodeId) -> bool {
        node < self.next_id && !self.members.contains_key(&node)
    }

    /// Checks that `base` may be changed into this membership.
    fn check_change_from(&self, base: &Membership) -> Result<(), ChangeError> {
        let fixed_settings =
            |membership: &Membership| (membership.alpha, membership.lease, membership.drift_ppm);
        if fixed_settings(self) != fixed_settings(base)
            || self.service != base.service
            || self.service_version < base.service_version
        {
            return Err(ChangeError::FixedSetting);
        }
        let has_valid_id = |node: &NodeId| *node < self.next_id;
        let is_new = |node: &&NodeId| !base.members.contains_key(node);
        let mut new = self.members.keys().filter(is_new);
        let in_order = self.next_id >= base.next_id && self.members.keys().all(has_valid_id);
        if !in_order || new.any(|node| *node < base.next_id) {
            return Err(ChangeError::Ids { next: base.next_id });
        }
        let accepts = |(_, member): &(&NodeId, &Member)| member.role.accepts();
        let acceptors = self.members.iter().filter(accepts).map(|(node, _)| *node);
        if !acceptors.eq(self.quorums.acceptors()) {
            return Err(ChangeError::Acceptors);
        }
        if self.candidates().next().is_none() {
            return Err(ChangeError::NoCandidate);
        }
        let changes_fixed_role = |(node, member): &(&NodeId, &Member)| {
            let before = base.members.get(node).map_or(member.role, |member| member.role);
            before != member.role && !(before.leads() && member.role.leads())
        };
        if let Some((node, _)) = self.members.iter().find(changes_fixed_role) {
            return Err(ChangeError::FixedRole { node: *node });
        }
        if self.members.len() > MEMBERS_MAX {
            return Err(ChangeError::TooMany);
        }
        Ok(())
    }

    /// The members that vote and store no state, by id.
    pub fn witnesses(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.members.iter();
        members.filter(|(_, member)| member.role == MemberRole::Witness).map(|(node, _)| *node)
    }

    /// The members that store the state, by id.
    pub fn replicas(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().filter(|(_, member)| member.role.learns()).map(|(node, _)| *node)
    }

    /// The members that can lead, by id.
    #[doc(hidden)]
    pub fn candidates(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.iter().filter(|(_, member)| member.role.leads()).map(|(node, _)| *node)
    }

    /// Whether enough replicas have a snapshot, so that witnesses can trim the log below it and
    /// removed nodes are not needed any more. At least one of the snapshots must survive every loss
    /// of disks that the cluster tolerates.
    ///
    /// This is the case if every phase 1 quorum contains one of these replicas. If a phase 1 quorum
    /// can consist of witnesses alone, acceptors and replicas can be lost independently. If the
    /// cluster tolerates the loss of f acceptors, f + 1 replicas must then have a snapshot. In a
    /// membership with fewer replicas, witnesses never trim.
    #[doc(hidden)]
    pub fn has_enough_snapshots(&self, replicas: &[NodeId]) -> bool {
        let holders: Vec<_> = self.replicas().filter(|node| replicas.contains(node)).collect();
        let enough = if self.replicas_meet_quorums() {
            self.meet_quorums(&holders)
        } else {
            holders.len() > self.quorums.survivable_losses()
        };
        enough && holders.len() as u64 >= self.snapshot_replicas
    }

    /// Whether snapshots on all replicas would be enough for [`Membership::has_enough_snapshots`].
    /// If not, witnesses keep their whole log, and no removal of a node ever completes.
    #[doc(hidden)]
    pub fn can_have_enough_snapshots(&self) -> bool {
        self.has_enough_snapshots(&self.replicas().collect::<Vec<_>>())
    }

    /// The minimum number of replicas with a snapshot, if a phase 1 quorum can consist of witnesses
    /// alone; otherwise `None`.
    #[doc(hidden)]
    pub fn replicas_needed(&self) -> Option<u64> {
        let needed = (self.quorums.survivable_losses() as u64 + 1).max(self.snapshot_replicas);
        (!self.replicas_meet_quorums()).then_some(needed)
    }

    fn replicas_meet_quorums(&self) -> bool {
        self.meet_quorums(&self.replicas().collect::<Vec<_>>())
    }

    /// Whether every phase 1 quorum contains one of these nodes.
    fn meet_quorums(&self, nodes: &[NodeId]) -> bool {
        let others: Vec<_> =
            self.quorums.acceptors().filter(|node| !nodes.contains(node)).collect();
        !self.quorums.is_phase1(&others)
    }
}

/// The one spelling of a `host:port` for comparisons. It is not for dialling, because it lacks the
/// final dot of a name, without which the resolver tries its search domains.
pub fn comparable_address(address: &str) -> String {
    let address = address.trim().to_ascii_lowercase();
    match address.rsplit_once(':') {
        Some((host, port)) => {
            format!("{}:{}", host.trim_end_matches('.'), port.trim_start_matches('0'))
        }
        None => address,
    }
}

/// The newest membership and the one before it, each with its first slot. Older ones are never
/// needed, because a membership changes only after it has taken effect. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Configurations(Arc<Chain>);

#[derive(Debug, PartialEq, Eq, Hash)]
struct Chain {
    memberships: Vec<(Slot, Membership)>,
    rejoins: Rejoins,
}

const NO_MEMBERSHIP: &str = "there is no membership";

impl TryFrom<Vec<(Slot, Membership)>> for Configurations {
    type Error = &'static str;

    fn try_from(memberships: Vec<(Slot, Membership)>) -> Result<Self, Self::Error> {
        if memberships.is_empty() {
            Err(NO_MEMBERSHIP)
        } else {
            Ok(Configurations::new(memberships, Rejoins::new()))
        }
    }
}

impl Configurations {
    /// The initial membership of a cluster.
    pub fn genesis(membership: Membership) -> Self {
        Configurations::new(vec![(Slot::FIRST, membership)], Rejoins::new())
    }

    fn new(memberships: Vec<(Slot, Membership)>, rejoins: Rejoins) -> Self {
        Configurations(Arc::new(Chain { memberships, rejoins }))
    }

    /// The membership in effect in `slot`.
    pub fn at(&self, slot: Slot) -> &Membership {
        let found = self.0.memberships.iter().rev().find(|(from, _)| *from <= slot);
        &found.unwrap_or_else(|| self.oldest()).1
    }

    /// The memberships after a change that was chosen in `slot`. The new membership takes effect
    /// `alpha` slots later (Lamport, *Reconfiguring a State Machine*, 2010).
    ///
    /// # Errors
    /// [`ChangeError`] if the change is invalid. All nodes get the same result.
    #[doc(hidden)]
    pub fn changed(&self, slot: Slot, change: &Reconfigure) -> Result<Self, ChangeError> {
        let (from, newest) = self.newest();
        if change.base != *from || slot < *from {
            return Err(ChangeError::InProgress { newest: *from });
        }
        let changes_version = change.membership.service_version != newest.service_version;
        if changes_version && change.by != Reconfigure::BY_CLUSTER {
            return Err(ChangeError::FixedSetting);
        }
        change.membership.check_change_from(newest)?;
        let next = (slot.plus(newest.alpha), change.membership.clone());
        let rejoins = self.rejoins_with(change, next.0)?;
        Ok(Configurations::new(vec![(*from, newest.clone()), next], rejoins))
    }

    /// All members of these memberships.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.0
            .memberships
            .iter()
            .flat_map(|(_, membership)| membership.members.keys().copied())
            .collect()
    }

    /// The window in slots. It is the same in every membership.
    pub fn alpha(&self) -> u64 {
        self.oldest().1.alpha
    }

    /// The newest membership and its first slot, which may not be reached yet.
    #[doc(hidden)]
    pub fn newest(&self) -> &(Slot, Membership) {
        self.0.memberships.last().expect("a node has at least one membership, by construction")
    }

    fn oldest(&self) -> &(Slot, Membership) {
        self.0.memberships.first().expect("a node has at least one membership, by construction")
    }

    /// The memberships in effect in `slot` or later, oldest first.
    pub fn from(&self, slot: Slot) -> impl Iterator<Item = &Membership> {
        let first = self.0.memberships.iter().rposition(|(from, _)| *from <= slot).unwrap_or(0);
        self.0.memberships[first..].iter().map(|(_, membership)| membership)
    }
}

/// Limits of client sessions. Part of the membership, because replicas must agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionLimits {
    /// The maximum number of open sessions. To open another one, the session that was unused for
    /// longest ends.
    pub max: u64,
    /// A session that was not used for this long, in replicated time, ends with the next batch.
    pub idle: Duration,
}

impl Default for SessionLimits {
    fn default() -> Self {
        SessionLimits { max: 65_536, idle: Duration::from_secs(24 * 3600) }
    }
}

/// A proposed membership change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reconfigure {
    /// The first slot of the membership that the change is based on.
    pub base: Slot,
    /// The new membership. It takes effect `alpha` slots after the slot of the change.
    pub membership: Membership,
    /// Identifies the change, so that its gateway recognises it when it is applied.
    pub origin: Origin,
    /// The identity that requested it, from its certificate, or [`Self::BY_CLUSTER`], or
    /// [`Self::by_rejoin_of`].
    pub by: String,
}

impl Reconfigure {
    /// Marks a change that the leader itself proposes. No certificate has an empty name.
    pub const BY_CLUSTER: &'static str = "";
}

#[cfg(test)]
mod tests;

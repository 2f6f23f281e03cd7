//! A replica with a log that the test writes.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    Announcement, Announcer, Batch, ClusterEntry, Commands, Entry, Operation, Origin, Outcome,
    Reconfigure, Replica, Seed,
};
use paxos_core::{
    Ballot, Configurations, Event, FrameworkVersion, LocalMessage, Membership, NodeId, Proposal,
    Rejection, SessionId, Slot, StateMachine, Time, Value,
};

use crate::error_check::ErrorCheck;
use crate::finding::{Finding, expect};
use crate::values::{self, restored};

/// A replica, and the leader that writes its log. It lets a test choose the ballot and the stamp of
/// each batch, and repeat operations. [`Local`](crate::Local) is easier for all other tests.
#[derive(Debug)]
#[non_exhaustive]
pub struct Driver<S> {
    /// The replica.
    pub replica: Replica<S>,
    /// The values so far.
    pub log: Vec<(Slot, Value)>,
    /// The events so far.
    pub events: Vec<Event>,
    /// The ballot of the next batch.
    pub leader: Ballot,
    /// The stamp of the next batch.
    pub stamp: Time,
    errors: ErrorCheck,
    /// What that check has found in the last slot.
    pub(crate) finding: Option<Finding>,
}

impl<S: StateMachine> Default for Driver<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: StateMachine> Driver<S> {
    /// The date of the first leader, as the time since 1970: 15 January 2027.
    pub const DATE: Duration = Duration::from_secs(1_800_000_000);

    /// A cluster with its first leader, before [`switch_framework`](Self::switch_framework).
    pub fn new() -> Self {
        Self::in_version(S::VERSION)
    }

    /// The same for a cluster that still runs this version of the service.
    ///
    /// # Panics
    /// If the program does not support it.
    #[track_caller]
    pub fn in_version(version: u32) -> Self {
        assert!((1..=S::VERSION).contains(&version), "the versions are 1 to {}", S::VERSION);
        let mut driver = Self::empty_in_version(version);
        driver.elect(Self::DATE);
        driver
    }

    /// A new cluster with an empty log. Until a leader announces itself, the replica follows the
    /// rules of release 056cc99.
    pub fn empty() -> Self {
        Self::empty_in_version(S::VERSION)
    }

    /// Like [`Driver::empty`], for a cluster that runs this version of the service.
    pub fn empty_in_version(version: u32) -> Self {
        Driver {
            replica: empty_replica(version),
            log: Vec::new(),
            events: Vec::new(),
            leader: Ballot { round: 0, node: NodeId(1), incarnation: 1 },
            stamp: Time(0),
            errors: ErrorCheck::default(),
            finding: None,
        }
    }

    /// Elects a leader with this date. As a proposer does, it continues from the highest stamp.
    pub fn elect(&mut self, date: Duration) {
        self.leader.round += 1;
        self.stamp = self.replica.restored().clock;
        // The leader of an older version announces its encoding too.
        let types = Replica::<S>::types().in_version(self.version());
        let mut announcer = Announcer::new(types);
        if self.replica.framework_version().has_seeds() {
            announcer.announce_seeds(self.seed());
        }
        self.announce(&mut announcer, date);
    }

    /// Applies an announcement if one is due while the clock of the leader shows `date`.
    pub fn announce(&mut self, announcer: &mut Announcer, date: Duration) {
        if let Some(LocalMessage::Propose { proposal: Proposal::Commands(bytes), .. }) =
            announcer.propose(self.stamp, self.leader, date, self.version())
        {
            self.apply_batch(bytes);
        }
    }

    /// Applies a batch with these operations, each of a client with this identity. Without any, the
    /// batch only advances replicated time.
    pub fn operate(&mut self, operations: Vec<(&str, Operation)>) -> Vec<Outcome> {
        if operations.is_empty() {
            return self.apply_batch(Bytes::new());
        }
        let identities = operations.iter().map(|(identity, _)| (*identity).to_owned()).collect();
        let entry = |(identity, (_, operation))| Entry { identity, operation };
        let entries = (0..).zip(operations).map(entry).collect();
        self.apply_batch(Commands { origin: self.origin(), identities, entries }.encode())
    }

    /// Opens a session for a client with this identity, in a slot of its own.
    pub fn open_session(&mut self, identity: &str) -> SessionId {
        match self.operate(vec![(identity, Operation::Open)])[..] {
            [Outcome::Opened(session)] => session,
            _ => unreachable!("a session can always be opened"),
        }
    }

    /// Sends a command with this request id, in a slot of its own. The id can be an old one.
    ///
    /// # Errors
    /// Why the session has rejected the request.
    ///
    /// # Panics
    /// If the command or its reply does not survive the encoding, or if the service denies or
    /// refuses the command.
    #[track_caller]
    pub fn request(
        &mut self,
        identity: &str,
        (session, sequence): (SessionId, u64),
        command: &S::Command,
    ) -> Result<S::Reply, Rejection> {
        let command = expect(values::request::<S, _>("command", command));
        let operation = Operation::Run { session, sequence, command };
        match self.operate(vec![(identity, operation)]).remove(0) {
            Outcome::Replied(bytes) => {
                let reply = expect(values::result::<S, _>("reply", &bytes)).into_result();
                Ok(reply.expect("the command has run"))
            }
            Outcome::Rejected(rejection) => Err(rejection),
            other => panic!("the command has no reply: {other:?}"),
        }
    }

    /// Applies a value in the next slot.
    ///
    /// # Panics
    /// If the service cannot decode a command in it.
    pub fn apply(&mut self, value: Value) -> Vec<Outcome> {
        let slot = self.replica.next();
        self.log.push((slot, value.clone()));
        let applied = self.errors.apply(&mut self.replica, &value);
        let (applied, finding) = applied.expect("the service decodes its commands");
        self.finding = finding;
        self.events.extend(applied.events);
        applied.outcomes
    }

    /// The version of the service that the cluster runs in the next slot.
    pub fn version(&self) -> u32 {
        self.replica.configurations().at(self.replica.next()).service_version
    }

    /// Raises the cluster to [`StateMachine::VERSION`], as its leader does once all members run
    /// this program. Empty slots follow until that takes effect.
    ///
    /// # Panics
    /// If the replica refuses the change.
    pub fn upgrade(&mut self) {
        while self.version() < S::VERSION {
            if self.has_pending_change() {
                self.apply(Value::Noop);
            } else {
                self.change_membership(|membership| membership.service_version = S::VERSION);
            }
        }
    }

    fn has_pending_change(&self) -> bool {
        self.replica.configurations().newest().0 > self.replica.next()
    }

    /// Applies a change of the newest membership. Empty slots first let that one take effect.
    ///
    /// # Panics
    /// If the replica refuses the change.
    pub fn change_membership(&mut self, edit: impl FnOnce(&mut Membership)) {
        while self.has_pending_change() {
            self.apply(Value::Noop);
        }
        let (base, mut membership) = self.replica.configurations().newest().clone();
        edit(&mut membership);
        let origin = self.origin();
        let by = Reconfigure::BY_CLUSTER.to_owned();
        let change = Box::new(Reconfigure { base, membership, origin, by });
        let outcomes = self.apply(Value::Reconfigure(change));
        assert_matches!(outcomes[..], [Outcome::Reconfigured(_)], "{outcomes:?}");
    }

    /// Switches to the latest [version of the framework](paxos_core::Context::framework_version),
    /// in a slot of its own. Until then, the example services follow the rules of release 0.2.0,
    /// and no service gets [random bytes](paxos_core::Context::fill_random).
    pub fn switch_framework(&mut self) {
        let since_last_batch = self.stamp.since(self.replica.restored().clock);
        let entry = match self.replica.date() {
            Some(date) => {
                let announcement = Announcement::of_date(date + since_last_batch);
                ClusterEntry::AnnounceWithSeed(announcement, self.seed())
            }
            None => ClusterEntry::Upgrade(FrameworkVersion::LATEST),
        };
        self.apply_batch(entry.encode());
    }

    /// Each leader has another seed, and each run of a test has the same ones.
    fn seed(&self) -> Seed {
        Seed([self.leader.round as u8; 32])
    }

    /// Replaces the replica by one that is restored from its snapshot.
    ///
    /// # Panics
    /// If the state does not survive the encoding.
    #[track_caller]
    pub fn restart(&mut self) {
        self.replica = expect(restored(&self.replica));
    }

    /// Another driver with the same log, whose replica is restored from a snapshot of this one.
    ///
    /// # Panics
    /// If the state does not survive the encoding.
    #[track_caller]
    pub fn restored(&self) -> Self {
        let replica = expect(restored(&self.replica));
        Driver {
            replica,
            log: self.log.clone(),
            events: self.events.clone(),
            finding: None,
            ..*self
        }
    }

    /// Continues as a new cluster from a backup of the present state, with this argument for
    /// [`StateMachine::on_restore`].
    ///
    /// # Panics
    /// If the state does not survive the encoding.
    #[track_caller]
    pub fn restore_backup(&mut self, first_number: u64) {
        self.restart();
        self.replica.begin_cluster(self.replica.configurations().clone(), first_number);
        self.replica.pause_outboxes();
        self.restart();
        self.log.clear();
    }

    fn origin(&self) -> Origin {
        Origin { node: NodeId(1), incarnation: 1, number: self.log.len() as u64 }
    }

    fn apply_batch(&mut self, bytes: Bytes) -> Vec<Outcome> {
        self.apply(Value::Commands(Batch { stamp: self.stamp, by: self.leader, bytes }))
    }
}

/// A replica of a new cluster that runs this version of the service.
pub(crate) fn empty_replica<S: StateMachine>(version: u32) -> Replica<S> {
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let membership = Membership::of_voters(voters).expect("three voters are valid");
    Replica::new(Configurations::genesis(membership.with_service(S::NAME, version)))
}

//! A replica that a unit test drives by hand.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    ActorRequest, ActorResponse, Operation, Outcome, PendingOrder, PendingSelection, PendingState,
    check_not_internal, check_query_version,
};
use paxos_core::{
    ActorMessage, Encoding, IdempotencyKey, Outbox, Rejection, SessionId, StateMachine, Time,
    Topic, TopicFilter,
};
use serde::de::DeserializeOwned;

use crate::driver::Driver;
use crate::finding::{Finding, FindingKind, expect};
use crate::values::{self, CallResult, check_events, pending_entries, unreadable};

/// The identity of the client, unless the test names one.
const CLIENT: &str = "client/ada";

/// Time continues after this many batches for one deadline, which may stay in the past for ever.
const REPEATS_MAX: usize = 4096;

/// One replica of a service, with sessions, timers and events, but without a cluster. Every value
/// passes through the encoding, and a method panics if one does not survive that.
///
/// Time stands still, except in [`advance`](Self::advance).
#[derive(Debug)]
pub struct Local<S> {
    driver: Driver<S>,
    /// The session of each client, and the number of its last command.
    sessions: BTreeMap<String, (SessionId, u64)>,
}

impl<S: StateMachine> Default for Local<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: StateMachine> Local<S> {
    /// A new cluster with its first leader, which follows the rules of this release.
    pub fn new() -> Self {
        Self::in_version(S::VERSION)
    }

    /// A cluster that runs an older version of the service until [`upgrade`](Self::upgrade).
    #[track_caller]
    pub fn in_version(version: u32) -> Self {
        let mut local = Self::with_old_rules(version);
        local.driver.switch_framework();
        local
    }

    /// A cluster with this version of the service that follows the rules of release 0.2.0, until
    /// [`Driver::switch_framework`]. The old slots of an upgraded cluster replay by those rules.
    #[track_caller]
    pub fn with_old_rules(version: u32) -> Self {
        Local { driver: Driver::in_version(version), sessions: BTreeMap::new() }
    }

    /// Raises the cluster to the version of the program, which calls [`StateMachine::on_upgrade`].
    pub fn upgrade(&mut self) {
        self.driver.upgrade();
    }

    /// The state.
    pub fn state(&self) -> &S {
        self.driver.replica.machine()
    }

    /// Replicated time.
    pub fn time(&self) -> Time {
        self.driver.replica.time()
    }

    /// Calls a method of the actor as the client `client/ada`, and returns its result.
    ///
    /// # Panics
    /// If the call is denied or refused with a text. Also if a command in memory returns `Err`
    /// after it has changed the state; with a state above 64 KiB, only some commands are checked.
    #[track_caller]
    pub fn send<M: ActorMessage<S>>(&mut self, message: M) -> M::Output {
        self.send_as(CLIENT, message)
    }

    /// Like [`send`](Self::send), for the caller with this identity, such as `user/ada`.
    #[track_caller]
    pub fn send_as<M: ActorMessage<S>>(&mut self, identity: &str, message: M) -> M::Output {
        accepted(self.try_send_as(identity, message))
    }

    /// Like [`send_as`](Self::send_as), for a call that may be denied.
    ///
    /// # Errors
    /// [`DENIED`](crate::DENIED), the reason of a [`ServiceRefusal`](paxos_actors::ServiceRefusal),
    /// that the command is internal, or that the cluster does not run the version of the call.
    #[track_caller]
    pub fn try_send_as<M: ActorMessage<S>>(
        &mut self,
        identity: &str,
        message: M,
    ) -> Result<M::Output, String> {
        let response = match message.into_request() {
            ActorRequest::Command(command) => {
                // A leader would keep it out of the log.
                check_not_internal::<S>(&command).map_err(|why| why.to_string())?;
                let needs = S::introduced_in(&command);
                let runs = self.driver.version();
                if needs > runs {
                    return Err(Rejection::TooNew { needs, runs }.to_string());
                }
                ActorResponse::Command(self.try_execute_as(identity, command)?)
            }
            ActorRequest::Query(query) => {
                check_query_version::<S>(&query, self.driver.version())
                    .map_err(|why| why.to_string())?;
                ActorResponse::Query(self.try_query_as(identity, query)?)
            }
        };
        Ok(M::output_in(response).expect("each method answers with its own variant"))
    }

    /// Removes the events of one key of a topic so far, and returns them.
    #[track_caller]
    pub fn take_published<E: DeserializeOwned>(&mut self, topic: Topic<E>, key: &str) -> Vec<E> {
        self.take_events(topic.filter(key).text())
    }

    /// Removes the effects of an outbox as their delivery would, and returns them in the order in
    /// which they were put. It also does so after [`restore_backup`](Self::restore_backup).
    #[track_caller]
    pub fn take_effects<E: DeserializeOwned>(&mut self, outbox: Outbox<E>) -> Vec<E> {
        let mut effects = Vec::new();
        let mut delivered = Vec::new();
        let name = Some(outbox.name().to_owned());
        let selection = PendingSelection { name, ..PendingSelection::default() };
        for (id, entry) in pending_entries(&self.driver.replica, &selection, 0) {
            if entry.is_effect() && !entry.is_dead() {
                let decoded = Encoding::decode_known(&entry.content);
                effects.push(expect(decoded.map_err(|error| unreadable("An effect", error))));
                delivered.push(id);
            }
        }
        if !delivered.is_empty() {
            let command = PendingOrder::Settle { delivered, dead: Vec::new() }.encode();
            let session = self.driver.open_session("app");
            let settle = Operation::Run { session, sequence: 1, command };
            self.driver.operate(vec![("app", settle), ("app", Operation::Close { session })]);
        }
        effects
    }

    /// The scheduled messages and effects that have failed for good, each as `name: reason`. That
    /// includes a message that the access rule has denied.
    pub fn dead_entries(&self) -> Vec<String> {
        let selection = PendingSelection { is_dead: true, ..PendingSelection::default() };
        let entries = pending_entries(&self.driver.replica, &selection, 0).into_iter();
        let described = entries.filter_map(|(_, entry)| match entry.state {
            PendingState::Dead(reason) => Some(format!("{}: {reason}", entry.name)),
            PendingState::Waiting | PendingState::Suspended => None,
        });
        described.collect()
    }

    /// Runs a command as the client `client/ada`.
    #[track_caller]
    pub fn execute(&mut self, command: S::Command) -> S::Reply {
        self.execute_as(CLIENT, command)
    }

    /// Runs a command in the session of the client with this identity, such as `admin/root`.
    #[track_caller]
    pub fn execute_as(&mut self, identity: &str, command: S::Command) -> S::Reply {
        accepted(self.try_execute_as(identity, command))
    }

    /// Like [`execute`](Self::execute), for a command that the service may refuse.
    ///
    /// # Errors
    /// The reason of a [`ServiceRefusal`](paxos_actors::ServiceRefusal), or
    /// [`DENIED`](crate::DENIED).
    #[track_caller]
    pub fn try_execute(&mut self, command: S::Command) -> Result<S::Reply, String> {
        self.try_execute_as(CLIENT, command)
    }

    /// Like [`try_execute`](Self::try_execute), for the caller with this identity.
    ///
    /// # Errors
    /// As for that method.
    #[track_caller]
    pub fn try_execute_as(
        &mut self,
        identity: &str,
        command: S::Command,
    ) -> Result<S::Reply, String> {
        expect(self.run_batch(&[(identity, command)])).remove(0).into_result()
    }

    /// Runs a command with an idempotency key, as an HTTP request does. Its session ends with it.
    #[track_caller]
    pub fn execute_once(&mut self, key: &str, command: S::Command) -> S::Reply {
        self.execute_once_as(CLIENT, key, command)
    }

    /// Like [`execute_once`](Self::execute_once), for the caller with this identity.
    #[track_caller]
    pub fn execute_once_as(&mut self, identity: &str, key: &str, command: S::Command) -> S::Reply {
        accepted(expect(self.run_once(identity, key, &command)).into_result())
    }

    /// Answers a query of the client `client/ada`.
    #[track_caller]
    pub fn query(&self, query: S::Query) -> S::Answer {
        self.query_as(CLIENT, query)
    }

    /// Answers a query of the caller with this identity.
    #[track_caller]
    pub fn query_as(&self, identity: &str, query: S::Query) -> S::Answer {
        accepted(self.try_query_as(identity, query))
    }

    /// Like [`query`](Self::query), for a query that the service may refuse.
    ///
    /// # Errors
    /// The reason of a [`ServiceRefusal`](paxos_actors::ServiceRefusal), or
    /// [`DENIED`](crate::DENIED).
    #[track_caller]
    pub fn try_query(&self, query: S::Query) -> Result<S::Answer, String> {
        self.try_query_as(CLIENT, query)
    }

    /// Like [`try_query`](Self::try_query), for the caller with this identity.
    ///
    /// # Errors
    /// As for that method.
    #[track_caller]
    pub fn try_query_as(&self, identity: &str, query: S::Query) -> Result<S::Answer, String> {
        let query = expect(values::request::<S, _>("query", &query));
        expect(values::answer(&self.driver.replica, identity, &query)).into_result()
    }

    /// Whether the caller with this identity may watch these topics now. Under an allowed prefix,
    /// it receives only the topics that it may also watch one by one.
    pub fn may_watch(&self, identity: &str, topics: &TopicFilter) -> bool {
        self.driver.replica.allows_watch(identity, topics)
    }

    /// Removes the events of a topic so far, and returns them.
    #[track_caller]
    pub fn take_events<E: DeserializeOwned>(&mut self, topic: &str) -> Vec<E> {
        let events = self.driver.events.extract_if(.., |event| event.topic == topic);
        let decoded: Result<_, _> =
            events.map(|event| Encoding::decode_known(&event.bytes)).collect();
        expect(decoded.map_err(|error| unreadable("An event", error)))
    }

    /// Lets time pass. Scheduled messages and timers run at their deadlines, and idle sessions
    /// expire.
    pub fn advance(&mut self, duration: Duration) {
        self.advance_up_to(duration, usize::MAX);
    }

    /// Lets another node lead.
    pub fn change_leader(&mut self) {
        self.driver.elect(self.driver.replica.date().unwrap_or(Driver::<S>::DATE));
    }

    /// Closes the session of a client. Its next command opens another one.
    pub fn end_session(&mut self, identity: &str) {
        if let Some((session, _)) = self.sessions.remove(identity) {
            self.driver.operate(vec![(identity, Operation::Close { session })]);
        }
    }

    /// Continues from a snapshot, as a node does after a restart.
    #[track_caller]
    pub fn restart(&mut self) {
        self.driver.restart();
    }

    /// Continues as a new cluster from a backup, with this argument for
    /// [`StateMachine::on_restore`].
    #[track_caller]
    pub fn restore_backup(&mut self, first_number: u64) {
        self.driver.restore_backup(first_number);
        self.change_leader();
    }

    /// The replica and its log.
    pub fn driver(&mut self) -> &mut Driver<S> {
        &mut self.driver
    }

    /// Stops early after this number of deadlines. Returns the time that has passed.
    pub(crate) fn advance_up_to(&mut self, duration: Duration, deadlines: usize) -> Duration {
        let start = self.time();
        let end = start.after(duration);
        let mut previous = None;
        let mut repeats = 0;
        for _ in 0..deadlines {
            let due = self.driver.replica.next_deadline();
            repeats = if due == previous { repeats + 1 } else { 0 };
            previous = due;
            let due = due.filter(|due| *due <= end && repeats < REPEATS_MAX);
            self.driver.stamp = self.driver.stamp.after(due.unwrap_or(end).since(self.time()));
            self.driver.operate(Vec::new());
            if due.is_none() {
                break;
            }
        }
        self.time().since(start)
    }

    /// Runs the commands of different clients in one slot.
    pub(crate) fn run_batch(
        &mut self,
        commands: &[(&str, S::Command)],
    ) -> Result<Vec<CallResult<S::Reply>>, Finding> {
        let mut operations = Vec::new();
        for (identity, command) in commands {
            let command = values::request::<S, _>("command", command)?;
            operations.push((*identity, self.in_session(identity, command)));
        }
        let outcomes = self.operate(operations)?;
        let mut replies = Vec::new();
        for (outcome, entry) in outcomes.into_iter().zip(commands) {
            // As a client does, this repeats the command in a new session.
            if let Outcome::Rejected(Rejection::SessionExpired { .. }) = outcome {
                self.sessions.remove(entry.0);
                replies.extend(self.run_batch(std::slice::from_ref(entry))?);
            } else {
                replies.push(reply::<S>(outcome)?);
            }
        }
        Ok(replies)
    }

    pub(crate) fn run_once(
        &mut self,
        identity: &str,
        key: &str,
        command: &S::Command,
    ) -> Result<CallResult<S::Reply>, Finding> {
        let command = values::request::<S, _>("command", command)?;
        let operation = Operation::RunOnce { key: IdempotencyKey::new(key, b""), command };
        reply::<S>(self.operate(vec![(identity, operation)])?.remove(0))
    }

    fn operate(&mut self, operations: Vec<(&str, Operation)>) -> Result<Vec<Outcome>, Finding> {
        let known = self.driver.events.len();
        let outcomes = self.driver.operate(operations);
        check_events(&self.driver.events[known..])?;
        self.driver.finding.take().map_or(Ok(outcomes), Err)
    }

    fn in_session(&mut self, identity: &str, command: Bytes) -> Operation {
        let (session, sequence) = self
            .sessions
            .entry(identity.to_owned())
            .or_insert_with(|| (self.driver.open_session(identity), 0));
        *sequence += 1;
        Operation::Run { session: *session, sequence: *sequence, command }
    }
}

#[track_caller]
fn accepted<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(reason) => panic!("the service has refused the call: {reason}"),
    }
}

fn reply<S: StateMachine>(outcome: Outcome) -> Result<CallResult<S::Reply>, Finding> {
    match outcome {
        Outcome::Replied(bytes) => values::result::<S, _>("reply", &bytes),
        other => {
            Err(Finding::new(FindingKind::Node, format!("The command has no reply: {other:?}")))
        }
    }
}

//! Tests of the lock service on a single replica.

use std::time::Duration;

use paxos_actors::service::{Rejection, SessionId};
use paxos_actors::{StateMachine, Time};
use paxos_testkit::Driver;

use crate::machine::{Done, LockCommand, LockServiceV2, Query};
use crate::{
    Answer, ClientInfo, IfHeld, LockMode, LockServiceError, LockSession, LockState, SessionTimes,
    Token,
};

mod clients;
mod faults;
mod leader_changes;
#[path = "../../../../paxos-core/tests/support/repetitions.rs"]
mod repetitions;
mod restores;
mod shared;
mod streams;
mod times;

type Reply = Result<Done, LockServiceError>;

const TERMS: SessionTimes =
    SessionTimes { ttl: Duration::from_secs(10), grace: Duration::from_secs(2) };

/// A session without renewals expires after exactly this many microseconds.
const SPAN: u64 = 12_500_000;

/// The cluster clients, as their certificates name them.
const IDENTITIES: [&str; 3] = ["client/0", "client/1", "admin/ada"];

/// The number of the admin.
const ADMIN: usize = 2;

/// A replica of the lock service, and three cluster clients with a session each.
struct Scenario {
    driver: Driver<LockServiceV2>,
    /// The published events with their topics.
    events: Vec<(String, crate::machine::event::LockEvent)>,
    sequences: [u64; 3],
    /// The number at which the last restore has continued.
    first_number: u64,
}

impl Scenario {
    fn new() -> Scenario {
        Scenario::in_version(LockServiceV2::VERSION)
    }

    fn in_version(version: u32) -> Scenario {
        let mut scenario = Scenario::before_switch(version);
        scenario.driver.switch_framework();
        scenario
    }

    /// No leader has announced itself, so a late batch still advances replicated time.
    fn before_switch(version: u32) -> Scenario {
        let mut driver = Driver::empty_in_version(version);
        driver.stamp = Time(1);
        driver.leader.round = 1;
        for identity in IDENTITIES {
            driver.open_session(identity);
        }
        Scenario { driver, events: Vec::new(), sequences: [0; 3], first_number: 1 }
    }

    /// Collects the events of the last slot, and checks the invariants of the service.
    fn after_slot(&mut self) {
        for event in self.driver.events.drain(..) {
            self.events.push((event.topic, postcard::from_bytes(&event.bytes).unwrap()));
        }
        self.driver.replica.machine().check(self.first_number);
    }

    /// Runs a command as the cluster client with this number.
    fn run_as(&mut self, client: usize, command: &LockCommand) -> Reply {
        self.sequences[client] += 1;
        self.repeat(client, self.sequences[client], command)
    }

    fn repeat(&mut self, client: usize, sequence: u64, command: &LockCommand) -> Reply {
        self.send(client, sequence, command).unwrap()
    }

    fn send(
        &mut self,
        client: usize,
        sequence: u64,
        command: &LockCommand,
    ) -> Result<Reply, Rejection> {
        let session = SessionId(client as u64 + 1);
        let result = self.driver.request(IDENTITIES[client], (session, sequence), command);
        self.after_slot();
        result
    }

    fn run(&mut self, command: &LockCommand) -> Reply {
        self.run_as(0, command)
    }

    fn open(&mut self) -> LockSession {
        match self.run(&LockCommand::Open { times: TERMS, client: ClientInfo::default() }) {
            Ok(Done::Opened(session)) => session,
            other => panic!("{other:?}"),
        }
    }

    fn acquire(&mut self, session: LockSession, name: &str) -> Result<LockState, LockServiceError> {
        self.request(session, name, LockMode::Exclusive, IfHeld::Wait)
    }

    fn request(
        &mut self,
        session: LockSession,
        name: &str,
        mode: LockMode,
        if_held: IfHeld,
    ) -> Result<LockState, LockServiceError> {
        let command =
            LockCommand::Acquire { session, name: name.to_owned(), mode, if_held, start: None };
        match self.run(&command)? {
            Done::State(standing) => Ok(standing),
            other => panic!("{other:?}"),
        }
    }

    fn release(&mut self, session: LockSession, name: &str, token: u64) -> Reply {
        self.run(&LockCommand::Release { session, name: name.to_owned(), token: Token(token) })
    }

    fn renew(&mut self, session: LockSession) -> Reply {
        self.run(&LockCommand::Renew { session })
    }

    /// Advances the time by an empty batch.
    fn advance(&mut self, micros: u64) {
        self.driver.stamp.0 += micros;
        self.driver.operate(Vec::new());
        self.after_slot();
    }

    /// Lets another leader stamp the next batches.
    fn change_leader(&mut self) {
        self.driver.leader.round += 1;
    }

    /// Continues as a new cluster with a backup of the present state.
    fn restore(&mut self, first_number: u64) {
        self.driver.restore_backup(first_number);
        self.first_number = first_number;
    }

    fn holder(&self, name: &str) -> Option<(LockSession, Token)> {
        match self.driver.replica.machine().query(Query::Show { name: name.to_owned() }) {
            Answer::Lock(lock) => lock.holders.first().map(|holder| (holder.session, lock.last)),
            other => panic!("{other:?}"),
        }
    }

    fn queue(&self, name: &str) -> Vec<LockSession> {
        match self.driver.replica.machine().query(Query::Queue { name: name.to_owned(), skip: 0 }) {
            Answer::Queue(queue) => queue.into_iter().map(|waiter| waiter.session).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// The session topics with a grant event, in order.
    fn notified(&self) -> Vec<&str> {
        let granted = self.events.iter().filter(|(topic, event)| {
            topic.starts_with("session/")
                && matches!(event, crate::machine::event::LockEvent::Granted { .. })
        });
        granted.map(|(topic, _)| topic.as_str()).collect()
    }
}

/// A request for an exclusive lock that waits.
fn acquire(session: LockSession, name: &str) -> LockCommand {
    LockCommand::Acquire {
        session,
        name: name.to_owned(),
        mode: LockMode::Exclusive,
        if_held: IfHeld::Wait,
        start: None,
    }
}

fn held(token: u64) -> Result<LockState, LockServiceError> {
    Ok(LockState::Held(Token(token)))
}

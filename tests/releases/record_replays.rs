//! Writes logs that need each old replay rule into the present folder, with the results that the
//! libraries of a release compute. A file has a snapshot in hex, and then one line for each slot:
//! its value in hex, and its results.
//!
//! No running cluster would produce these logs on demand: they have overtaken batches, expired keys
//! and replies that are too large to send.

#[path = "../tests/releases/replay_probe.rs"]
mod replay_probe;

use std::fmt::Write;
use std::fs;
use std::time::Duration;

use chat::{ChatCommand, ChatService, Line};
use lock::{LockCommand, LockServiceV2};
use paxos_core::internal::{CommandBasis, DropEntry, ReadMemo, RecordedRead, detach_memos};
use paxos_core::service::batch::{Commands, Entry, Operation};
use paxos_core::legacy::keyed_replies::KEYED_BYTES_MAX;
use paxos_core::service::limits::RESULT_MAX;
use paxos_core::{
    Ballot, Configurations, ExtendedEntry, FrameworkVersion, IdempotencyKey, KeyLimitsChange,
    LeaseChange, Membership, NodeId, Origin, Outcome, Proposal, ReadLevel, Rejection, Replica,
    SessionId, Slot, StateMachine, Time, Value,
};
use serde::Serialize;
use serde_json::json;

use crate::replay_probe::{Probe, Replay};

const SECOND: u64 = 1_000_000;
/// It exceeds the lifetime of keys, and the time after which an idle session ends.
const DAY: u64 = 86_400 * SECOND;

fn main() {
    record("compact", LogWriter::<Probe<true>>::new::<Probe<true>>(1), write_probe);
    record("self-describing", LogWriter::<Probe<false>>::new::<Probe<true>>(1), write_probe);
    record("chat", LogWriter::new::<ChatService>(3), write_chat);
    record("lock", LogWriter::new::<LockServiceV2>(3), write_locks);
    record_full_table();
}

/// Writes the same slots in each version, with the switches between them.
fn record<S: StateMachine>(name: &str, mut log: LogWriter<S>, write: fn(&mut LogWriter<S>)) {
    for version in FrameworkVersion::supported() {
        log.version = version;
        if version > FrameworkVersion::V1 {
            log.entry(ExtendedEntry::Upgrade(version));
        }
        write(&mut log);
    }
    fs::write(format!("{name}.txt"), log.text).unwrap();
}

/// Large replies fill the key table of version 1, which then refuses the last key.
fn record_full_table() {
    let mut log = LogWriter::<Probe<true>>::new::<Probe<true>>(1);
    let run = |number: usize| Operation::RunOnce {
        key: IdempotencyKey::new(&number.to_string(), b"request"),
        command: postcard::to_stdvec(&(RESULT_MAX as u32)).unwrap().into(),
    };
    let outcomes = log.operations((0..=KEYED_BYTES_MAX / RESULT_MAX).map(run).collect());
    assert!(outcomes.last() == Some(&Outcome::Rejected(Rejection::TooManyKeys)));
    fs::write("full-table.txt", log.text).unwrap();
}

fn write_probe<S: StateMachine>(log: &mut LogWriter<S>) {
    log.open_session();
    log.run(&[3_u32]);
    log.run(&[RESULT_MAX as u32 + 1]);
    log.run(&[4_u32]);
    log.push(Value::Noop);

    // The repeat has read something else than the first attempt.
    let name = format!("key-{}", log.version);
    for read in [b"first", b"other"] {
        log.run_once(key_with_read(&name, read), 5);
    }

    // A batch of the old leader is chosen after the new leader has let the keys expire.
    let (old_leader, old_stamp) = (log.leader, log.stamp);
    log.change_leader(DAY);
    let (leader, stamp) = (log.leader, log.stamp);
    (log.leader, log.stamp) = (old_leader, old_stamp);
    log.run_once(IdempotencyKey::new(&name, b"request"), 6);
    (log.leader, log.stamp) = (leader, stamp);
    log.change_leader(SECOND);

    if log.version >= FrameworkVersion::V2 {
        let date = Duration::from_secs(1_800_000_000) + Duration::from_micros(log.stamp);
        let announcement = serde_json::from_value(json!({ "date": date, "types": null })).unwrap();
        log.entry(ExtendedEntry::Announce(announcement));
        log.entry(ExtendedEntry::Lease(LeaseChange::Fix(Duration::from_millis(150))));
        let mut limits = KeyLimitsChange::default();
        limits.bytes = Some(64 << 20);
        log.entry(ExtendedEntry::KeyLimits(limits));
    }
    // The hash of all values takes these entries, and the switch, in their form for 0.3.0.
    if log.version >= FrameworkVersion::V4 {
        log.entry(ExtendedEntry::Drops(DropEntry::Started { node: NodeId(1), incarnation: 2 }));
        log.entry(ExtendedEntry::Drops(DropEntry::Seal { end: Slot(3) }));
        for (round, drops) in [(1, None), (2, Some(0))] {
            log.entry(ExtendedEntry::Drops(DropEntry::Verdict { slot: Slot(3), round, drops }));
        }
    }
    // This key is in its table during the next switch.
    log.run_once(IdempotencyKey::new("lasting", b"request"), 7);
}

fn key_with_read(name: &str, answer: &'static [u8]) -> IdempotencyKey {
    let mut basis = CommandBasis::default();
    let read = RecordedRead {
        number: basis.begin(),
        answer: answer.into(),
        level: ReadLevel::Linearizable,
        next: Slot(1),
        behind_ms: None,
    };
    basis.complete(read.number, answer);
    let mut memo = ReadMemo::default();
    memo.record(b"query", &read);
    memo.attach_to(&IdempotencyKey::new(name, b"request"), basis).unwrap()
}

fn write_chat(log: &mut LogWriter<ChatService>) {
    let say = |room: &str| {
        let line: Line = serde_json::from_value(json!({ "said_at": 1, "text": "a" })).unwrap();
        ChatCommand::Say { room: room.to_owned(), lines: vec![line] }
    };
    log.open_session();
    if log.version == FrameworkVersion::V1 {
        // The chat forgets a room only once it has this many deleted ones.
        let rooms = (0..=1_000).map(|number| format!("r{number}"));
        let commands = rooms.flat_map(|room| [say(&room), ChatCommand::Delete { room }]);
        log.run(&commands.collect::<Vec<_>>());
    }
    log.run(&[say(&format!("new-{}", log.version))]);
    let room = format!("private-{}", log.version);
    // No certificate can have this name.
    log.run(&[ChatCommand::Invite { room, member: "peer/007".to_owned() }]);
}

fn write_locks(log: &mut LogWriter<LockServiceV2>) {
    let seconds = |secs: u64| json!({ "secs": secs, "nanos": 0 });
    let open = json!({ "Open": {
        "times": { "ttl": seconds(10), "grace": seconds(0) },
        "client": { "host": "host", "user": "user", "process": 1, "command": "job" },
    } });
    // Each version opens one session of the lock service.
    let session = FrameworkVersion::supported().filter(|earlier| *earlier <= log.version).count();
    let acquire = json!({ "Acquire": {
        "session": session, "name": "job", "mode": lock::LockMode::Exclusive,
        "if_held": lock::IfHeld::Return, "start": null,
    } });
    log.open_session();
    for command in [open, acquire] {
        log.run(&[serde_json::from_value::<LockCommand>(command).unwrap()]);
    }
    // The holder is dead. By the old rules, each change of leader renews its session.
    for _ in 0..4 {
        log.change_leader(SECOND);
        log.tick(8 * SECOND);
    }
    log.tick(20 * SECOND);
}

/// Builds the values of a log, and applies them.
struct LogWriter<S> {
    replay: Replay<S>,
    text: String,
    version: FrameworkVersion,
    leader: Ballot,
    stamp: u64,
    batches: u64,
    session: SessionId,
    sequence: u64,
}

impl<S: StateMachine> LogWriter<S> {
    /// The log follows an empty state that a program with the service `First` has written.
    fn new<First: StateMachine>(service_version: u32) -> Self {
        let voters = Membership::of_voters([(NodeId(1), "h1:7400".to_owned())]).unwrap();
        let genesis = Configurations::genesis(voters.with_service(S::NAME, service_version));
        let snapshot = Replica::<First>::new(genesis).snapshot();
        LogWriter {
            replay: Replay::after(&snapshot),
            text: format!("{}\n", hex(&snapshot)),
            version: FrameworkVersion::V1,
            leader: Ballot { round: 1, node: NodeId(1), incarnation: 1 },
            stamp: 0,
            batches: 0,
            session: SessionId(0),
            sequence: 0,
        }
    }

    fn open_session(&mut self) {
        let outcomes = self.operations(vec![Operation::Open]);
        let [Outcome::Opened(session)] = outcomes[..] else { panic!("{outcomes:?}") };
        self.session = session;
        self.sequence = 0;
    }

    fn run(&mut self, commands: &[impl Serialize]) {
        let mut operations = Vec::new();
        for command in commands {
            self.sequence += 1;
            let command = postcard::to_stdvec(command).unwrap().into();
            let sequence = self.sequence;
            operations.push(Operation::Run { session: self.session, sequence, command });
        }
        let outcomes = self.operations(operations);
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Replied(_))));
    }

    fn run_once(&mut self, key: IdempotencyKey, command: u32) {
        let command = postcard::to_stdvec(&command).unwrap().into();
        self.operations(vec![Operation::RunOnce { key, command }]);
    }

    fn change_leader(&mut self, after: u64) {
        self.leader.round += 1;
        self.tick(after);
    }

    fn tick(&mut self, after: u64) {
        self.stamp += after;
        self.batch(Proposal::Commands(Default::default()));
    }

    fn entry(&mut self, entry: ExtendedEntry) {
        self.batch(Proposal::Commands(entry.encode()));
    }

    fn operations(&mut self, operations: Vec<Operation>) -> Vec<Outcome> {
        self.batches += 1;
        let entries = operations.into_iter().map(|operation| Entry { identity: 0, operation });
        let mut commands: Commands = Commands {
            origin: Origin { node: NodeId(1), incarnation: 1, number: self.batches },
            identities: vec!["client/ada".to_owned()],
            entries: entries.collect(),
        };
        detach_memos(&mut commands);
        self.batch(Proposal::Commands(commands.encode()))
    }

    fn batch(&mut self, proposal: Proposal) -> Vec<Outcome> {
        self.stamp += 1_000;
        self.push(proposal.stamped(Time(self.stamp), self.leader))
    }

    fn push(&mut self, value: Value) -> Vec<Outcome> {
        let (outcomes, results) = self.replay.apply(&value);
        let value = hex(&postcard::to_stdvec(&value).unwrap());
        writeln!(self.text, "{value} {}", serde_json::to_string(&results).unwrap()).unwrap();
        outcomes
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

//! The migration of data directories, without running nodes.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;

use chat::{ChatError, ChatService};
use counter::{CounterError, CounterService};
use lock::{LockCommand, LockServiceError, LockServiceV2, LockSession, SessionTimes, Token};
use paxos_actors::NodeConfig;
use paxos_actors::internal::Snapshots;
use paxos_actors::node::{Migration, MigrationError};
use paxos_core::internal::{
    Batch, ClusterEntry, MigratedBatch, MigratedOperation, Record, Recovered, Replica,
};
use paxos_core::migrated::StoredPart;
use paxos_core::{
    Ballot, Configurations, Context, Encoding, Membership, NodeId, SessionId, Slot, StateMachine,
    Time, Value,
};
use serde::{Deserialize, Serialize};

use crate::sample_cluster::SampleCluster;
use crate::samples::FIRST;

const WITNESS: NodeId = NodeId(4);

/// A service of a user. It keeps the types of release 24bdc03, so it needs no conversion.
#[derive(Default, Serialize, Deserialize)]
struct Tally(BTreeMap<String, u64>);

#[derive(Serialize, Deserialize)]
enum TallyCommand {
    Add(String, u64),
    Set(String, u64, Option<u64>),
    AddOne(String, Vec<u8>),
}

impl StateMachine for Tally {
    const NAME: &'static str = "tally";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = TallyCommand;
    type Reply = Result<u64, CounterError>;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, command: TallyCommand) -> Self::Reply {
        let (TallyCommand::Add(name, _)
        | TallyCommand::Set(name, ..)
        | TallyCommand::AddOne(name, _)) = &command;
        let present = self.0.get(name).copied().unwrap_or(0);
        let value = match command {
            TallyCommand::Add(_, by) => {
                present.checked_add(by).ok_or(CounterError::Overflow { present, by })?
            }
            TallyCommand::Set(_, value, expected)
                if expected.is_none_or(|expected| expected == present) =>
            {
                value
            }
            TallyCommand::Set(..) => return Err(CounterError::Differs { present }),
            TallyCommand::AddOne(..) => present + 1,
        };
        self.0.insert(name.clone(), value);
        Ok(value)
    }

    fn query(&self, (): ()) {}
}

#[test]
fn replayed_slots_equal_converted_snapshots() {
    assert_replicas_agree::<LockServiceV2>("lock");
    assert_replicas_agree::<ChatService>("chat");
    let counters = assert_replicas_agree::<CounterService>("counter");
    assert_eq!(assert_replicas_agree::<Tally>("counter"), counters);
}

/// Replays the chosen values from each snapshot of each node, and returns the last state.
fn assert_replicas_agree<S: StateMachine>(app: &'static str) -> Vec<u8> {
    let cluster = SampleCluster::unpack(FIRST, app);
    let file = cluster.path("cluster.toml");
    let mut snapshots = BTreeMap::new();
    let mut log = Recovered::default();
    for node in cluster.file().nodes.into_keys() {
        assert!(Migration::new(&file, node).run::<S>().unwrap().kept.is_some());
        let config = NodeConfig::load(&file, node, None).unwrap();
        let mut inspection = config.inspect().unwrap();
        let empty =
            Replica::<S>::new(Configurations::genesis(inspection.identity().genesis.clone()));
        let stored = config.snapshots(true).unwrap().into_iter().map(|report| {
            Snapshots::state_of(config.cluster.cluster, fs::read(report.path).unwrap()).unwrap()
        });
        for (end, state) in stored.chain([(Slot::FIRST, empty.snapshot().into())]) {
            assert_eq!(*snapshots.entry(end).or_insert(state.clone()), state, "{app}, {node}");
        }
        while let Some(segment) = inspection.next_segment().unwrap() {
            let records = segment.found.into_iter().map(|found| found.record);
            let values = records
                .filter(|record| matches!(record, Record::Accepted { .. } | Record::Chosen { .. }));
            values.for_each(|record| log.absorb(record));
        }
    }
    let mut compared = 0;
    let mut last = Vec::new();
    for (end, state) in &snapshots {
        let mut replica = Replica::<S>::restore(state).unwrap();
        for (slot, (_, value)) in log.chosen(*end) {
            replica.apply(slot, &value).unwrap();
            if let Some(converted) = snapshots.get(&slot.next()) {
                assert_eq!(replica.snapshot(), converted, "{app}: from {end} to {slot}");
                compared += 1;
            }
        }
        last = replica.machine().snapshot(1);
    }
    assert!(compared > 0, "{app}: no log reaches from one snapshot to the next");
    last
}

#[test]
fn the_program_of_another_service_changes_nothing() {
    let cluster = SampleCluster::unpack(FIRST, "lock");
    let migration = |node| Migration::new(cluster.path("cluster.toml"), node);
    let error =
        migration(NodeId(1)).allow_foreign_commands(true).run::<CounterService>().unwrap_err();
    assert_matches!(error, MigrationError::State { .. }, "{error}");
    let error = migration(WITNESS).run::<ChatService>().unwrap_err();
    assert_matches!(error, MigrationError::ForeignCommands { .. }, "{error}");

    assert!(migration(NodeId(1)).run::<LockServiceV2>().unwrap().kept.is_some());
    assert!(
        migration(WITNESS)
            .allow_foreign_commands(true)
            .run::<ChatService>()
            .unwrap()
            .kept
            .is_some()
    );
    let error = migration(WITNESS).run::<LockServiceV2>().unwrap_err();
    assert_matches!(error, MigrationError::OtherService { .. }, "{error}");
}

#[test]
fn only_the_newest_snapshot_must_be_intact() {
    let cluster = SampleCluster::unpack(FIRST, "chat");
    for (node, end, exit) in [(1, 2, 0), (2, u64::MAX, 74)] {
        let name = format!("node-{node}/data/snapshots/snapshot-{end:020}.snap");
        fs::write(cluster.path(&name), "noise").unwrap();
        let output = cluster.run(&format!("migrate --node {node}"));
        assert!(output.code == Some(exit) && output.stderr.contains("damaged"), "{output:?}");
    }
}

/// A lock service after one migrated batch. Identity 0 is a client, identity 1 an admin.
fn locks_after(sessions_max: u64, operations: Vec<(u32, MigratedOperation)>) -> LockServiceV2 {
    let mut membership = Membership::of_voters([(NodeId(1), "h:1".to_owned())]).unwrap();
    membership.sessions.max = sessions_max;
    let mut batch = MigratedBatch::default();
    batch.identities = vec!["client/ada".to_owned(), "admin/root".to_owned()];
    batch.operations = operations;
    let bytes = ClusterEntry::Migrated(batch).encode();
    let value = Value::Commands(Batch { stamp: Time(1), by: Ballot::ZERO, bytes });
    let mut replica = Replica::<LockServiceV2>::new(Configurations::genesis(membership));
    replica.apply(Slot::FIRST, &value).unwrap();
    replica.machine().clone()
}

fn first_command(session: u64, command: Option<LockCommand>) -> MigratedOperation {
    let command = command.map(|command| postcard::to_stdvec(&command).unwrap().into());
    MigratedOperation::Run { session: SessionId(session), sequence: 1, hash: 0, command }
}

#[test]
fn migrated_batches_follow_the_old_rules() {
    let open = |identity| (identity, MigratedOperation::Open);
    let command = LockCommand::Open { times: SessionTimes::default(), client: Default::default() };
    let open_lock_session = (0, first_command(1, Some(command)));
    let has_lock_session = |operations| locks_after(3, operations).next_deadline().is_some();

    let close = (1, first_command(2, Some(LockCommand::Close { session: LockSession(1) })));
    let operations = vec![open(0), open_lock_session.clone(), open(1), close];
    assert!(has_lock_session(operations), "an admin cannot close the session of a client");

    let operations = vec![open(0), open(1), open(1), open(1), open_lock_session.clone()];
    assert!(!has_lock_session(operations), "the longest unused session makes room");

    let rejected = (0, first_command(1, None));
    let operations = vec![open(0), open(1), open(1), rejected, open(1), open_lock_session];
    assert!(has_lock_session(operations), "a rejected command uses its session, not its number");
}

#[test]
fn stored_errors_get_their_new_numbers() {
    fn reply<S: StateMachine>(old: &[u8]) -> S::Reply {
        postcard::from_bytes(&S::migrate(StoredPart::Reply, old).unwrap()).unwrap()
    }
    let not_holder = LockServiceError::NotHolder { name: "a".to_owned(), token: Token(5) };
    assert_eq!(reply::<LockServiceV2>(&[1, 2, 1, b'a', 5]), Err(not_holder));
    assert_eq!(reply::<LockServiceV2>(&[1, 3]), Err(LockServiceError::BadName));
    assert_eq!(reply::<LockServiceV2>(&[1, 8]), Err(LockServiceError::TooManyNames));
    assert_eq!(reply::<ChatService>(&[1, 0, 1]), Err(ChatError::NameCharacters));
    assert_eq!(reply::<ChatService>(&[1, 1, 0, 0]), Err(ChatError::TextLength { bytes: 0 }));
    assert_eq!(reply::<ChatService>(&[1, 3]), Err(ChatError::TooMany));
}

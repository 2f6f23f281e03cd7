//! Valid inputs, made by the present code. The fuzzer starts from them, since random bytes rarely
//! pass the first checks of a parser.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat::{ChatService, Line};
use counter::CounterService;
use lock::{ClientInfo, LockServiceV2, SessionTimes};
use paxos_actors::config::ClusterFile;
use paxos_actors::internal::{MemoryDisk, Snapshots};
use paxos_core::internal::{
    Announcement, Batch, ClusterEntry, CommandPlace, Commands, DropEntry, DropMessage,
    ElectionMessage, Entry, Heartbeat, Life, MigratedBatch, MigratedOperation, Operation, Origin,
    Outcome, Reconfigure, Record, Replica, RunAncestry, Seed, SlotHold, Synced, UpkeepMessage,
    VersionEnvelope, hashed_form,
};
use paxos_core::{
    AcceptorMessage, Ballot, Configurations, FrameworkVersion, LearnerMessage, Message, NodeId,
    ReadLevel, SessionId, Slot, StateMachine, Time, Value,
};
use paxos_net::internal::{
    BackupProgress, Call, ClientHello, ClientRequest, ClientResponse, ClientWelcome, Codec,
    FailedCommand, FailurePage, Forwarded, Hello, HelloAnswer, LogPage, LogPageRequest,
    MembershipRequest, PEER_FRAME_MAX, Relay, Response, VERSION, frame,
};
use serde::Serialize;

use super::{CLUSTER, NODE, SEGMENT, SNAPSHOT, apply, membership, new_log, open_log};

const BALLOT: Ballot = Ballot { round: 3, node: NodeId(2), incarnation: 1 };
const ORIGIN: Origin = Origin { node: NodeId(2), incarnation: 1, number: 7 };

/// The command of a [`batch`] in the second slot.
const DROPPED: CommandPlace = CommandPlace { slot: Slot(2), index: 1 };

const DROP_ENTRIES: [DropEntry; 4] = [
    DropEntry::Started { node: NODE, incarnation: 2 },
    DropEntry::Verdict { slot: DROPPED.slot, round: 0, drops: None },
    DropEntry::Verdict { slot: DROPPED.slot, round: 1, drops: Some(DROPPED.index) },
    DropEntry::Seal { end: Slot(5) },
];

const HEARTBEAT_TRACES: [&str; 8] = [
    "PING h (h) 56(84) bytes of data.\n64 bytes from h: icmp_seq=65535 ttl=64 time=1.5 ms\n\
     no answer yet for icmp_seq=0\n64 bytes from h: icmp_seq=1 ttl=64 time=2 ms (DUP!)\n\
     3 packets transmitted, 2 received, time 100ms\n",
    "[17.5] 64 bytes from h: icmp_seq=1 time=1 ms\n[17.6] 64 bytes from h: icmp_seq=2 time=1 ms\n",
    "from,sequence,sent_ms,received_ms,link_timeout_ms\n1,7,50,900,3\n1,9,150,1001,4\n",
    "time;rtt\r\n2026-01-01T00:00:00Z;1,5\r\n1767225601;lost\r\n1767225602000;2\r\n",
    "Ping h:\nОтвет h: байт=32 время<1мс TTL=9\nНет.\nОтвет h: байт=32 время=2мс TTL=9\n\
     h:\n a = 3, b = 2, c = 1\n",
    "Jan 1 23:59:59.5 UTC 2026: 16 bytes from ::1, icmp_seq=0 hlim=9 time=1 ms\n\
     Request timeout for icmp_seq 1\n00:00:01.5 16 bytes from ::1, icmp_seq=2 time=1 ms\n",
    "Title\nDay,At,Address,Status,Ping\n1/2/26,1:00:00 PM,h,a,9 ms\n1/2/26,1:00:01 PM,,b,0\n\
     1/2/26,1:00:02 PM,h,a,<1\n",
    "clock|avg_ms|loss|error\n1767225601|9|0 %|\n1767225602|0|100|x\n1767225603|8|0|\n",
];

/// The seeds of a target.
///
/// # Panics
/// If there is no target with this name.
pub fn of(target: &str) -> Vec<Vec<u8>> {
    match target {
        "backup_log" => [vec![backup_log()], backup_logs_with_drop()].concat(),
        "client_frames" => [client_frames(), failure_calls()].concat(),
        "cluster_file" => vec![cluster_file()],
        "commands" => [select_services(batches()), cluster_entries()].concat(),
        "drop_files" => super::drop_files::seeds(),
        "event_id" => vec!["7.0".into(), format!("7.2.{CLUSTER}").into()],
        "exports" => {
            let row = b"\x05\0\0\x11\x03\x02\0\0\0\0\0\0\xf8\x3f\x13\x04ab\x14\x02\xff\0\0";
            vec![b"\x01\0\0\0k\x02\0\0\0va".into(), row.into()]
        }
        "formation" => super::formation::seeds(),
        "heartbeat_trace" => HEARTBEAT_TRACES.map(Vec::from).into(),
        "hellos" => hellos(),
        "log" => vec![log()],
        "peer_frames" => [peer_frames(), drop_frames()].concat(),
        "public_url" => ["https://example.org/a/b", "HTTP://[::1]:80/"].map(Vec::from).into(),
        "results" => super::results::seeds(),
        "service_values" => super::service_values::seeds(),
        "sql_text" => vec!["SELECT ';' /* ; */; CREATE TRIGGER [t] BEGIN x; END; -- é".into()],
        "snapshot_file" => {
            let with_export = [&[0xfe; 10][..], &4u64.to_le_bytes(), b"head", b"export"].concat();
            vec![snapshot_file(b"state"), snapshot_file(&with_export)]
        }
        "state" => {
            let [counter, lock, chat] = batches();
            let mut states = select_services([
                state::<CounterService>(&counter),
                state::<LockServiceV2>(&lock),
                state::<ChatService>(&chat),
            ]);
            let switch = ClusterEntry::Upgrade(FrameworkVersion::LATEST).encode();
            states.push([vec![0], state::<CounterService>(&switch)].concat());
            states.push([vec![0], state_with_drop()].concat());
            states
        }
        "json_input" => vec![r#"{"a\"1":[-1.5e3,100000000000000000000]}"#.into()],
        "token_file" => vec!["# of May\n0123456789\r\nabcdef==\n".into()],
        "old_state" => select_services(old_states()),
        unknown => panic!("there is no target {unknown}"),
    }
}

/// Both encodings of a frame.
fn frames<T: Serialize>(value: &T) -> [Vec<u8>; 2] {
    [(0xfe, Codec::Binary), (0xff, Codec::Json)].map(|(first, codec)| {
        let mut input = vec![first];
        frame::append(&mut input, codec, value, PEER_FRAME_MAX).expect("the frame is small");
        input
    })
}

fn backup_log() -> Vec<u8> {
    let batch = |bytes| Value::Commands(Batch { stamp: Time(9), by: BALLOT, bytes });
    let (membership, by) = (membership::<CounterService>(), Reconfigure::by_rejoin_of(NODE));
    let values = vec![
        batch(ClusterEntry::Upgrade(FrameworkVersion::LATEST).encode()),
        Value::Reconfigure(Box::new(Reconfigure { base: Slot(1), membership, origin: ORIGIN, by })),
        Value::Noop,
        batch(Bytes::copy_from_slice(&batches()[0])),
    ];
    Codec::Binary.encode(&(Slot::FIRST, values))
}

/// As this program stores it, and as release 0.3.0 does.
fn backup_logs_with_drop() -> Vec<Vec<u8>> {
    let log = log_with_drop();
    let converted: Vec<_> = log.iter().map(hashed_form).collect();
    vec![
        Codec::Binary.encode(&(Slot::FIRST, &log)),
        Codec::Binary.encode(&(Slot::FIRST, converted)),
    ]
}

fn log_with_drop() -> Vec<Value> {
    let command = counter::CounterCommand::Incr { name: "hits".to_owned(), by: 2 };
    let switch = ClusterEntry::Upgrade(FrameworkVersion::LATEST).encode();
    [switch, batch(&command).into()]
        .into_iter()
        .chain(DROP_ENTRIES.map(|entry| ClusterEntry::Drops(entry).encode()))
        .map(|bytes| Value::Commands(Batch { stamp: Time(9), by: BALLOT, bytes }))
        .collect()
}

fn state_with_drop() -> Vec<u8> {
    let mut replica =
        Replica::<CounterService>::new(Configurations::genesis(membership::<CounterService>()));
    replica.plan_drops([DROPPED]);
    for value in log_with_drop() {
        replica.apply(replica.next(), &value).expect("the value is valid");
    }
    assert_eq!(replica.drop_history().places(), [DROPPED]);
    replica.snapshot().into()
}

fn drop_frames() -> Vec<Vec<u8>> {
    let hold = Some(SlotHold { life: Life::of(1), round: 1, blamed: DROPPED.index });
    let messages = [
        DropMessage::Waiting { slot: DROPPED.slot, hold },
        DropMessage::Completed { first: DROPPED.slot, end: Slot(9), drops: vec![DROPPED] },
    ];
    messages
        .into_iter()
        .map(UpkeepMessage::Drops)
        .chain(DROP_ENTRIES.map(UpkeepMessage::ProposeDrop))
        .flat_map(|message| frames(&VersionEnvelope::new(FrameworkVersion::V4, message)))
        .collect()
}

fn failure_calls() -> Vec<Vec<u8>> {
    let mut report = FailedCommand::new(DROPPED.slot, DROPPED.index, "client/ada".to_owned());
    report.command = Some(r#"{"Incr":{"name":"é","by":2}}"#.to_owned());
    report.cause = Some("attempt to divide by zero".to_owned());
    vec![
        Codec::Json.encode(&Call::ReadFailure { place: DROPPED, offset: 9 }),
        Codec::Json.encode(&Response::Failure(Some(Box::new(FailurePage::new(report, 9))))),
    ]
}

fn client_frames() -> Vec<Vec<u8>> {
    let request = |call| frames(&ClientRequest { id: 1, timeout_ms: 5000, call });
    let response = |response| frames(&ClientResponse { id: 1, leader: Some(NODE), response });
    let (query, session) = (Bytes::from_static(b"query"), SessionId(4));
    let run = Operation::Run { session, sequence: 2, command: query.clone() };
    let membership = Box::new(membership::<CounterService>());
    let page = LogPage::new(&LogPageRequest::default(), &[Value::Noop], Slot(2));
    [
        frames(&(LogPageRequest::default(), page, BackupProgress::default())),
        request(Call::Operate(run)),
        request(Call::Query { query, level: ReadLevel::Linearizable, next: Slot(0) }),
        request(Call::Reconfigure(Box::new(MembershipRequest::checked(Slot(1), *membership)))),
        request(Call::SnapshotChunk { end: None, offset: 9 }),
        response(Response::Done(Outcome::Replied(Bytes::from_static(b"reply")))),
    ]
    .concat()
}

fn peer_frames() -> Vec<Vec<u8>> {
    let value = Value::Commands(Batch { stamp: Time(9), by: BALLOT, bytes: b"batch"[..].into() });
    let reconfigure = Value::Reconfigure(Box::new(Reconfigure {
        base: Slot(1),
        membership: membership::<CounterService>(),
        origin: ORIGIN,
        by: "admin/ada".to_owned(),
    }));
    let (slot, ballot) = (Slot(4), BALLOT);
    let request = ClientRequest { id: 1, timeout_ms: 5000, call: Call::Status };
    let identity = "client/ada".to_owned();
    [
        frames(&Message::Acceptor(AcceptorMessage::Accept { ballot, slot, value })),
        frames(&Message::Learner(LearnerMessage::Chosen {
            ballot,
            slot,
            value: Some(reconfigure),
        })),
        frames(&Message::Election(ElectionMessage::Heartbeat(Heartbeat::default()))),
        frames(&VersionEnvelope::new(
            FrameworkVersion::V2,
            UpkeepMessage::AskVersions { round: (1, 2) },
        )),
        frames(&VersionEnvelope::new(
            FrameworkVersion::V4,
            UpkeepMessage::Members {
                configurations: Configurations::genesis(membership::<CounterService>()),
                settled: true,
            },
        )),
        frames(&Relay::Requests(vec![Forwarded { identity, connection: 3, request }])),
    ]
    .concat()
}

fn hellos() -> Vec<Vec<u8>> {
    let hello = Hello {
        cluster: CLUSTER,
        genesis: 5,
        service_version: 1,
        node: NODE,
        incarnation: 2,
        nonce: 77,
        synced: Synced { promised: BALLOT, next: Slot(9) },
        version: VERSION,
    };
    let welcome = ClientWelcome {
        version: VERSION,
        cluster: CLUSTER,
        service: CounterService::NAME.to_owned(),
        node: NODE,
        leader: None,
        from: Slot(1),
        addresses: BTreeMap::from([(NODE, "10.0.0.1:7000".to_owned())]),
        requests: 32,
    };
    let mut ancestry = RunAncestry::default();
    ancestry.push(hello.incarnation, hello.nonce, hello.synced);
    [
        frames(&hello),
        frames(&ancestry),
        frames(&HelloAnswer::Welcome { hello }),
        frames(&ClientHello { version: VERSION }),
        frames(&welcome),
    ]
    .concat()
}

fn cluster_file() -> Vec<u8> {
    let nodes = [1, 2, 3].map(|node| (NodeId(node), format!("10.0.0.{node}:7000")));
    ClusterFile::new(CLUSTER, CounterService::NAME, nodes.into()).to_toml().into_bytes()
}

fn log() -> Vec<u8> {
    let disk = new_log();
    let (mut log, _) = open_log(&disk).expect("a new log can be opened");
    let (slot, ballot) = (Slot(1), BALLOT);
    let value = Value::Commands(Batch { stamp: Time(9), by: BALLOT, bytes: b"batch"[..].into() });
    for record in [
        Record::Promised(ballot),
        Record::Accepted { slot, ballot, value },
        Record::Chosen { slot, ballot, value: None },
    ] {
        log.append(&[record]).expect("the disk has space");
    }
    drop(log);
    let disk = disk.lock();
    disk.contents(SEGMENT).expect("the log has a segment").to_vec()
}

fn snapshot_file(state: &[u8]) -> Vec<u8> {
    let disk = MemoryDisk::new().shared();
    let mut snapshots =
        Snapshots::open(Box::new(disk.clone()), CLUSTER, 2).expect("an empty folder is valid");
    snapshots.save(Slot(9), state).expect("the disk has space");
    let disk = disk.lock();
    disk.contents(SNAPSHOT).expect("the snapshot is stored").to_vec()
}

/// A batch for each service.
fn batches() -> [Vec<u8>; 3] {
    let counter = counter::CounterCommand::Incr { name: "hits".to_owned(), by: 2 };
    let times = SessionTimes::default();
    let lock = lock::LockCommand::Open { times, client: ClientInfo::default() };
    let lines = vec![Line { said_at: 1_700_000_000_000, text: "hello".to_owned() }];
    let chat = chat::ChatCommand::Say { room: "tea".to_owned(), lines };
    [batch(&counter), batch(&lock), batch(&chat)]
}

/// Each kind of cluster entry, for the counter.
fn cluster_entries() -> Vec<Vec<u8>> {
    let command = Some(Bytes::from_static(b"\0\x04hits\x02"));
    let run = MigratedOperation::Run { session: SessionId(1), sequence: 1, hash: 7, command };
    let mut batch = MigratedBatch::default();
    batch.identities = vec!["client/ada".to_owned()];
    batch.operations = vec![(0, MigratedOperation::Open), (0, run)];
    let announcement = Announcement::of_date(std::time::Duration::from_secs(1_800_000_000));
    let entries = [
        ClusterEntry::Upgrade(FrameworkVersion::V2),
        ClusterEntry::Migrated(batch),
        ClusterEntry::AnnounceWithSeed(announcement, Seed([7; 32])),
        ClusterEntry::Compare,
    ];
    let entries = entries.into_iter().chain(DROP_ENTRIES.map(ClusterEntry::Drops));
    entries.map(|entry| [&[0], &entry.encode()[..]].concat()).collect()
}

/// The backups of release 24bdc03, without their headers.
fn old_states() -> [Vec<u8>; 3] {
    let release = concat!(env!("CARGO_MANIFEST_DIR"), "/../../releases/24bdc03");
    ["counter", "lock", "chat"].map(|app| {
        let file = std::fs::read(format!("{release}/{app}/backup/state.snap"));
        file.expect("the repository has the data of the release").split_off(32)
    })
}

/// Adds the first byte, which selects the service.
fn select_services(inputs: [Vec<u8>; 3]) -> Vec<Vec<u8>> {
    (0..).zip(inputs).map(|(service, input)| [vec![service], input].concat()).collect()
}

/// A batch that opens a session and runs a command in it.
fn batch<C: Serialize>(command: &C) -> Vec<u8> {
    let command: Bytes = postcard::to_stdvec(command).expect("a command always encodes").into();
    let session = SessionId(1);
    let operations = [Operation::Open, Operation::Run { session, sequence: 1, command }];
    let entries = operations.map(|operation| Entry { identity: 0, operation }).into();
    Commands { origin: ORIGIN, identities: vec!["client/ada".to_owned()], entries }.encode().into()
}

/// The state after a batch.
fn state<S: StateMachine>(batch: &[u8]) -> Vec<u8> {
    apply::<S>(batch).expect("the batch is valid").into()
}

//! The fuzz targets: functions that pass any bytes to the parsers of data from the network and from
//! files. They return whether a parser accepted the bytes. They panic if the parser panics, or if
//! the stated property does not hold.
//!
//! `tests/search/fuzz/run` starts the fuzzer. A plain test runs the seeds and the
//! inputs in `tests/search/fuzz/corpus`.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use chat::ChatService;
use counter::CounterService;
use leadership_traces::Trace;
use lock::LockServiceV2;
use parking_lot::Mutex;
use paxos_actors::config::{ClusterFile, PublicUrl};
use paxos_actors::internal::{
    DataIdentity, Log, LogOptions, LoggedCommand, MemoryDisk, OpenError, SnapshotContent,
    Snapshots, format, parse_json, reprint_event_id, tokens_in,
};
use paxos_actors::node::bootstrap::{InitError, InitOptions, init_from};
use paxos_core::internal::{
    Batch, ClusterId, LogCursor, Record, Recovered, Replica, RunAncestry, UpkeepMessage,
    VersionEnvelope, hashed_form, original_value,
};
use paxos_core::{
    Ballot, Configurations, FrameworkVersion, MemberRole, Membership, Message, NodeId, Slot,
    StateMachine, Time, Value,
};
use paxos_net::internal::{
    Authority, BackupProgress, CLIENT_FRAME_MAX, Call, ClientHello, ClientRequest, ClientResponse,
    ClientWelcome, Codec, FrameDecoder, Hello, HelloAnswer, Identity, LogPage, LogPageRequest,
    PEER_FRAME_MAX, Relay, Response,
};
use paxos_net::{ClientConfig, Credentials};
use serde::Serialize;
use serde::de::DeserializeOwned;

mod drop_files;
mod formation;
mod results;
pub mod seeds;
mod service_values;

const CLUSTER: ClusterId = ClusterId(0xfeed);
const NODE: NodeId = NodeId(1);
/// The first segment of a log.
const SEGMENT: &str = "log-0000000001.seg";
/// A snapshot that covers the slots up to 8.
const SNAPSHOT: &str = "snapshot-00000000000000000009.snap";

/// A fuzz target.
pub type Target = fn(&[u8]) -> bool;

/// All targets, by the names of their programs and of their folders in the corpus.
pub const TARGETS: [(&str, Target); 21] = [
    ("backup_log", backup_log),
    ("client_frames", client_frames),
    ("cluster_file", cluster_file),
    ("commands", commands),
    ("drop_files", drop_files::open),
    ("event_id", event_id),
    ("exports", exports),
    ("formation", formation::parse),
    ("heartbeat_trace", heartbeat_trace),
    ("hellos", hellos),
    ("json_input", json_input),
    ("log", log),
    ("old_state", old_state),
    ("peer_frames", peer_frames),
    ("public_url", public_url),
    ("results", results::check),
    ("service_values", service_values::decode),
    ("snapshot_file", snapshot_file),
    ("sql_text", sql_text),
    ("state", state),
    ("token_file", token_file),
];

/// A frame in the log of a continuous backup. Its commands can be listed, and a cursor has the date
/// and the hash of a replica after each value. A value has only one form for release 0.3.0.
pub fn backup_log(input: &[u8]) -> bool {
    let Some(values) = paxos_app::internal::decode_slot_frame(input) else { return false };
    let mut replica =
        Replica::<CounterService>::new(Configurations::genesis(membership::<CounterService>()));
    let mut cursor = LogCursor::after_snapshot(&replica.snapshot()).expect("it is a snapshot");
    for value in &values {
        drop(LoggedCommand::all_in::<CounterService>(value));
        let converted = hashed_form(value);
        assert_eq!(hashed_form(&original_value(&converted)), converted);
        cursor.advance(value);
        if replica.apply(replica.next(), value).is_err() {
            return false;
        }
        assert_eq!(cursor.date(), replica.date());
        assert_eq!(cursor.values_hash(), replica.log_digest().values());
    }
    true
}

/// The exports of the ready stores. Rows that were decoded keep their values.
pub fn exports(input: &[u8]) -> bool {
    let rows = paxos_sqlite::recode_rows(input).inspect(|rows| {
        assert_eq!(paxos_sqlite::recode_rows(rows).ok().as_ref(), Some(rows));
    });
    rows.is_ok() | paxos_kv::count_entries(input).is_ok()
}

/// Scripts and dumps. Each statement is one statement on its own too.
pub fn sql_text(input: &[u8]) -> bool {
    use paxos_sqlite::internal::{StatementSpan, statements};
    let Ok(text) = str::from_utf8(input) else { return false };
    let mut end = 0;
    for StatementSpan { bytes, is_complete } in statements(text) {
        assert!(end <= bytes.start);
        end = bytes.end;
        let alone = StatementSpan { bytes: 0..bytes.len(), is_complete };
        assert_eq!(Vec::from_iter(statements(&text[bytes])), [alone]);
    }
    end > 0
}

/// Frames between a client and a node, or the JSON within the envelope of a call.
pub fn client_frames(input: &[u8]) -> bool {
    read_frames::<ClientRequest>(input, CLIENT_FRAME_MAX)
        | read_frames::<ClientResponse>(input, CLIENT_FRAME_MAX)
        | read_frames::<(LogPageRequest, LogPage, BackupProgress)>(input, CLIENT_FRAME_MAX)
        | Codec::Json.decode::<Call>(input).is_ok()
        | Codec::Json.decode::<Response>(input).is_ok()
}

/// Frames between nodes.
pub fn peer_frames(input: &[u8]) -> bool {
    read_frames::<Message>(input, PEER_FRAME_MAX)
        | read_frames::<Relay>(input, PEER_FRAME_MAX)
        | read_frames::<VersionEnvelope<UpkeepMessage>>(input, PEER_FRAME_MAX)
}

/// The output of `ping`, or a CSV file. The heartbeats of each series must be in order, and
/// agree with the counts.
pub fn heartbeat_trace(input: &[u8]) -> bool {
    let with_interval = |_| Trace::parse(input, Some(Duration::from_secs(1)));
    let Ok(trace) = Trace::parse(input, None).or_else(with_interval) else { return false };
    let arrivals = trace.series.iter().flatten().count() as u64;
    assert!(arrivals + trace.counts.lost <= trace.counts.sent);
    for pair in trace.series.iter().flat_map(|series| series.windows(2)) {
        assert!(pair[0].sequence < pair[1].sequence && pair[0].arrived <= pair[1].arrived);
    }
    true
}

/// The first frames of a connection.
pub fn hellos(input: &[u8]) -> bool {
    read_frames::<Hello>(input, CLIENT_FRAME_MAX)
        | read_frames::<RunAncestry>(input, CLIENT_FRAME_MAX)
        | read_frames::<HelloAnswer>(input, CLIENT_FRAME_MAX)
        | read_frames::<ClientHello>(input, CLIENT_FRAME_MAX)
        | read_frames::<ClientWelcome>(input, CLIENT_FRAME_MAX)
        | read_frames::<Option<paxos_core::internal::ServiceTypes>>(input, CLIENT_FRAME_MAX)
}

/// Reads a stream that arrives in pieces. The first byte selects the codec and the size of the
/// pieces. Every decoded value must be the same after another round of encoding and decoding.
fn read_frames<T>(input: &[u8], limit: usize) -> bool
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let Some((first, stream)) = input.split_first() else { return false };
    let codec = if first & 1 == 0 { Codec::Binary } else { Codec::Json };
    let mut decoder = FrameDecoder::new(limit);
    let mut accepted = false;
    for piece in stream.chunks(usize::from(first >> 1) + 1) {
        decoder.push(piece);
        while let Ok(Some(frame)) = decoder.next_frame() {
            let Ok(value) = codec.decode::<T>(&frame) else { continue };
            assert_eq!(codec.decode::<T>(&codec.encode(&value)).as_ref(), Ok(&value));
            accepted = true;
        }
    }
    accepted
}

/// The first segment of a log. A log that can be opened must accept records and keep them.
pub fn log(input: &[u8]) -> bool {
    let disk = new_log();
    disk.lock().overwrite(SEGMENT, input.to_vec());
    let Ok((mut log, recovered)) = open_log(&disk) else { return false };
    let promised = Ballot { round: u64::MAX, node: NodeId(u64::MAX), incarnation: u64::MAX };
    log.append(&[Record::Promised(promised)]).expect("an opened log accepts records");
    drop(log);
    let (_, again) = open_log(&disk).expect("a log that was opened can be opened again");
    assert_eq!((again.promised, again.accepted), (promised, recovered.accepted));
    true
}

fn new_log() -> Arc<Mutex<MemoryDisk>> {
    let disk = MemoryDisk::new().shared();
    let identity = DataIdentity {
        cluster: CLUSTER,
        node: NODE,
        genesis: membership::<CounterService>(),
        role: MemberRole::Voter,
    };
    format(&mut disk.clone(), &identity, FrameworkVersion::OLDEST_DATA)
        .expect("an empty disk can be formatted");
    // The segment then has frames with both kinds of checksum.
    let (mut log, _) = open_log(&disk).expect("a new log can be opened");
    log.raise_format(FrameworkVersion::LATEST).expect("the disk has space");
    disk
}

fn open_log(disk: &Arc<Mutex<MemoryDisk>>) -> Result<(Log, Recovered), OpenError> {
    let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
    Log::open(Box::new(disk.clone()), CLUSTER, NODE, options)
        .map(|(log, recovered, _)| (log, recovered))
}

/// A snapshot file. A node must accept it only if it is also valid as a stream.
pub fn snapshot_file(input: &[u8]) -> bool {
    let streamed = SnapshotContent::read(CLUSTER, &mut &*input).expect("a slice can be read");
    let disk = MemoryDisk::new().shared();
    disk.lock().overwrite(SNAPSHOT, input.to_vec());
    let Ok(mut snapshots) = Snapshots::open(Box::new(disk), CLUSTER, 2) else { return false };
    let is_valid = matches!(snapshots.newest(), Ok(Some(_)));
    assert!(!is_valid || streamed.is_ok());
    is_valid
}

/// The state in a snapshot. The first byte selects the service. A restored state must give a
/// snapshot that can be restored too.
pub fn state(input: &[u8]) -> bool {
    for_service(
        input,
        [restore::<CounterService>, restore::<LockServiceV2>, restore::<ChatService>],
    )
}

/// The state in a snapshot of release 24bdc03. The first byte selects the service.
pub fn old_state(input: &[u8]) -> bool {
    for_service(
        input,
        [convert::<CounterService>, convert::<LockServiceV2>, convert::<ChatService>],
    )
}

/// The folder of the cluster cannot be created. That error follows the conversion.
fn convert<S: StateMachine>(state: &[u8]) -> bool {
    let state = VersionEnvelope::new(FrameworkVersion::V0, state).join();
    let options = InitOptions::new("/dev/null/cluster", vec!["localhost:1".to_owned()]);
    matches!(init_from::<S>(&options, &state), Err(InitError::Disk(_)))
}

/// Passes the input after its first byte, which selects the service, to the target of that service.
fn for_service(input: &[u8], targets: [Target; 3]) -> bool {
    let Some((service, input)) = input.split_first() else { return false };
    targets[usize::from(*service) % 3](input)
}

fn restore<S: StateMachine>(state: &[u8]) -> bool {
    let Ok(replica) = Replica::<S>::restore(state) else { return false };
    let snapshot = replica.snapshot();
    let again = Replica::<S>::restore(&snapshot).expect("every snapshot can be restored");
    assert_eq!(again.snapshot(), snapshot);
    true
}

/// A batch of commands. The first byte selects the service. All replicas must get the same state.
pub fn commands(input: &[u8]) -> bool {
    for_service(
        input,
        [apply_twice::<CounterService>, apply_twice::<LockServiceV2>, apply_twice::<ChatService>],
    )
}

fn apply_twice<S: StateMachine>(batch: &[u8]) -> bool {
    let state = apply::<S>(batch);
    assert_eq!(state, apply::<S>(batch));
    state.is_some()
}

/// The state of a new replica after a batch; `None` if the batch cannot be decoded.
fn apply<S: StateMachine>(batch: &[u8]) -> Option<Bytes> {
    let bytes = Bytes::copy_from_slice(batch);
    let value = Value::Commands(Batch { stamp: Time(1), by: Ballot::ZERO, bytes });
    let mut replica = Replica::<S>::new(Configurations::genesis(membership::<S>()));
    replica.apply(Slot::FIRST, &value).ok()?;
    Some(replica.snapshot())
}

/// A cluster file. If it is written and read again, it must be the same. A client must read the
/// same as a node.
pub fn cluster_file(input: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(input) else { return false };
    let client = ClientConfig::parse(text, credentials());
    let Ok(file) = ClusterFile::parse(text, "cluster.toml") else { return false };
    let again = ClusterFile::parse(&file.to_toml(), "cluster.toml");
    assert_eq!(again.expect("a written file is valid"), file);
    let client = client.expect("a client accepts what a node accepts");
    assert_eq!((client.cluster, client.codec), (file.cluster, file.codec));
    assert_eq!((client.nodes, client.service), (file.nodes, file.service));
    true
}

/// The URL of a proxy. If it is printed and read again, it must be the same.
pub fn public_url(input: &[u8]) -> bool {
    let Ok(url) = String::from_utf8_lossy(input).parse::<PublicUrl>() else { return false };
    assert_eq!(url.to_string().parse(), Ok(url));
    true
}

/// The id with which a stream is resumed. If it is printed and read again, it must be the same.
pub fn event_id(input: &[u8]) -> bool {
    let Some(printed) = reprint_event_id(&String::from_utf8_lossy(input)) else { return false };
    assert_eq!(reprint_event_id(&printed), Some(printed));
    true
}

/// The JSON of a request or a command line. If it is accepted, it means what it means to serde.
pub fn json_input(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let Ok(value) = parse_json::<serde_json::Value>("input", &text) else { return false };
    assert_eq!(serde_json::from_str(&text).ok(), Some(value));
    true
}

/// A file with a token. No short token is valid. Without a warning, a header can carry the token.
pub fn token_file(input: &[u8]) -> bool {
    let Some((tokens, warning)) = tokens_in(&String::from_utf8_lossy(input)) else { return false };
    for token in tokens {
        assert!(token.len() >= 16);
        assert!(warning.is_some() || token.bytes().all(|byte| byte.is_ascii_graphic()));
    }
    true
}

fn credentials() -> Credentials {
    static ANY: LazyLock<Credentials> = LazyLock::new(|| {
        let authority = Authority::create(CLUSTER).expect("the system has randomness");
        let leaf = authority.issue(&Identity::peer(CLUSTER, NodeId(1))).expect("the name is valid");
        Credentials::of_leaf(&leaf).expect("the certificate is valid")
    });
    ANY.clone()
}

fn membership<S: StateMachine>() -> Membership {
    let voters = (1..=3).map(|node| (NodeId(node), format!("10.0.0.{node}:7000")));
    let membership = Membership::of_voters(voters).expect("three voters are valid");
    Membership { service: S::NAME.to_owned(), ..membership }
}

//! The description of the answer to `GET /v1/status`. The types of that answer belong to the client
//! library, which must stay small. `tests/http/openapi` compares both.

#![allow(dead_code, reason = "these types are never constructed")]

use std::collections::BTreeMap;

use utoipa::ToSchema;

/// The leader and the state of every node.
#[derive(ToSchema)]
#[schema(as = ClusterStatus)]
pub(super) struct StatusSchema {
    /// The node that answers.
    node: u64,
    /// The health and the load in words.
    headline: String,
    /// What is wrong, the most severe first.
    findings: Vec<FindingSchema>,
    /// How many further nodes may fail, whichever they are.
    survives: usize,
    leader: Option<u64>,
    /// Why this node leads.
    reason: Option<String>,
    commands_per_second: Option<u64>,
    /// The mean time from the proposal of a batch until the leader has applied it.
    latency_us: Option<u64>,
    nodes: Vec<NodeSchema>,
    /// For each node, the peers that it suspects.
    suspects: BTreeMap<String, Vec<u64>>,
    /// The latest changes of the leader, oldest first.
    failovers: Vec<FailoverSchema>,
    /// What the single nodes have recorded about them.
    changes: Vec<ChangeSchema>,
    #[schema(required = false)]
    drops: DropsSchema,
}

/// The commands that the cluster has dropped, because every replica had failed in them.
#[derive(ToSchema)]
#[schema(as = DroppedCommands)]
struct DropsSchema {
    count: u64,
    /// The newest 64, oldest first.
    recent: Vec<DropSchema>,
}

#[derive(ToSchema)]
#[schema(as = DroppedCommand)]
struct DropSchema {
    slot: u64,
    /// Its number within the slot.
    index: u32,
    /// Only admins and that caller get the name: others get `client/*`.
    identity: String,
    /// Milliseconds since 1970.
    at_ms: Option<u64>,
}

#[derive(ToSchema)]
#[schema(as = NodeStatus)]
struct NodeSchema {
    node: u64,
    addr: String,
    /// `voter`, `witness`, `learner`, `read-replica` or `none`.
    role: Option<String>,
    /// `leads`, `down`, `cut off`, `stopped`, or else the role.
    state: String,
    up: bool,
    /// Why the node does not answer.
    why: Option<String>,
    /// The last chosen slot.
    chosen: Option<u64>,
    /// The last applied slot.
    applied: Option<u64>,
    /// The last slot in a snapshot.
    saved: Option<u64>,
    gaps: u64,
    in_flight: u64,
    ballot: Option<String>,
    reach: ReachSchema,
    /// The level of suspicion of each peer, in thousandths.
    suspicion: BTreeMap<String, u64>,
    links: BTreeMap<String, LinkSchema>,
    /// The mean time of recent writes to the log.
    write_us: u64,
    alarms: u64,
    certificate_days: Option<i64>,
    service_version: Option<u32>,
    /// The URL of its HTTP server.
    http: Option<String>,
}

#[derive(ToSchema)]
#[schema(as = Finding)]
struct FindingSchema {
    symptom: String,
    /// `warning`, `fault`, `unreliable`, `unready` or `stuck`.
    severity: String,
    /// Null for the whole cluster.
    node: Option<u64>,
    text: String,
    /// Only for a node that is behind.
    progress: Option<CatchUpSchema>,
}

#[derive(ToSchema)]
#[schema(as = CatchUpProgress)]
struct CatchUpSchema {
    /// `export`, `copy`, `import` or `log`.
    step: String,
    bytes: Option<u64>,
    bytes_done: Option<u64>,
    slots_left: Option<u64>,
    /// The estimate for this step.
    seconds_left: Option<u64>,
}

/// The votes that a node reaches.
#[derive(ToSchema)]
#[schema(as = Reach)]
struct ReachSchema {
    reached: u64,
    total: u64,
    needed: u64,
}

#[derive(ToSchema)]
#[schema(as = PeerLink)]
struct LinkSchema {
    up: bool,
    address: Option<String>,
    sent: u64,
    dropped: u64,
    last_error: Option<String>,
    rtt_us: Option<u64>,
}

#[derive(ToSchema)]
#[schema(as = Failover)]
struct FailoverSchema {
    /// Milliseconds since 1970.
    at_ms: u64,
    old_leader: Option<u64>,
    new_leader: u64,
    cause: Option<String>,
    duration_ms: Option<u64>,
    text: String,
}

#[derive(ToSchema)]
#[schema(as = ObservedChange)]
struct ChangeSchema {
    /// Milliseconds since 1970.
    at_ms: u64,
    node: u64,
    leader: Option<u64>,
    ballot: Option<String>,
    why: String,
    detect_ms: Option<u64>,
    elect_ms: Option<u64>,
    ready_ms: Option<u64>,
}

//! What a recorded log shows of the rules of a replica. `record_replays.rs` compiles this file
//! against a release, so a change of the probe or of the checksums invalidates the samples.

use std::time::Duration;

use paxos_core::internal::{LogCursor, Outcome, Replica};
use paxos_core::{Context, Encoding, StateMachine, Value};
use serde::{Deserialize, Serialize};

/// A service that stores what each of its calls has seen.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Probe<const IS_COMPACT: bool> {
    calls: Vec<String>,
}

impl<const IS_COMPACT: bool> Probe<IS_COMPACT> {
    fn note(&mut self, hook: &str, context: &mut Context<'_>) {
        let framework = context.framework_version();
        let date = context.date().as_ref().map(Duration::as_micros);
        let call = format!("{hook} {framework} {} {date:?}", context.time.0);
        context.publish("calls", &call);
        self.calls.push(call);
    }
}

impl<const IS_COMPACT: bool> StateMachine for Probe<IS_COMPACT> {
    const NAME: &'static str = "probe";
    const ENCODING: Encoding =
        if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    /// The length of the reply.
    type Command = u32;
    type Reply = String;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, length: u32) -> String {
        self.note("apply", context);
        "x".repeat(length as usize)
    }

    fn query(&self, (): ()) {}

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.note("on_leader_change", context);
    }
}

/// The results of one slot. All numbers are checksums.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotResults {
    outcomes: u32,
    events: u32,
    deadline: u32,
    /// The hash of all values, which nodes compare.
    values: u32,
    /// The hash and the date as a continuous backup computes them.
    cursor: u32,
    /// Only for the probe: a snapshot names the types of the state, and those of an app may change.
    snapshot: Option<u32>,
}

/// A replica, and a cursor that passes the same values.
pub struct Replay<S> {
    replica: Replica<S>,
    cursor: LogCursor,
}

impl<S: StateMachine> Replay<S> {
    pub fn after(snapshot: &[u8]) -> Self {
        let replica = Replica::restore(snapshot).unwrap();
        Replay { replica, cursor: LogCursor::after_snapshot(snapshot).unwrap() }
    }

    pub fn apply(&mut self, value: &Value) -> (Vec<Outcome>, SlotResults) {
        let applied = self.replica.apply(self.replica.next(), value).unwrap();
        self.cursor.advance(value);
        let results = SlotResults {
            outcomes: checksum(&applied.outcomes),
            events: checksum(&applied.events),
            deadline: checksum(&self.replica.next_deadline()),
            values: checksum(&self.replica.log_digest().values()),
            cursor: checksum(&(self.cursor.values_hash(), self.cursor.date())),
            snapshot: (S::NAME == "probe").then(|| crc32c::crc32c(&self.replica.snapshot())),
        };
        (applied.outcomes, results)
    }
}

fn checksum(value: &impl Serialize) -> u32 {
    crc32c::crc32c(&postcard::to_stdvec(value).unwrap())
}

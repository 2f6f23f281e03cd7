//! The events of a run, as a hash and optionally as printed lines.

use std::collections::VecDeque;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::driver::NodeStep;
use tokio::time::Instant;

/// A trace keeps the texts of this many actions.
const ACTIONS_MAX: usize = 4096;

/// The events that are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Printed {
    /// No events.
    Nothing,
    /// Events of the protocol and of clients, and faults.
    Events,
    /// All events, including datagrams.
    Datagrams,
}

/// The trace of a run. Clones share it.
#[derive(Clone, Debug)]
pub struct Trace {
    since: Instant,
    printed: Printed,
    state: Arc<Mutex<(DefaultHasher, u64)>>,
    actions: Arc<Mutex<VecDeque<(Duration, String)>>>,
}

impl Trace {
    /// An empty trace that starts now.
    pub fn new(printed: Printed) -> Self {
        let state = Arc::new(Mutex::new((DefaultHasher::new(), 0)));
        Trace { since: Instant::now(), printed, state, actions: Arc::default() }
    }

    /// The start of the trace.
    pub fn since(&self) -> Instant {
        self.since
    }

    /// The virtual time since the start.
    pub fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// Adds an event. `text` is its text.
    pub fn event(&self, source: &str, event: &impl Hash, text: impl FnOnce() -> String) {
        self.note(Printed::Events, source, event, text);
    }

    /// Adds a rare event, such as a fault, and keeps its text.
    pub fn action(&self, source: &str, event: &impl Hash, text: impl FnOnce() -> String) {
        let text = text();
        let mut actions = self.actions.lock();
        if actions.len() == ACTIONS_MAX {
            actions.pop_front();
        }
        actions.push_back((self.elapsed(), format!("{source} {}", text.trim_start_matches("-- "))));
        self.event(source, event, || text);
    }

    /// The latest actions with their times, oldest first.
    pub fn actions(&self) -> Vec<(Duration, String)> {
        self.actions.lock().iter().cloned().collect()
    }

    /// Adds a datagram.
    pub fn datagram(&self, event: &impl Hash, text: impl FnOnce() -> String) {
        self.note(Printed::Datagrams, "", event, text);
    }

    fn note(&self, least: Printed, source: &str, event: &impl Hash, text: impl FnOnce() -> String) {
        self.add_to_hash(&(source, event));
        if self.printed >= least {
            let millis = self.elapsed().as_micros() as f64 / 1000.0;
            // Ignore errors: the reader may close the pipe.
            writeln!(io::stdout(), "{millis:>10.3} {source:<12} {}", text()).ok();
        }
    }

    fn add_to_hash(&self, event: &impl Hash) {
        let mut state = self.state.lock();
        let (hasher, events) = &mut *state;
        *events += 1;
        self.elapsed().hash(hasher);
        event.hash(hasher);
    }

    /// The hash of all events, and their number.
    pub fn hash(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.0.finish(), state.1)
    }
}

/// Describes an event of a node.
pub fn describe(shown: &NodeStep<'_>) -> String {
    match shown {
        NodeStep::Received { from, message } => format!("receives from {from}: {message}"),
        NodeStep::Sent(envelope) => format!("sends to {}: {}", envelope.to, envelope.message),
        NodeStep::Written(records) => {
            let records: Vec<_> = records.iter().map(ToString::to_string).collect();
            format!("writes {}", records.join(", "))
        }
        NodeStep::Applied { slot, value } => format!("applies {slot} {value}"),
        NodeStep::LeaderChanged(change) => change.to_string(),
        other => format!("{other:?}"),
    }
}

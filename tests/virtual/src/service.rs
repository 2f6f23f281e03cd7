//! The services that a cluster can run. Both are counters, so the same checkers apply.

use bytes::Bytes;
use paxos_checkers::sum::Sum;
use paxos_core::internal::Replica;
use paxos_core::{Configurations, Context, Encoding, Slot, StateMachine, Value};
use serde::{Deserialize, Serialize};

/// The service of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterKind {
    /// [`Sum`].
    Plain,
    /// [`PaddedSum`].
    Padded,
}

/// A [`Sum`] with commands and states of any size. It has the same queries and events.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PaddedSum {
    sum: Sum,
    stored: Vec<Bytes>,
}

/// The command of a [`PaddedSum`].
#[derive(Debug, Serialize, Deserialize)]
pub struct PaddedAdd {
    by: u64,
    padding: Bytes,
    is_stored: bool,
}

impl PaddedAdd {
    /// Adds `by`, in a command with this number of further bytes.
    pub fn new(by: u64, padding: u64) -> Self {
        PaddedAdd { by, padding: vec![0xa5; padding as usize].into(), is_stored: false }
    }

    /// The same command, whose padding becomes part of the state.
    #[must_use]
    pub fn stored(self) -> Self {
        PaddedAdd { is_stored: true, ..self }
    }
}

impl StateMachine for PaddedSum {
    const NAME: &'static str = Sum::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = Sum::VERSION;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = PaddedAdd;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, command: PaddedAdd) -> u64 {
        if command.is_stored {
            self.stored.push(command.padding);
        }
        self.sum.apply(context, command.by)
    }

    fn query(&self, (): ()) -> u64 {
        self.sum.query(())
    }
}

/// A replica of either service.
#[derive(Debug)]
pub(crate) enum CounterReplica {
    Plain(Replica<Sum>),
    Padded(Replica<PaddedSum>),
}

impl CounterReplica {
    pub(crate) fn new(kind: CounterKind, genesis: Configurations) -> Self {
        match kind {
            CounterKind::Plain => Self::Plain(Replica::new(genesis)),
            CounterKind::Padded => Self::Padded(Replica::new(genesis)),
        }
    }

    pub(crate) fn next(&self) -> Slot {
        match self {
            Self::Plain(replica) => replica.next(),
            Self::Padded(replica) => replica.next(),
        }
    }

    /// Applies a value that a node has applied, and returns the counter.
    pub(crate) fn apply(&mut self, slot: Slot, value: &Value) -> u64 {
        let sum = match self {
            Self::Plain(replica) => replica.apply(slot, value).map(|_| replica.machine().0),
            Self::Padded(replica) => replica.apply(slot, value).map(|_| replica.machine().sum.0),
        };
        sum.expect("a node has applied it")
    }
}

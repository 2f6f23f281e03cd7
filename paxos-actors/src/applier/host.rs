//! What an [`Applier`](super::Applier) needs of its node.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{Applied, CommandPlace, ResultPoint, StateCopy, UpkeepInput};
use paxos_core::{Rejection, Slot, Time, Value};

use super::store::StateStore;
use crate::runtime::service::{AnyReplica, ApplyError, SlotWatch};

/// The node around a replica: a running one, a starting one, or a simulated one.
pub trait ApplyHost {
    /// The clock of the node.
    fn now(&self) -> Time;

    /// Whether the node knows a leader, which could take a proposal of the
    /// [gate](paxos_core::internal::DropGate).
    fn has_leader(&self) -> bool;

    /// The store that makes the state durable.
    fn store(&mut self) -> &mut dyn StateStore;

    /// Passes an output to another part of the node.
    fn send(&mut self, output: ApplyOutput);

    /// Whether the node has stopped serving, because its history has forked.
    fn has_stopped(&self) -> bool;

    /// Whether this value continues the history of the node. If it does, the replica applies it.
    fn admit_value(&mut self, value: &Value) -> bool;

    /// The replica has completed a slot.
    fn on_applied(&mut self, replica: &dyn AnyReplica);

    /// The node continues with this recovered or fetched replica.
    fn on_restored(&mut self, replica: &dyn AnyReplica);

    /// Passes a slot to the service.
    ///
    /// # Errors
    /// If the service fails, or if the node ends meanwhile.
    fn run(
        &mut self,
        replica: &mut dyn AnyReplica,
        slot: Slot,
        value: &Value,
        watch: Option<SlotWatch<'_>>,
    ) -> Result<Applied, ApplyError> {
        replica.apply(slot, value, watch)
    }

    /// A call into the service begins. If it takes too long, the service counts as blocked.
    fn begin_call(&self) {}

    /// The following work may take any time.
    fn end_call(&self) {}
}

/// What an [`Applier`](super::Applier) sends to the other parts of its node.
#[derive(Debug)]
pub enum ApplyOutput {
    /// To the upkeep.
    Upkeep(UpkeepInput),
    /// To the snapshot store: all dropped commands in the applied slots.
    Drops(Vec<CommandPlace>),
    /// To a thread that has time: compute [`hash_copy`](super::store::hash_copy), and pass the
    /// result to [`Applier::on_hashed`](super::Applier::on_hashed).
    HashState(StateCopy),
    /// To continuous backups: the node has recorded these points.
    Results(Vec<ResultPoint>),
    /// To the gateway: the replica begins to answer the queries with this ticket.
    Answering(u64),
    /// To the gateway: the answers to the next queries of a ticket.
    Answers {
        /// The ticket.
        ticket: u64,
        /// The first slot that the state that was read has not applied.
        next: Slot,
        /// The answers, in order.
        answers: Vec<Result<Bytes, Rejection>>,
    },
    /// To the driver: call [`Applier::on_timer`](super::Applier::on_timer) after this time.
    Timer(ApplyTimer, Duration),
}

/// A timer of an [`Applier`](super::Applier). At most one of each kind runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyTimer {
    /// The [gate](paxos_core::internal::DropGate) repeats its questions and proposals.
    PollGate,
    /// The replica has reached values that it has evicted, and reads them from the log.
    ReadPage,
    /// The store gets the queries that it has postponed.
    AnswerQueries,
}

//! Runs a role as an actor: mailbox, `handle`, effects and one timer. It contains no protocol
//! rules.

use actix::{Actor, ActorContext, Context, Handler};
use paxos_core::internal::{LogFetch, UpkeepInput};
use paxos_core::{Effect, Envelope, Input, Role, RoleKind};

use super::deadline::DeadlineTimer;
use crate::log::LogReaderId;
use crate::runtime::chosen_log::{ReadChosen, ReadSegments, ReadVotes, SegmentValues};
use crate::runtime::environment::NodeStep;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{
    ApplyInput, GatewayInput, LogInput, RoleInput, SnapshotInput, SnapshotRequest,
};
use crate::runtime::router::SharedRouter;
use crate::runtime::upkeep::{ForUpkeep, StoreLease};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::role";

/// The actor of one role.
pub struct RoleActor {
    kind: RoleKind,
    role: Box<dyn Role>,
    router: SharedRouter,
    timer: DeadlineTimer,
    effects: Vec<Effect>,
}

impl RoleActor {
    /// The actor of a role.
    pub fn new(kind: RoleKind, role: Box<dyn Role>, router: SharedRouter) -> Self {
        RoleActor { kind, role, router, timer: DeadlineTimer::default(), effects: Vec::new() }
    }

    /// Passes the effects that the role returned to the actors that perform them. Effects for the
    /// same actor are sent together.
    fn perform(&mut self) {
        let mut sends = Vec::<Envelope>::new();
        let mut writes = Vec::new();
        let mut for_state_machine = Vec::new();
        let mut for_gateway = Vec::new();
        let mut for_upkeep = Vec::new();
        let mut vote_reads = Vec::new();
        for effect in self.effects.drain(..) {
            match &effect {
                Effect::LeaderChanged(leader) => {
                    self.router.observe(&NodeStep::LeaderChanged(leader))
                }
                Effect::MembershipChanged(status) => self.router.update_membership(status.clone()),
                _ => {}
            }
            let Err(effect) = UpkeepInput::of_effect(effect).map(|input| for_upkeep.push(input))
            else {
                continue;
            };
            match effect {
                Effect::Send(envelope) => sends.push(envelope),
                Effect::Persist(persist) => writes.push(persist),
                Effect::Apply { .. } | Effect::Restore { .. } => for_state_machine.push(effect),
                Effect::ReadChunk { .. } | Effect::WriteChunk { .. } => {
                    self.router.send_to_snapshot_store(SnapshotInput::Effect(effect));
                }
                Effect::Alarm(why) => tracing::error!(target: LOG_TARGET, why, "alarm"),
                Effect::StoreLease(lease) => {
                    self.router.actors.lease_store.do_send(StoreLease(lease))
                }
                Effect::ReadLog(fetch) => read_log(&self.router, fetch),
                Effect::ReadVotes(fetch) => vote_reads.push(ReadVotes(fetch)),
                Effect::Beat { punctual } => {
                    self.router.upkeep.mailbox.do_send(ForUpkeep::Beat { punctual })
                }
                Effect::Stamps { stamp, at } => {
                    self.router.upkeep.send(UpkeepInput::Stamps { stamp, at });
                }
                _ => for_gateway.push(effect),
            }
        }
        self.router.dispatch(sends);
        for input in for_upkeep {
            self.router.upkeep.send(input);
        }
        if !writes.is_empty() {
            self.router.actors.log.do_send(LogInput::Persist(writes));
        }
        // Invariant: the log gets the record of a promise before the request for its votes.
        for read in vote_reads {
            self.router.actors.votes.do_send(read);
        }
        if !for_state_machine.is_empty() {
            self.router.send_to_state_machine(ApplyInput::Effects(for_state_machine));
        }
        if !for_gateway.is_empty() {
            self.router.actors.gateway.do_send(GatewayInput::Effects(for_gateway));
        }
    }

    fn arm(&mut self, context: &mut Context<Self>) {
        if let Some(deadline) = self.role.next_deadline() {
            self.timer.arm(deadline, &self.router.clock, context, Self::on_timer);
        }
    }

    fn on_timer(&mut self, context: &mut Context<Self>) {
        self.timer.clear(context);
        let now = self.router.clock.now();
        let due = self.role.next_deadline().is_some_and(|deadline| deadline <= now);
        if due && !self.router.clock.is_paused() {
            self.role.handle(now, Input::Timeout, &mut self.effects);
            self.perform();
        }
        self.arm(context);
    }
}

fn read_log(router: &SharedRouter, fetch: LogFetch) {
    let LogFetch { peer, first, values_max, bytes_max, .. } = fetch;
    let reader = LogReaderId::Peer(peer);
    let sender = router.clone();
    let answer = Box::new(move |values: SegmentValues| {
        sender.ask_snapshot_store(SnapshotRequest::UpdateOffer);
        sender.dispatch(values.map(|values| fetch.answer(values)));
    });
    let read = ReadSegments { reader, first, values_max, bytes_max, answer };
    router.chosen_log.read_segments(read);
}

impl Actor for RoleActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        context.set_mailbox_capacity(MAILBOX);
        self.arm(context);
    }
}

/// Message batches that may wait for a role. Beyond this limit, messages from peers are dropped.
pub const MAILBOX: usize = 1024;

impl Drop for RoleActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor(self.kind.name()));
    }
}

impl Handler<RoleInput> for RoleActor {
    type Result = ();

    fn handle(&mut self, input: RoleInput, context: &mut Context<Self>) {
        match input {
            RoleInput::Deliver(batch) => {
                for (from, message) in batch {
                    let now = self.router.clock.now();
                    self.role.handle(now, Input::Message(from, message), &mut self.effects);
                }
                self.perform();
                self.arm(context);
            }
            RoleInput::Input(input) => {
                self.role.handle(self.router.clock.now(), input, &mut self.effects);
                self.perform();
                self.arm(context);
            }
            RoleInput::Describe(mut status, answer) => {
                self.role.describe(&mut status);
                // The request may have been dropped.
                answer.send(status).ok();
            }
            RoleInput::Shutdown => context.stop(),
        }
    }
}

impl Handler<ReadChosen> for RoleActor {
    type Result = ();

    fn handle(&mut self, read: ReadChosen, _: &mut Context<Self>) {
        // After a fork, the learner may have slots of both sides.
        let learner = (!self.router.forks.has_stopped()).then_some(&*self.role);
        self.router.chosen_log.serve(read, learner);
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::FrameworkVersion;
    use std::sync::Arc;

    use actix::AsyncContext;
    use paxos_core::internal::{Batch, ClusterId, Record, Recovered, Restored};
    use paxos_core::{
        Ballot, Configurations, Learner, MemberRole, Membership, NodeId, Slot, Time, Value,
    };
    use tokio::sync::oneshot;

    use super::*;
    use crate::actors::log::LogActor;
    use crate::actors::log::tests::router;
    use crate::log::memory::MemoryDisk;
    use crate::log::{DataIdentity, Log, LogOptions, format};
    use crate::runtime::chosen_log::{ChosenLog, ChosenRead};
    use crate::runtime::environment::Writes;
    use crate::runtime::router::Router;

    #[actix_rt::test]
    async fn a_client_reads_old_values_from_disk_and_new_ones_from_the_learner() {
        let cluster = ClusterId(1);
        let node = NodeId(1);
        let ballot = Ballot::ZERO;
        let genesis = Membership::of_voters([(node, "h1:1".to_owned())]).unwrap();
        let nothing = Restored::nothing(Configurations::genesis(genesis.clone()));
        let mut disk = MemoryDisk::new().shared();
        format(
            &mut disk,
            &DataIdentity { cluster, node, genesis, role: MemberRole::Voter },
            FrameworkVersion::LATEST,
        )
        .unwrap();
        let options = LogOptions { segment_bytes: 4096, ..LogOptions::default() };
        let mut log = Log::open(Box::new(disk), cluster, node, options).unwrap().0;
        let value = |slot| {
            Value::Commands(Batch { stamp: Time(slot), by: ballot, bytes: vec![7; 100].into() })
        };
        let chosen = |slot| Record::Chosen { slot: Slot(slot), ballot, value: Some(value(slot)) };
        log.append(&[2, 3, 4].map(chosen)).unwrap();
        let mut recovered = Recovered::default();
        (5..8).for_each(|slot| recovered.absorb(chosen(slot)));
        let restored = Restored { next: Slot(5), ..nothing };
        let learner = Learner::recover(node, Default::default(), restored, &recovered);

        let mailbox = Context::<RoleActor>::new();
        let retained = log.retained().clone();
        let log = LogActor::new(log, None, Writes::Thread, router()).unwrap().start();
        let chosen_log = ChosenLog {
            retained,
            learner: Some(mailbox.address().recipient()),
            disk: log.clone().recipient(),
            holds: log.recipient(),
        };
        let router = Arc::new(Router { chosen_log, ..Arc::into_inner(router()).unwrap() });
        mailbox.run(RoleActor::new(RoleKind::Learner, Box::new(learner), router.clone()));
        for (first, slots) in [(1, None), (2, Some(2..4)), (5, Some(5..7)), (8, Some(8..8))] {
            let (answer, answered) = oneshot::channel();
            let answer = |read| answer.send(read).unwrap();
            router.chosen_log.read(LogReaderId::Client(1), Slot(first), 200, answer);
            let expected = slots.map_or(ChosenRead::Missing, |slots| ChosenRead::Values {
                values: slots.map(value).collect(),
                end: Slot(8),
            });
            assert_eq!(answered.await.unwrap(), expected);
        }
    }
}

//! Runs the [short calls](paxos_core::StateMachine::HAS_SHORT_CALLS) of a service on the thread of
//! the roles, which saves two wake-ups for each batch. The apply actor does all other work.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use actix::{Actor, ActorContext, Addr, AsyncContext, Context, Handler};
use paxos_core::{Effect, Time};

use super::{Applier, ApplyActor, PROGRESS_DELAY};
use crate::actors::apply::watches::Watches;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, QueryGroup, effect_size};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::{ApplyError, count_operations};

/// If more bytes wait for the state machine, the apply actor takes them. This limits the number of
/// calls for which the roles wait, and excludes large commands and catching up.
const WAITING_BYTES_MAX: usize = 16 << 10;

/// The most commands, and the most queries, between two checks of the delay. A slot cannot be
/// interrupted, so this limits the harm of a wrong declaration.
const CALLS_MAX: usize = 64;

/// With more watchers, the apply actor applies the slots. Each event may go to all of them.
const WATCHERS_MAX: usize = 16;

/// Calls that delay the roles for this long are not short.
const DELAY_MAX: Duration = Duration::from_millis(50);

/// The apply actor then runs all calls for this multiple of the delay, up to a limit. The pause
/// ends, because a busy machine causes such delays too.
const PAUSE_FACTOR: u32 = 1000;
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Receives all inputs of the apply actor, and forwards those that it does not handle.
///
/// Invariant: it uses the state only if the apply actor has handled all forwarded inputs, so inputs
/// keep their order. It never waits for the lock.
pub(crate) struct ShortCallActor {
    /// Weak, so that the apply actor frees the state.
    applier: Weak<Mutex<Applier>>,
    apply: Addr<ApplyActor>,
    forwarded: u64,
    /// The time of all calls since the queue was last empty, or went to the apply actor.
    delay: Duration,
    paused_until: Time,
    /// Whether a timer will report the applied slots.
    will_report: bool,
    router: SharedRouter,
}

impl ShortCallActor {
    pub(crate) fn new(actor: &ApplyActor, apply: Addr<ApplyActor>, router: SharedRouter) -> Self {
        ShortCallActor {
            applier: Arc::downgrade(&actor.0),
            apply,
            forwarded: 0,
            delay: Duration::ZERO,
            paused_until: Time(0),
            will_report: false,
            router,
        }
    }

    /// Runs a step if this thread may. Both return whether nothing is left for the apply actor.
    fn try_step(&mut self, step: impl FnOnce(&mut Applier) -> Result<bool, ApplyError>) -> bool {
        let began = self.router.clock.now();
        let load = &self.router.load;
        if began < self.paused_until
            || load.applying.load(Ordering::Relaxed) > WAITING_BYTES_MAX
            || load.stopping.load(Ordering::Relaxed)
        {
            return false;
        }
        let Some(applier) = self.applier.upgrade() else { return false };
        let Ok(mut applier) = applier.try_lock() else { return false };
        if applier.handled != self.forwarded || applier.has_failed {
            return false;
        }
        let is_done = applier.monitored(step).map_err(|error| applier.fail(error)).unwrap_or(true);
        self.add_delay(began);
        is_done
    }

    fn add_delay(&mut self, began: Time) {
        let now = self.router.clock.now();
        self.delay += now.since(began);
        if self.delay >= DELAY_MAX {
            let pause = (self.delay * PAUSE_FACTOR).min(PAUSE_MAX);
            self.paused_until = now.after(pause);
            tracing::warn!(
                took_ms = self.delay.as_millis() as u64,
                pause_s = pause.as_secs(),
                "calls that the service declares short have delayed heartbeats, and move to their \
                 own thread for a while: if this repeats, set `short_calls = false` in \
                 settings.toml and restart the node, or exempt slow queries in `is_short_query`"
            );
        }
        if self.router.load.applying.load(Ordering::Relaxed) == 0 {
            self.delay = Duration::ZERO;
        }
    }

    /// The address for one further input.
    fn forward(&mut self) -> &Addr<ApplyActor> {
        self.forwarded += 1;
        self.delay = Duration::ZERO;
        &self.apply
    }

    fn on_effects(&mut self, mut effects: Vec<Effect>, context: &mut Context<Self>) {
        if !self.try_step(|applier| applier.apply_short(&mut effects)) {
            // Even without effects, the apply actor then does all that is due.
            self.forward().do_send(ApplyInput::Effects(effects));
        } else if !std::mem::replace(&mut self.will_report, true) {
            context.run_later(PROGRESS_DELAY, |actor, _| actor.report());
        }
    }

    fn report(&mut self) {
        self.will_report = false;
        let is_done = self.try_step(|applier| {
            applier.report_progress(Vec::new());
            applier.report_to_upkeep();
            Ok(true)
        });
        if !is_done {
            self.forward().do_send(ApplyInput::Effects(Vec::new()));
        }
    }
}

impl Applier {
    /// Applies and removes the first effects, as far as they are short.
    fn apply_short(&mut self, effects: &mut Vec<Effect>) -> Result<bool, ApplyError> {
        if self.watches.waiting() > WATCHERS_MAX {
            return Ok(false);
        }
        let mut count = 0;
        let mut calls = 0;
        let mut batches = Vec::new();
        while let Some(Effect::Apply { slot, value }) = effects.get(count)
            && self.replica.runs_only_commands(value)
            && !self.snapshot_schedule.is_due()
        {
            calls += count_operations(value);
            if calls > CALLS_MAX {
                break;
            }
            batches.extend(self.apply(*slot, value)?);
            count += 1;
        }
        let size = effects.drain(..count).map(|effect| effect_size(&effect)).sum();
        self.router.load.applying.fetch_sub(size, Ordering::Relaxed);
        self.record_time();
        if !batches.is_empty() {
            self.report_progress(batches);
        }
        if !effects.is_empty() || self.snapshot_schedule.is_due() || !self.are_ready_queries_short()
        {
            return Ok(false);
        }
        self.router.load.unsaved.store(self.snapshot_schedule.unsaved(), Ordering::Relaxed);
        self.report_deadline();
        self.take_ready().into_iter().try_for_each(|group| self.answer(&group))?;
        self.serve_watchers(Watches::ready).map(|()| true)
    }

    /// Takes the queries, unless they are due, and too many or long.
    fn query_short(&mut self, queries: &mut Option<QueryGroup>) -> Result<bool, ApplyError> {
        let next = self.replica.next();
        let Some(group) = queries.take_if(|group| group.next > next || self.is_short(group)) else {
            return Ok(false);
        };
        self.router.load.applying.fetch_sub(group.size(), Ordering::Relaxed);
        if group.next > next {
            self.waiting.entry(group.next).or_default().push(group)
        } else {
            self.answer(&group)?
        }
        Ok(true)
    }

    fn are_ready_queries_short(&self) -> bool {
        let mut bytes = 0;
        let mut calls = 0;
        self.waiting.range(..=self.replica.next()).flat_map(|(_, groups)| groups).all(|group| {
            bytes += group.size();
            calls += group.queries.len();
            bytes <= WAITING_BYTES_MAX && calls <= CALLS_MAX && self.is_short(group)
        })
    }

    fn is_short(&self, group: &QueryGroup) -> bool {
        group.queries.len() <= CALLS_MAX
            && group.queries.iter().all(|(_, query)| self.replica.is_short_query(query))
    }
}

impl Actor for ShortCallActor {
    type Context = Context<Self>;
}

impl Drop for ShortCallActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("state machine"));
    }
}

impl Handler<ApplyInput> for ShortCallActor {
    type Result = ();

    fn handle(&mut self, input: ApplyInput, context: &mut Context<Self>) {
        match input {
            ApplyInput::Effects(effects) => self.on_effects(effects, context),
            ApplyInput::Shutdown => {
                self.forward().do_send(input);
                context.stop();
            }
            _ => self.forward().do_send(input),
        }
    }
}

impl Handler<QueryGroup> for ShortCallActor {
    type Result = ();

    fn handle(&mut self, queries: QueryGroup, _: &mut Context<Self>) {
        let mut queries = Some(queries);
        self.try_step(|applier| applier.query_short(&mut queries));
        if let Some(queries) = queries {
            self.forward().do_send(queries);
        }
    }
}

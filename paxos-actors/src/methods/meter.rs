//! Counts the calls into a service by method and outcome, and times some of them.
//!
//! A replica has no reference to its node, and the replays at a start and for snapshots run the
//! same code. So a thread names the meter of its node only while it serves live calls.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use paxos_core::StateMachine;
use paxos_core::internal::{ActorTable, EnumVariant, MethodKind, is_error};
use serde::Serialize;

/// Variants beyond this number are not counted.
const METHODS_MAX: usize = 256;

/// One of this many calls of each method is timed. Two readings of the precise clock take longer
/// than a typical call.
const TIMED_CALLS: u64 = 64;

thread_local! {
    static METER: RefCell<Option<Arc<CallMeter>>> = const { RefCell::new(None) };
}

type DurationRecorder = Box<dyn Fn(MethodKind, &str, Duration) + Send + Sync>;

/// The counts of one run of a node. Its apply actor and its threads for queries add to them.
pub(crate) struct CallMeter {
    /// For commands and then for queries: the requests that are no enum, and then each variant.
    methods: [Box<[MethodCounts]>; 2],
    recorder: OnceLock<DurationRecorder>,
}

#[derive(Default)]
struct MethodCounts {
    /// It is set before the first call is counted.
    name: OnceLock<&'static str>,
    outcomes: [AtomicU64; 3],
}

/// How a call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MethodOutcome {
    Done,
    /// The method has returned an error.
    Refused,
    /// The rule for access has kept it from running.
    Denied,
}

/// A call that has begun.
pub(crate) struct MeteredCall {
    kind: MethodKind,
    /// `None` if the requests of the service are no enum.
    pub(crate) variant: Option<EnumVariant>,
    began: Option<Instant>,
}

impl Default for CallMeter {
    fn default() -> Self {
        let counts = || (0..=METHODS_MAX).map(|_| MethodCounts::default()).collect();
        CallMeter { methods: [counts(), counts()], recorder: OnceLock::new() }
    }
}

impl CallMeter {
    /// Lists each method of an actor before its first call, under the name that its callers use.
    pub(crate) fn declare(&self, actor: &ActorTable) {
        for kind in [MethodKind::Command, MethodKind::Query] {
            let variants = &self.methods[kind as usize][1..];
            for (counts, method) in variants.iter().zip(actor.methods_of(kind)) {
                counts.name.get_or_init(|| method.name);
            }
        }
    }

    /// Sets where the durations of the timed calls go.
    pub(crate) fn record_durations(&self, recorder: DurationRecorder) {
        self.recorder.get_or_init(|| recorder);
    }

    /// Counts the calls that `work` makes on this thread.
    pub(crate) fn during<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        let outer = METER.replace(Some(self.clone()));
        let result = work();
        METER.set(outer);
        result
    }

    /// The number of calls of each known method with each outcome.
    pub(crate) fn counts(&self, kind: MethodKind) -> Vec<(&'static str, MethodOutcome, u64)> {
        let mut all = Vec::new();
        for counts in &self.methods[kind as usize] {
            let Some(name) = counts.name.get() else { continue };
            for outcome in [MethodOutcome::Done, MethodOutcome::Refused, MethodOutcome::Denied] {
                all.push((*name, outcome, counts.get(outcome)));
            }
        }
        all
    }

    #[inline]
    fn counts_of(&self, kind: MethodKind, variant: Option<EnumVariant>) -> Option<&MethodCounts> {
        self.methods[kind as usize].get(variant.map_or(0, |variant| variant.index as usize + 1))
    }
}

impl MethodCounts {
    #[inline]
    fn get(&self, outcome: MethodOutcome) -> u64 {
        self.outcomes[outcome as usize].load(Ordering::Relaxed)
    }
}

impl MethodOutcome {
    /// The outcome of a call with this reply or answer.
    #[inline]
    pub(crate) fn of<S: StateMachine, R: Serialize + 'static>(result: Option<&R>) -> Self {
        if result.is_none_or(is_error::<S, R>) {
            MethodOutcome::Refused
        } else {
            MethodOutcome::Done
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            MethodOutcome::Done => "done",
            MethodOutcome::Refused => "refused",
            MethodOutcome::Denied => "denied",
        }
    }
}

impl MeteredCall {
    #[inline]
    pub(crate) fn begin(kind: MethodKind, request: &impl Serialize) -> Self {
        let variant = EnumVariant::of(request);
        let is_timed = METER.with_borrow(|meter| {
            let counts = meter.as_ref().and_then(|meter| meter.counts_of(kind, variant));
            counts.is_some_and(|counts| {
                let calls = counts.get(MethodOutcome::Done) + counts.get(MethodOutcome::Refused);
                calls.is_multiple_of(TIMED_CALLS)
            })
        });
        MeteredCall { kind, variant, began: is_timed.then(Instant::now) }
    }

    #[inline]
    pub(crate) fn end(self, outcome: MethodOutcome) {
        METER.with_borrow(|meter| {
            let Some(meter) = meter else { return };
            let Some(counts) = meter.counts_of(self.kind, self.variant) else { return };
            let name = counts.name.get_or_init(|| self.variant.map_or("", |variant| variant.name));
            counts.outcomes[outcome as usize].fetch_add(1, Ordering::Relaxed);
            if let Some(began) = self.began
                && outcome != MethodOutcome::Denied
                && let Some(record) = meter.recorder.get()
            {
                record(self.kind, name, began.elapsed());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    enum Command {
        Rare,
        Frequent,
    }

    fn call(command: &Command) {
        MeteredCall::begin(MethodKind::Command, command).end(MethodOutcome::Done);
    }

    #[test]
    fn only_live_calls_count_and_each_method_is_timed_from_its_first_call() {
        let meter = Arc::<CallMeter>::default();
        let (sender, timed) = std::sync::mpsc::channel();
        meter.record_durations(Box::new(move |_, name, _| sender.send(name.to_owned()).unwrap()));
        call(&Command::Rare);
        meter.during(|| {
            for _ in 0..=TIMED_CALLS {
                call(&Command::Frequent);
            }
            call(&Command::Rare);
        });
        call(&Command::Rare);
        let mut counts = meter.counts(MethodKind::Command);
        counts.retain(|(_, _, count)| *count > 0);
        assert_eq!(
            counts,
            [("Rare", MethodOutcome::Done, 1), ("Frequent", MethodOutcome::Done, 65)]
        );
        assert_eq!(Vec::from_iter(timed.try_iter()), ["Frequent", "Frequent", "Rare"]);
    }
}

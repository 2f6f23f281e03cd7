//! Tries all sequences of up to five steps, without a runtime.

use bytes::Bytes;
use paxos_core::internal::Outcome;
use paxos_core::{IdempotencyKey, NodeId, Rejection, SessionId};

use super::*;
use crate::client::calls::{reply_of, unreachable};
use crate::wire::protocol::Refused;

const STEPS_MAX: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(12);
/// The time that a slow link adds to the limit of a call.
const EXTENSION: Duration = Duration::from_secs(8);
/// The duration of a slow wait. A key with the shortest lifetime is repeated after one, but not
/// after two.
const SLOW: Duration = Duration::from_secs(7);
const SHORTEST_LIFETIME: Duration = *KeyLimits::LIFETIMES.start();

/// What else happens around a step.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Circumstance {
    Fast,
    /// The attempt is slow, and the limit of the call moves meanwhile.
    Slow,
    /// Two nodes have vanished, and the inquiry is slow.
    TwoLosses,
}

/// The search for one call. It keeps its own record of the attempts, and never reads that of the
/// rule.
struct Search {
    /// The lifetime of keys; `None` if the cluster does not answer that question.
    lifetime: Option<Duration>,
    has_key: bool,
    start: Instant,
    steps: Vec<Step>,
    /// The present sequence, as indices of `steps`.
    path: Vec<(usize, Circumstance)>,
    reached: Reached,
}

/// The facts after a sequence.
#[derive(Clone, Copy)]
struct World {
    moment: CallMoment,
    /// The start of the first attempt that may have had an effect.
    first_effect: Option<Instant>,
}

/// The cases that a search has reached. Without them, its checks would hold trivially.
#[derive(Default)]
struct Reached {
    longest_sequence: usize,
    denial: bool,
    old_key: bool,
    repeat_after_shortest_lifetime: bool,
}

impl Search {
    fn run(call: &Call, ends_when_busy: bool, lifetime: Option<Duration>) -> Reached {
        let start = Instant::now();
        let mut search = Search {
            lifetime,
            has_key: matches!(call, Call::Operate(Operation::RunOnce { .. })),
            start,
            steps: all_steps(),
            path: Vec::new(),
            reached: Reached::default(),
        };
        let moment = CallMoment { now: start, limit: start + TIMEOUT, is_closed: false };
        let mut retries = Retries::new(call, ends_when_busy);
        let next = retries.on_due(moment);
        search.follow(retries, next, World { moment, first_effect: None });
        assert_eq!(search.reached.longest_sequence, STEPS_MAX);
        assert!(search.reached.denial);
        search.reached
    }

    /// Does what the rule asks for, with each result that this can have.
    fn follow(&mut self, mut retries: Retries, next: Next, mut world: World) {
        let next = match next {
            Next::Return(result) => return self.check_result(result, world),
            Next::Send => return self.try_each_step(&retries, world),
            Next::SendAgainAt(due) => {
                assert!(world.moment.now < due && due <= world.moment.limit, "{}", self.sequence());
                world.moment.now = due;
                let closed = retries.clone().on_due(CallMoment { is_closed: true, ..world.moment });
                self.check_end(closed, world);
                retries.on_due(world.moment)
            }
            Next::AskLifetime => retries.on_lifetime(world.moment, self.lifetime),
            Next::Inquire => {
                let suspected = ClientError::Suspected { nodes: [NodeId(1), NodeId(2)] };
                self.check_end(retries.clone().on_inquiry(world.moment, Err(suspected)), world);
                world.moment.now = world.moment.limit.min(world.moment.now + SLOW);
                retries.on_inquiry(world.moment, Ok(()))
            }
        };
        self.follow(retries, next, world);
    }

    fn try_each_step(&mut self, retries: &Retries, world: World) {
        self.check_attempt(retries, world);
        if self.path.len() == STEPS_MAX {
            return;
        }
        for index in 0..self.steps.len() {
            for circumstance in [Circumstance::Fast, Circumstance::Slow, Circumstance::TwoLosses] {
                self.path.push((index, circumstance));
                self.reached.longest_sequence = self.reached.longest_sequence.max(self.path.len());
                self.try_step(retries.clone(), self.steps[index].clone(), circumstance, world);
                self.path.pop();
            }
        }
    }

    fn try_step(
        &mut self,
        mut retries: Retries,
        step: Step,
        circumstance: Circumstance,
        mut world: World,
    ) {
        let began = world.moment.now;
        if circumstance == Circumstance::Slow {
            world.moment.limit = self.start + TIMEOUT + EXTENSION;
            world.moment.now = retries.attempt_limit(world.moment.limit).min(began + SLOW);
        }
        if matches!(step, Step::OutcomeUnknown(..)) {
            world.first_effect.get_or_insert(began);
        }
        let observed = Observed {
            began: Some(began),
            took: world.moment.now - began,
            round_trip: Duration::ZERO,
            has_two_losses: circumstance == Circumstance::TwoLosses,
        };
        let next = retries.on_step(world.moment, step, observed);
        if observed.has_two_losses {
            assert!(!matches!(next, Next::SendAgainAt(_)), "no inquiry: {}", self.sequence());
        }
        self.follow(retries, next, world);
    }

    /// An attempt can wait for a connection until its limit, and send its copy only then.
    fn check_attempt(&mut self, retries: &Retries, world: World) {
        assert!(world.moment.now < world.moment.limit, "late attempt: {}", self.sequence());
        if self.has_key
            && let Some(first_effect) = world.first_effect
        {
            let expiry = first_effect + self.lifetime.unwrap_or(SHORTEST_LIFETIME);
            let latest = retries.attempt_limit(world.moment.limit + EXTENSION);
            assert!(world.moment.now < latest, "no time for the attempt: {}", self.sequence());
            assert!(latest < expiry, "a key is sent after its lifetime: {}", self.sequence());
            self.reached.repeat_after_shortest_lifetime |=
                world.moment.now > first_effect + SHORTEST_LIFETIME;
        }
    }

    fn check_end(&mut self, next: Next, world: World) {
        let Next::Return(result) = next else { panic!("{next:?} after {}", self.sequence()) };
        self.check_result(result, world);
    }

    /// Judges the error as the caller of a command gets it.
    fn check_result(&mut self, result: CallResult, world: World) {
        let Err(error) = reply_of(result, ClientError::KeyedOutcomeUnknown) else { return };
        if error.certainly_not_applied() {
            assert!(world.first_effect.is_none(), "{error:?} denies {}", self.sequence());
            self.reached.denial = true;
        }
        self.reached.old_key |=
            matches!(error, ClientError::KeyedOutcomeUnknown(why) if why == KEY_TOO_OLD);
    }

    fn sequence(&self) -> String {
        let steps =
            self.path.iter().map(|(index, circumstance)| (&self.steps[*index], circumstance));
        format!("{:?}", Vec::from_iter(steps))
    }
}

/// One step for each case that the rule distinguishes. The final answers of the replicas, such as a
/// denial, are left out: they also hold for all earlier attempts, and so may deny an effect.
fn all_steps() -> Vec<Step> {
    let no_quorum = ClientError::Unavailable(Unavailable { reached: 1, total: 3, needed: 2 });
    vec![
        Step::Answered(Response::Done(Outcome::Replied(Bytes::new()))),
        Step::Answered(Response::Done(Outcome::Rejected(Rejection::TooManyKeys))),
        Step::Failed(ClientError::Refused(Refused::NoSpace)),
        Step::Failed(unreachable(NodeId(1), String::new())),
        Step::Refused(ClientError::Busy),
        Step::Refused(no_quorum),
        Step::OutcomeUnknown(ClientError::Unavailable(Unavailable::default()), String::new()),
        Step::NotSent,
        Step::NotOpened,
    ]
}

fn command_with_key() -> Call {
    let key = IdempotencyKey::new("key", b"");
    Call::Operate(Operation::RunOnce { key, command: Bytes::new() })
}

#[test]
fn no_error_denies_an_effect_after_an_unknown_outcome() {
    let run = Operation::Run { session: SessionId(1), sequence: 1, command: Bytes::new() };
    let command = Call::Operate(run);
    for ends_when_busy in [false, true] {
        assert!(!Search::run(&command, ends_when_busy, None).old_key);
    }
}

#[test]
fn no_key_is_sent_after_the_shortest_lifetime_unless_the_cluster_names_a_longer_one() {
    for lifetime in [None, Some(SHORTEST_LIFETIME)] {
        assert!(Search::run(&command_with_key(), false, lifetime).old_key);
    }
}

#[test]
fn a_key_with_a_longer_lifetime_is_repeated_only_within_it() {
    let reached = Search::run(&command_with_key(), false, Some(Duration::from_secs(20)));
    assert!(reached.repeat_after_shortest_lifetime);
    assert!(reached.old_key);
}

//! Random sequences of commands keep all invariants.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::repetitions::short_or_full;
use super::*;
use crate::LockCommand;

#[derive(Clone, Debug)]
enum Step {
    Run(usize, LockCommand),
    Pass(u64),
    ChangeLeader,
    Restart,
    Restore,
}

fn session() -> impl Strategy<Value = LockSession> {
    (0..8u64).prop_map(LockSession)
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[abc]", 1 => "\\PC{0,3}", 1 => Just("x".repeat(201))]
}

fn mode() -> impl Strategy<Value = LockMode> {
    prop_oneof![Just(LockMode::Exclusive), Just(LockMode::Shared)]
}

fn command() -> impl Strategy<Value = LockCommand> {
    let times = (0..20_000u64, 0..20_000u64).prop_map(|(ttl, grace)| SessionTimes {
        ttl: Duration::from_millis(ttl),
        grace: Duration::from_millis(grace),
    });
    prop_oneof![
        2 => Just(LockCommand::Open { times: TERMS, client: ClientInfo::default() }),
        1 => times.prop_map(|times| LockCommand::Open { times, client: ClientInfo::default() }),
        6 => (session(), name(), mode(), prop_oneof![Just(IfHeld::Return), Just(IfHeld::Wait)])
            .prop_map(|(session, name, mode, if_held)| {
                LockCommand::Acquire { session, name, mode, if_held, start: None }
            }),
        2 => session().prop_map(|session| LockCommand::Renew { session }),
        3 => (session(), name(), 0..9u64).prop_map(|(session, name, token)| LockCommand::Release {
            session,
            name,
            token: Token(token),
        }),
        1 => session().prop_map(|session| LockCommand::Close { session }),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..8usize, command())
            .prop_map(|(at, command)| Step::Run(usize::from(at == 0), command)),
        2 => (0..SPAN).prop_map(Step::Pass),
        1 => Just(Step::ChangeLeader),
        1 => Just(Step::Restart),
        1 => Just(Step::Restore),
    ]
}

/// Checks after each step that tokens rise and that no session overtakes another in a queue.
#[derive(Default)]
struct Observer {
    tokens: BTreeMap<String, Token>,
    queues: BTreeMap<String, Vec<LockSession>>,
}

impl Observer {
    fn check(&mut self, scenario: &Scenario) {
        for name in ["a", "b", "c"] {
            let queue = scenario.queue(name);
            let before = self.queues.insert(name.to_owned(), queue.clone()).unwrap_or_default();
            // Remaining sessions keep their order, and new ones follow.
            let stayed: Vec<_> = before.iter().filter(|session| queue.contains(session)).collect();
            let first: Vec<_> = queue.iter().take(stayed.len()).collect();
            assert_eq!(stayed, first, "{name}");
            let Some((holder, token)) = scenario.holder(name) else { continue };
            let last = self.tokens.insert(name.to_owned(), token).unwrap_or_default();
            assert!(token >= last, "{name}: {token} after {last}");
            if token > last && !before.is_empty() {
                let at = before.iter().position(|session| *session == holder);
                let overtaken = &before[..at.unwrap_or(before.len())];
                assert!(
                    overtaken.iter().all(|session| !queue.contains(session)),
                    "{name}: overtaken"
                );
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(
        short_or_full(64, ProptestConfig::default().cases)
    ))]

    #[test]
    fn no_stream_of_commands_breaks_an_invariant(steps in prop::collection::vec(step(), 1..120)) {
        let mut scenario = Scenario::new();
        let mut observer = Observer::default();
        for step in steps {
            match step {
                Step::Run(client, command) => drop(scenario.run_as(client, &command)),
                Step::Pass(micros) => scenario.advance(micros),
                Step::ChangeLeader => scenario.change_leader(),
                Step::Restart => scenario.driver.restart(),
                // The numbers stay low, so that the commands still name open sessions.
                Step::Restore => scenario.restore(1),
            }
            observer.check(&scenario);
        }
    }
}

#[test]
fn replicas_agree_and_survive_snapshots() {
    paxos_testkit::check::<LockServiceV2>()
        .commands(|random, state| {
            let known = state.sessions.ids().chain([LockSession(1)]);
            let session = random.pick(known.collect::<Vec<_>>()).unwrap();
            let name = random.pick(["a", "b"]).unwrap();
            match random.below(9) {
                0 | 1 => LockCommand::Open { times: TERMS, client: ClientInfo::default() },
                2 => LockCommand::Renew { session },
                3 => LockCommand::Close { session },
                4 => {
                    let shown = state.query(Query::Show { name: name.into() });
                    let Answer::Lock(lock) = shown else { panic!("{shown:?}") };
                    LockCommand::Release { session, name: name.into(), token: lock.last }
                }
                5 => {
                    let ttl = Some(Duration::from_secs(random.below(30)));
                    LockCommand::Amend { session, ttl, command: None }
                }
                6 => LockCommand::WithdrawStart { session, name: name.into() },
                _ => acquire(session, name),
            }
        })
        .queries(|_, _| Query::List { prefix: String::new(), after: String::new() })
        .invariant(|locks| {
            locks.check(1);
            true
        })
        .seeds(0..short_or_full(10, 40))
        .run();
}

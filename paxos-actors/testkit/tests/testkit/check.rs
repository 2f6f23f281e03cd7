//! `check`.

use std::cell::Cell;
use std::time::Duration;
use std::{env, process};

use paxos_actors::service::RestoreError;
use paxos_actors::{Context, Encoding, StateMachine, Time};
use paxos_core::FrameworkVersion;
use paxos_testkit::{Finding, FindingKind, check};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::assert_finds;
use crate::services::{Bank, Command, SUPPLY, next_transfer};

/// Checks the bank with this command among the sound ones.
fn with(mistake: Command) -> Result<(), Finding> {
    check::<Bank>()
        .commands(
            |random, bank| if random.below(8) == 0 { mistake } else { next_transfer(random, bank) },
        )
        .seeds(0..20)
        .try_run()
}

#[test]
#[expect(clippy::redundant_closure, reason = "this form must compile")]
fn a_sound_service_with_hash_maps_passes() {
    paxos_testkit::check::<Bank>()
        .commands(|random, bank| next_transfer(random, bank))
        .invariant(|bank| bank.total() == SUPPLY)
        .seeds(0..200)
        .run();
}

#[test]
fn runs_have_queries_timers_leaders_and_ends_of_sessions() {
    let [queries, leaders, sessions, audits] = [(); 4].map(|()| Cell::new(0));
    let was_due = Cell::new(false);
    check::<Bank>()
        .commands(next_transfer)
        .queries(|_, _| queries.set(queries.get() + 1))
        .invariant(|bank| {
            leaders.set(leaders.get().max(bank.leaders));
            sessions.set(sessions.get().max(bank.ended_sessions));
            let has_run = was_due.replace(bank.audit_at.is_some()) && bank.audit_at.is_none();
            audits.set(audits.get() + u64::from(has_run && bank.leaders > 1));
            true
        })
        .seeds(0..20)
        .run();
    let counts = [queries, leaders, sessions, audits].map(Cell::into_inner);
    assert!(counts.iter().all(|count| *count > 1), "{counts:?}");
}

#[test]
fn a_broken_invariant_is_shrunk_to_one_command_and_its_seed_repeats_it() {
    let run = |seeds: std::ops::RangeInclusive<u64>| {
        check::<Bank>()
            .commands(|random, bank| match next_transfer(random, bank) {
                Command::Transfer { from, to, amount } => {
                    Command::CarelessTransfer { from, to, amount }
                }
                other => other,
            })
            .invariant(|bank| bank.total() == SUPPLY)
            .seeds(seeds)
            .try_run()
    };
    let parts = ["The invariant at", "check.rs:", "balances", ".seeds("];
    let Finding { steps, seed, .. } = assert_finds(run(0..=99), FindingKind::Invariant, &parts);
    assert_eq!(steps.iter().filter(|step| step.starts_with("client/")).count(), 1, "{steps:?}");
    assert_eq!(run(seed.unwrap()..=seed.unwrap()).unwrap_err().steps, steps);
}

#[test]
fn shrinking_ends_at_its_limit() {
    let failures = Cell::new(0);
    let run = |limit| {
        check::<OwnForm>()
            .commands(|_, _| 1)
            .invariant(|state| {
                failures.update(|count| count + u32::from(state.sum >= 9));
                state.sum < 9
            })
            .seeds(0..20)
            .shrink_time(limit)
            .try_run()
    };
    assert_finds(run(Duration::ZERO), FindingKind::Invariant, &["`shrink_time`"]);
    // A replica and its twin run once, and again in detail if their states differ.
    assert!(failures.take() <= 4);
    let shrunk = run(Duration::MAX).unwrap_err();
    assert!(!shrunk.problem.contains("`shrink_time`"), "{shrunk}");
    assert!(failures.take() > 4);
}

#[test]
fn the_harness_does_not_capture_the_progress_of_shrinking() {
    let mut harness = process::Command::new(env::current_exe().unwrap());
    harness.arg("shrinking_ends_at_its_limit").env_remove("RUST_TEST_NOCAPTURE");
    let stderr = String::from_utf8(harness.output().unwrap().stderr).unwrap();
    assert!(stderr.contains(" fails; shrunk to "), "{stderr}");
}

#[test]
fn iteration_over_a_hash_map_is_named() {
    for (command, name) in
        [(Command::ListAccounts, "ListAccounts"), (Command::AnyAccount, "AnyAccount")]
    {
        let parts = ["The reply differs", "the order of a `HashMap`", name];
        assert!(assert_finds(with(command), FindingKind::Nondeterminism, &parts).steps.len() <= 2);
    }
}

#[test]
fn the_clock_is_named_even_if_it_counts_seconds() {
    for (command, name) in
        [(Command::StoreSeconds, "other: .stamp = "), (Command::ShowNanoseconds, "The reply")]
    {
        let parts = ["`SystemTime::now()`", name];
        assert!(assert_finds(with(command), FindingKind::Nondeterminism, &parts).steps.len() <= 4);
    }
}

#[test]
fn a_skipped_field_that_matters_is_named() {
    let parts = ["`#[serde(skip)]`", "Transfer", "restarts from a snapshot", "CountPayments"];
    assert_finds(with(Command::CountPayments), FindingKind::Snapshot, &parts);
}

#[test]
fn a_panic_is_reported_with_its_place_and_its_command() {
    let parts = ["services.rs:", "divide by zero", r#"{"Split":{"among":0}}"#];
    assert_finds(with(Command::Split { among: 0 }), FindingKind::Panic, &parts);
}

/// The compact encoding cannot read a `Value`.
#[derive(Default, Serialize, Deserialize)]
struct Notes(Vec<Value>);

#[derive(Serialize, Deserialize)]
enum NoteCommand {
    Add(Value),
    AddOne,
    Echo,
}

impl StateMachine for Notes {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = NoteCommand;
    type Reply = Option<Value>;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, command: NoteCommand) -> Option<Value> {
        match command {
            NoteCommand::Add(value) => self.0.push(value),
            NoteCommand::AddOne => self.0.push(json!(1)),
            NoteCommand::Echo => return Some(json!(1)),
        }
        None
    }

    fn query(&self, (): ()) {}
}

#[test]
fn a_type_that_the_encoding_cannot_read_is_named_wherever_it_is() {
    let commands: [(fn() -> _, _); 3] = [
        (|| NoteCommand::Add(json!(1)), r#"The command {"Add":1}"#),
        (|| NoteCommand::AddOne, "The state"),
        (|| NoteCommand::Echo, "The reply"),
    ];
    for (command, place) in commands {
        let result = check::<Notes>().commands(|_, _| command()).try_run();
        assert_finds(
            result,
            FindingKind::Encoding,
            &[place, "serde_json::Value", "SelfDescribing"],
        );
    }
}

/// Its snapshot leaves out a field without effect.
#[derive(Default, Serialize, Deserialize)]
struct OwnForm {
    sum: u64,
    calls_since_start: u64,
}

impl StateMachine for OwnForm {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, by: u64) -> u64 {
        self.calls_since_start += 1;
        self.sum += by;
        self.sum
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self, _: u32) -> Vec<u8> {
        self.sum.to_string().into_bytes()
    }

    fn restore(snapshot: &[u8], _: u32) -> Result<Self, RestoreError> {
        Ok(OwnForm { sum: serde_json::from_slice(snapshot).unwrap(), calls_since_start: 0 })
    }
}

#[test]
fn a_service_with_its_own_snapshots_passes() {
    check::<OwnForm>().commands(|random, _| random.below(9)).seeds(0..10).run();
}

#[test]
#[should_panic(expected = "call `commands`")]
fn a_check_without_commands_does_not_pass() {
    check::<Bank>().run();
}

/// Its timer takes `STEP` from the open work.
#[derive(Default, Serialize, Deserialize)]
struct Chores<const STEP: u8> {
    open: u8,
    since: Option<Time>,
}

impl<const STEP: u8> StateMachine for Chores<STEP> {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, (): ()) {
        *self = Chores { open: 3, since: Some(context.time) };
    }

    fn query(&self, (): ()) {}

    fn next_deadline(&self) -> Option<Time> {
        self.since.filter(|_| self.open > 0)
    }

    fn on_timer(&mut self, _: &mut Context<'_>) {
        self.open -= STEP;
    }
}

#[test]
fn a_timer_that_changes_nothing_is_named_and_one_that_works_in_steps_passes() {
    let stuck = check::<Chores<0>>().commands(|_, _| ()).try_run();
    assert_finds(stuck, FindingKind::NoProgress, &["`on_timer`", r#""open":3"#]);
    check::<Chores<1>>().commands(|_, _| ()).run();
}

/// Counts its commands, and panics under the rules of an older release.
#[derive(Default, Serialize, Deserialize)]
struct LatestRules(u64);

impl StateMachine for LatestRules {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, (): ()) {
        assert_eq!(context.framework_version(), FrameworkVersion::LATEST);
        self.0 += 1;
    }

    fn query(&self, (): ()) {}
}

#[test]
fn commands_run_under_the_rules_of_a_new_cluster() {
    check::<LatestRules>().commands(|_, _| ()).seeds(0..10).run();
}

//! `Local`.

use std::collections::HashMap;
use std::time::Duration;

use paxos_actors::{Context, Encoding, StateMachine, Time};
use paxos_testkit::Local;
use serde::{Deserialize, Serialize};

use crate::services::{Bank, Command};

const HOUR: Duration = Duration::from_secs(3600);
const PAYMENT: Command = Command::Transfer { from: 0, to: 1, amount: 30 };

#[test]
fn a_timer_runs_at_its_deadline_despite_a_restart_and_a_new_leader() {
    let mut bank = Local::<Bank>::new();
    bank.execute(Command::AuditIn(2 * HOUR));
    bank.advance(HOUR);
    bank.restart();
    bank.change_leader();
    assert_eq!(bank.state().leaders, 2);
    bank.advance(5 * HOUR);
    let audits = bank.take_events::<(Time, HashMap<u64, u64>)>("audit");
    assert_eq!(audits, [(Time(0).after(2 * HOUR), bank.query(()))]);
    assert_eq!(bank.time(), Time(0).after(6 * HOUR));
}

#[test]
fn sessions_end_and_a_key_runs_its_command_once() {
    let mut bank = Local::<Bank>::new();
    assert_eq!(bank.execute_as("client/bob", PAYMENT), [30]);
    bank.end_session("client/bob");
    bank.execute(PAYMENT);
    bank.advance(25 * HOUR);
    assert_eq!(bank.state().ended_sessions, 2);
    assert_eq!(bank.execute(PAYMENT), [30], "in a new session");
    assert_eq!([bank.execute_once("k", PAYMENT), bank.execute_once("k", PAYMENT)], [[10], [10]]);
    bank.restore_backup(1_000_000);
    assert_eq!((bank.execute(PAYMENT), bank.query(())[&1]), (vec![0], 200));
}

/// Rings one alarm in each call of its timer.
#[derive(Default, Serialize, Deserialize)]
struct Alarms(Vec<Time>);

impl StateMachine for Alarms {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, (): ()) {
        self.0.push(context.time.after(HOUR));
    }

    fn query(&self, (): ()) {}

    fn next_deadline(&self) -> Option<Time> {
        self.0.last().copied()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        context.publish("late", &self.0.pop().map(|due| context.time.since(due)));
    }
}

#[test]
fn timers_with_the_same_deadline_all_run_on_time() {
    let mut alarms = Local::<Alarms>::new();
    (0..3).for_each(|_| alarms.execute(()));
    alarms.advance(2 * HOUR);
    assert_eq!(alarms.take_events::<Option<Duration>>("late"), [Some(Duration::ZERO); 3]);
}

/// Replies whether it runs by the rules of this release.
#[derive(Default, Serialize, Deserialize)]
struct Rules;

impl StateMachine for Rules {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = bool;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, (): ()) -> bool {
        context.framework_version() == paxos_core::FrameworkVersion::LATEST
    }

    fn query(&self, (): ()) {}
}

#[test]
fn only_a_test_that_asks_for_them_gets_old_rules() {
    assert!(Local::<Rules>::new().execute(()) && Local::<Rules>::in_version(1).execute(()));
    assert!(!Local::<Rules>::with_old_rules(1).execute(()));
}

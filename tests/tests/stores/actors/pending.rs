//! Scheduled messages and outboxes in the test kit, on each kind of state.

use std::time::Duration;

use paxos_app::{Context, Outbox, Scheduled, StateMachine, actor, data};
use paxos_core::internal::{
    CommandPlace, Operation, Outcome, PendingOrder, PendingQuery, PendingSelection, Replica,
    change_service, keeps_messages, marks, snapshot_with_journal,
};
use paxos_core::{LocalMessage, Rejection};
use paxos_test_stores::agenda::faults::run_seed;
use paxos_test_stores::agenda::{Declined, Delay, MAILS, Mail, in_memory, on_keys, on_sqlite};
use paxos_testkit::{FindingKind, Local};

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

fn rung(tokens: &[u64]) -> Vec<Mail> {
    tokens.iter().map(|&token| Mail { token, text: "ring".into() }).collect()
}

/// Applies an order of this caller. Returns the number of affected entries, unless it is denied.
fn order<S: StateMachine>(
    local: &mut Local<S>,
    identity: &str,
    order: &PendingOrder,
) -> Option<u8> {
    let driver = local.driver();
    let session = driver.open_session(identity);
    let run = Operation::Run { session, sequence: 1, command: order.encode() };
    let Outcome::Replied(reply) = driver.operate(vec![(identity, run)]).remove(0) else { panic!() };
    (!marks::is_denial(&reply)).then(|| reply[0])
}

macro_rules! on_each_state {
    ($($name:ident: $module:ident, $service:ty;)*) => {$(
        mod $name {
            use super::*;
            use $module::calls;

            fn plan(token: u64, delay: Delay) -> calls::Plan {
                calls::Plan { token, delay, declines: false }
            }

            #[test]
            fn messages_run_once_at_their_deadlines_and_survive_restarts_and_restores() {
                let mut agenda = Local::<$service>::new();
                let delays = [Delay::Time(3000), Delay::Date(2000), Delay::Time(1000)];
                for (token, delay) in (1..).zip(delays) {
                    assert_eq!(agenda.send(plan(token, delay)), Ok(()));
                }
                agenda.advance(SECOND - MILLISECOND);
                assert_eq!(agenda.take_effects(MAILS), []);
                agenda.restart();
                agenda.advance(MILLISECOND);
                agenda.change_leader();
                agenda.advance(SECOND);
                agenda.restart();
                assert_eq!(agenda.take_effects(MAILS), rung(&[3, 2]));
                agenda.restore_backup(1 << 51);
                agenda.advance(60 * SECOND);
                assert_eq!(agenda.take_effects(MAILS), rung(&[1]));
                assert_eq!(agenda.driver().replica.pending_summary().bytes, 0);
            }

            #[test]
            fn an_error_and_a_cancellation_leave_nothing() {
                let mut agenda = Local::<$service>::new();
                let declined = calls::Plan { declines: true, ..plan(1, Delay::Time(0)) };
                assert_eq!(agenda.send(declined), Err(Declined));
                assert_eq!(agenda.send(plan(2, Delay::Time(0))), Ok(()));
                // The message is due in this slot, and follows its commands.
                assert!(agenda.send(calls::Cancel { token: 2 }));
                agenda.advance(SECOND);
                assert_eq!(agenda.take_effects(MAILS), []);
                assert_eq!(agenda.driver().replica.pending_summary().bytes, 0);
            }

            #[test]
            fn random_calls_give_two_replicas_the_same_entries() {
                paxos_testkit::check::<$service>()
                    .commands(|random, _| {
                        let token = random.draw() >> 1;
                        let delay = Delay::Time(random.below(2000));
                        calls::Plan { token, delay, declines: random.below(4) == 0 }.into()
                    })
                    .seeds(0..2)
                    .run();
            }
        }
    )*};
}

on_each_state! {
    memory: in_memory, in_memory::Agenda;
    keys: on_keys, on_keys::Service;
    sqlite: on_sqlite, on_sqlite::Service;
}

#[test]
fn nothing_is_lost_repeated_or_early_under_faults() {
    for seed in 0..3 {
        run_seed(seed).unwrap_or_else(|finding| panic!("{finding}"));
    }
}

#[test]
#[ignore = "a long sweep"]
fn nothing_is_lost_repeated_or_early_with_more_seeds() {
    for seed in 3..90 {
        run_seed(seed).unwrap_or_else(|finding| panic!("{finding}"));
    }
}

#[test]
fn the_kit_finds_an_effect_that_is_never_delivered() {
    let finding = paxos_testkit::cluster::<in_memory::Agenda>()
        .nodes(1)
        .faults(&[])
        .task(async |node, _| {
            let mail = in_memory::calls::Mail { count: 1, text: String::new() };
            node.client().send(mail).await.unwrap();
        })
        .deliver(MAILS, async |_, _| Err("the receiver is down".into()))
        .seeds([0])
        .try_run()
        .unwrap_err();
    assert_eq!(finding.kind, FindingKind::NoProgress);
    assert!(finding.problem.ends_with("the receiver is down"), "{finding}");
}

#[test]
fn a_backlog_runs_in_portions_and_asks_for_the_next_batch_at_once() {
    let mut agenda = Local::<in_memory::Agenda>::new();
    agenda.send(in_memory::calls::PutLater { count: 2500, delay: Delay::Time(0) });
    let driver = agenda.driver();
    for (left, is_backlog) in [(1476, true), (452, true), (0, false)] {
        driver.operate(Vec::new());
        assert_eq!(driver.replica.pending_summary().messages, left);
        let report = driver.replica.report_deadline_or_tick();
        assert_eq!(matches!(report, Some(LocalMessage::ServiceBacklog { .. })), is_backlog);
    }
}

#[test]
fn a_drop_suspends_its_method_and_no_other() {
    let home = tempfile::tempdir().unwrap();
    let corrected = home.path().join("corrected");
    let mut agenda = Local::<in_memory::Agenda>::new();
    let unless = corrected.to_str().unwrap().into();
    agenda.send(in_memory::calls::CrashLater { count: 100, unless });
    let replica = &mut agenda.driver().replica;
    // The message follows the command of the next slot.
    replica.plan_drops([CommandPlace { slot: replica.next(), index: 1 }]);
    let plan = in_memory::calls::Plan { token: 1000, delay: Delay::Time(1), declines: false };
    agenda.send(plan).unwrap();
    agenda.restart();
    agenda.advance(SECOND);
    assert_eq!(agenda.take_effects(MAILS), rung(&[1000]));
    let summary = agenda.driver().replica.pending_summary();
    assert_eq!((summary.dead, summary.suspended, summary.messages), (1, 99, 0));

    std::fs::write(corrected, "").unwrap();
    let resume = PendingOrder::ResumeMessages(Some("crash".into()));
    assert_eq!(order(&mut agenda, "client/ada", &resume), None);
    assert_eq!(order(&mut agenda, "admin/root", &resume), Some(99));
    let retry = PendingOrder::Retry(PendingSelection::default());
    assert_eq!(order(&mut agenda, "admin/root", &retry), Some(1));
    agenda.advance(SECOND);
    assert_eq!(agenda.send(in_memory::calls::Count), 100);
    assert_eq!(agenda.driver().replica.pending_summary(), Default::default());
}

#[test]
fn ids_rise_across_a_restore_which_pauses_the_outboxes() {
    let mut agenda = Local::<in_memory::Agenda>::new();
    let mail = || in_memory::calls::Mail { count: 1, text: String::new() };
    let first = agenda.send(mail());
    assert_eq!(agenda.driver().replica.pending_summary().outbox_end, first);
    agenda.restore_backup(1 << 51);
    assert_eq!(agenda.send(mail()), 1 << 51);
    assert_eq!(agenda.driver().replica.pending_summary().outbox_end, 0);
    assert_eq!(order(&mut agenda, "admin/root", &PendingOrder::ResumeOutboxes), Some(2));
    assert_eq!(agenda.driver().replica.pending_summary().outbox_end, 1 << 51);
}

/// Records under which identity each message runs.
#[data]
#[derive(Default)]
struct Relay {
    callers: Vec<String>,
    banned: Vec<String>,
}

#[actor(name = "relay", version = 2, allow = caller.user().is_some())]
impl Relay {
    #[outbox]
    const BLOBS: Outbox<String> = Outbox::new("blobs");

    #[command]
    fn later(&mut self, context: &mut Context, delay: Duration) -> Scheduled {
        context.send_after(delay, calls::Note { hops: 1 })
    }

    #[command]
    fn guarded_later(&mut self, context: &mut Context) {
        context.send_after(SECOND, calls::Guarded);
    }

    #[command(internal)]
    fn note(&mut self, context: &mut Context, hops: u8) {
        self.callers.push(context.identity.to_owned());
        if let Some(hops) = hops.checked_sub(1) {
            context.send_after(Duration::ZERO, calls::Note { hops });
        }
    }

    #[command(allow = !self.banned.iter().any(|name| name == caller.identity))]
    fn guarded(&mut self) {}

    #[command]
    fn ban(&mut self, identity: String) {
        self.banned.push(identity);
    }

    #[command]
    fn blob(&mut self, context: &mut Context, bytes: usize) -> u64 {
        Self::BLOBS.put(context, &"x".repeat(bytes))
    }

    #[command]
    fn cancel(&mut self, context: &mut Context, id: Scheduled) {
        context.cancel(id);
    }

    #[command]
    fn foreign(&mut self, context: &mut Context) {
        context.send_after(SECOND, in_memory::calls::Put { key: 0, value: 0 });
    }

    #[hook]
    fn on_upgrade(&mut self, context: &mut Context, _: u32) {
        context.send_after(10 * SECOND, calls::Note { hops: 0 });
    }

    #[hook]
    fn on_session_end(&mut self, context: &mut Context, _: paxos_app::service::SessionId) {
        if context.identity == "user/bob" {
            context.send_after(Duration::ZERO, calls::Note { hops: 0 });
        }
    }
}

#[test]
fn a_message_keeps_its_caller_and_a_hook_sends_as_the_program() {
    let mut relay = Local::<Relay>::new();
    relay.send_as("user/ada", calls::Later { delay: SECOND });
    // This delay has more microseconds than a number of 64 bits.
    relay.send_as("user/bob", calls::Later { delay: Duration::from_secs(1 << 58) });
    relay.end_session("user/bob");
    relay.advance(SECOND);
    assert_eq!(relay.state().callers, ["app", "user/ada", "user/ada"]);
}

#[test]
fn a_delay_from_an_upgrade_does_not_count_the_idle_time_before_it() {
    let mut relay = Local::<Relay>::in_version(1);
    relay.driver().stamp = relay.time().after(3600 * SECOND);
    relay.upgrade();
    relay.restart();
    relay.advance(Duration::ZERO);
    relay.advance(10 * SECOND - MILLISECOND);
    assert_eq!(relay.state().callers, [""; 0]);
    relay.advance(MILLISECOND);
    assert_eq!(relay.state().callers, ["app"]);
}

#[test]
fn no_caller_reaches_an_internal_command() {
    let command = Relay::ENCODING.encode(&RelayCommand::from(calls::Note { hops: 0 })).unwrap();
    let refusal = paxos_core::internal::Replica::<Relay>::check_command(&command, 1);
    std::assert_matches!(refusal, Err(Rejection::Unreadable(why)) if why.contains("internal"));
    let refusal = Local::<Relay>::new().try_send_as("user/ada", calls::Note { hops: 0 });
    assert!(refusal.unwrap_err().contains("`note` is internal"));
}

#[test]
fn a_denied_message_and_an_oversized_effect_are_dead() {
    let mut relay = Local::<Relay>::new();
    relay.send_as("user/ada", calls::GuardedLater);
    relay.send_as("user/ada", calls::Ban { identity: "user/ada".into() });
    relay.send_as("user/ada", calls::Blob { bytes: 16 << 20 });
    relay.advance(SECOND);
    let [denied, oversized] = relay.dead_entries().try_into().unwrap();
    assert_eq!(denied, "guarded: the access rule has denied it");
    assert_eq!(oversized, "blobs: it cannot be stored: it has more than 16 MiB");
    let retry = PendingOrder::Retry(PendingSelection::default());
    assert_eq!(order(&mut relay, "admin/root", &retry), Some(1), "the effect has no content");
}

#[test]
fn a_retried_effect_comes_in_its_turn_and_not_as_a_repeat() {
    let mut relay = Local::<Relay>::new();
    let [first, second] = [1, 2].map(|bytes| relay.send_as("user/ada", calls::Blob { bytes }));
    let dead = vec![(first, "refused".to_owned())];
    order(&mut relay, "app", &PendingOrder::Settle { delivered: Vec::new(), dead });
    order(&mut relay, "admin/root", &PendingOrder::Retry(PendingSelection::default()));
    let query =
        PendingQuery::Deliverable { outbox: "blobs".into(), after: first, repeats: vec![first] };
    let now = relay.time();
    let page = relay.driver().replica.pending_page(&query, now);
    assert_eq!(page.entries.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [second, first]);
}

#[test]
fn a_conversion_keeps_the_messages_of_a_hook_and_gives_them_to_no_other_type() {
    let old = Local::<Relay>::with_old_rules(1).driver().restored().replica;
    let (_, new) = change_service::<Relay, counter::CounterService>(old);
    let new = Replica::<counter::CounterService>::restore_verified(&new.snapshot()).unwrap();
    assert_eq!(new.pending_summary().messages, 1);
    assert!(keeps_messages::<Relay, _>(&new));
    assert!(!keeps_messages::<lock::LockServiceV2, _>(&new), "a trait has no names to check");
}

#[test]
fn a_journal_has_every_change_of_the_table() {
    for seed in 0..30 {
        let mut random = paxos_testkit::Random::new(seed);
        let mut relay = Local::<Relay>::in_version(1);
        assert_eq!(relay.driver().replica.continue_journal(), None);
        let mut journal = relay.driver().replica.begin_journal();
        let mut ids = vec![0];
        for step in 0..100 {
            let id = random.pick(ids.clone()).unwrap();
            let selection = PendingSelection { ids: vec![id], ..PendingSelection::default() };
            let mut obey = |wanted| assert!(order(&mut relay, "app", &wanted).is_some());
            match random.below(10) {
                _ if step == 50 => relay.upgrade(),
                0 => obey(PendingOrder::Discard(selection)),
                1 => obey(PendingOrder::Retry(PendingSelection::default())),
                2 => obey(PendingOrder::ResumeOutboxes),
                3 => {
                    obey(PendingOrder::Settle { delivered: vec![], dead: vec![(id, "no".into())] })
                }
                4 => relay.driver().replica.pause_outboxes(),
                5 => relay.advance(SECOND),
                6 | 7 => ids.push(relay.send_as("user/ada", calls::Blob { bytes: 3 })),
                _ => ids.push(relay.send_as("user/ada", calls::Later { delay: 2 * SECOND }).0),
            }
            if step == 50 || random.below(2) == 0 {
                let replica = &mut relay.driver().replica;
                journal.extend(replica.continue_journal().unwrap());
                let whole = snapshot_with_journal(&replica.snapshot_beside_journal(), &journal);
                assert_eq!(whole.unwrap(), replica.snapshot(), "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn an_id_from_a_caller_cancels_no_effect() {
    let mut relay = Local::<Relay>::new();
    let id = relay.send_as("user/ada", calls::Blob { bytes: 1 });
    relay.send_as("user/ada", calls::Cancel { id: Scheduled(id) });
    assert_eq!(relay.take_effects(Relay::BLOBS), ["x"]);
}

#[test]
#[should_panic = "a service can schedule only its own commands"]
fn the_message_of_another_service_is_refused() {
    Local::<Relay>::new().send_as("user/ada", calls::Foreign);
}

#[test]
#[should_panic = "raise the version of the service"]
fn a_slot_from_before_the_switch_schedules_nothing() {
    Local::<Relay>::with_old_rules(1).send_as("user/ada", calls::Later { delay: SECOND });
}

mod unordered {
    use std::collections::HashSet;

    use super::*;

    /// Its effects follow the order of a set that differs between replicas.
    #[data]
    #[derive(Default)]
    struct Lottery;

    #[actor(name = "lottery")]
    impl Lottery {
        #[outbox]
        const WINNERS: Outbox<u8> = Outbox::new("winners");

        #[command]
        fn draw(&mut self, context: &mut Context) {
            for number in (0..50).collect::<HashSet<_>>() {
                Self::WINNERS.put(context, &number);
            }
        }
    }

    #[test]
    fn the_kit_finds_effects_that_differ_between_replicas() {
        let check = paxos_testkit::check::<Lottery>().commands(|_, _| calls::Draw.into());
        let finding = check.seeds([0]).try_run().unwrap_err();
        assert_eq!(finding.kind, FindingKind::Nondeterminism, "{finding}");
        assert!(finding.problem.contains("messages and effects"), "{finding}");
    }
}

//! Runs the actors of this module on complete nodes under faults.
//!
//! The actor itself panics at a message that is early or runs twice, and the test kit checks that
//! each effect is delivered or dead. This file adds what only the callers know.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use paxos_app::{ClientOf, DeliveryResult, StateMachine, Undeliverable};
use paxos_testkit::{Finding, Random};
use tokio::time::Instant;

use super::in_memory::{Agenda, calls};
use super::{Delay, MAILS, Mail, on_keys, on_sqlite};

/// The mail of each appointment with a multiple of this as its token is undeliverable.
const UNDELIVERABLE_TOKENS: u64 = 13;

/// What callers and receivers have seen in one run.
#[derive(Default)]
struct Observations {
    /// The number of appointments so far.
    tokens: u64,
    /// The earliest real time of each appointment with a delay in replicated time.
    not_before: BTreeMap<u64, Instant>,
    /// The acknowledged appointments that no caller has tried to cancel.
    expected: BTreeSet<u64>,
    /// The id of the mail of each appointment that has rung.
    received: BTreeMap<u64, u64>,
}

/// Runs one seed. It also selects the kind of state.
///
/// # Errors
/// The first finding.
pub fn run_seed(seed: u64) -> Result<(), Finding> {
    match seed % 3 {
        0 => run::<Agenda>(seed),
        1 => run::<on_keys::Service>(seed),
        _ => run::<on_sqlite::Service>(seed),
    }
}

fn run<S: StateMachine>(seed: u64) -> Result<(), Finding> {
    let seen = Rc::new(RefCell::new(Observations::default()));
    let mut check = paxos_testkit::cluster::<S>();
    for _ in 0..2 {
        let seen = seen.clone();
        check = check.client(async move |client, random| {
            call(&client.typed().expect("all three have one name"), random, &seen).await;
        });
    }
    let at_receiver = seen.clone();
    check
        .deliver(MAILS, async move |mail, id| at_receiver.borrow_mut().receive(&mail, id))
        .eventually(move |_| seen.borrow().has_every_mail())
        .seeds([seed])
        .try_run()
}

async fn call(client: &ClientOf<Agenda>, random: &mut Random, seen: &RefCell<Observations>) {
    let tokens = seen.borrow().tokens;
    if random.below(5) == 0 {
        let token = tokens.saturating_sub(random.below(8));
        seen.borrow_mut().expected.remove(&token);
        client.send(calls::Cancel { token }).await.ok();
        return;
    }
    let token = tokens + 1;
    let millis = random.below(3) * random.below(1500);
    let delay = if random.below(2) == 0 { Delay::Time(millis) } else { Delay::Date(millis) };
    seen.borrow_mut().begin(token, delay);
    let declines = random.below(8) == 0;
    if client.send(calls::Plan { token, delay, declines }).await != Ok(Ok(())) {
        seen.borrow_mut().expected.remove(&token);
    }
}

impl Observations {
    fn begin(&mut self, token: u64, delay: Delay) {
        self.tokens = token;
        self.expected.insert(token);
        if let Delay::Time(_) = delay {
            self.not_before.insert(token, Instant::now() + delay.duration());
        }
    }

    /// The delivery catches these panics, but the test kit still reports them.
    fn receive(&mut self, Mail { token, text }: &Mail, id: u64) -> DeliveryResult {
        assert_eq!(text, "ring", "a command has returned an error, and still had an effect");
        let is_early = self.not_before.get(token).is_some_and(|due| Instant::now() < *due);
        assert!(!is_early, "a message is early by the clock of its caller");
        assert_eq!(*self.received.entry(*token).or_insert(id), id, "one mail has two ids");
        if token.is_multiple_of(UNDELIVERABLE_TOKENS) {
            return Err(Undeliverable("no such address".to_owned()).into());
        }
        Ok(())
    }

    fn has_every_mail(&self) -> bool {
        self.expected.iter().all(|token| self.received.contains_key(token))
    }
}

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_actors::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub struct Bank {
    balances: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    scheduled: Vec<(paxos_actors::Time, Transfer)>,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    Pay(Transfer),
    PayLater { seconds: u32, transfer: Transfer },
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Transfer {
    pub from: String,
    pub to: String,
    pub amount: u32,
}

impl Transfer {
    pub fn new(from: &str, to: &str, amount: u32) -> Self {
        Transfer { from: from.into(), to: to.into(), amount }
    }
}

impl Bank {
    /// Ada begins with all the money.
    pub fn balance(&self, account: &str) -> u64 {
        let initial = if account == "ada" { 100 } else { 0 };
        self.balances.get(account).copied().unwrap_or(initial)
    }

    /// Returns whether the payer had enough.
    fn pay(&mut self, Transfer { from, to, amount }: Transfer) -> bool {
        let Some(rest) = self.balance(&from).checked_sub(amount.into()) else { return false };
        self.balances.insert(from, rest);
        let sum = self.balance(&to) + u64::from(amount);
        self.balances.insert(to, sum);
        true
    }
}

impl StateMachine for Bank {
    const NAME: &'static str = "bank";
    // Stores the names of fields, so that later versions can add some.
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = bool;
    type Query = String;
    type Answer = u64;
    const VERSION: u32 = 2;

    fn introduced_in(command: &Command) -> u32 {
        if matches!(command, Command::PayLater { .. }) { 2 } else { 1 }
    }

    fn next_deadline(&self) -> Option<paxos_actors::Time> {
        self.scheduled.first().map(|(due, _)| *due)
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        while self.next_deadline().is_some_and(|due| due <= context.time) {
            let (_, transfer) = self.scheduled.remove(0);
            if self.pay(transfer.clone()) {
                context.publish(&format!("received/{}", transfer.to), &transfer.amount);
            }
        }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> bool {
        match command {
            Command::Pay(transfer) => self.pay(transfer),
            Command::PayLater { seconds, transfer } => {
                let due = context.time.after(Duration::from_secs(seconds.into()));
                self.scheduled.push((due, transfer));
                self.scheduled.sort_by_key(|(due, _)| *due);
                true
            }
        }
    }

    fn query(&self, account: String) -> u64 {
        self.balance(&account)
    }
}

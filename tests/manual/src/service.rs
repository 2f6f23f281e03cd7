use std::collections::BTreeMap;
use std::time::Duration;

use paxos_app::{Context, Time, Topic, actor, data};

#[data]
#[derive(Default)]
pub struct Bank {
    pub balances: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scheduled: Vec<(Time, String, String, u32)>,
}

#[data]
pub enum PayError {
    #[status(400)]
    ZeroAmount,
    TooLittle {
        balance: u64,
    },
}

#[actor(name = "bank", version = 2)]
impl Bank {
    /// The amounts that each account receives.
    #[topic]
    pub const RECEIVED: Topic<u32> = Topic::new("received/");

    /// Moves money to another account.
    #[command(http = "POST /accounts/{from}/payments")]
    fn pay(
        &mut self,
        context: &mut Context,
        from: String,
        to: String,
        amount: u32,
    ) -> Result<(), PayError> {
        if amount == 0 {
            return Err(PayError::ZeroAmount);
        }
        let balance = self.balance(from.clone());
        let rest = balance.checked_sub(amount.into()).ok_or(PayError::TooLittle { balance })?;
        self.balances.insert(from, rest);
        let sum = self.balance(to.clone()) + u64::from(amount);
        Self::RECEIVED.publish(context, &to, &amount);
        self.balances.insert(to, sum);
        Ok(())
    }

    /// Pays after some seconds, if the payer then has enough.
    #[command(since = 2)]
    fn pay_later(&mut self, now: &Time, seconds: u32, from: String, to: String, amount: u32) {
        let due = now.after(Duration::from_secs(seconds.into()));
        self.scheduled.push((due, from, to, amount));
        self.scheduled.sort_by_key(|(due, ..)| *due);
    }

    #[hook]
    fn next_deadline(&self) -> Option<Time> {
        self.scheduled.first().map(|(due, ..)| *due)
    }

    #[hook]
    fn on_timer(&mut self, context: &mut Context) {
        while self.scheduled.first().is_some_and(|(due, ..)| *due <= context.time) {
            let (_, from, to, amount) = self.scheduled.remove(0);
            self.pay(context, from, to, amount).ok();
        }
    }

    /// Returns the balance. Ada begins with all the money.
    #[query]
    pub fn balance(&self, account: String) -> u64 {
        let initial = if account == "ada" { 100 } else { 0 };
        self.balances.get(&account).copied().unwrap_or(initial)
    }
}

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_app::{Context, Outbox, Topic, actor, data};

#[data]
#[derive(Default)]
pub struct Bank {
    pub balances: BTreeMap<String, u64>,
}

#[data]
pub enum PayError {
    #[status(400)]
    ZeroAmount,
    TooLittle {
        balance: u64,
    },
}

#[data]
pub struct Receipt {
    pub to: String,
    pub amount: u32,
}

#[actor(name = "bank", version = 2)]
impl Bank {
    /// The amounts that each account receives.
    #[topic]
    pub const RECEIVED: Topic<u32> = Topic::new("received/");

    /// The receipts that are still to be sent.
    #[outbox]
    pub const RECEIPTS: Outbox<Receipt> = Outbox::new("receipts");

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
        if context.version >= 2 {
            Self::RECEIPTS.put(context, &Receipt { to: to.clone(), amount });
        }
        self.balances.insert(to, sum);
        Ok(())
    }

    /// Pays after some seconds, if the payer then has enough.
    #[command(since = 2)]
    fn pay_later(
        &mut self,
        context: &mut Context,
        seconds: u32,
        from: String,
        to: String,
        amount: u32,
    ) {
        context.send_after(Duration::from_secs(seconds.into()), calls::Pay { from, to, amount });
    }

    /// Returns the balance. Ada begins with all the money.
    #[query]
    pub fn balance(&self, account: String) -> u64 {
        let initial = if account == "ada" { 100 } else { 0 };
        self.balances.get(&account).copied().unwrap_or(initial)
    }
}

//! The bank that the manual uses as the service of its reader.

use std::collections::BTreeMap;

use paxos_core::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

/// All money. It begins in the account `ada`.
pub const SUPPLY: u64 = 100;

/// The balance of each account.
#[derive(Serialize, Deserialize)]
pub struct Bank(BTreeMap<String, u64>);

/// Moves money. The reply says whether the payer had enough.
#[derive(Serialize, Deserialize)]
pub struct Transfer {
    /// The payer.
    pub from: String,
    /// The receiver.
    pub to: String,
    /// The amount.
    pub amount: u64,
}

impl Transfer {
    /// Moves this amount between two accounts.
    pub fn new(from: &str, to: &str, amount: u64) -> Self {
        Transfer { from: from.to_owned(), to: to.to_owned(), amount }
    }
}

impl Default for Bank {
    fn default() -> Self {
        Bank([("ada".to_owned(), SUPPLY)].into())
    }
}

impl Bank {
    /// The money in one account.
    pub fn balance(&self, account: &str) -> u64 {
        self.0.get(account).copied().unwrap_or(0)
    }

    /// The money in all accounts.
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}

impl StateMachine for Bank {
    const NAME: &'static str = "bank";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Transfer;
    type Reply = bool;
    type Query = String;
    type Answer = u64;

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        Transfer { from, to, amount }: Transfer,
    ) -> bool {
        let Some(rest) = self.balance(&from).checked_sub(amount) else { return false };
        self.0.insert(from, rest);
        context.publish(&format!("received/{to}"), &amount);
        *self.0.entry(to).or_default() += amount;
        true
    }

    fn query(&self, account: String) -> u64 {
        self.balance(&account)
    }
}

/// Each page with Rust code.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../../README.md")]
    mod readme {}
    #[doc = include_str!("../../../docs/build/access.md")]
    mod access {}
    #[doc = include_str!("../../../docs/build/clients.md")]
    mod clients {}
    #[doc = include_str!("../../../docs/build/databases.md")]
    mod databases {}
    #[doc = include_str!("../../../docs/build/embedding.md")]
    mod embedding {}
    #[doc = include_str!("../../../docs/build/other-databases.md")]
    mod other_databases {}
    #[doc = include_str!("../../../docs/build/programs.md")]
    mod programs {}
    #[doc = include_str!("../../../docs/build/routes.md")]
    mod routes {}
    #[doc = include_str!("../../../docs/build/service-changes.md")]
    mod service_changes {}
    #[doc = include_str!("../../../docs/build/services.md")]
    mod services {}
    #[doc = include_str!("../../../docs/build/testkit.md")]
    mod testkit {}
    #[doc = include_str!("../../../docs/operate/moving-data.md")]
    mod moving_data {}
    #[doc = include_str!("../../../docs/reference/elections.md")]
    mod elections {}
    #[doc = include_str!("../../../docs/reference/first-release.md")]
    mod first_release {}
    #[doc = include_str!("../../../docs/reference/stores.md")]
    mod stores {}
}

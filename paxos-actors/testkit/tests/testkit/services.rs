//! A bank with sound commands, and with one command for each mistake.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};

use paxos_actors::service::SessionId;
use paxos_actors::{Context, Encoding, StateMachine, Time};
use paxos_testkit::Random;
use serde::{Deserialize, Serialize};

pub const SUPPLY: u64 = 800;

#[derive(Serialize, Deserialize)]
pub struct Bank {
    balances: HashMap<u64, u64>,
    payers: HashSet<u64>,
    stamp: u64,
    pub audit_at: Option<Time>,
    pub leaders: u64,
    pub ended_sessions: u64,
    #[serde(skip)]
    payments: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Command {
    Transfer {
        from: u64,
        to: u64,
        amount: u64,
    },
    AuditIn(Duration),
    /// Creates money if both accounts are the same.
    CarelessTransfer {
        from: u64,
        to: u64,
        amount: u64,
    },
    ListAccounts,
    AnyAccount,
    StoreSeconds,
    ShowNanoseconds,
    CountPayments,
    Split {
        among: u64,
    },
}

impl Default for Bank {
    fn default() -> Self {
        Bank {
            balances: (0..8).map(|account| (account, SUPPLY / 8)).collect(),
            payers: HashSet::new(),
            stamp: 0,
            audit_at: None,
            leaders: 0,
            ended_sessions: 0,
            payments: 0,
        }
    }
}

impl Bank {
    pub fn total(&self) -> u64 {
        self.balances.values().sum()
    }
}

impl StateMachine for Bank {
    const NAME: &'static str = "bank";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = Command;
    type Reply = Vec<u64>;
    type Query = ();
    type Answer = HashMap<u64, u64>;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Vec<u64> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        match command {
            Command::Transfer { from, to, amount } => {
                let amount = amount.min(self.balances[&from]);
                self.balances.insert(from, self.balances[&from] - amount);
                self.balances.insert(to, self.balances[&to] + amount);
                self.payers.insert(from);
                self.payments += 1;
                return vec![amount];
            }
            Command::AuditIn(delay) => self.audit_at = Some(context.time.after(delay)),
            Command::CarelessTransfer { from, to, amount } => {
                let amount = amount.min(self.balances[&from]);
                let balances = [self.balances[&from] - amount, self.balances[&to] + amount];
                self.balances.extend([from, to].into_iter().zip(balances));
            }
            Command::ListAccounts => return self.balances.keys().copied().collect(),
            Command::AnyAccount => return self.balances.keys().copied().take(1).collect(),
            Command::StoreSeconds => self.stamp = now.as_secs(),
            Command::ShowNanoseconds => return vec![now.as_nanos() as u64],
            Command::CountPayments => return vec![self.payments],
            Command::Split { among } => return vec![self.total() / among],
        }
        Vec::new()
    }

    fn query(&self, (): ()) -> HashMap<u64, u64> {
        self.balances.clone()
    }

    fn next_deadline(&self) -> Option<Time> {
        self.audit_at
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.audit_at = None;
        context.publish("audit", &(context.time, &self.balances));
    }

    fn on_leader_change(&mut self, _: &mut Context<'_>) {
        self.leaders += 1;
    }

    fn on_session_end(&mut self, _: &mut Context<'_>, _: SessionId) {
        self.ended_sessions += 1;
    }
}

pub fn next_transfer(random: &mut Random, bank: &Bank) -> Command {
    let (from, to) = (random.below(8), random.below(8));
    match random.below(10) {
        0 => Command::AuditIn(random.duration_below(Duration::from_secs(5))),
        _ => Command::Transfer { from, to, amount: random.below(bank.balances[&from] + 1) },
    }
}

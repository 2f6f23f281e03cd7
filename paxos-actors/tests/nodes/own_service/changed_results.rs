//! A node refuses a program that changes the results of the commands in its log.

use std::collections::HashMap;
use std::fs;

use paxos_actors::service::RestoreError;
use paxos_actors::{Context, Encoding, NodeId, StateMachine};
use paxos_net::Symptom;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::fixtures::{Cluster, assert_says};

/// The differences between the programs of the bank.
const ORIGINAL: u8 = 0;
const HAS_FEE: u8 = 1;
const IS_REWORDED: u8 = 2;
/// It also pays a bonus, which no reply shows.
const HAS_BONUS: u8 = 3;

#[derive(Default, Serialize, Deserialize)]
struct Bank<const EDIT: u8, Notes = NoNotes> {
    balances: HashMap<String, i64>,
    archive: String,
    notes: Notes,
    /// Decoding resets it, so it depends on the last start.
    #[serde(deserialize_with = "reset")]
    calls: u64,
}

fn reset<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    u64::deserialize(from).map(|_| 1)
}

#[derive(Default, Serialize, Deserialize)]
struct NoNotes {}

#[derive(Default, Serialize, Deserialize)]
struct NewNotes {
    #[serde(default)]
    texts: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(String, i64),
    /// Makes the state too large for a hash.
    Grow,
}

impl<const EDIT: u8, Notes> StateMachine for Bank<EDIT, Notes>
where
    Notes: Default + Serialize + DeserializeOwned + Send + 'static,
{
    const NAME: &'static str = "bank";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = Result<i64, String>;
    type Query = String;
    type Answer = i64;

    fn apply(&mut self, _: &mut Context<'_>, command: Command) -> Self::Reply {
        self.calls += 1;
        let Command::Add(name, amount) = command else {
            self.archive = "x".repeat(17 << 20);
            return Ok(0);
        };
        if EDIT == HAS_BONUS {
            *self.balances.entry("bonus".to_owned()).or_default() += 1;
        }
        let balance = self.balances.entry(name).or_default();
        if *balance + amount < 0 {
            return Err(if EDIT == IS_REWORDED { "too little money" } else { "no" }.to_owned());
        }
        *balance += amount - if EDIT == HAS_FEE { 5 } else { 0 };
        Ok(*balance)
    }

    fn query(&self, name: String) -> i64 {
        self.balances[&name]
    }
}

type Original = Bank<ORIGINAL>;

/// A stopped node. After its snapshot, the log has a deposit and a refused withdrawal.
async fn stopped_bank(is_large: bool) -> Cluster {
    let mut cluster = Cluster::started::<Original>(1).await;
    for name in ["bob", "eve", "joe"] {
        cluster.run::<Original>(1, Command::Add(name.to_owned(), 7)).await.unwrap();
    }
    cluster.snapshot(1).await;
    if is_large {
        cluster.run::<Original>(1, Command::Grow).await.unwrap();
    }
    assert_eq!(cluster.run::<Original>(1, Command::Add("ada".to_owned(), 100)).await, Ok(100));
    cluster.run::<Original>(1, Command::Add("ada".to_owned(), -500)).await.unwrap_err();
    cluster.stop(1).await;
    cluster
}

async fn balance_after_start<S>(cluster: &mut Cluster) -> i64
where
    S: StateMachine<Query = String, Answer = i64>,
{
    cluster.restart::<S>(1).await;
    let balance = cluster.query::<S>(1, "ada".to_owned()).await;
    cluster.stop(1).await;
    balance
}

#[actix_rt::test]
async fn an_edit_is_refused_and_the_earlier_program_still_starts() {
    let mut cluster = stopped_bank(false).await;
    let error = cluster.start::<Bank<HAS_FEE>>(1).await.unwrap_err();
    assert_eq!(error.exit_code(), 78);
    assert_says(error, &["state of slots", "VERSION", "context.version", "--allow-differences"]);
    assert_says(cluster.refusal::<Bank<HAS_BONUS>>(1).await, &["changes the state"]);
    assert_eq!(balance_after_start::<Original>(&mut cluster).await, 100);
    assert_says(cluster.refusal::<Bank<HAS_FEE>>(1).await, &["changes the state"]);
}

#[actix_rt::test]
async fn a_reworded_error_and_a_new_empty_field_need_no_step() {
    let mut cluster = stopped_bank(false).await;
    assert_eq!(balance_after_start::<Bank<IS_REWORDED>>(&mut cluster).await, 100);
    assert_eq!(balance_after_start::<Bank<ORIGINAL, NewNotes>>(&mut cluster).await, 100);
    assert_eq!(balance_after_start::<Bank<IS_REWORDED>>(&mut cluster).await, 100);
}

#[actix_rt::test]
async fn replies_decide_if_the_state_has_other_fields_or_is_large() {
    let mut cluster = stopped_bank(false).await;
    assert_says(cluster.refusal::<Bank<HAS_FEE, NewNotes>>(1).await, &["the replies of slot "]);
    let mut cluster = stopped_bank(true).await;
    assert_says(cluster.refusal::<Bank<IS_REWORDED>>(1).await, &["the replies of slot "]);
    assert_eq!(balance_after_start::<Original>(&mut cluster).await, 100);
}

#[actix_rt::test]
async fn one_start_that_allows_differences_accepts_the_new_results() {
    let mut cluster = stopped_bank(false).await;
    let settings = cluster.folder(1).join("settings.toml");
    fs::write(&settings, "allow_differences = true").unwrap();
    cluster.restart::<Bank<HAS_FEE>>(1).await;
    let findings = cluster.admin.status(NodeId(1)).await.unwrap().findings;
    assert!(findings.iter().any(|finding| finding.symptom == Symptom::DifferencesAllowed));
    cluster.stop(1).await;
    fs::remove_file(settings).unwrap();
    assert_eq!(balance_after_start::<Bank<HAS_FEE>>(&mut cluster).await, 95);
    assert_says(cluster.refusal::<Original>(1).await, &["changes the state"]);
}

#[actix_rt::test]
async fn a_damaged_file_checks_nothing() {
    let mut cluster = stopped_bank(false).await;
    let file = cluster.folder(1).join("data/results");
    let mut bytes = fs::read(&file).unwrap();
    bytes[9] ^= 1;
    fs::write(file, bytes).unwrap();
    assert_eq!(balance_after_start::<Bank<HAS_FEE>>(&mut cluster).await, 95);
}

#[derive(Default, Serialize, Deserialize)]
struct Flat<Notes> {
    id: u8,
    #[serde(flatten)]
    notes: Notes,
}

#[actix_rt::test]
async fn a_new_empty_field_within_flatten_needs_no_step() {
    let mut cluster = Cluster::started::<Bank<ORIGINAL, Flat<NoNotes>>>(1).await;
    let deposit = Command::Add("ada".to_owned(), 100);
    cluster.run::<Bank<ORIGINAL, Flat<NoNotes>>>(1, deposit).await.unwrap();
    cluster.stop(1).await;
    assert_eq!(balance_after_start::<Bank<IS_REWORDED, Flat<NewNotes>>>(&mut cluster).await, 100);
}

/// A sum with an own form. Version 2 keeps it in cents, and only `VISIBLE` shows it to serde.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const VERSION: u32, const FEE: u64, const VISIBLE: bool> {
    shown: u64,
    #[serde(skip)]
    sum: u64,
}

impl<const VERSION: u32, const FEE: u64, const VISIBLE: bool> Sum<VERSION, FEE, VISIBLE> {
    const UNIT: u64 = if VERSION == 1 { 1 } else { 100 };

    fn of_euros(euros: u64) -> Self {
        let sum = euros * Self::UNIT;
        Sum { shown: sum * u64::from(VISIBLE), sum }
    }
}

impl<const VERSION: u32, const FEE: u64, const VISIBLE: bool> StateMachine
    for Sum<VERSION, FEE, VISIBLE>
{
    const NAME: &'static str = "sum";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = VERSION;
    type Command = u64;
    type Reply = i64;
    type Query = String;
    type Answer = i64;

    fn apply(&mut self, _: &mut Context<'_>, euros: u64) -> i64 {
        *self = Self::of_euros(self.sum / Self::UNIT + euros - FEE);
        self.query(String::new())
    }

    fn query(&self, _: String) -> i64 {
        (self.sum / Self::UNIT) as i64
    }

    fn snapshot(&self, _: u32) -> Vec<u8> {
        (self.sum / Self::UNIT).to_le_bytes().into()
    }

    fn restore(bytes: &[u8], _: u32) -> Result<Self, RestoreError> {
        Ok(Self::of_euros(u64::from_le_bytes(bytes.try_into().unwrap())))
    }
}

async fn stopped_sum<const VISIBLE: bool>() -> Cluster {
    let mut cluster = Cluster::started::<Sum<1, 0, VISIBLE>>(1).await;
    assert_eq!(cluster.run::<Sum<1, 0, VISIBLE>>(1, 100).await, 100);
    cluster.stop(1).await;
    cluster
}

#[actix_rt::test]
async fn an_own_form_may_convert_values_in_a_new_version() {
    let mut cluster = stopped_sum::<true>().await;
    assert_says(cluster.refusal::<Sum<1, 5, true>>(1).await, &["changes the state"]);
    assert_eq!(balance_after_start::<Sum<2, 0, true>>(&mut cluster).await, 100);
}

#[actix_rt::test]
async fn a_state_that_serde_does_not_see_confirms_no_edit() {
    let mut cluster = stopped_sum::<false>().await;
    assert_says(cluster.refusal::<Sum<1, 5, false>>(1).await, &["changes the replies"]);
    assert_eq!(balance_after_start::<Sum<1, 0, false>>(&mut cluster).await, 100);
}

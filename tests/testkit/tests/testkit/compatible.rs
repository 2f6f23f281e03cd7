//! `record` and `compatible`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use paxos_actors::{Context, Encoding, StateMachine};
use paxos_testkit::{FindingKind, Random, check, compatible, try_compatible};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::assert_finds;

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(i64),
    Withdraw(i64),
}

#[derive(Serialize, Deserialize)]
enum Swapped {
    Withdraw(i64),
    Deposit(i64),
}

/// An account with these commands. `$fee` is the price of a withdrawal in a version.
macro_rules! account {
    ($name:ident, $command:ident, version $version:literal, fee $fee:expr) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name(i64);

        impl StateMachine for $name {
            const NAME: &'static str = "account";
            const VERSION: u32 = $version;
            type Command = $command;
            type Reply = Option<i64>;
            type Query = ();
            type Answer = ();

            fn apply(&mut self, context: &mut Context<'_>, command: $command) -> Option<i64> {
                match command {
                    $command::Deposit(amount) => self.0 += amount,
                    $command::Withdraw(amount) => self.0 -= amount + $fee(context.version),
                }
                Some(self.0)
            }

            fn query(&self, (): ()) {}
        }
    };
}

account!(First, Command, version 1, fee |_| 0);
account!(Reordered, Swapped, version 1, fee |_| 0);
account!(FeeForAll, Command, version 2, fee |_| 1);
account!(FeeFromVersion2, Command, version 2, fee |version| i64::from(version >= 2));

fn next_command(random: &mut Random, _: &First) -> Command {
    let amount = random.below(100) as i64;
    if random.below(2) == 0 { Command::Deposit(amount) } else { Command::Withdraw(amount) }
}

/// A file of format 1, which every later kit must read.
fn stored() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testkit/account.recorded")
}

#[test]
fn a_recording_fits_its_program_and_a_careful_successor_and_is_never_overwritten() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("new/v1.recorded");
    check::<First>().commands(next_command).record(&path);
    let text = fs::read(&path).unwrap();
    check::<First>().commands(next_command).seeds([7]).record(&path);
    assert_eq!(fs::read(&path).unwrap(), text);
    for path in [path, stored()] {
        compatible::<First>(&path);
        compatible::<FeeFromVersion2>(&path);
    }
}

#[test]
fn swapped_variants_are_named() {
    let parts = ["account.recorded", "`Deposit` has moved from position 1 to 2"];
    assert_finds(try_compatible::<Reordered>(stored()), FindingKind::Incompatible, &parts);
}

#[test]
fn another_effect_of_an_old_command_is_named() {
    let parts = ["another reply", "Withdraw", "`context.version`"];
    assert_finds(try_compatible::<FeeForAll>(stored()), FindingKind::Incompatible, &parts);
}

#[test]
fn a_missing_or_damaged_file_never_passes() {
    let home = tempfile::tempdir().unwrap();
    let (path, text) = (home.path().join("v1.recorded"), fs::read_to_string(stored()).unwrap());
    assert_finds(try_compatible::<First>(&path), FindingKind::Incompatible, &["record(path)"]);
    fs::write(&path, text.replacen(r#""format":1"#, r#""format":2"#, 1)).unwrap();
    assert_finds(try_compatible::<First>(&path), FindingKind::Incompatible, &["format 2"]);
    let mut random = Random::new(1);
    for _ in 0..50 {
        fs::write(&path, &text[..random.below(text.len() as u64 - 1) as usize]).unwrap();
        assert_eq!(try_compatible::<First>(&path).unwrap_err().kind, FindingKind::Incompatible);
    }
    fs::write(&path, format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"))).unwrap();
    compatible::<First>(&path);
}

/// A service with a constant reply.
#[derive(Default, Serialize, Deserialize)]
struct Constant<R>(#[serde(skip)] std::marker::PhantomData<R>);

impl<R: Serialize + DeserializeOwned + Default + Send + 'static> StateMachine for Constant<R> {
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = String;
    type Reply = R;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, _: String) -> R {
        serde_json::from_str(r#"{"count":1,"total":2}"#).unwrap()
    }

    fn query(&self, (): ()) {}
}

#[test]
fn a_reply_may_gain_a_field_but_a_map_no_entry() {
    #[derive(Default, Serialize, Deserialize)]
    struct Short {
        count: u64,
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Long {
        count: u64,
        #[serde(default)]
        total: u64,
    }
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("v1.recorded");
    check::<Constant<Short>>().commands(|_, _| String::new()).record(&path);
    compatible::<Constant<Long>>(&path);
    let as_map = try_compatible::<Constant<BTreeMap<String, u64>>>(&path);
    assert_finds(as_map, FindingKind::Incompatible, &["another reply"]);
}

//! `record` and `compatible`.

use std::collections::BTreeMap;
use std::fs;
use std::marker::PhantomData;
use std::num::NonZeroU32;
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
            const ENCODING: Encoding = Encoding::Compact;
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
struct Constant<R>(#[serde(skip)] PhantomData<R>);

impl<R: Serialize + DeserializeOwned + Default + Send + 'static> StateMachine for Constant<R> {
    const NAME: &'static str = "service";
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

/// A service with this state that ignores its commands.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Typed<State, C, const VERSION: u32, const IS_COMPACT: bool = false> {
    state: State,
    #[serde(skip)]
    commands: PhantomData<fn(C)>,
}

trait Declared: Serialize + DeserializeOwned + Send + 'static {
    fn version(&self) -> u32 {
        1
    }
}

impl<State, C, const VERSION: u32, const IS_COMPACT: bool> StateMachine
    for Typed<State, C, VERSION, IS_COMPACT>
where
    State: Serialize + DeserializeOwned + Default + Send + 'static,
    C: Declared + Default,
{
    const NAME: &'static str = "typed";
    const VERSION: u32 = VERSION;
    const ENCODING: Encoding =
        if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    type Command = C;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn introduced_in(command: &C) -> u32 {
        command.version()
    }

    fn apply(&mut self, _: &mut Context<'_>, _: C) {}

    fn query(&self, (): ()) {}
}

#[derive(Default, Serialize, Deserialize)]
struct Mail<P> {
    to: String,
    parts: Vec<P>,
}

#[derive(Default, Serialize, Deserialize)]
enum Part {
    #[default]
    Blank,
    Text(String),
    Forwarded(Box<Mail<Part>>),
}

/// It has a new variant, and `introduced_in` looks for it in this many levels of mails.
#[derive(Default, Serialize, Deserialize)]
enum NewPart<const LEVELS: u32> {
    #[default]
    Blank,
    #[serde(alias = "Words")]
    Text(String),
    Forwarded(Box<Mail<NewPart<LEVELS>>>),
    Image(NonZeroU32),
}

impl Declared for Mail<Part> {}

impl<const LEVELS: u32> Declared for Mail<NewPart<LEVELS>> {
    fn version(&self) -> u32 {
        fn has_image<const L: u32>(mail: &Mail<NewPart<L>>, levels: u32) -> bool {
            let is_new = |part: &NewPart<L>| match part {
                NewPart::Forwarded(inner) => has_image(inner, levels - 1),
                part => matches!(part, NewPart::Image(_)),
            };
            levels > 0 && mail.parts.iter().any(is_new)
        }
        1 + u32::from(has_image(self, LEVELS))
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Count {
    count: u64,
}

fn recorded<const IS_COMPACT: bool>() -> (tempfile::TempDir, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("v1.recorded");
    check::<Typed<Count, Mail<Part>, 1, IS_COMPACT>>()
        .commands(|_, _| Mail::default())
        .record(&path);
    (home, path)
}

fn needs_each_nested_variant_declared<const IS_COMPACT: bool>() {
    type New<const LEVELS: u32, const C: bool> = Typed<Count, Mail<NewPart<LEVELS>>, 2, C>;
    let (_home, path) = recorded::<IS_COMPACT>();
    let forgotten = try_compatible::<New<0, IS_COMPACT>>(&path);
    assert_finds(forgotten, FindingKind::Incompatible, &["Image", "`introduced_in`"]);
    let half = try_compatible::<New<1, IS_COMPACT>>(&path);
    assert_finds(half, FindingKind::Incompatible, &["Forwarded", "Image"]);
    compatible::<New<9, IS_COMPACT>>(&path);
}

#[test]
fn a_nested_variant_needs_introduced_in() {
    needs_each_nested_variant_declared::<false>();
    needs_each_nested_variant_declared::<true>();
}

#[test]
fn a_nested_variant_without_content_needs_introduced_in() {
    #[derive(Default, Serialize, Deserialize)]
    enum WithReset {
        #[default]
        Blank,
        Text(String),
        Reset {},
    }
    impl Declared for Mail<WithReset> {}
    let (_home, path) = recorded::<false>();
    let forgotten = try_compatible::<Typed<Count, Mail<WithReset>, 2>>(&path);
    assert_finds(forgotten, FindingKind::Incompatible, &["Reset", "`introduced_in`"]);
}

fn number<const VALUE: u32>() -> u32 {
    VALUE
}

#[test]
fn a_new_field_of_a_command_needs_an_empty_default_and_introduced_in() {
    #[derive(Default, Serialize, Deserialize)]
    struct Urgent<const DEFAULT: u32, const IS_DECLARED: bool> {
        to: String,
        parts: Vec<Part>,
        #[serde(default = "number::<DEFAULT>")]
        priority: u32,
    }
    impl<const DEFAULT: u32, const IS_DECLARED: bool> Declared for Urgent<DEFAULT, IS_DECLARED> {
        fn version(&self) -> u32 {
            1 + u32::from(IS_DECLARED && self.priority != DEFAULT)
        }
    }
    let (_home, path) = recorded::<false>();
    compatible::<Typed<Count, Urgent<0, true>, 2>>(&path);
    let forgotten = try_compatible::<Typed<Count, Urgent<0, false>, 2>>(&path);
    assert_finds(forgotten, FindingKind::Incompatible, &[r#""priority":1"#, "`introduced_in`"]);
    let same_version = try_compatible::<Typed<Count, Urgent<0, true>, 1>>(&path);
    assert_finds(same_version, FindingKind::Incompatible, &["at most `VERSION`"]);
    let filled = try_compatible::<Typed<Count, Urgent<5, true>, 2>>(&path);
    assert_finds(filled, FindingKind::Incompatible, &[".priority", "not empty"]);
}

#[test]
fn a_new_field_of_the_state_needs_an_empty_default() {
    #[derive(Serialize, Deserialize)]
    struct Limited<const DEFAULT: u32> {
        count: u64,
        #[serde(default = "number::<DEFAULT>")]
        limit: u32,
    }
    impl<const DEFAULT: u32> Default for Limited<DEFAULT> {
        fn default() -> Self {
            Limited { count: 0, limit: DEFAULT }
        }
    }
    let (_home, path) = recorded::<false>();
    compatible::<Typed<Limited<0>, Mail<Part>, 2>>(&path);
    let filled = try_compatible::<Typed<Limited<5>, Mail<Part>, 2>>(&path);
    assert_finds(filled, FindingKind::Incompatible, &["field of the state is not empty"]);
}

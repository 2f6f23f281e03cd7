//! The test kit with services that have a database.

use std::io::{self, BufRead, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use disk_kv::{Store, StoreCommand, StoreConfig, StoreQuery, StoreReply};
use paxos_actors::{Context, DiskStateMachine, Encoding, OnDisk};
use paxos_test_stores::Command;
use paxos_test_stores::disk_counters::{DiskCounters, TIMER};
use paxos_testkit::{FindingKind, Local, Random, check, cluster};
use paxos_tests::short_or_full;

/// A store with a planted bug. If `EAGER`, each command is committed at once, with the old
/// position. Otherwise, a view shows the newest commit.
struct Faulty<const EAGER: bool> {
    store: Store,
    mark: Vec<u8>,
    newest: SharedView,
}

type SharedView = Arc<Mutex<Option<<Store as DiskStateMachine>::View>>>;
type CommitsEachCommand = Faulty<true>;
type LiveView = Faulty<false>;

impl<const EAGER: bool> DiskStateMachine for Faulty<EAGER> {
    const NAME: &'static str = "faulty";
    const ENCODING: Encoding = Encoding::Compact;
    type Config = StoreConfig;
    type View = SharedView;
    type Command = StoreCommand;
    type Reply = StoreReply;
    type Query = ();
    type Answer = ();

    fn open(config: &StoreConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        let (store, mark) = Store::open(config, folder)?;
        Ok((Faulty { store, mark: mark.clone().unwrap_or_default(), newest: Arc::default() }, mark))
    }

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        command: StoreCommand,
    ) -> io::Result<StoreReply> {
        let reply = self.store.apply(context, command)?;
        if EAGER {
            self.store.commit(&self.mark)?;
        }
        Ok(reply)
    }

    fn query(&self, (): ()) -> io::Result<()> {
        Ok(())
    }

    fn commit(&mut self, mark: &[u8]) -> io::Result<()> {
        self.mark = mark.to_vec();
        self.store.commit(mark)?;
        self.store.view().map(|view| *self.newest.lock().unwrap() = Some(view))
    }

    fn view(&self) -> io::Result<SharedView> {
        Ok(if EAGER { Arc::new(Mutex::new(Some(self.store.view()?))) } else { self.newest.clone() })
    }

    fn export(view: SharedView, version: u32, to: &mut dyn Write) -> io::Result<()> {
        Store::export(view.lock().unwrap().take().unwrap(), version, to)
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.store.import(version, from)
    }
}

fn append(key: &str, value: &str) -> StoreCommand {
    StoreCommand::Append { key: key.to_owned(), value: value.to_owned() }
}

fn range(from: &str, to: Option<&str>, limit: usize) -> StoreQuery {
    StoreQuery::Range { from: from.to_owned(), to: to.map(str::to_owned), limit }
}

#[test]
fn the_store_obeys_its_commands_across_a_restart() {
    let mut store = Local::<OnDisk<Store>>::new();
    let text = |text: &str| Some(text.to_owned());
    let swap = |expected, value| StoreCommand::CompareAndSet { key: "b".into(), expected, value };
    for command in [append("a", "1"), append("a", "2"), swap(None, text("x")), append("c", "3")] {
        assert_eq!(store.execute(command), StoreReply::Done);
    }
    assert_eq!(store.execute(swap(None, None)), StoreReply::Differs { present: text("x") });
    let large = || append("a", &"x".repeat(disk_kv::ENTRY_MAX));
    assert!(store.try_execute(large()).unwrap_err().contains("at most 262144 bytes"));
    assert_eq!(Local::<OnDisk<Store>>::in_version(1).execute(large()), StoreReply::TooLarge);
    store.restart();
    let values = |query| store.query(query).into_iter().map(|it| it.1).collect::<Vec<_>>();
    assert_eq!(values(range("a", Some("c"), 9)), ["12", "x"]);
    assert_eq!(values(range("b", None, 1)), ["x"]);
    assert!(values(range("c", Some("a"), 9)).is_empty());
    assert!(values(StoreQuery::Get { key: "aa".into() }).is_empty());
    assert_eq!(store.execute(StoreCommand::Delete { key: "a".into() }), StoreReply::Done);
    assert!(store.state().inspect(|store| store.get("a").unwrap().is_none()));
}

#[test]
fn counters_with_a_timer_pass_the_check() {
    let increment = |random: &mut Random, _: &_| Command::Incr {
        name: [TIMER, "hits"][random.below(2) as usize].to_owned(),
        by: 1,
    };
    check::<OnDisk<DiskCounters>>()
        .commands(increment)
        .seeds(0..short_or_full(1, 3))
        .steps(30)
        .run();
}

#[test]
#[ignore = "slow"]
fn the_check_finds_data_that_is_committed_apart_from_its_position() {
    let check = check::<OnDisk<CommitsEachCommand>>().commands(|_, _| append("a", "x"));
    assert_eq!(check.seeds(0..9).steps(4).try_run().unwrap_err().kind, FindingKind::Commit);
}

#[test]
#[ignore = "slow"]
fn the_check_finds_a_view_that_shows_later_commits() {
    let check = check::<OnDisk<LiveView>>().commands(|_, _| append("a", "x"));
    let finding = check.seeds(0..9).steps(4).try_run().unwrap_err();
    assert!(finding.to_string().contains("a view has other data"), "{finding}");
}

#[test]
#[ignore = "slow"]
fn each_increment_runs_once_under_faults() {
    increment_under_faults(0..1);
}

#[test]
#[ignore = "slow"]
fn each_increment_runs_once_in_more_seeds() {
    increment_under_faults(1..3);
}

fn increment_under_faults(seeds: Range<u64>) {
    for seed in seeds {
        let values = Arc::new(Mutex::new(Vec::new()));
        let increment = |values: Arc<Mutex<Vec<u64>>>| {
            async move |client: &paxos_net::Client, _: &mut Random| {
                let command = Command::Incr { name: "hits".repeat(30), by: 1 };
                if let Ok(value) = client.execute_as::<OnDisk<DiskCounters>>(&command).await {
                    values.lock().unwrap().push(value.unwrap());
                }
            }
        };
        // The nodes also compare their replies and their exports.
        cluster::<OnDisk<DiskCounters>>().client(increment(values.clone())).seeds([seed]).run();
        let values = values.lock().unwrap();
        assert!(values.len() > 20 && values.is_sorted_by(|a, b| a < b), "{values:?}");
    }
}

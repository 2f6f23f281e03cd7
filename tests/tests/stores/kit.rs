//! The test kit on the ready stores: its reports, and its use of the disk.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, process};

use paxos_actors::service::SessionId;
use paxos_actors::{Context, OnDisk, ServiceRefusal, StateMachine, Time};
use paxos_kv::{KvReader, KvService, KvStore, KvTransaction, QueryContext};
use paxos_sqlite::{SqlReader, SqlService, SqlStore, SqlTransaction, params};
use paxos_testkit::{Finding, FindingKind, ServiceCheck, check, cluster};

type Verdict<T> = Result<T, ServiceRefusal>;
type OnKeys = OnDisk<KvStore<SeatHold>>;
type OnRows = OnDisk<SqlStore<SeatHold>>;

/// Holds one seat until the next batch. A hook fails if the holder has its name.
struct SeatHold;

const SEAT: &str = "hold/A4";
const HELD_KEY: &str = r#""hold/A4":"#;
const HELD_ROW: &str = r#"{"holds":[{"holder":"#;

/// Returns whether the seat is held.
fn run_hook(hook: &str, holder: Option<String>) -> Verdict<bool> {
    match holder {
        Some(holder) if holder == hook => Err(ServiceRefusal::new("no such customer")),
        holder => Ok(holder.is_some()),
    }
}

impl KvService for SeatHold {
    const NAME: &'static str = "seat";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = bool;

    fn apply(keys: &mut KvTransaction, _: &mut Context, holder: String) -> Verdict<()> {
        static TICKETS: AtomicU32 = AtomicU32::new(0);
        if holder == "with a ticket" {
            keys.put_as("ticket", &TICKETS.fetch_add(1, Ordering::Relaxed))?;
        }
        keys.put(b"row/\x00\xff", "Parkett süd")?;
        keys.put_as(SEAT, &holder)
    }

    fn query(keys: &KvReader, _: &QueryContext, (): ()) -> Verdict<bool> {
        Ok(keys.get(SEAT)?.is_some())
    }

    fn next_deadline(keys: &KvReader) -> Verdict<Option<Time>> {
        Ok(run_hook("next_deadline", keys.get_as(SEAT)?)?.then_some(Time(0)))
    }

    fn on_timer(keys: &mut KvTransaction, _: &mut Context) -> Verdict<()> {
        let holder = keys.get_as(SEAT)?;
        keys.delete(SEAT);
        run_hook("on_timer", holder).map(drop)
    }

    fn on_session_end(keys: &mut KvTransaction, _: &mut Context, _: SessionId) -> Verdict<()> {
        run_hook("on_session_end", keys.get_as(SEAT)?).map(drop)
    }
}

fn holder_in(rows: &SqlReader) -> Verdict<Option<String>> {
    Ok(rows.query("SELECT holder FROM holds", params![], |row| row.get(0))?.pop())
}

impl SqlService for SeatHold {
    const NAME: &'static str = "seat";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = bool;

    fn migrate(rows: &SqlTransaction, _: u32) -> Verdict<()> {
        rows.execute("CREATE TABLE holds (holder TEXT, seat INTEGER PRIMARY KEY)", params![])?;
        Ok(())
    }

    fn apply(rows: &SqlTransaction, _: &mut Context, holder: String) -> Verdict<()> {
        rows.execute("REPLACE INTO holds VALUES (?, 4)", params![holder])?;
        Ok(())
    }

    fn query(rows: &SqlReader, _: &QueryContext, (): ()) -> Verdict<bool> {
        Ok(rows.version() > 0 && holder_in(rows)?.is_some())
    }

    fn next_deadline(rows: &SqlReader) -> Verdict<Option<Time>> {
        Ok(run_hook("next_deadline", holder_in(rows)?)?.then_some(Time(0)))
    }

    fn on_timer(rows: &SqlTransaction, _: &mut Context) -> Verdict<()> {
        let holder = holder_in(rows)?;
        rows.execute("DELETE FROM holds", params![])?;
        run_hook("on_timer", holder).map(drop)
    }

    fn on_session_end(rows: &SqlTransaction, _: &mut Context, _: SessionId) -> Verdict<()> {
        run_hook("on_session_end", holder_in(rows)?).map(drop)
    }
}

fn held_by<S: StateMachine<Command = String>>(holder: &str) -> ServiceCheck<'_, S> {
    check::<S>().commands(move |_, _| holder.to_owned()).shrink_time(Duration::ZERO)
}

#[track_caller]
fn assert_reports(result: Result<(), Finding>, kind: FindingKind, parts: &[&str]) {
    let finding = result.unwrap_err();
    assert_eq!(finding.kind, kind, "{finding}");
    for part in parts {
        assert!(finding.problem.contains(part), "no {part} in: {finding}");
    }
}

#[test]
fn a_failing_hook_is_reported_with_its_message() {
    for hook in ["on_timer", "next_deadline", "on_session_end"] {
        let message = format!("`{hook}` has failed: no such customer");
        let kind = FindingKind::NoProgress;
        assert_reports(held_by::<OnKeys>(hook).try_run(), kind, &[&message, HELD_KEY]);
        assert_reports(held_by::<OnRows>(hook).try_run(), kind, &[&message, HELD_ROW]);
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_reports_a_failing_hook() {
    let check = cluster::<OnKeys>().caller(async |client, _| {
        client.execute(&"on_timer".to_owned()).await.ok();
    });
    assert_reports(check.seeds([0]).try_run(), FindingKind::NoProgress, &["no such customer"]);
}

#[test]
fn a_broken_invariant_shows_keys_or_rows() {
    let result = held_by::<OnKeys>("ada").invariant(|state| !state.query(())).try_run();
    let keys = r#"state: {"hold/A4":"ada","row/\\x00\\xff":"Parkett süd"}"#;
    assert_reports(result, FindingKind::Invariant, &[keys]);

    let result = held_by::<OnRows>("ada").invariant(|state| !state.query(())).try_run();
    assert_reports(result, FindingKind::Invariant, &[HELD_ROW, r#""ada""#, r#""seat":4"#]);
}

#[test]
fn replicas_that_differ_show_the_key() {
    let result = held_by::<OnKeys>("with a ticket").steps(4).try_run();
    assert_reports(result, FindingKind::Nondeterminism, &["other: .ticket = "]);
}

#[test]
fn a_check_of_keys_needs_no_disk() {
    let folder = tempfile::tempdir().unwrap();
    let mut harness = process::Command::new(env::current_exe().unwrap());
    harness.args(["--ignored", "kit::ten_seeds_pass_on_keys"]);
    let output = harness.env("TMPDIR", folder.path().join("missing")).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains(" 1 passed"), "{stdout}");
}

#[test]
#[ignore = "slow"]
fn ten_seeds_pass_on_keys() {
    held_by::<OnKeys>("ada").seeds(0..10).run();
}

#[test]
#[ignore = "slow"]
fn ten_seeds_pass_on_rows() {
    held_by::<OnRows>("ada").seeds(0..10).run();
}

//! Hooks that keep failing, and deadlines that stay in the past.

use std::time::Duration;

use paxos_actors::{Context, OnDisk, ServiceRefusal, StateMachine, Time};
use paxos_core::{Membership, NodeId, SessionId};
use paxos_kv::{KvReader, KvService, KvStore, KvTransaction, QueryContext};
use paxos_machines::{
    ClusterSpec, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time, node_address,
};
use paxos_net::{Client, HealthFinding, Severity, Symptom};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::sql_services::{Notes, texts};

const REASON: &str = "seat A4 is unknown";

/// A command names the hook that fails from then on. After `portions`, the timer keeps writing.
struct BrokenHook;

type OnKeys = OnDisk<KvStore<BrokenHook>>;

fn is_broken(keys: &KvReader, hook: &str) -> Result<bool, ServiceRefusal> {
    Ok(keys.get("broken")?.is_some_and(|broken| broken == hook.as_bytes()))
}

impl KvService for BrokenHook {
    const NAME: &'static str = "hooks";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(
        keys: &mut KvTransaction,
        _: &mut Context,
        hook: String,
    ) -> Result<(), ServiceRefusal> {
        keys.put("broken", hook)
    }

    fn query(_: &KvReader, _: &QueryContext, (): ()) -> Result<(), ServiceRefusal> {
        Ok(())
    }

    fn next_deadline(keys: &KvReader) -> Result<Option<Time>, ServiceRefusal> {
        let is_due = is_broken(keys, "on_timer")? || is_broken(keys, "portions")?;
        Ok(is_due.then_some(Time(1)))
    }

    fn on_timer(keys: &mut KvTransaction, context: &mut Context) -> Result<(), ServiceRefusal> {
        if is_broken(keys, "portions")? {
            return keys.put("done", context.slot.to_string());
        }
        keys.delete("broken");
        Err(ServiceRefusal::new(REASON))
    }

    fn on_session_end(
        keys: &mut KvTransaction,
        _: &mut Context,
        _: SessionId,
    ) -> Result<(), ServiceRefusal> {
        if is_broken(keys, "on_session_end")? { Err(ServiceRefusal::new(REASON)) } else { Ok(()) }
    }
}

/// A command sets or clears a deadline that no `on_timer` moves.
#[derive(Default, Serialize, Deserialize)]
struct UnmovedDeadline(bool);

impl StateMachine for UnmovedDeadline {
    const NAME: &'static str = "unmoved";
    const ENCODING: paxos_core::Encoding = paxos_core::Encoding::Compact;
    type Command = bool;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, is_set: bool) {
        self.0 = is_set;
    }

    fn query(&self, (): ()) {}

    fn next_deadline(&self) -> Option<Time> {
        self.0.then_some(Time(1))
    }
}

/// A running node, and an admin.
fn start<S: StateMachine>() -> (VirtualCluster, Client) {
    let node = NodeId(1);
    let spec = ClusterSpec::of::<S>(Membership::of_voters([(node, node_address(node))]).unwrap());
    let trace = Trace::new(Printed::Nothing);
    let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, |_| NoCheckers).unwrap();
    cluster.start(node).unwrap();
    let admin = cluster.admin().unwrap();
    (cluster, admin)
}

async fn finding_after(seconds: u64, client: &Client) -> Option<HealthFinding> {
    sleep(Duration::from_secs(seconds)).await;
    let mut findings = client.health().await.findings;
    findings.retain(|finding| finding.symptom == Symptom::HookFails);
    assert!(findings.len() <= 1, "{findings:?}");
    findings.pop()
}

fn assert_fault(finding: Option<HealthFinding>, parts: &[&str]) {
    let finding = finding.unwrap();
    assert_eq!(finding.severity, Severity::Fault);
    assert!(parts.iter().all(|part| finding.text.contains(part)), "{finding}");
}

async fn assert_one_slot_per_second(client: &Client) {
    let before = client.read_index().await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let slots = client.read_index().await.unwrap().0 - before.0;
    assert!((8..=14).contains(&slots), "{slots} slots in 10 s");
}

#[test]
fn a_timer_that_keeps_failing_is_reported_and_slows_down() {
    in_virtual_time(async {
        let (mut cluster, admin) = start::<OnKeys>();
        admin.execute_as::<OnKeys>(&"on_timer".to_owned()).await.unwrap();
        assert_fault(finding_after(3, &admin).await, &["`on_timer` keeps failing", REASON]);

        let client = cluster.client(1, None).unwrap();
        let text = finding_after(10, &client).await.unwrap().text;
        assert!(text.contains("only admins") && !text.contains(REASON), "{text}");
        assert_one_slot_per_second(&admin).await;

        admin.execute_as::<OnKeys>(&"none".to_owned()).await.unwrap();
        assert_eq!(finding_after(2, &admin).await, None);
    });
}

#[test]
fn a_timer_that_writes_in_portions_is_neither_reported_nor_slowed() {
    in_virtual_time(async {
        let (_cluster, admin) = start::<OnKeys>();
        admin.execute_as::<OnKeys>(&"portions".to_owned()).await.unwrap();
        assert_eq!(finding_after(12, &admin).await, None);
        let before = admin.read_index().await.unwrap();
        assert_eq!(finding_after(2, &admin).await, None);
        let slots = admin.read_index().await.unwrap().0 - before.0;
        assert!(slots > 10, "{slots} slots in 2 s");
    });
}

#[test]
fn a_deadline_that_stays_in_the_past_is_reported_and_slows_down() {
    in_virtual_time(async {
        let (_cluster, admin) = start::<UnmovedDeadline>();
        admin.execute_as::<UnmovedDeadline>(&true).await.unwrap();
        assert_eq!(finding_after(5, &admin).await, None);
        assert_fault(finding_after(8, &admin).await, &["deadline in the past"]);
        assert_one_slot_per_second(&admin).await;

        admin.execute_as::<UnmovedDeadline>(&false).await.unwrap();
        assert_eq!(finding_after(2, &admin).await, None);
    });
}

#[test]
fn a_deadline_that_cannot_be_read_is_reported_until_it_can() {
    type OnSqlite = OnDisk<paxos_sqlite::SqlStore<Notes<1>>>;
    in_virtual_time(async {
        let (_cluster, admin) = start::<OnSqlite>();
        admin.execute_as::<OnSqlite>(&texts(&["DROP TABLE notes"])).await.unwrap();
        assert_fault(finding_after(3, &admin).await, &["`next_deadline`", "no such table"]);

        admin.execute_as::<OnSqlite>(&texts(&["CREATE TABLE notes (text, until)"])).await.unwrap();
        assert_eq!(finding_after(2, &admin).await, None);
    });
}

#[test]
fn failed_ends_of_sessions_are_a_fault_and_after_a_success_a_warning() {
    in_virtual_time(async {
        let (_cluster, admin) = start::<OnKeys>();
        let end_session = async |broken: &str| {
            admin.execute_as::<OnKeys>(&broken.to_owned()).await.unwrap();
            admin.close_sessions().await;
            finding_after(2, &admin).await
        };
        assert_eq!(end_session("on_session_end").await, None);
        assert_eq!(end_session("on_session_end").await, None);
        assert_fault(end_session("on_session_end").await, &["`on_session_end`", REASON]);
        assert_eq!(end_session("none").await.unwrap().severity, Severity::Warning);
    });
}

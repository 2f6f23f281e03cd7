//! Each tool calls as any identity.

use std::collections::BTreeSet;

use paxos_actors::{Access, AccessContext, Context, Encoding, StateMachine, Time};
use paxos_core::TopicFilter;
use paxos_testkit::{DENIED, FindingKind, Local, check, cluster};
use serde::{Deserialize, Serialize};

use crate::assert_finds;

const ALLOWED: [&str; 5] = ["admin/root", "app", "client/ada", "http", "user/ada"];
const STRANGER: &str = "user/eve";

/// Stores the callers of commands, and answers with the caller of a query.
#[derive(Default, Serialize, Deserialize)]
struct Callers(BTreeSet<String>);

impl StateMachine for Callers {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = String;

    fn allows(&self, caller: AccessContext<'_>, _: Access<'_, (), ()>) -> bool {
        caller.identity != STRANGER
    }

    fn apply(&mut self, context: &mut Context<'_>, (): ()) {
        self.0.insert(context.identity.to_owned());
    }

    fn query(&self, (): ()) -> String {
        String::new()
    }

    fn query_for(&self, caller: AccessContext<'_>, _: Time, (): ()) -> String {
        assert_ne!(caller.identity, "user/unlucky");
        caller.identity.to_owned()
    }
}

#[test]
fn a_local_replica_asks_the_rule() {
    let (mut local, topic) = (Local::<Callers>::new(), TopicFilter::Exact("a".into()));
    assert_eq!(local.try_execute_as(STRANGER, ()).unwrap_err(), DENIED);
    assert_eq!(local.try_query_as(STRANGER, ()).unwrap_err(), DENIED);
    assert_eq!([STRANGER, "app"].map(|it| local.may_watch(it, &topic)), [false, true]);
    assert_eq!([local.query(()), local.query_as("app", ())], ["client/ada", "app"]);
    ALLOWED.iter().for_each(|identity| local.execute_once_as(identity, "key", ()));
    assert!(local.state().0.iter().eq(ALLOWED));
}

#[test]
fn random_steps_use_all_given_identities_and_no_other() {
    let of = |callers: &[&str]| check::<Callers>().identities(callers).commands(|_, _| ());
    of(&["app", STRANGER]).invariant(|it| it.0.iter().all(|it| it == "app")).seeds(0..10).run();
    let all_call = of(&ALLOWED).invariant(|it| it.0.len() < ALLOWED.len()).try_run();
    assert_finds(all_call, FindingKind::Invariant, &ALLOWED);
    let queried = of(&["app", "user/unlucky"]).queries(|_, _| ()).try_run();
    assert_finds(queried, FindingKind::Panic, &["as user/unlucky"]);
    assert_finds(of(&[STRANGER]).seeds(0..5).try_run(), FindingKind::NoProgress, &["identities"]);
}

#[test]
fn a_cluster_has_callers_of_every_kind() {
    let of = |callers: &[&str]| {
        let mut check = cluster::<Callers>().nodes(1).faults(&[]).seeds([0]);
        for identity in callers {
            check = check.caller_as(identity, async |client, _| {
                client.execute(&()).await.ok();
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            });
        }
        check
    };
    of(&ALLOWED).eventually(|callers| callers.0.iter().eq(ALLOWED)).run();
    assert_finds(of(&[STRANGER]).try_run(), FindingKind::NoProgress, &["No command"]);
}

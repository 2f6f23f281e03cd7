//! `forward_state_machine!`: a wrapper behaves as its inner service, except in its own items.

use std::any::{Any, type_name};
use std::collections::{BTreeMap, BTreeSet};

use paxos_core::internal::ActorTable;
use paxos_core::migrated::StoredPart;
use paxos_core::{
    Access, AccessContext, Context, Encoding, RestoreError, SessionId, Slot, StateMachine, Time,
    forward_state_machine,
};
use serde::{Deserialize, Serialize};

use crate::sum::Sum;

const TABLE: ActorTable = ActorTable {
    program_version: Some("complete"),
    was_compact: false,
    methods: &[],
    removed: &[],
    topics: &[],
    outboxes: &[],
    gauges: &[],
    error_in: |_| None,
    query_since: |_| 1,
};

/// Implements every item, with a result that neither its default nor another item has. The state
/// is the last call that could change it.
#[derive(Default, Serialize, Deserialize)]
struct Complete(String);

impl StateMachine for Complete {
    type Command = u8;
    type Reply = String;
    type Query = u16;
    type Answer = Box<str>;

    const NAME: &'static str = "complete";
    const VERSION: u32 = 7;
    const ENCODING: Encoding = Encoding::SelfDescribing;
    const STREAMS_SNAPSHOTS: bool = false;
    const HAS_PLAIN_FILES: bool = true;
    const DIGESTS_ALL_WRITES: bool = true;
    const DIGEST_VERSION: u32 = 7;
    const ACTOR: Option<&'static ActorTable> = Some(&TABLE);

    fn apply(&mut self, _: &mut Context<'_>, command: u8) -> String {
        format!("apply {command}")
    }

    fn try_apply(&mut self, _: &mut Context<'_>, _: u8) -> Option<String> {
        None
    }

    fn query(&self, query: u16) -> Box<str> {
        format!("query {query}").into()
    }

    fn query_at(&self, now: Time, query: u16) -> Box<str> {
        format!("query_at {} {query}", now.0).into()
    }

    fn query_for(&self, caller: AccessContext<'_>, now: Time, query: u16) -> Box<str> {
        format!("query_for {} {} {query}", caller.identity, now.0).into()
    }

    fn try_query_at(&self, _: Time, _: u16) -> Option<Box<str>> {
        None
    }

    fn try_query_for(&self, _: AccessContext<'_>, _: Time, _: u16) -> Option<Box<str>> {
        None
    }

    fn take_refusal(&self) -> Option<String> {
        Some("refused".to_owned())
    }

    fn allows(&self, _: AccessContext<'_>, _: Access<'_, u8, u16>) -> bool {
        false
    }

    fn allows_command(&mut self, _: &Context<'_>, _: &u8) -> bool {
        true
    }

    fn next_deadline(&self) -> Option<Time> {
        Some(Time(1))
    }

    fn on_timer(&mut self, _: &mut Context<'_>) {
        self.0 = "on_timer".to_owned();
    }

    fn on_session_end(&mut self, _: &mut Context<'_>, session: SessionId) {
        self.0 = format!("on_session_end {session}");
    }

    fn on_leader_change(&mut self, _: &mut Context<'_>) {
        self.0 = "on_leader_change".to_owned();
    }

    fn on_restore(&mut self, first_number: u64) {
        self.0 = format!("on_restore {first_number}");
    }

    fn on_upgrade(&mut self, _: &mut Context<'_>, to: u32) {
        self.0 = format!("on_upgrade {to}");
    }

    fn introduced_in(command: &u8) -> u32 {
        u32::from(*command)
    }

    fn migrate(_: StoredPart, _: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn snapshot(&self, version: u32) -> Vec<u8> {
        format!("snapshot {version}").into_bytes()
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        Ok(Complete(format!("restore {snapshot:?} {version}")))
    }

    fn has_default_snapshots() -> bool {
        true
    }

    fn external_state(&mut self) -> Option<&mut dyn Any> {
        Some(&mut self.0)
    }

    fn read_gauges(&self) -> Vec<f64> {
        vec![9.0]
    }
}

/// Declares a wrapper of [`Complete`] with these items.
macro_rules! wrapper {
    ($name:ident { $($item:tt)* }) => {
        #[derive(Default, Serialize, Deserialize)]
        #[serde(transparent)]
        struct $name(Complete);

        impl StateMachine for $name {
            $($item)*
        }
    };
}

wrapper!(Forwarding { forward_state_machine!(self.0: Complete); });

/// The result of each item of a service, by its name.
fn results<S: StateMachine<Command = u8, Query = u16>>() -> BTreeMap<&'static str, String> {
    let caller = AccessContext::new("client/ada", 1);
    let mut events = Vec::new();
    let context = &mut Context::new(Slot(1), Time(0), SessionId(1), caller.identity, &mut events);
    let new = S::default;
    BTreeMap::from([
        ("Command", json(type_name::<S::Command>())),
        ("Reply", json(type_name::<S::Reply>())),
        ("Query", json(type_name::<S::Query>())),
        ("Answer", json(type_name::<S::Answer>())),
        ("NAME", json(S::NAME)),
        ("VERSION", json(S::VERSION)),
        ("ENCODING", json(S::ENCODING)),
        ("STREAMS_SNAPSHOTS", json(S::STREAMS_SNAPSHOTS)),
        ("HAS_PLAIN_FILES", json(S::HAS_PLAIN_FILES)),
        ("DIGESTS_ALL_WRITES", json(S::DIGESTS_ALL_WRITES)),
        ("DIGEST_VERSION", json(S::DIGEST_VERSION)),
        ("ACTOR", json(S::ACTOR.map(|actor| actor.program_version))),
        ("read_gauges", json(new().read_gauges())),
        ("apply", json(new().apply(context, 3))),
        ("try_apply", json(new().try_apply(context, 3))),
        ("query", json(new().query(4))),
        ("query_at", json(new().query_at(Time(5), 4))),
        ("query_for", json(new().query_for(caller, Time(5), 4))),
        ("try_query_at", json(new().try_query_at(Time(5), 4))),
        ("try_query_for", json(new().try_query_for(caller, Time(5), 4))),
        ("take_refusal", json(new().take_refusal())),
        ("allows", json(new().allows(caller, Access::Command(&3)))),
        ("allows_command", json(new().allows_command(context, &3))),
        ("next_deadline", json(new().next_deadline())),
        ("on_timer", state_after::<S>(|state| state.on_timer(context))),
        ("on_session_end", state_after::<S>(|state| state.on_session_end(context, SessionId(6)))),
        ("on_leader_change", state_after::<S>(|state| state.on_leader_change(context))),
        ("on_restore", state_after::<S>(|state| state.on_restore(8))),
        ("on_upgrade", state_after::<S>(|state| state.on_upgrade(context, 2))),
        ("introduced_in", json(S::introduced_in(&3))),
        ("migrate", json(S::migrate(StoredPart::State, b"old"))),
        ("snapshot", json(new().snapshot(2))),
        ("restore", json(S::restore(b"stored", 2).ok())),
        ("has_default_snapshots", json(S::has_default_snapshots())),
        ("external_state", json(new().external_state().is_some())),
    ])
}

fn json(value: impl Serialize) -> String {
    serde_json::to_string(&value).unwrap()
}

fn state_after<S: StateMachine>(call: impl FnOnce(&mut S)) -> String {
    let mut state = S::default();
    call(&mut state);
    json(state)
}

/// The items in which a service differs from [`Complete`], in alphabetical order.
fn differences<S: StateMachine<Command = u8, Query = u16>>() -> Vec<&'static str> {
    let bare = results::<Complete>();
    let mut results = results::<S>();
    results.retain(|item, result| bare[item] != *result);
    results.into_keys().collect()
}

/// The names of the items in the block of a source file that begins with this text.
fn items_in<'a>(source: &'a str, start: &str) -> BTreeSet<&'a str> {
    let (_, rest) = source.split_once(start).unwrap();
    let (block, _) = rest.split_once("\n}\n").unwrap();
    let name = |line: &'a str| {
        let starts = ["    fn ", "    const ", "    type "];
        let rest = starts.iter().find_map(|start| line.strip_prefix(start))?;
        rest.split(['(', '<', ':', ' ']).next()
    };
    block.lines().filter_map(name).collect()
}

/// A new item of the trait fails here until `Complete` and `results` have it, and then in the next
/// test until the macro forwards it.
#[test]
fn every_item_of_the_trait_is_compared() {
    let source = include_str!("../../src/service/state_machine.rs");
    let items = items_in(source, "\npub trait StateMachine");
    assert_eq!(items_in(include_str!("forwarding.rs"), "\nimpl StateMachine for Complete"), items);
    assert_eq!(results::<Complete>().into_keys().collect::<BTreeSet<_>>(), items);
}

#[test]
fn a_wrapper_behaves_as_the_bare_service_in_every_item() {
    assert_eq!(results::<Forwarding>(), results::<Complete>());
}

#[test]
fn a_replica_reaches_the_own_apply_of_a_wrapper() {
    wrapper!(OwnApply {
        forward_state_machine!(self.0: Complete, except apply);
        fn apply(&mut self, _: &mut Context<'_>, _: u8) -> String {
            "own".to_owned()
        }
    });
    assert_eq!(differences::<OwnApply>(), ["apply", "try_apply"]);
    assert_eq!(results::<OwnApply>()["try_apply"], json("own"));
}

#[test]
fn a_replica_reaches_the_own_rule_of_a_wrapper() {
    wrapper!(OwnRule {
        forward_state_machine!(self.0: Complete, except allows);
        fn allows(&self, _: AccessContext<'_>, _: Access<'_, u8, u16>) -> bool {
            false
        }
    });
    assert_eq!(results::<OwnRule>()["allows_command"], json(false));
    assert_eq!(differences::<OwnRule>(), ["allows_command"]);
}

#[test]
fn a_replica_reaches_the_own_query_of_a_wrapper() {
    wrapper!(OwnQuery {
        forward_state_machine!(self.0: Complete, except query, query_for);
        fn query(&self, _: u16) -> Box<str> {
            "own".into()
        }
    });
    let queries = ["query", "query_at", "query_for", "try_query_at", "try_query_for"];
    assert_eq!(differences::<OwnQuery>(), queries);
    assert_eq!(results::<OwnQuery>()["try_query_for"], json("own"));
}

#[test]
fn a_node_does_not_stream_past_the_own_snapshot_of_a_wrapper() {
    wrapper!(OwnSnapshot {
        forward_state_machine!(self.0: Complete, except snapshot);
        fn snapshot(&self, _: u32) -> Vec<u8> {
            Vec::new()
        }
    });
    assert!(!OwnSnapshot::has_default_snapshots());
}

#[test]
fn a_hook_that_is_named_and_not_implemented_does_nothing() {
    wrapper!(NoTimer { forward_state_machine!(self.0: Complete, except next_deadline, on_timer); });
    assert_eq!(differences::<NoTimer>(), ["next_deadline", "on_timer"]);
    assert_eq!(NoTimer::default().next_deadline(), None);
}

#[test]
fn the_snapshot_of_a_wrapper_keeps_its_further_fields() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Labelled {
        sum: Sum,
        label: u8,
    }

    impl StateMachine for Labelled {
        forward_state_machine!(self.sum: Sum, except snapshot, restore);
    }

    let state = Labelled { label: 9, ..Labelled::default() };
    assert_eq!(Labelled::restore(&state.snapshot(1), 1), Ok(state));
}

//! A streamed snapshot has the bytes and the checks of a whole one.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io::Cursor;

use bytes::Bytes;
use paxos_core::internal::{Replica, SnapshotEncoder, read_snapshot};
use paxos_core::{Context, Encoding, RestoreError, StateMachine};
use serde::de::{DeserializeOwned, EnumAccess, Error, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;

use super::fixtures::{Driver, Steps};

trait Data: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + 'static> Data for T {}

/// Stores its commands.
#[derive(Serialize, Deserialize)]
struct List<T, const IS_DESCRIBED: bool>(Vec<T>);

impl<T, const IS_DESCRIBED: bool> Default for List<T, IS_DESCRIBED> {
    fn default() -> Self {
        List(Vec::new())
    }
}

impl<T: Data, const IS_DESCRIBED: bool> StateMachine for List<T, IS_DESCRIBED> {
    const NAME: &'static str = "service";
    const ENCODING: Encoding =
        if IS_DESCRIBED { Encoding::SelfDescribing } else { Encoding::Compact };
    type Command = T;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, element: T) {
        self.0.push(element);
    }

    fn query(&self, (): ()) {}
}

/// Its own methods call the defaults of another service.
#[derive(Default, Serialize, Deserialize)]
struct Wrapper(List<u8, false>);

impl StateMachine for Wrapper {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u8;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, element: u8) {
        self.0.apply(context, element);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self, version: u32) -> Vec<u8> {
        self.0.snapshot(version)
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        List::restore(snapshot, version).map(Wrapper)
    }
}

/// Its own `restore` does not expect an empty state.
#[derive(Default, Serialize, Deserialize)]
struct NeverEmpty(Option<u8>);

impl StateMachine for NeverEmpty {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u8;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, number: u8) {
        self.0 = Some(number);
    }

    fn query(&self, (): ()) {}

    fn restore(snapshot: &[u8], _: u32) -> Result<Self, RestoreError> {
        Ok(NeverEmpty(Some(snapshot[1])))
    }
}

/// It has the setting of a program with `panic = "abort"`.
#[derive(Default, Serialize, Deserialize)]
struct Unstreamed(Vec<u8>);

impl StateMachine for Unstreamed {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    const STREAMS_SNAPSHOTS: bool = false;
    type Command = u8;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, element: u8) {
        self.0.push(element);
    }

    fn query(&self, (): ()) {}
}

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)*};
}

types! {
    struct Borrowing(#[serde(deserialize_with = "borrow")] String);
    struct Visited(#[serde(deserialize_with = "visit")] String);
    struct VisitedBytes(#[serde(deserialize_with = "visit_or_default")] Bytes);
    struct Unwrapping(#[serde(deserialize_with = "borrow_or_panic")] String);
    struct Named(#[serde(deserialize_with = "variant_or_default")] String);
    #[serde(untagged)] enum Host<T> { Known(T), Other(String) }
    #[serde(untagged)] enum Shape { Name(String), Circle { radius: u8 }, Label { text: String } }
    #[serde(tag = "type")] enum Before { Job { id: u8 } }
    #[serde(tag = "type")] enum After { Job { id: u8, #[serde(default)] tries: u8 } }
}

fn borrow<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    <&str>::deserialize(from).map(str::to_owned)
}

/// Refuses a copied string with the error of serde, and copied bytes with its own.
struct OnlyLent;

impl<'de> Visitor<'de> for OnlyLent {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_borrowed_bytes<E: Error>(self, bytes: &'de [u8]) -> Result<String, E> {
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }

    fn visit_bytes<E: Error>(self, _: &[u8]) -> Result<String, E> {
        Err(E::custom("a copy"))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, from: A) -> Result<String, A::Error> {
        let (name, variant) = from.variant::<&str>()?;
        variant.unit_variant().map(|()| name.to_owned())
    }
}

fn visit<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    from.deserialize_str(OnlyLent)
}

fn visit_or_default<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    from.deserialize_bytes(OnlyLent).or_else(use_default).map(Bytes::from)
}

fn variant_or_default<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    from.deserialize_enum("Named", &["ada"], OnlyLent).or_else(use_default)
}

/// It is as long as the stored name, so only the error shows the difference.
fn use_default<E>(_: E) -> Result<String, E> {
    Ok("bob".to_owned())
}

fn borrow_or_panic<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    // The check of types may cause other errors.
    borrow(from).inspect_err(|error| assert!(!error.to_string().contains("\"ada\""), "{error}"))
}

fn replica_with<S: StateMachine>(command: S::Command) -> Replica<S> {
    let mut driver = Driver::<S>::new();
    driver.run(command);
    driver.replica
}

fn read<S: StateMachine>(bytes: &[u8]) -> Option<Replica<S>> {
    read_snapshot(&mut Cursor::new(bytes))
}

fn assert_streams<S: StateMachine>(replica: &Replica<S>) {
    let encoder = SnapshotEncoder::new(replica).unwrap();
    let mut bytes = Vec::new();
    encoder.write(&mut bytes).unwrap();
    assert!(bytes == replica.snapshot());
    assert_eq!(encoder.bytes(), bytes.len() as u64);
    assert!(bytes == read::<S>(&bytes).unwrap().snapshot());
    assert!(read::<S>(&bytes[..bytes.len() - 1]).is_none());
}

fn assert_streams_in_each_layout<S: StateMachine<Command: Clone>>(command: S::Command) {
    let mut driver = Driver::<S>::empty();
    assert_streams(&driver.replica);
    // In the first layout, these keys precede the state, and exceed the first read.
    for _ in 0..300 {
        driver.run(command.clone());
    }
    assert_streams(&driver.replica);
    driver.elect(Driver::<S>::DATE);
    driver.run(command);
    assert_streams(&driver.replica);
    driver.switch_framework();
    assert_streams(&driver.replica);
}

#[test]
fn a_streamed_snapshot_has_the_same_bytes() {
    let map = BTreeMap::from([("x".repeat(300), 0.5)]);
    assert_streams_in_each_layout::<List<_, false>>((map, 'ü', Bytes::from("bytes")));
    assert_streams_in_each_layout::<List<_, true>>(Some(json!({ "x".repeat(300): [null, 1] })));
    assert_streams(&replica_with::<List<_, true>>(Some(json!(null))));
}

#[test]
fn a_service_that_is_not_streamed_has_the_same_digest() {
    fn check<S: StateMachine<Command = u8>>() {
        let replica = replica_with::<S>(7);
        assert!(SnapshotEncoder::new(&replica).is_none());
        assert!(read::<S>(&replica.snapshot()).is_none());
        assert_eq!(replica.state_digest(), replica_with::<List<u8, false>>(7).state_digest());
    }
    check::<Wrapper>();
    check::<Unstreamed>();
}

#[test]
fn a_type_that_must_borrow_needs_the_whole_snapshot() {
    fn check<T: Data, const IS_DESCRIBED: bool>(element: T) {
        let bytes = replica_with::<List<T, IS_DESCRIBED>>(element.clone()).snapshot();
        assert!(read::<List<T, IS_DESCRIBED>>(&bytes).is_none());
        let whole = Replica::<List<T, IS_DESCRIBED>>::restore_verified(&bytes).unwrap();
        assert_eq!(whole.machine().0, [element]);
    }
    check::<_, false>(Borrowing("ada".to_owned()));
    // From a stream, serde would decode the other variant without an error.
    check::<_, true>(Host::Known(Borrowing("ada".to_owned())));
    check::<_, true>(Host::Known(Visited("ada".to_owned())));
    check::<_, false>(VisitedBytes(Bytes::from("ada")));
    check::<_, true>(Named("ada".to_owned()));
    check::<_, true>(Unwrapping("ada".to_owned()));
}

#[test]
fn an_untagged_enum_that_refuses_no_string_is_streamed() {
    let shapes = vec![
        Shape::Name("ada".to_owned()),
        Shape::Circle { radius: 1 },
        Shape::Label { text: "bob".to_owned() },
    ];
    assert_streams(&replica_with::<List<_, true>>(shapes));
}

#[test]
fn a_stream_accepts_a_new_field_and_no_dropped_one() {
    let before = replica_with::<List<_, true>>(Before::Job { id: 1 }).snapshot();
    let upgraded = read::<List<After, true>>(&before).unwrap();
    assert_eq!(upgraded.machine().0, [After::Job { id: 1, tries: 0 }]);
    let after = replica_with::<List<_, true>>(After::Job { id: 1, tries: 2 }).snapshot();
    assert!(read::<List<Before, true>>(&after).is_none());
}

#[test]
fn a_service_that_cannot_restore_an_empty_state_still_opens_its_snapshot() {
    let bytes = replica_with::<NeverEmpty>(7).snapshot();
    assert!(read::<NeverEmpty>(&bytes).is_none());
    assert_eq!(Replica::<NeverEmpty>::restore_verified(&bytes).unwrap().machine().0, Some(7));
}

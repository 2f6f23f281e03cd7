#![allow(dead_code, reason = "the types exist for their layouts")]
#![allow(clippy::disallowed_types, reason = "services may use unordered maps")]

use core::net::IpAddr;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::num::NonZeroU64;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::layout::{FieldCounts, TypeLayout};
use super::self_describing::UnknownArguments::IgnoredIfEmpty;
use super::survey::{ContentHash, Survey};
use super::{DEPTH_MAX, Encoding, compact, marks, self_describing, stream};

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)*};
}

types! {
    struct Marker;
    #[serde(tag = "type")] struct Labelled { id: u8 }
    struct Id(Option<u8>);
    struct Job { #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<Value> }
    struct Flat { id: u8, #[serde(flatten)] job: Job }
    #[serde(tag = "type")] enum Tagged { Host { ip: IpAddr, ports: BTreeMap<u16, Option<()>> } }
    #[serde(tag = "t", content = "c")] enum Adjacent { Unit, Some(Option<Option<u8>>) }
    #[serde(untagged)] enum Untagged { Nothing, Number(u64), Text(String) }
    enum Tree { All(Vec<Tree>), Leaf, Pair { left: Box<Tree> } }
}

fn named(value: &impl Serialize) -> Vec<u8> {
    Encoding::SelfDescribing.encode(value).unwrap()
}

fn host() -> Tagged {
    Tagged::Host { ip: [10, 0, 0, 1].into(), ports: [(1, None), (2, Some(()))].into() }
}

fn json_values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::from),
        ".{0,3}".prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec(("[a-c]", inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), ..Default::default() })]

    #[test]
    fn every_form_of_serde_decodes_as_the_same_value(
        note in prop::option::of(json_values()),
        nested: Vec<Option<Option<u8>>>,
        wide: u128,
    ) {
        let value = (
            (Some(Marker), Some(Id(None)), f64::INFINITY, BTreeMap::from([((1, 2), wide)])),
            Flat { id: 1, job: Job { note: note.clone() } },
            (host(), Adjacent::Unit, Adjacent::Some(Some(None)), Untagged::Nothing),
            (Untagged::Number(7), note, nested, Labelled { id: 1 }),
        );
        let bytes = named(&value);
        prop_assert_eq!(Encoding::decode(&bytes), Ok(value.clone()));
        let survey = Survey::with_hash(&value, Encoding::SelfDescribing, DEPTH_MAX).unwrap();
        let content = self_describing::read_content(stream::input(&mut &bytes[..], u64::MAX));
        prop_assert_eq!(content, Some(survey.content));
        prop_assert_eq!(self_describing::decode_request(&bytes, IgnoredIfEmpty), Ok(value));
    }

    #[test]
    fn damaged_bytes_give_an_error_or_a_value_that_can_be_stored(
        value in json_values(),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let mut bytes = named(&Some(value));
        *at.get_mut(&mut bytes[marks::SELF_DESCRIBING.len()..]) = byte;
        let decoded = self_describing::decode_request::<Option<Value>>(&bytes, IgnoredIfEmpty);
        if let Ok(decoded) = decoded {
            prop_assert_eq!(Encoding::decode(&named(&decoded)), Ok(decoded));
        }
    }
}

#[test]
fn the_compact_encoding_names_an_unsupported_type_and_the_remedy() {
    fn check<T: Serialize + DeserializeOwned>(value: T, name: &str) {
        let bytes = Encoding::Compact.encode(&vec![value]);
        let error =
            bytes.and_then(|bytes| Encoding::decode::<Vec<T>>(&bytes)).err().unwrap().to_string();
        assert!(error.contains(name) && error.contains("Encoding::SelfDescribing"), "{error}");
    }
    check(json!(1), "in `serde_json::value::Value`");
    check(Job { note: None }, "`note` of `Job`");
    check(Flat { id: 1, job: Job { note: None } }, "Flat`");
    check(host(), "Tagged`");
    check(Untagged::Number(1), "Untagged`");
}

#[test]
fn nesting_is_limited_in_both_encodings() {
    let compact = |depth| [[0, 1].repeat(depth), vec![1]].concat();
    assert!(compact::decode_all::<Tree>(&compact(DEPTH_MAX / 2 - 1), DEPTH_MAX).is_ok());
    let error = compact::decode_all::<Tree>(&compact(20_000), DEPTH_MAX).unwrap_err();
    assert!(error.to_string().contains("256 levels"), "{error}");

    let arrays = [&marks::SELF_DESCRIBING[..], &[0], &[0x91; 20_000], &[0]].concat();
    let somes = [&marks::SELF_DESCRIBING[..], &[1, 0, 0xff, 0xff, 0x7f, 0xc0]].concat();
    for bytes in [arrays, somes] {
        let error = self_describing::decode_request::<Value>(&bytes, IgnoredIfEmpty).unwrap_err();
        assert!(error.to_string().contains("256 levels"), "{error}");
    }
}

#[test]
fn the_deepest_state_fits_on_the_stack_of_a_thread() {
    let nest = |depth| (0..depth).fold(Tree::Leaf, |left, _| Tree::Pair { left: left.into() });
    let deepest = nest(self_describing::STATE_DEPTH_MAX);
    assert_eq!(Encoding::decode(&named(&deepest)), Ok(deepest));
    assert!(Encoding::SelfDescribing.encode(&nest(self_describing::STATE_DEPTH_MAX + 1)).is_err());
}

#[test]
fn a_request_may_have_an_unknown_field_only_if_it_is_empty() {
    for (extra, is_accepted) in
        [(json!(0), true), (json!({"a": [null, ""]}), true), (json!([7]), false)]
    {
        let bytes = named(&json!({"note": 1, "extra": extra}));
        assert_eq!(
            self_describing::decode_request::<Job>(&bytes, IgnoredIfEmpty).is_ok(),
            is_accepted
        );
        assert!(Encoding::decode::<Job>(&bytes).unwrap_err().to_string().contains("`extra`"));
        assert!(Encoding::decode_known::<Job>(&bytes).is_ok());
        let flat = named(&json!({"id": 1, "extra": extra}));
        assert_eq!(
            self_describing::decode_request::<Flat>(&flat, IgnoredIfEmpty).is_ok(),
            is_accepted
        );
    }
}

#[test]
fn hashes_tell_order_from_content() {
    fn hash(value: impl Serialize) -> ContentHash {
        Survey::with_hash(&value, Encoding::Compact, DEPTH_MAX).unwrap().hash
    }
    let map = || (0..50).map(|key| (key, (0..key).collect())).collect::<HashMap<u8, HashSet<u8>>>();
    assert_eq!(hash(map()), hash(map()));
    assert_ne!(hash(vec![1, 2]).exact, hash(vec![2, 1]).exact);
    assert_eq!(hash(vec![1, 2]).unordered, hash(vec![2, 1]).unordered);
    let splits = (0..=1000).map(|own| hash(BTreeMap::from([(1, own), (2, 1000 - own)])).unordered);
    assert_eq!(splits.collect::<HashSet<_>>().len(), 1001);
}

#[test]
fn layouts_conflict_only_if_old_bytes_would_be_misread() {
    types! {
        enum Old { Deposit(u64), Withdraw { from: u8, to: u8 } }
        enum Renamed { #[serde(alias = "Deposit")] Add(u128), Withdraw { a: u8, to: u8 }, Close }
        enum Swapped { Withdraw { from: u8, to: u8 }, Deposit(u64) }
        enum Inner { Deposit(u64), Withdraw { to: u8, from: u8 } }
        enum Signed { Deposit(i64) }
        enum Wider { Deposit(u64), Withdraw { from: u32, to: u8 } }
        enum Longer { Deposit(u64), Withdraw { from: u8, to: u8, fee: u8 } }
        struct Around<T> { tree: Tree, all: HashMap<IpAddr, (NonZeroU64, Tree, Id, Vec<T>)> }
    }
    fn conflict<New: DeserializeOwned>() -> String {
        let old = TypeLayout::of::<Around<Old>>();
        let new = TypeLayout::of::<Around<New>>();
        old.conflict(&new, "State", FieldCounts::Fixed).unwrap_or_default()
    }
    assert_eq!(conflict::<Old>() + &conflict::<Renamed>(), "");
    assert!(conflict::<Swapped>().contains("variant `Deposit` has moved from position 1 to 2"));
    assert!(conflict::<Inner>().starts_with("in `Inner::Withdraw`, the field `from` has moved"));
    assert_eq!(conflict::<Signed>(), "in `Signed::Deposit`, an unsigned number has become signed");
    assert!(conflict::<Wider>().starts_with("in `Wider::Withdraw::from`, a number has changed"));
    assert_eq!(conflict::<Longer>(), "in `Longer::Withdraw`, the field `fee` is new");
}

#[test]
fn no_conversion_of_a_service_receives_an_invented_value() {
    types! { #[serde(from = "String")] struct Key(String); }
    impl From<String> for Key {
        fn from(text: String) -> Self {
            Key(text.strip_prefix("key-").unwrap().to_owned())
        }
    }
    let old = TypeLayout::of::<(u64, Key, u64)>();
    let new = TypeLayout::of::<(i64, Key, u64)>();
    assert!(old.conflict(&new, "State", FieldCounts::Fixed).is_some());
}

#[test]
fn an_unknown_field_of_a_state_is_ignored_only_without_entries() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Earlier {
        count: u64,
    }
    let encoded = |value: Value| Encoding::SelfDescribing.encode(&value).unwrap();
    let earlier = encoded(json!({ "count": 1 }));
    let empty = [json!(null), json!(0), json!(false), json!(""), json!([]), json!({})];
    let filled = [json!(1), json!("a"), json!([0]), json!({ "ada": 0 }), json!({ "hall": [] })];
    for new in empty.iter().chain(&filled) {
        let later = encoded(json!({ "count": 1, "new": new }));
        let decoded = self_describing::decode_with_empty_fields::<Earlier>(&later);
        assert_eq!(decoded.is_err(), filled.contains(new), "{new}: {decoded:?}");
        assert_eq!(self_describing::has_more_content(&later, &earlier), decoded.is_err(), "{new}");
    }
}

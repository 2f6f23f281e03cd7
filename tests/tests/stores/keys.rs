//! The store of ordered keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use disk_kv::{Entries, Store, StoreCommand, StoreQuery};
use paxos_actors::{Context, DiskStateMachine, OnDisk, ServiceRefusal};
use paxos_core::Random;
use paxos_kv::{KEY_MAX, KvReader, KvService, KvStore, KvTransaction, QueryContext};
use paxos_testkit::{check, cluster};
use paxos_tests::processes::until;
use paxos_tests::{repetitions, short_or_full};

use crate::bare_store::BareStore;

type Key = Vec<u8>;
type Model = BTreeMap<Key, Vec<u8>>;

/// Writes keys and publishes their number. It then refuses if the flag is set.
struct Writes;

impl KvService for Writes {
    const NAME: &'static str = "writes";
    type Command = (Vec<(Key, Option<Vec<u8>>)>, bool);
    type Reply = ();
    type Query = (Bound<Key>, Bound<Key>);
    type Answer = Vec<(Key, Vec<u8>)>;

    fn apply(
        keys: &mut KvTransaction,
        context: &mut Context,
        (writes, refuses): Self::Command,
    ) -> Result<(), ServiceRefusal> {
        context.publish("writes", &writes.len());
        for (key, value) in writes {
            match &value {
                Some(value) => keys.put(&key, value)?,
                None => keys.delete(&key),
            }
            assert_eq!(keys.get(key)?, value);
        }
        if refuses { Err(ServiceRefusal::new("no")) } else { Ok(()) }
    }

    fn query(
        keys: &KvReader,
        _: &QueryContext,
        range: Self::Query,
    ) -> Result<Self::Answer, ServiceRefusal> {
        keys.range(range).collect()
    }
}

const ALL: (Bound<Key>, Bound<Key>) = (Bound::Unbounded, Bound::Unbounded);

/// Keys around the length at which the store cuts them, and beyond the limit of fjall.
fn random_key(random: &mut Random) -> Key {
    let start = vec![7; [0, 0, 0, 1022, 1023, 1024, 1025, 70_000][random.below(8) as usize]];
    let end = (0..random.below(3)).map(|_| [0, 7, 255][random.below(3) as usize]);
    start.into_iter().chain(end).collect()
}

fn random_range(random: &mut Random) -> (Bound<Key>, Bound<Key>) {
    let mut bound = || match random.below(5) {
        0 => Bound::Unbounded,
        1 | 2 => Bound::Included(random_key(random)),
        _ => Bound::Excluded(random_key(random)),
    };
    (bound(), bound())
}

fn put(key: impl Into<Key>, value: impl Into<Vec<u8>>) -> <Writes as KvService>::Command {
    (vec![(key.into(), Some(value.into()))], false)
}

#[test]
fn the_store_behaves_as_a_sorted_map_across_refusals_crashes_and_imports() {
    for seed in repetitions(0..4) {
        let (mut random, mut store) = (Random::new(seed), BareStore::<KvStore<Writes>>::new());
        let (mut model, mut synced) = (Model::new(), Model::new());
        for step in 0..short_or_full(150, 300) {
            let write = |_| {
                (random_key(&mut random), (random.below(3) > 0).then(|| vec![step as u8; step % 3]))
            };
            let (writes, refuses): (Vec<_>, _) = ((0..3).map(write).collect(), step % 4 == 0);
            assert_eq!(store.apply((writes.clone(), refuses)).is_err(), refuses);
            assert_eq!(store.events.drain(..).count(), usize::from(!refuses));
            for (key, value) in writes.into_iter().filter(|_| !refuses) {
                match value {
                    Some(value) => model.insert(key, value),
                    None => model.remove(&key),
                };
            }
            match random.below(40) {
                0..4 => {
                    store.sync();
                    synced = model.clone();
                }
                4 => (store, synced) = (store.imported(), model.clone()),
                5 => {
                    store.crash();
                    model = synced.clone();
                }
                _ => {}
            }
            let range = random_range(&mut random);
            let expected = model.clone().into_iter().filter(|(key, _)| range.contains(key));
            assert!(expected.eq(store.query(range.clone()).unwrap()), "seed {seed}, step {step}");
            let key = random_key(&mut random);
            let found = store.store().read(|keys| keys.get(&key)).unwrap();
            assert_eq!(found.as_ref(), model.get(&key), "seed {seed}, step {step}");
            let count = store.store().read(|keys| Ok(keys.prefix(&key).count())).unwrap();
            assert_eq!(count, model.keys().filter(|it| it.starts_with(&key)).count());
        }
    }
}

#[test]
fn more_long_keys_with_one_beginning_than_one_round_sorts_come_in_order() {
    let mut store = BareStore::<KvStore<Writes>>::new();
    let key = |number: u8| [vec![1; 200_000], vec![number]].concat();
    (0..100).for_each(|number| store.apply(put(key(number), [number])).unwrap());
    store.apply(put([2], [100])).unwrap();
    store.restart();
    let values = store.query(ALL).unwrap().into_iter().map(|(_, value)| value[0]);
    assert!(values.eq(0..=100));
    assert!(store.apply(put(vec![0; KEY_MAX + 1], [])).unwrap_err().contains("at most"));
}

#[test]
fn a_reader_keeps_its_state_while_the_tree_is_rewritten() {
    let mut store = BareStore::<KvStore<Writes>>::new();
    store.apply(put("a", "old")).unwrap();
    store.sync();
    let view = store.store().view().unwrap();
    let before = store.export();
    for round in 0..20 {
        store.apply(put("a", [round])).unwrap();
        store.sync();
        store.store().reclaim().unwrap();
    }
    let mut export = Vec::new();
    KvStore::<Writes>::export(view, 1, &mut export).unwrap();
    assert_eq!(export, before);
}

#[test]
fn deletions_give_their_space_back() {
    let mut store = BareStore::<KvStore<Writes>>::new();
    (0..40).for_each(|key| store.apply(put([key], vec![key; 100_000])).unwrap());
    store.sync();
    assert!(store.bytes() > 4_000_000);
    store.apply(((0..30).map(|key| (vec![key], None)).collect(), false)).unwrap();
    store.sync();
    until("the files have shrunk", || (store.bytes() < 1_500_000).then_some(()));
    store.crash();
    assert_eq!(store.query(ALL).unwrap().len(), 10);
}

#[test]
fn a_few_large_values_among_many_keys_give_their_space_back_even_after_a_crash() {
    for replacement in [None, Some(vec![1])] {
        let mut store = BareStore::<KvStore<Writes>>::new();
        let small = (0..2000u32).map(|key| (key.to_be_bytes().into(), Some(vec![7])));
        store.apply((small.collect(), false)).unwrap();
        (0..100).for_each(|key| store.apply(put([key], vec![key; 100_000])).unwrap());
        store.sync();
        let before = store.bytes();
        // A reader delays the rewrite.
        let view = store.store().view().unwrap();
        store
            .apply(((0..15).map(|key| (vec![key], replacement.clone())).collect(), false))
            .unwrap();
        if replacement.is_some() {
            until("the store asks for a commit", || store.store().wants_commit().then_some(()));
        }
        store.sync();
        drop(view);
        store.crash();
        until("the files have shrunk", || (store.bytes() < before - 1_400_000).then_some(()));
    }
}

#[test]
fn a_shutdown_ends_a_compaction_early_and_loses_nothing() {
    let mut store = BareStore::<KvStore<Writes>>::new();
    let writes = (0..20_000u32).map(|key| (key.to_be_bytes().into(), Some(vec![7; 20])));
    store.apply((writes.collect(), false)).unwrap();
    store.sync();
    let export = store.export();
    let tables = store.folder.path().join("keys/keyspaces/1/tables");
    let names = || -> BTreeSet<_> {
        tables.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect()
    };
    // A rewrite may be complete before the shutdown begins.
    until("a shutdown has discarded a rewrite", || {
        store.restart();
        let before = names();
        store.store().reclaim().unwrap();
        until("a rewrite has begun", || (names() != before).then_some(()));
        store.crash();
        (names() == before).then_some(())
    });
    assert!(store.export() == export);
}

#[test]
fn the_digest_shows_what_a_command_has_written() {
    let digest = |command| {
        let mut store = BareStore::<KvStore<Writes>>::new();
        store.apply(command).unwrap();
        store.digest
    };
    assert_eq!(digest(put("a", "1")), digest(put("a", "1")));
    assert_ne!(digest(put("a", "1")), digest(put("a", "2")));
    assert_ne!(digest(put("a", "")), digest((vec![("a".into(), None)], false)));
}

#[test]
fn a_damaged_export_is_an_error() {
    let (mut store, mut random) = (BareStore::<KvStore<Writes>>::new(), Random::new(1));
    (0..3).for_each(|key| store.apply(put([key], [key; 5])).unwrap());
    let export = store.export();
    for length in 0..export.len() {
        assert_eq!(store.store().import(1, &mut &export[..length]).is_ok(), length % 14 == 0);
        let mut changed = export.clone();
        changed[length / 14 * 14 + 3] = 1 + random.below(255) as u8;
        assert!(store.store().import(1, &mut &changed[..]).is_err());
    }
}

fn random_command(random: &mut Random) -> StoreCommand {
    let text = |random: &mut Random| {
        "é".repeat([0, 0, 1, 512, 100_000][random.below(5) as usize])
            + ["", "a"][random.below(2) as usize]
    };
    let (key, value) = (text(random), text(random));
    match random.below(4) {
        0 => StoreCommand::Put { key, value },
        1 => StoreCommand::Append { key, value },
        2 => StoreCommand::Delete { key },
        _ => StoreCommand::CompareAndSet { key, expected: Some(value), value: Some("b".into()) },
    }
}

#[test]
fn disk_kv_has_the_same_replies_answers_and_exports_as_on_redb() {
    let (mut old, mut new) = (BareStore::<Store>::new(), BareStore::<KvStore<Entries>>::new());
    for seed in 0..150 {
        let command = || random_command(&mut Random::new(seed));
        assert!(old.apply(command()) == new.apply(command()), "seed {seed}");
        let range = || {
            let (from, to) =
                (["", "a"][seed as usize % 2].into(), (seed % 3 == 0).then(|| "éé".into()));
            StoreQuery::Range { from, to, limit: seed as usize % 7 }
        };
        assert!(old.query(range()) == new.query(range()), "seed {seed}");
        if seed % 30 == 29 {
            assert!(old.export() == new.export(), "seed {seed}");
            new = new.imported();
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_store_passes_the_test_kit() {
    type Service = OnDisk<KvStore<Writes>>;
    let command = |random: &mut Random| {
        let value = (random.below(3) > 0).then(|| vec![random.draw() as u8; 50]);
        (vec![(vec![random.below(9) as u8], value)], random.below(4) == 0)
    };
    check::<Service>()
        .commands(|random, _| command(random))
        .queries(|_, _| ALL)
        .seeds(0..short_or_full(1, 2))
        .steps(20)
        .run();
    let step = async move |client: &paxos_net::Client, random: &mut Random| {
        client.execute_as::<Service>(&command(random)).await.ok();
        client.query_as::<Service>(&ALL, paxos_core::ReadLevel::Linearizable).await.ok();
    };
    cluster::<Service>().client(step).seeds(0..short_or_full(1, 2)).run();
}

use std::time::Duration;

use proptest::prelude::*;

use super::*;

const ADA: &str = "client/ada";
const EVE: &str = "client/eve";

fn key(number: u64) -> IdempotencyKey {
    IdempotencyKey::new(&format!("{number:036}"), b"command")
}

fn restored(table: &KeyTable) -> KeyTable {
    if table.is_unused() {
        KeyTable::default()
    } else {
        postcard::from_bytes(&postcard::to_stdvec(table).unwrap()).unwrap()
    }
}

fn limited(lifetime: Duration, bytes: u64) -> KeyTable {
    let mut table = KeyTable::default();
    table.change_limits(KeyLimitsChange { lifetime: Some(lifetime), bytes: Some(bytes) });
    table
}

/// Adds keys until one is refused. Returns their number, and how many there were without a warning.
fn fill(table: &mut KeyTable, identity: &str) -> (u64, u64) {
    let mut count = 0;
    let mut unwarned = 0;
    while table.find(identity, &key(count)) == Ok(None) {
        table.keep(Time(0), identity, &key(count), b"reply");
        count += 1;
        unwarned += u64::from(table.usage().warning().is_none());
    }
    (count, unwarned)
}

#[test]
fn a_key_belongs_to_one_identity_and_one_request() {
    let mut table = KeyTable::default();
    table.keep(Time(0), ADA, &key(1), b"one");
    assert_eq!(table.find(ADA, &key(1)), Ok(Some("one".into())));
    assert_eq!(table.find(EVE, &key(1)), Ok(None));
    let reused = IdempotencyKey::new(key(1).text(), b"another command");
    assert_eq!(table.find(ADA, &reused), Err(Rejection::KeyReused));
}

#[test]
fn one_identity_cannot_fill_the_table_and_gets_a_warning_first() {
    let lifetime = Duration::from_secs(60);
    let mut table = limited(lifetime, 64 << 10);
    let (count, unwarned) = fill(&mut table, EVE);
    assert_eq!(unwarned * 100 / count, 79);
    assert_eq!(table.find(EVE, &key(count)), Err(Rejection::TooManyKeys));
    assert_eq!(table.find(EVE, &key(0)), Ok(Some("reply".into())));
    assert!(table.usage().warning().unwrap().contains("client/eve take 100 %"));

    assert!(fill(&mut table, ADA).0 > count / 5);
    assert_eq!(table.find("client/third", &key(0)), Ok(None));
    assert!(table.usage().bytes < 64 << 10);

    assert_eq!(table.next_deadline(), Some(Time(0).after(lifetime)));
    table.expire(Time(0).after(lifetime));
    assert_eq!(table.usage(), KeyUsage { limits: table.limits(), ..KeyUsage::default() });
    assert_eq!(table.next_deadline(), None);
}

#[test]
fn the_default_share_holds_2000_keys_per_second_for_an_hour() {
    let mut table = KeyTable::default();
    for number in 0..2000 {
        table.keep(Time(number * 500), "http", &key(number), &[7; 16]);
    }
    assert!(table.usage().bytes * 3600 < table.limits().share(0));
}

#[test]
fn a_large_table_takes_only_small_memos() {
    let mut table = KeyTable::default();
    table.keep(Time(0), ADA, &key(0), b"reply");
    let owner = table.number_of(ADA);
    assert!(table.has_room_for_memo(owner, 32 << 10));
    table.keep(Time(0), EVE, &key(0), &vec![0; 8 << 20]);
    assert!(table.has_room_for_memo(owner, 256));
    assert!(!table.has_room_for_memo(owner, 257));
}

#[test]
fn limits_outside_their_range_have_no_effect() {
    assert_eq!(limited(Duration::ZERO, 1 << 20).limits(), KeyLimits::default());
    assert_eq!(limited(Duration::from_secs(60), 5 << 30).limits(), KeyLimits::default());
}

#[test]
fn block_numbers_wrap_around() {
    let mut table = KeyTable { queue: ReplyQueue::starting_at(u16::MAX), ..KeyTable::default() };
    (0..3).for_each(|number| table.keep(Time(number), ADA, &key(number), &[number as u8; 70_000]));
    table.expire(Time(0).after(table.limits().lifetime));
    assert_eq!(table.find(ADA, &key(0)), Ok(None));
    for (number, table) in [(1, &table), (2, &restored(&table))] {
        assert_eq!(table.find(ADA, &key(number)), Ok(Some(vec![number as u8; 70_000].into())));
    }
}

proptest! {
    #[test]
    fn the_table_equals_a_map_also_across_snapshots(
        steps in prop::collection::vec(
            (0..2_000_000u64, 0..3usize, 0..20u64, prop_oneof![0..40usize, 0..40_000usize]),
            0..60,
        ),
    ) {
        let lifetime = Duration::from_secs(10);
        let mut table = limited(lifetime, 1 << 30);
        let mut restarted = table.clone();
        let mut map = BTreeMap::new();
        let mut now = Time(0);
        for (delay, identity, number, size) in steps {
            let identity = [ADA, EVE, "http"][identity];
            let reply = vec![delay as u8; size];
            now = Time(now.0 + delay);
            map.retain(|_, (at, _): &mut (Time, Bytes)| at.after(lifetime) > now);
            let known = map.get(&(identity, number)).map(|(_, reply)| reply.clone());
            restarted = restored(&restarted);
            for table in [&mut table, &mut restarted] {
                table.expire(now);
                prop_assert_eq!(table.find(identity, &key(number)), Ok(known.clone()));
                if known.is_none() {
                    table.keep(now, identity, &key(number), &reply);
                }
            }
            map.entry((identity, number)).or_insert((now, reply.into()));
            prop_assert_eq!(table.usage(), restarted.usage());
            prop_assert_eq!(table.usage().keys, map.len() as u64);
        }
        prop_assert_eq!(postcard::to_stdvec(&table)?, postcard::to_stdvec(&restarted)?);
    }
}

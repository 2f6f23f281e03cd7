//! Runs odd SQL on three stores: one stays warm, one restarts after each command, and one
//! imports each new state. All must stay alive and equal, and their schema must remain droppable.

use std::collections::BTreeSet;

use paxos_core::FrameworkVersion;

use crate::bare_store::{BareSql, query};
use crate::odd_sql::OddSql;

/// The commands of a seed.
pub const COMMANDS: usize = 30;

/// Virtual tables come before other tables, because they drop their inner ones.
const DROPS: &str = r#"
    SELECT format('DROP %s IF EXISTS "%w";', type, name) FROM sqlite_master
    WHERE type != 'index' AND name NOT LIKE 'sqlite%' AND name NOT LIKE 'paxos%'
    ORDER BY type DESC, rootpage"#;

/// Calls `before` with each command, and returns how many have succeeded.
///
/// With an odd seed, the first half runs by the rules of release 0.3.0. Replicas could differ then,
/// so it is only checked that each of these states can be imported and dropped.
///
/// # Panics
/// If a check fails, or a node would stop.
pub fn check_seed(seed: u64, mut before: impl FnMut(&str)) -> usize {
    let mut texts = OddSql::new(seed);
    let mut next_text = || {
        let text = texts.command();
        before(&text);
        text
    };
    let old_commands = if seed % 2 == 1 { COMMANDS / 2 } else { 0 };
    let mut succeeded = 0;
    let mut states = BTreeSet::new();
    let mut is_new = |export: Vec<u8>| states.insert(export);
    let mut warm = BareSql::before_switch();
    for _ in 0..old_commands {
        succeeded += usize::from(warm.exec(&next_text()).is_ok());
        if is_new(warm.export()) {
            drop_schema(warm.imported());
        }
    }
    warm.framework = FrameworkVersion::LATEST;
    if seed.is_multiple_of(3) {
        warm = warm.into_admin();
    }
    let mut restarted = warm.imported();
    let mut importing = warm.imported();
    for _ in old_commands..COMMANDS {
        let text = next_text();
        let reply = warm.exec(&text);
        let export = warm.export();
        for (name, other) in [("restarted", &mut restarted), ("importing", &mut importing)] {
            assert_eq!(other.exec(&text), reply, "the reply of the {name} store");
            assert_eq!(other.digest, warm.digest, "the digest of the {name} store");
            assert!(other.export() == export, "the {name} store has another state");
        }
        succeeded += usize::from(reply.is_ok());
        // The export has committed.
        restarted.crash();
        if is_new(export) {
            let imported = importing.imported();
            drop_schema(std::mem::replace(&mut importing, imported));
        }
    }
    drop_schema(warm);
    succeeded
}

fn drop_schema(store: BareSql) {
    let mut store = store.into_admin();
    let all =
        format!("WITH drops(sql) AS ({DROPS}) SELECT ifnull(group_concat(sql, ''), '') FROM drops");
    let drops = |store: &mut BareSql| {
        store.query(query(&all)).expect("the schema can be read").rows[0][0].to_string()
    };
    let text = drops(&mut store);
    store.exec(&text).expect("the schema can be dropped");
    assert_eq!(drops(&mut store), "");
}

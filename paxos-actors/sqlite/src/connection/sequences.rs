//! Keeps random row ids out of `sqlite_sequence`.
//!
//! SQLite draws the id of a new row at random once its table has the last row id. The store refuses
//! that id in all rows that a statement writes. But SQLite itself adds a row to `sqlite_sequence`
//! at the first insert into a table with `AUTOINCREMENT`, and calls no hook for it. So this table
//! can get the last id, and then random ones.
//!
//! Old logs have acknowledged such inserts, so they must succeed. SQLite adds its row at the end of
//! the statement, and the store replaces the id before the next statement can read it.

use std::collections::BTreeSet;

use rusqlite::Result;

use super::GuardedConnection;
use crate::authorizer::RESERVED;
use crate::guard::{CallPhase, RANDOM_ROW_IDS};
use crate::schema::{SEQUENCES, all};

impl GuardedConnection {
    /// Whether a new row of `sqlite_sequence` would get a random id.
    pub(super) fn has_last_sequence_id(&self) -> Result<bool> {
        if !self.schema.borrow().tables.contains_key(SEQUENCES) {
            return Ok(false);
        }
        let lookup = "SELECT 1 FROM main.sqlite_sequence WHERE rowid = ? -- paxos_store";
        self.in_phase(CallPhase::Store, false, || {
            self.raw.prepare_cached(lookup)?.exists([i64::MAX])
        })
    }

    /// Gives the lowest free ids to the rows of `sqlite_sequence` whose ids may be random.
    pub(super) fn replace_random_sequence_ids(&self) -> Result<()> {
        if !self.has_last_sequence_id()? {
            return Ok(());
        }
        self.in_phase(CallPhase::Store, false, || {
            let ids_between = |first: i64, last: i64, order: &str| {
                let select = format!(
                    "SELECT rowid FROM main.{SEQUENCES} WHERE rowid BETWEEN {first} AND {last} \
                     ORDER BY {order}"
                );
                all(&self.raw, &select, |row| row.get::<_, i64>(0))
            };
            let (first, last) = RANDOM_ROW_IDS.into_inner();
            // Rows that are equal in this order cannot be told apart.
            let random = ids_between(first, last, "name, seq, typeof(seq)")?;
            if random.is_empty() {
                return Ok(());
            }
            let taken = BTreeSet::from_iter(ids_between(1, first, "rowid")?);
            let free = (1..first).filter(|id| !taken.contains(id));
            let update =
                format!("UPDATE main.{SEQUENCES} SET rowid = ? WHERE rowid = ? -- {RESERVED}");
            let mut update = self.raw.prepare_cached(&update)?;
            for (new, old) in free.zip(random) {
                update.execute([new, old])?;
            }
            Ok(())
        })
    }
}

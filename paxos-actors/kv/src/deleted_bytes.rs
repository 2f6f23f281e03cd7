//! How many bytes a rewrite of the tree would free, and when that is worth it.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use fjall::Readable;

use crate::changes::Changes;
use crate::files::TreeShape;
use crate::layers::{Layers, failed};
use crate::stored_keys::stored_key;

/// Keeps the count across a restart. It is only a hint, so it needs no sync.
const FILE: &str = "deleted-bytes";

/// Fewer bytes are worth neither a table nor a rewrite.
pub(crate) const NOTABLE_BYTES: u64 = 1 << 20;

/// About this many of the new values in a batch are compared with the old ones.
const SAMPLES: usize = 1024;

/// The assumed speed of a rewrite.
const BYTES_PER_SECOND: f64 = 200e6;

/// A rewrite of a larger tree delays the usual compactions for long, so it waits for a calm time.
const SMALL_TREE_BYTES: u64 = 1 << 30;

/// A time is calm if no table of this size was written for this long.
const LARGE_TABLE_BYTES: usize = 8 << 20;
const CALM_AFTER: Duration = Duration::from_secs(60);

/// The bytes that were deleted or replaced by shorter values since the last rewrite.
pub(crate) struct DeletedBytes {
    path: PathBuf,
    bytes: u64,
    /// When the count became notable.
    since: Instant,
    calm_from: Instant,
}

impl DeletedBytes {
    pub(crate) fn open(folder: &Path) -> Self {
        let path = folder.join(FILE);
        let stored = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        let now = Instant::now();
        DeletedBytes { path, bytes: stored.unwrap_or(0), since: now, calm_from: now }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The tree has a new table of this size, which deletes this many bytes.
    pub(crate) fn on_table(&mut self, size: usize, deleted: u64) {
        if size >= LARGE_TABLE_BYTES {
            self.calm_from = Instant::now() + CALM_AFTER;
        }
        if self.bytes < NOTABLE_BYTES {
            self.since = Instant::now();
        }
        self.set(self.bytes.saturating_add(deleted));
    }

    /// A rewrite has ended, which had begun at this count.
    pub(crate) fn on_rewrite(&mut self, bytes: u64) {
        self.since = Instant::now();
        self.set(self.bytes.saturating_sub(bytes));
    }

    /// If one part in n is deleted, a rewrite waits n times as long as it should take.
    pub(crate) fn is_rewrite_due(&self, shape: &TreeShape) -> bool {
        let is_small = shape.bytes <= SMALL_TREE_BYTES;
        // Deletions also slow down scans, and earlier releases have not counted their bytes.
        if is_small && 4 * shape.deletions > shape.entries {
            return true;
        }
        let size = shape.bytes as f64;
        self.bytes >= NOTABLE_BYTES
            && self.since.elapsed().as_secs_f64()
                >= size / self.bytes as f64 * size / BYTES_PER_SECOND
            && (is_small || Instant::now() >= self.calm_from)
    }

    fn set(&mut self, bytes: u64) {
        if std::mem::replace(&mut self.bytes, bytes) != bytes {
            fs::write(&self.path, bytes.to_string()).ok();
        }
    }
}

/// Estimates how many bytes of the tree these changes delete. Values that replace others of the
/// same size do not count: their tables cause the usual compactions.
pub(crate) fn deleted_by(changes: &Changes, tree: &Layers) -> io::Result<u64> {
    // An odd step does not miss one of two alternating kinds of keys.
    let step = (changes.len() / SAMPLES) | 1;
    let mut deleted = 0;
    let mut old_values = 0;
    let mut new_values = 0;
    for (index, (key, value)) in changes.iter().enumerate() {
        if value.is_some() && index % step != 0 {
            continue;
        }
        let key = key.bytes();
        let old = tree.snapshot.size_of(&tree.keyspace, stored_key(key)).map_err(failed)?;
        match (old, value) {
            (None, _) => {}
            (Some(old), None) => deleted += u64::from(old) + key.len() as u64,
            (Some(old), Some(new)) => {
                old_values += u64::from(old);
                new_values += new.len() as u64;
            }
        }
    }
    // Values of varying sizes shrink a little by chance.
    Ok(deleted + old_values.saturating_sub(2 * new_values) * step as u64)
}

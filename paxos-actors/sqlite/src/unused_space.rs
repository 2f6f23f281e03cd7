//! Notices when the files are larger than their rows. Only a commit and a checkpoint shrink them,
//! and a quiet node would have neither.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use rusqlite::Connection;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Fewer bytes are not worth a checkpoint.
const NOTABLE_BYTES: u64 = 1 << 20;

pub(crate) struct UnusedSpace {
    checked_at: Cell<Instant>,
    /// The largest size of the database since the files have last shrunk.
    peak_bytes: Cell<u64>,
    is_notable: Cell<bool>,
}

impl UnusedSpace {
    pub(crate) fn new() -> Self {
        UnusedSpace {
            checked_at: Cell::new(Instant::now()),
            peak_bytes: Cell::new(0),
            is_notable: Cell::new(false),
        }
    }

    /// Whether the files should shrink at the next commit.
    pub(crate) fn is_notable(&self, writer: &Connection, file: &Path) -> bool {
        if self.checked_at.get().elapsed() >= CHECK_INTERVAL {
            self.checked_at.set(Instant::now());
            self.is_notable.set(self.measure(writer, file) >= Some(NOTABLE_BYTES));
        }
        self.is_notable.get()
    }

    /// Returns the last result, once.
    pub(crate) fn take_notable(&mut self) -> bool {
        self.is_notable.take()
    }

    pub(crate) fn on_shrunk(&mut self) {
        self.peak_bytes.set(0);
    }

    fn measure(&self, writer: &Connection, file: &Path) -> Option<u64> {
        let bytes_of = |pragma| {
            let pages: u32 = writer.pragma_query_value(None, pragma, |row| row.get(0)).ok()?;
            Some(u64::from(pages) << 12)
        };
        let bytes = bytes_of("page_count")?;
        let peak = self.peak_bytes.get().max(bytes).max(file.metadata().ok()?.len());
        self.peak_bytes.set(peak);
        Some(peak - bytes + bytes_of("freelist_count")?)
    }
}

//! Interrupts a compaction: briefly for its syncs, and for good when the node stops.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use crate::pacing::CompactionPace;

/// A filter that keeps every entry until [`Interruption::request`], and then fails. After an error
/// of a filter, fjall keeps the old tables, and removes the new ones at its next start. fjall does
/// not call a filter for deleted keys, so it first reads on to the next value.
///
/// Do not use fjall's stop signal instead: the compaction would install its incomplete tables.
#[derive(Clone, Default)]
pub(crate) struct Interruption {
    is_requested: Arc<AtomicBool>,
    pub(crate) pace: Arc<CompactionPace>,
    /// Each compaction counts in its own clone.
    written_bytes: usize,
}

impl Interruption {
    /// Applies to the running compaction and to all later ones.
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_caused(&self, error: &io::Error) -> bool {
        self.is_requested() && error.kind() == ErrorKind::Interrupted
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }
}

impl CompactionFilter for Interruption {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        self.written_bytes += item.key().len() + item.value()?.len();
        self.pace.on_written(&mut self.written_bytes);
        if self.is_requested() {
            Err(io::Error::from(ErrorKind::Interrupted).into())
        } else {
            Ok(Verdict::Keep)
        }
    }
}

impl Factory for Interruption {
    fn name(&self) -> &str {
        "interruption"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

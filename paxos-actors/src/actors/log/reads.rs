//! Reads old slots on a thread of its own, so that neither the roles nor the syncs wait for it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use parking_lot::Mutex;

use crate::log::{ChosenReader, LogReaderId};
use crate::runtime::chosen_log::ReadSegments;
use crate::runtime::router::SharedRouter;

/// Maximum number of waiting reads. Each reader has at most one, so repeats cost a slow disk
/// nothing.
const READS_MAX: usize = 16;

/// Where the reads run.
pub(super) enum SegmentReads {
    /// The thread only reads, so nothing waits for its end.
    Thread {
        reads: Sender<ReadSegments>,
        waiting: Arc<Mutex<BTreeSet<LogReaderId>>>,
    },
    Inline(ChosenReader),
}

impl SegmentReads {
    pub(super) fn new(
        mut disk: ChosenReader,
        has_thread: bool,
        router: &SharedRouter,
    ) -> io::Result<Self> {
        if !has_thread {
            return Ok(Self::Inline(disk));
        }
        let (reads, queue) = channel();
        let waiting = Arc::<Mutex<BTreeSet<_>>>::default();
        let shared = waiting.clone();
        router.spawn_thread("log-reads", "log", move || {
            for ReadSegments { reader, first, values_max, bytes_max, answer } in queue {
                let values = disk.read(reader, first, values_max, bytes_max);
                shared.lock().remove(&reader);
                answer(values);
            }
        })?;
        Ok(Self::Thread { reads, waiting })
    }

    pub(super) fn submit(&mut self, read: ReadSegments) {
        match self {
            Self::Inline(disk) => {
                let values = disk.read(read.reader, read.first, read.values_max, read.bytes_max);
                (read.answer)(values);
            }
            Self::Thread { reads, waiting } => {
                let has_room = waiting.lock().len() < READS_MAX;
                if has_room && waiting.lock().insert(read.reader) {
                    // The thread ends early only after a panic, which stops the node.
                    reads.send(read).ok();
                } else {
                    (read.answer)(None);
                }
            }
        }
    }
}

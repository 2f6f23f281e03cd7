//! Passes an encoded state from one thread to another. Unlike a pipe of the system, it needs no
//! descriptors and raises no signal.

use std::io::{self, Cursor, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

/// The maximum size of a part in bytes.
const PART_BYTES: usize = 64 << 10;

/// With this many unread parts, the writer waits.
const PARTS_MAX: usize = 32;

/// Fails once the reader is dropped.
pub(crate) struct PipeWriter {
    parts: SyncSender<Vec<u8>>,
    waited: Duration,
}

/// Ends once the writer is dropped.
pub(crate) struct PipeReader {
    parts: Receiver<Vec<u8>>,
    part: Cursor<Vec<u8>>,
}

pub(crate) fn pipe() -> (PipeWriter, PipeReader) {
    let (sender, parts) = sync_channel(PARTS_MAX);
    (
        PipeWriter { parts: sender, waited: Duration::ZERO },
        PipeReader { parts, part: Cursor::default() },
    )
}

impl PipeWriter {
    /// How long it has waited for its reader in total.
    pub(crate) fn waited(&self) -> Duration {
        self.waited
    }
}

impl Write for PipeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(part) = bytes.chunks(PART_BYTES).next() else { return Ok(0) };
        let began = Instant::now();
        self.parts.send(part.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.waited += began.elapsed();
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.position() == self.part.get_ref().len() as u64 {
            self.part = Cursor::new(self.parts.recv().unwrap_or_default());
        }
        self.part.read(buffer)
    }
}

/// Runs `write` on a new thread and `read` on this one. Returns whether `write` has succeeded.
pub(super) fn connect(
    thread: thread::Builder,
    write: &mut (dyn FnMut(PipeWriter) -> bool + Send),
    read: &mut dyn FnMut(PipeReader),
) -> bool {
    let (to, from) = pipe();
    thread::scope(|scope| {
        let Ok(writer) = thread.spawn_scoped(scope, || write(to)) else { return false };
        read(from);
        writer.join().unwrap_or(false)
    })
}

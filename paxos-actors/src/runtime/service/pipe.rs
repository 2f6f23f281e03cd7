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

/// An [`ImpatientWriter`] always waits this long in total.
const PATIENCE: Duration = Duration::from_secs(1);

/// Fails once the reader is dropped.
pub(crate) struct PipeWriter(SyncSender<Vec<u8>>);

/// Ends once the writer is dropped.
pub(crate) struct PipeReader {
    parts: Receiver<Vec<u8>>,
    part: Cursor<Vec<u8>>,
}

/// Fails once it has waited for its reader longer than its caller has worked, plus [`PATIENCE`].
pub(crate) struct ImpatientWriter {
    to: PipeWriter,
    began: Instant,
    waited: Duration,
}

pub(crate) fn pipe() -> (PipeWriter, PipeReader) {
    let (sender, parts) = sync_channel(PARTS_MAX);
    (PipeWriter(sender), PipeReader { parts, part: Cursor::default() })
}

impl Write for PipeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(part) = bytes.chunks(PART_BYTES).next() else { return Ok(0) };
        self.0.send(part.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ImpatientWriter {
    pub(crate) fn new(to: PipeWriter) -> Self {
        ImpatientWriter { to, began: Instant::now(), waited: Duration::ZERO }
    }
}

impl Write for ImpatientWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let before = Instant::now();
        let worked = (before - self.began).saturating_sub(self.waited);
        if self.waited > worked + PATIENCE {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let written = self.to.write(bytes);
        self.waited += before.elapsed();
        written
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

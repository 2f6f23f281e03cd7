//! The two ends of an encoding that is never in memory as a whole.

use std::hash::Hasher;
use std::io::{self, BufReader, BufWriter, Read, Take, Write};

use twox_hash::XxHash3_64;

/// The size of the buffer at each end, in bytes.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// All streams have this type, so that the encoder of a state is compiled once for them.
pub(crate) type EncoderOutput<'a> = BufWriter<&'a mut dyn Write>;

/// The same for the decoder. It ends with the encoding.
pub(crate) type DecoderInput<'a> = BufReader<Take<&'a mut dyn Read>>;

/// Counts the bytes that it passes on.
pub(crate) struct CountingWriter<W> {
    pub(crate) to: W,
    pub(crate) bytes: u64,
}

/// Keeps only the hash of its bytes.
#[derive(Default)]
pub(crate) struct HashingWriter(XxHash3_64);

/// The next `length` bytes.
pub(crate) fn input(from: &mut dyn Read, length: u64) -> DecoderInput<'_> {
    BufReader::with_capacity(BUFFER_BYTES, from.take(length))
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    /// The owner of the stream flushes it, after the bytes that follow the state.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl HashingWriter {
    pub(crate) fn finish(&self) -> u64 {
        self.0.finish()
    }
}

impl Write for HashingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

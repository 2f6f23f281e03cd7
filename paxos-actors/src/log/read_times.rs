//! The time and the number of bytes that reading from a disk took.

use std::fmt;
use std::time::{Duration, Instant};

/// The number of bytes read, and the duration of each step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadTimes {
    /// Bytes read.
    pub bytes: u64,
    /// Time to read the bytes from the disk.
    pub read: Duration,
    /// Time to check them: checksums, and the bytes after the last frame.
    pub checked: Duration,
    /// Time to decode the records, and to join them in the order of their groups.
    pub decoded: Duration,
}

impl fmt::Display for ReadTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ReadTimes { bytes, read, checked, decoded } = self;
        write!(f, "{bytes} bytes read in {:.3} s, ", read.as_secs_f64())?;
        write!(f, "checked in {:.3} s", checked.as_secs_f64())?;
        if !decoded.is_zero() {
            write!(f, ", decoded in {:.3} s", decoded.as_secs_f64())?;
        }
        Ok(())
    }
}

/// Runs `work` and adds its duration to `spent`.
pub(super) fn timed<T>(spent: &mut Duration, work: impl FnOnce() -> T) -> T {
    let started = Instant::now();
    let result = work();
    *spent += started.elapsed();
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_lists_the_duration_of_each_step() {
        let read = Duration::from_millis(250);
        let read_times = ReadTimes { bytes: 512, read, checked: 2 * read, decoded: Duration::ZERO };
        assert_eq!(read_times.to_string(), "512 bytes read in 0.250 s, checked in 0.500 s");
        let decoded = ReadTimes { decoded: 3 * read, ..read_times }.to_string();
        assert_eq!(decoded, format!("{read_times}, decoded in 0.750 s"));
    }
}

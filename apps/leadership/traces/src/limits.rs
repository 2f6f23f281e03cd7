//! The limits of a trace. Together they keep the memory below the size of the file plus 100 MiB.

use crate::error::TraceError;

/// The largest trace: about 150 hours of `ping -D -i 0.05`.
pub const FILE_BYTES_MAX: u64 = 1 << 30;

pub(crate) const LINE_BYTES_MAX: usize = 64 << 10;
pub(crate) const COLUMNS_MAX: usize = 256;
pub(crate) const SERIES_MAX: usize = 100_000;

const LINKS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 512;

/// The memory that each line can take.
pub(crate) const BEAT_BYTES: u64 = 32;

/// A file can have this many lines, however short they are.
const LINES_FREE: u64 = 1_500_000;

pub(crate) fn check_size(bytes: u64) -> Result<(), TraceError> {
    if bytes > FILE_BYTES_MAX {
        return Err(TraceError::of_file("it has more than 1024 MiB: replay a part of it"));
    }
    Ok(())
}

/// Checks the number of lines in a file of this size.
pub(crate) fn check_lines(lines: usize, bytes: u64) -> Result<(), TraceError> {
    let most = LINES_FREE + bytes / BEAT_BYTES;
    if lines as u64 > most {
        return Err(TraceError::of_file(format!(
            "it has more than {most} lines, and the limit is {LINES_FREE} plus one for each \
             {BEAT_BYTES} bytes of the file: replay a part of it"
        )));
    }
    Ok(())
}

/// Checks a link that is added to `known` others.
pub(crate) fn check_link(name: &str, known: usize) -> Result<(), String> {
    if known >= LINKS_MAX {
        return Err(format!("the limit is {LINKS_MAX} links: replay a part of the file"));
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("the name of this link has more than {NAME_BYTES_MAX} bytes"));
    }
    Ok(())
}

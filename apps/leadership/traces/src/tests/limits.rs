//! Files beyond the limits.

use std::io::{self, Read, Seek, SeekFrom};

use super::*;
use crate::{FILE_BYTES_MAX, PackedTrace};

/// A file of empty lines that counts the bytes that are read.
struct EmptyLines {
    size: u64,
    read: u64,
}

impl Read for EmptyLines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        buffer.fill(b'\n');
        self.read += buffer.len() as u64;
        Ok(buffer.len())
    }
}

impl Seek for EmptyLines {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        Ok(if to == SeekFrom::End(0) { self.size } else { 0 })
    }
}

#[test]
fn a_file_beyond_a_limit_is_not_read_to_its_end() {
    for (size, read_max, expected) in [
        (FILE_BYTES_MAX + 1, 0, "it has more than 1024 MiB"),
        (200_000_000, 9_000_000, "it has more than 7750000 lines"),
    ] {
        let mut file = EmptyLines { size, read: 0 };
        let error = PackedTrace::read(&mut file, None).unwrap_err();
        assert!(error.what.starts_with(expected), "{error}");
        assert!(file.read <= read_max, "{}", file.read);
    }
}

#[test]
fn lines_columns_and_links_have_limits() {
    let links: String = (0..=10_000).map(|host| format!("{host},1\n")).collect();
    for (text, expected) in [
        (replies([1]) + &"x".repeat(70_000), "line 2: this line is longer than 64 KiB"),
        (format!("rtt{}\n", ",x".repeat(256)), "line 1: more than 256 columns"),
        (format!("host,rtt\n{links}"), "line 10002: the limit is 10000 links"),
        (format!("host,rtt\n{},1\n", "x".repeat(513)), "line 2: the name of this link"),
    ] {
        assert!(error(&text).starts_with(expected), "{}", error(&text));
    }
}

#[test]
fn series_have_a_limit() {
    let error = Trace::new(vec![vec![Default::default()]; 100_001], None).unwrap_err();
    assert!(error.what.starts_with("it has more than 100000 series"), "{error}");
}

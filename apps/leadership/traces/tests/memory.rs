//! The memory that a trace takes. This test needs a process of its own.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

use std::io::Cursor;
use std::time::Duration;

use leadership_traces::PackedTrace;

fn peak_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}

/// The limit on lines relies on this figure.
#[test]
#[cfg_attr(target_os = "macos", ignore = "needs /proc")]
fn a_row_takes_32_bytes() {
    const ROWS: usize = 200_000;
    let read = |rows: usize| {
        let file = Cursor::new(format!("rtt_ms\n{}", "9\n".repeat(rows)));
        let trace = PackedTrace::read(file, Some(Duration::from_secs(1))).unwrap();
        assert_eq!(trace.series().flatten().count(), rows);
        peak_bytes()
    };
    let before = read(100);
    let growth = read(ROWS).saturating_sub(before);
    // The margin covers the file and huge pages, but no second copy of the rows.
    assert!(growth < 32 * ROWS + (5 << 20), "{growth} bytes");
}

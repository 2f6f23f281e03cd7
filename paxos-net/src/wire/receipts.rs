//! Receipts: the receiver of a link reports how many bytes it has read from each lane. QUIC knows
//! what has arrived, but quinn does not report it.
//!
//! Receipts have a stream of their own. Each consists of four counts of 8 bytes, little-endian, in
//! the order of the lanes. A dialer of protocol 13 allows no such stream, and so gets none.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quinn::Connection;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The minimum time between two receipts.
const INTERVAL: Duration = Duration::from_millis(100);

/// A number of bytes for each lane, without the byte that names the lane.
pub(crate) type LaneBytes = [u64; 4];

/// The bytes that were read from one connection, including those of incomplete frames.
#[derive(Debug, Default)]
pub(crate) struct ReadBytes {
    lanes: [AtomicU64; 4],
    needs_receipt: Notify,
}

impl ReadBytes {
    pub(crate) fn add(&self, lane: u8, bytes: usize) {
        if let Some(count) = self.lanes.get(usize::from(lane)) {
            count.fetch_add(bytes as u64, Ordering::Relaxed);
            // Control messages alone need no receipt.
            if lane > 0 {
                self.needs_receipt.notify_one();
            }
        }
    }

    pub(crate) fn counts(&self) -> LaneBytes {
        self.lanes.each_ref().map(|count| count.load(Ordering::Relaxed))
    }
}

/// Sends receipts until the connection ends.
pub(crate) async fn send(connection: &Connection, read: &ReadBytes) {
    let Ok(mut stream) = connection.open_uni().await else { return };
    let mut earliest = Instant::now();
    loop {
        read.needs_receipt.notified().await;
        sleep_until(earliest).await;
        earliest = Instant::now() + INTERVAL;
        if stream.write_all(read.counts().map(u64::to_le_bytes).as_flattened()).await.is_err() {
            return;
        }
    }
}

/// Passes on each receipt until the connection ends.
pub(crate) async fn receive(connection: &Connection, mut on_receipt: impl FnMut(LaneBytes)) {
    let Ok(mut stream) = connection.accept_uni().await else { return };
    let mut receipt = [[0; 8]; 4];
    while stream.read_exact(receipt.as_flattened_mut()).await.is_ok() {
        on_receipt(receipt.map(u64::from_le_bytes));
    }
}

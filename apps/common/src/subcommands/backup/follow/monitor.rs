//! Measures the lag of a continuous backup, and reports it to the nodes.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use paxos_core::Slot;
use paxos_net::Client;
use paxos_net::wire::BackupProgress;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cli::output::Output;

const CONFIRM_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// A longer lag is also reported on stderr.
const NOTABLE_LAG: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct LagMonitor {
    /// The first slot that is not durable in the folder.
    pub(super) stored: watch::Sender<Slot>,
    pub(super) gaps: Cell<u64>,
    pub(super) failed_bases: Cell<u64>,
    /// A quorum has confirmed that all slots below this one are chosen.
    pub(super) confirmed: Cell<Slot>,
    /// The folder has all commands that were acknowledged before this moment.
    current_at: Cell<Option<Instant>>,
}

impl LagMonitor {
    /// A node that is cut off looks like an idle one, so only a quorum can show that nothing lacks.
    pub(super) async fn measure(&self, client: &Client) -> Infallible {
        let mut stored = self.stored.subscribe();
        loop {
            let (asked, before) = (Instant::now(), *stored.borrow());
            // A cluster with fewer slots than its backup has lost some.
            if let Some(end) = client.read_index().await.ok().filter(|end| *end >= before) {
                self.confirmed.set(end);
                stored.wait_for(|stored| *stored >= end).await.ok();
                self.current_at.set(Some(asked));
            }
            sleep(CONFIRM_INTERVAL.saturating_sub(asked.elapsed())).await;
        }
    }

    pub(super) async fn report(&self, client: &Client, backup: u64, output: &Output) -> Infallible {
        let (began, mut was_late) = (Instant::now(), false);
        loop {
            let mut progress = BackupProgress::default();
            progress.backup = backup;
            progress.needs = Slot(self.stored.borrow().0.saturating_sub(1)).max(Slot::FIRST);
            progress.lag = self.current_at.get().map(|at| at.elapsed());
            progress.gaps = self.gaps.get();
            progress.failed_bases = self.failed_bases.get();
            let is_late = progress.lag.unwrap_or(began.elapsed()) > NOTABLE_LAG;
            if std::mem::replace(&mut was_late, is_late) != is_late {
                output.message(match is_late {
                    true => "warning: the backup is over 10 s behind, or reaches no quorum",
                    false => "the backup has caught up",
                });
            }
            tokio::join!(client.report_backup(progress), sleep(REPORT_INTERVAL));
        }
    }
}

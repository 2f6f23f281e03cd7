//! Measures the lag of a continuous backup, and reports it to the nodes.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use paxos_core::Slot;
use paxos_net::Client;
use paxos_net::internal::{BACKUP_LAG_MAX, BackupProgress, forget_backups};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cli::exit::{Exit, Fault};
use crate::cli::output::Output;
use crate::subcommands::backup::folder::BackupFolder;
use crate::subcommands::backup::moment::host_clock;
use crate::subcommands::backup::slot_file::SlotReceipt;

const CONFIRM_INTERVAL: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct LagMonitor {
    /// The number by which nodes know this backup, and the one in its folder.
    pub(super) backup: u64,
    label: u64,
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
    /// The number covers the host and the path, so that a copy of the folder is another backup.
    pub(super) fn new(folder: &BackupFolder) -> io::Result<Self> {
        let host = rustix::system::uname();
        let path = folder.path.canonicalize()?;
        let place = [host.nodename().to_bytes_with_nul(), path.as_os_str().as_encoded_bytes()];
        let label = folder.label.backup;
        let backup = crc32c::crc32c_append(label, &place.concat());
        Ok(LagMonitor { backup: backup.into(), label: label.into(), ..Self::default() })
    }

    /// For values that have just arrived.
    pub(super) fn receipt(&self) -> SlotReceipt {
        SlotReceipt { clock: host_clock(), age_max: self.current_at.get().map(|at| at.elapsed()) }
    }

    /// Waits until the folder has all commands that are acknowledged now. Returns false if it gets
    /// no further slot for twice the timeout.
    pub(super) async fn catch_up(&self, client: &Client) -> bool {
        let began = Instant::now();
        let mut advanced_at = began;
        let mut stored = *self.stored.borrow();
        while self.current_at.get() < Some(began) {
            if advanced_at.elapsed() / 2 > client.timeout() {
                return false;
            }
            sleep(CONFIRM_INTERVAL / 4).await;
            if stored < *self.stored.borrow() {
                stored = *self.stored.borrow();
                advanced_at = Instant::now();
            }
        }
        true
    }

    /// A node that is cut off looks like an idle one, so only a quorum can show that nothing lacks.
    pub(super) async fn measure(&self, client: &Client) -> Infallible {
        let mut stored = self.stored.subscribe();
        loop {
            let asked = Instant::now();
            let before = *stored.borrow();
            // A cluster with fewer slots than its backup has lost some.
            if let Some(end) = client.read_index().await.ok().filter(|end| *end >= before) {
                self.confirmed.set(end);
                stored.wait_for(|stored| *stored >= end).await.ok();
                self.current_at.set(Some(asked));
            }
            sleep(CONFIRM_INTERVAL.saturating_sub(asked.elapsed())).await;
        }
    }

    pub(super) async fn report(&self, client: &Client, output: &Output) -> Infallible {
        let began = Instant::now();
        let mut was_late = false;
        loop {
            let mut progress = BackupProgress::default();
            progress.backup = self.backup;
            progress.replaces = Some(self.label);
            progress.clock = Some(host_clock());
            progress.needs = Slot(self.stored.borrow().0.saturating_sub(1)).max(Slot::FIRST);
            progress.lag = self.current_at.get().map(|at| at.elapsed());
            progress.gaps = self.gaps.get();
            progress.failed_bases = self.failed_bases.get();
            let is_late = progress.lag.unwrap_or(began.elapsed()) > BACKUP_LAG_MAX;
            if std::mem::replace(&mut was_late, is_late) != is_late {
                output.message(if is_late {
                    "warning: the backup is over 10 s behind, or reaches no quorum"
                } else {
                    "the backup has caught up"
                });
            }
            tokio::join!(client.report_backup(progress), sleep(REPORT_INTERVAL));
        }
    }
}

/// `backup --forget-stopped`
pub(crate) async fn forget_stopped(client: &Client, output: &Output) -> anyhow::Result<Exit> {
    let mut forgotten = BTreeSet::new();
    let mut missed = Vec::new();
    for node in client.members().await?.membership.members.into_keys() {
        match forget_backups(client, node).await {
            Ok(backups) => forgotten.extend(backups),
            Err(error) if Exit::of_code(error.exit_code()) == Exit::Certificate => {
                return Err(error.into());
            }
            Err(error) => missed.push(format!("node {}: {}", node.0, error.reason())),
        }
    }
    let mut lines: Vec<_> =
        forgotten.iter().map(|backup| format!("the backup {backup} is forgotten")).collect();
    if lines.is_empty() {
        lines.push("no known backup has been silent for 10 s".to_owned());
    }
    output.result(lines.join("\n"), &json!({ "forgotten": forgotten }))?;
    if missed.is_empty() {
        return Ok(Exit::Done);
    }
    let text = format!("repeat this when all nodes answer\n{}", missed.join("\n"));
    Err(Fault::new(Exit::TryAgain, text).into())
}

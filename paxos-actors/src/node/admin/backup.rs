//! Writes the two files of a backup into a folder.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, thread};

use futures_util::future::BoxFuture;
use paxos_core::Slot;
use paxos_net::internal::{GIT_IGNORE, keep_out_of_git};
use paxos_net::{Client, ClientConfig};
use tokio::sync::oneshot;

use super::download::SnapshotDownload;
use super::error::{AdminAdvice, AdminError};
use super::manifest::BackupManifest;
use super::snapshot::CopyListener;
use super::spool::Spool;
use crate::log::Staging;
use crate::node::config::NodeConfig;
use crate::runtime::router::STACK_BYTES;
use crate::runtime::service::AnyService;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::backup";

/// The identity with which a program copies the state of its own node. It can read the files of
/// that node anyway.
const LOCAL_ADMIN: &str = "admin/app";

/// The file in a backup that contains the state, as a snapshot.
pub const STATE: &str = "state.snap";

/// The file in a backup that describes it. It is written last, so it marks a finished backup.
pub const MANIFEST: &str = "backup.json";

/// The claimed folder of a backup that is being written. Dropping it removes the unfinished files.
#[derive(Debug)]
pub struct NewBackup(Staging);

/// Writes the progress of a backup to the log.
struct LoggedProgress;

impl NewBackup {
    /// Checks that a backup would overwrite nothing, and keeps other backups out of the folder.
    pub fn claim(folder: &Path) -> Result<Self, AdminError> {
        // An interrupted run may have left this file, which the claim removes.
        check_is_empty(folder, &[STATE])?;
        let staging = claim_folder(folder, "backup")?;
        check_is_empty(folder, &[]).map(|()| NewBackup(staging))
    }

    /// The place for the snapshot while it arrives.
    pub fn spool(&self) -> io::Result<Spool> {
        Spool::create(&self.0.path().join(STATE))
    }

    /// Completes the backup, durably.
    pub fn publish(self, manifest: &BackupManifest, snapshot: &Spool) -> io::Result<()> {
        let mut file = Spool::create(&self.0.path().join(MANIFEST))?;
        file.rewound()?.write_all(&serde_json::to_vec_pretty(manifest)?)?;
        file.sync()?;
        snapshot.sync()?;
        keep_out_of_git(self.0.folder(), &[&format!("/{STATE}"), &format!("/{MANIFEST}")])?;
        self.0.publish(MANIFEST)
    }
}

impl CopyListener for LoggedProgress {
    fn message(&self, text: &str) {
        tracing::info!(target: LOG_TARGET, "{text}");
    }

    fn warning(&self, text: &str) {
        tracing::warn!(target: LOG_TARGET, "{text}");
    }

    fn begin_step(&self, step: String, _: Option<u64>) -> Box<dyn Fn(usize) + Send> {
        self.message(&step);
        Box::new(|_| ())
    }

    fn advice(&self) -> &'static AdminAdvice {
        &AdminAdvice::METHODS
    }
}

/// Keeps other runs of a command out of a folder, and removes what an interrupted one has left.
pub fn claim_folder(folder: &Path, command: &str) -> Result<Staging, AdminError> {
    let name = folder.display();
    Staging::claim(folder, command).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => {
            let text = format!("another {command} is writing to {name}: wait until it ends");
            AdminError::TryAgain(text)
        }
        _ => AdminError::Disk(format!("cannot write to {name}: {error}")),
    })
}

/// Fails if a folder has files, besides unfinished ones and those in `except`.
pub fn check_is_empty(folder: &Path, except: &[&str]) -> Result<(), AdminError> {
    let is_ignored = |name: &str| {
        // A new file system has the first of these, and release 0.2.0 may have left the second.
        name == "lost+found"
            || name.ends_with(".unfinished-backup")
            || name == GIT_IGNORE
            || name.starts_with(Staging::PREFIX)
            || except.contains(&name)
    };
    let is_empty = |mut entries: fs::ReadDir| {
        entries
            .all(|entry| entry.is_ok_and(|entry| is_ignored(&entry.file_name().to_string_lossy())))
    };
    if !folder.exists() || fs::read_dir(folder).is_ok_and(is_empty) {
        return Ok(());
    }
    Err(AdminError::Invalid(format!(
        "{} exists already: name a new or empty folder",
        folder.display()
    )))
}

/// Copies the state of the node in this process, and returns its last slot. The syncs and the
/// decoding would block the runtime of the caller, so they get a thread.
pub(crate) fn of_node(
    node: &NodeConfig,
    service: AnyService,
    local: &Client,
    folder: &Path,
) -> BoxFuture<'static, Result<Slot, AdminError>> {
    let download = SnapshotDownload {
        cluster: node.cluster.cluster,
        only: Some(node.node),
        without_quorum: false,
        timeout: local.timeout(),
        decode: Arc::new(move |state| (service.restore_verified)(state).map(drop)),
        listener: Arc::new(LoggedProgress),
    };
    let client = local.with_identity(LOCAL_ADMIN);
    let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
    let folder = folder.to_owned();
    Box::pin(async move {
        let cannot_run = |error| AdminError::TryAgain(format!("cannot start the backup: {error}"));
        let (mut report, result) = oneshot::channel();
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let written = runtime.map_err(cannot_run).and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        biased;
                        () = report.closed() => Err(AdminError::TryAgain("cancelled".to_owned())),
                        written = write(&download, &client, folder) => written,
                    }
                })
            });
            report.send(written).ok();
        };
        let thread = thread::Builder::new().name("backup".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(work).map_err(cannot_run)?;
        let panicked = "the service has panicked in the check of the copy, so there is no backup";
        result.await.unwrap_or_else(|_| Err(AdminError::Disk(panicked.to_owned())))
    })
}

async fn write(
    download: &SnapshotDownload,
    client: &Client,
    folder: PathBuf,
) -> Result<Slot, AdminError> {
    let backup = NewBackup::claim(&folder)?;
    let (manifest, snapshot) = download.run(client, &|| backup.spool()).await?;
    backup.publish(&manifest, &snapshot).map_err(|error| {
        AdminError::Disk(format!("cannot write the backup to {}: {error}", folder.display()))
    })?;
    Ok(Slot(manifest.slot))
}

//! The data directory of a node that has lost its data.

use std::fs;
use std::path::{Path, PathBuf};

use paxos_core::NodeId;
use paxos_core::internal::{ClusterId, Life};

use crate::actors::state::database::folder::{bytes_in, is_database};
use crate::config::start_error::StartError;
use crate::log::{
    DataIdentity, Directory, DirectoryLock, Disk, DiskError, DiskOperation, FileChecks,
    FormatError, IDENTITY, LOCK, OpenError, belongs_to_log, format_for_rejoin, is_spare,
    read_identity, replace_file,
};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::rejoin";

/// Damaged files move to a folder with this name and a number. It lies inside the data directory,
/// which can be a mount point.
const DAMAGED: &str = "damaged-";

/// The folder has this name until it is complete, so that a crash does not split the files.
const UNFINISHED: &str = "damaged-unfinished";

/// The maximum number of such folders. A disk that fails more often needs an operator.
const DAMAGED_MAX: u32 = 8;

/// A file of this name and size shows that the first files of a log would fit.
const PROBE: &str = ".probe.tmp";
const PROBE_BYTES: usize = 64 << 10;

/// This file has the last life that the node may have received for the files beside it. If the
/// answer was lost, they would otherwise look like those of a former life.
const REQUEST: &str = ".requested-life";
const NEXT_REQUEST: &str = ".requested-life.tmp";

/// A locked data directory that is empty or damaged.
pub(super) struct LostDirectory {
    path: PathBuf,
    lock: DirectoryLock,
    /// The files and folders of the node in it, the identity first.
    remains: Vec<String>,
    /// The life of these files, if their identity is readable.
    life: Option<Life>,
    /// The content of [`REQUEST`] when the directory was opened.
    requested: Option<Life>,
}

impl LostDirectory {
    /// Creates the directory if it is missing. Fails if an operator must look at it first.
    pub(super) fn open(path: PathBuf, cluster: ClusterId, me: NodeId) -> Result<Self, StartError> {
        if !path.exists() {
            Directory::create(&path).map_err(OpenError::Disk)?;
        }
        let lock = DirectoryLock::acquire(&path)?;
        let life = match read_identity(&mut Directory::new(&path), cluster, me) {
            Ok((_, state)) => match state.ancestry.forks.iter().find(|fork| fork.node == me) {
                Some(fork) => return Err(StartError::Rejoin(fork.to_string())),
                None => Some(state.ancestry.runs.life()),
            },
            Err(OpenError::NoIdentity { .. }) => refuse_foreign_files(&path).map(|()| None)?,
            Err(OpenError::MissingData { .. } | OpenError::DamagedIdentity { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let remains = remains(&path).map_err(OpenError::Disk)?;
        let requested = fs::read(path.join(REQUEST)).ok();
        let requested = requested.and_then(|text| serde_json::from_slice(&text).ok());
        Ok(LostDirectory { path, lock, remains, life, requested })
    }

    /// Whether it has the files of a life before this one, and has not asked for this one itself.
    pub(super) fn precedes(&self, life: Life) -> bool {
        self.life.is_some_and(|own| own < life) && self.requested < Some(life)
    }

    /// Notes durably that the node is about to ask for this life.
    pub(super) fn note_request(&self, life: Option<Life>) -> Result<(), StartError> {
        let mut directory = Directory::new(&self.path);
        let noted = match life {
            Some(life) if self.life.is_some() => {
                let text = serde_json::to_vec(&life).expect("a life is a number");
                replace_file(&mut directory, NEXT_REQUEST, REQUEST, &text)
            }
            _ if self.path.join(REQUEST).exists() => directory.remove(REQUEST),
            _ => Ok(()),
        };
        Ok(noted.map_err(OpenError::Disk)?)
    }

    /// The leader has refused the request, so another process may receive that life.
    pub(super) fn withdraw_request(&self) -> Result<(), StartError> {
        self.note_request(self.requested)
    }

    /// Whether files have come or gone, for example because a volume was mounted late.
    pub(super) fn has_changed_since(&self, loss: &StartError) -> bool {
        let lacked_identity = matches!(
            loss,
            StartError::Open(OpenError::MissingData { .. } | OpenError::NoIdentity { .. })
        );
        (lacked_identity && self.life.is_some())
            || self.lock.files.find_change(&mut FileChecks::default()).is_some()
            || !remains(&self.path).is_ok_and(|found| found == self.remains)
    }

    /// Deletes the spare files, which are no part of the log and can fill half of the disk.
    pub(super) fn remove_spares(&mut self) -> Result<(), StartError> {
        for name in self.remains.iter().filter(|name| is_spare(name)) {
            Directory::new(&self.path).remove(name).map_err(OpenError::Disk)?;
        }
        self.remains.retain(|name| !is_spare(name));
        Ok(())
    }

    pub(super) fn free_bytes(&self) -> u64 {
        Directory::new(&self.path).free_bytes().unwrap_or(u64::MAX)
    }

    /// Why a new copy of the snapshots and the database would not fit beside the damaged one.
    pub(super) fn lack_of_space(&self, free: u64) -> Option<String> {
        let folders =
            self.remains.iter().map(|path| self.path.join(path)).filter(|path| path.is_dir());
        let needed: u64 = folders.map(|folder| bytes_in(&folder)).sum();
        (free < needed).then(|| {
            format!(
                "it needs {} MB of free space beside its damaged data: make room, or empty {}",
                needed.div_ceil(1_000_000),
                self.path.display()
            )
        })
    }

    /// On a full disk, each start would otherwise change the membership for a life that never runs.
    pub(super) fn check_space(&self) -> Result<(), StartError> {
        let path = self.path.join(PROBE);
        let written = fs::write(&path, vec![1; PROBE_BYTES]).and(fs::remove_file(&path));
        let failed = |source| DiskError::new(DiskOperation::Write, &path, source);
        Ok(written.map_err(failed).map_err(OpenError::Disk)?)
    }

    /// The new folder for the files of the node; `None` if there are none.
    pub(super) fn folder_for_remains(&self) -> Result<Option<PathBuf>, StartError> {
        let unfinished = self.path.join(UNFINISHED);
        if self.remains.is_empty() && !unfinished.exists() {
            return Ok(None);
        }
        if self.remains.iter().any(|name| unfinished.join(name).exists()) {
            let path = unfinished.display();
            return Err(StartError::Rejoin(format!("{path} has other damaged data: move it away")));
        }
        let mut folders =
            (1..=DAMAGED_MAX).map(|number| self.path.join(format!("{DAMAGED}{number}")));
        let Some(folder) = folders.find(|folder| !folder.exists()) else {
            return Err(StartError::Rejoin(format!(
                "{} has {DAMAGED_MAX} folders with damaged data: check the disk, and delete them",
                self.path.display()
            )));
        };
        Ok(Some(folder))
    }

    /// Completes a move that has failed after the grant of a life. If it cannot succeed, each start
    /// would otherwise waste a further life.
    pub(super) fn finish_move(&mut self) -> Result<(), StartError> {
        if self.path.join(UNFINISHED).exists() {
            self.move_aside(self.folder_for_remains()?)?;
            self.remains.clear();
        }
        Ok(())
    }

    /// Moves the files of the node `aside`, creates the log of a new life, and unlocks the
    /// directory.
    pub(super) fn begin_life(
        self,
        aside: Option<PathBuf>,
        identity: &DataIdentity,
        life: Life,
    ) -> Result<(), StartError> {
        self.move_aside(aside)?;
        self.note_request(None)?;
        match format_for_rejoin(&mut Directory::new(&self.path), identity, life) {
            Err(FormatError::Disk(error)) => Err(OpenError::Log(error.into()).into()),
            other => other.map_err(|error| StartError::Rejoin(error.to_string())),
        }
    }

    fn move_aside(&self, aside: Option<PathBuf>) -> Result<(), StartError> {
        if let Some(folder) = aside {
            self.move_to(&folder).map_err(|error| OpenError::Log(error.into()))?;
            tracing::warn!(target: LOG_TARGET, "the damaged data is now in {}", folder.display());
        }
        Ok(())
    }

    /// Invariant: the identity moves first, so no node starts on the rest after a crash.
    fn move_to(&self, folder: &Path) -> Result<(), DiskError> {
        let unfinished = self.path.join(UNFINISHED);
        let mut aside = if unfinished.exists() {
            Directory::new(&unfinished)
        } else {
            Directory::create(&unfinished)?
        };
        for name in &self.remains {
            let from = self.path.join(name);
            fs::rename(&from, unfinished.join(name))
                .map_err(|source| DiskError::new(DiskOperation::Rename, &from, source))?;
            if name == IDENTITY || Some(name) == self.remains.last() {
                aside.sync_dir()?;
                Directory::new(&self.path).sync_dir()?;
            }
        }
        fs::rename(&unfinished, folder)
            .map_err(|source| DiskError::new(DiskOperation::Rename, &unfinished, source))?;
        Directory::new(&self.path).sync_dir()
    }
}

/// The files in this directory have opened. A life that they once asked for may go to other ones.
pub(super) fn forget_request(path: &Path) {
    // Usually there is no such file.
    fs::remove_file(path.join(REQUEST)).ok();
}

/// Whether a directory without a readable identity has files that a node has left. Fails if it has
/// other files.
pub(super) fn has_remains(path: &Path) -> Result<bool, StartError> {
    let names = match Directory::new(path).list() {
        Err(error) if error.is_not_found() => return Ok(false),
        listed => listed.map_err(OpenError::Disk)?,
    };
    refuse_foreign_files(path)?;
    Ok(names.iter().any(|name| belongs_to_node(name) || name.starts_with(DAMAGED)))
}

fn belongs_to_node(name: &str) -> bool {
    belongs_to_log(name) || is_database(name)
}

fn remains(path: &Path) -> Result<Vec<String>, DiskError> {
    let mut names = Directory::new(path).list()?;
    names.retain(|name| belongs_to_node(name));
    names.sort_by_key(|name| name != IDENTITY);
    Ok(names)
}

/// Other files without an identity suggest a wrong path. A new volume can have hidden ones.
fn refuse_foreign_files(path: &Path) -> Result<(), StartError> {
    let is_expected = |name: &str| {
        belongs_to_node(name)
            || [LOCK, "lost+found"].contains(&name)
            || name.starts_with(DAMAGED)
            || name.starts_with('.')
    };
    let names = Directory::new(path).list().map_err(OpenError::Disk)?;
    let Some(name) = names.iter().find(|name| !is_expected(name)) else { return Ok(()) };
    Err(StartError::Rejoin(format!(
        "{} is no data directory, because it contains {name:?}: check the path",
        path.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_state_needs_space_for_a_second_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        Directory::create(&path).unwrap();
        let lock = DirectoryLock::acquire(&path).unwrap();
        fs::create_dir(path.join("database")).unwrap();
        fs::write(path.join("database/file"), [1; 8192]).unwrap();
        let lost = LostDirectory {
            remains: remains(&path).unwrap(),
            path,
            lock,
            life: None,
            requested: None,
        };
        assert!(lost.lack_of_space(1).unwrap().contains("needs 1 MB"));
        assert_eq!(lost.lack_of_space(8192), None);
    }

    #[test]
    fn a_move_that_cannot_finish_fails_before_the_next_request() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        fs::create_dir_all(path.join(UNFINISHED)).unwrap();
        let lock = DirectoryLock::acquire(&path).unwrap();
        let remains = vec!["database".to_owned()];
        let mut lost = LostDirectory { remains, path, lock, life: None, requested: None };
        assert!(lost.finish_move().is_err());

        fs::create_dir(lost.path.join("database")).unwrap();
        lost.finish_move().unwrap();
        assert!(lost.path.join("damaged-1/database").exists());
        assert_eq!(lost.folder_for_remains().unwrap(), None);
    }
}

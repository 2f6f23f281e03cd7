//! Fills a folder so that the work can be interrupted, repeated and started twice.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use paxos_net::internal::{GIT_IGNORE, keep_out_of_git};
use tempfile::TempDir;

/// A private subfolder for unfinished files, which one process has at a time. Dropping it removes
/// all that is not published. After a crash, the next claim does that.
#[derive(Debug)]
pub struct Staging {
    folder: PathBuf,
    path: PathBuf,
    /// During [`Staging::publish`], this file lists the paths that move.
    lock: File,
    /// The folders that the claim has created, innermost first.
    created: Vec<PathBuf>,
}

impl Staging {
    /// The names of the subfolder and of its lock file begin with this.
    pub const PREFIX: &str = ".unfinished-";

    /// Claims the subfolder for a purpose, which is one word. Creates `folder` if necessary.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] if another process has the claim, and those of the file system.
    pub fn claim(folder: &Path, purpose: &str) -> io::Result<Self> {
        let folder = std::path::absolute(folder)?;
        let missing = folder.ancestors().take_while(|ancestor| !ancestor.exists());
        let created: Vec<_> = missing.map(Path::to_owned).collect();
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        created.iter().filter_map(|path| path.parent()).try_for_each(sync)?;
        let path = folder.join(format!("{}{purpose}", Self::PREFIX));
        let lock_path = path.with_extension("lock");
        let lock = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&lock_path)?;
        lock.try_lock()?;
        // The previous holder may have removed the file after this process opened it.
        if fs::metadata(&lock_path).ok().map(|metadata| metadata.ino())
            != Some(lock.metadata()?.ino())
        {
            return Err(ErrorKind::WouldBlock.into());
        }
        let staging = Staging { folder, path, lock, created };
        staging.clear()?;
        DirBuilder::new().mode(0o700).create(&staging.path)?;
        // A crash leaves the subfolder. On a full disk, the work itself reports the error.
        keep_out_of_git(&staging.path, &["*"]).ok();
        Ok(staging)
    }

    /// The subfolder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The folder that gets the files.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// A file in the folder that has the name of an unfinished one.
    pub(crate) fn conflict(&self) -> io::Result<Option<PathBuf>> {
        let mut targets = self.moves(Path::new(""))?.into_iter().map(|name| self.folder.join(name));
        Ok(targets.find(|target| target.symlink_metadata().is_ok()))
    }

    /// Moves all files into the folder, durably. They must be synced. The file `last` marks the
    /// result as complete: until it has moved, the next claim removes the others again.
    ///
    /// # Errors
    /// Those of the file system, or if one of the files exists. Nothing is replaced.
    pub fn publish(&self, last: &str) -> io::Result<()> {
        if let Some(path) = self.conflict()? {
            let text = format!("{} exists already", path.display());
            return Err(io::Error::new(ErrorKind::AlreadyExists, text));
        }
        self.record_moves(last)?.iter().try_for_each(|name| self.move_out(name))?;
        self.lock.set_len(0)
    }

    fn record_moves(&self, last: &str) -> io::Result<Vec<PathBuf>> {
        let mut moves = self.moves(Path::new(""))?;
        moves.sort_by_key(|name| name == Path::new(last));
        sync(&self.path)?;
        self.lock.write_all_at(&serde_json::to_vec(&moves)?, 0)?;
        self.lock.sync_all().map(|()| moves)
    }

    /// A folder moves as a whole, unless its target exists.
    fn moves(&self, below: &Path) -> io::Result<Vec<PathBuf>> {
        let mut moves = Vec::new();
        for entry in fs::read_dir(self.path.join(below))? {
            let name = below.join(entry?.file_name());
            if name == Path::new(GIT_IGNORE) {
                continue;
            }
            if self.path.join(&name).is_dir() && self.folder.join(&name).is_dir() {
                moves.extend(self.moves(&name)?);
            } else {
                moves.push(name);
            }
        }
        Ok(moves)
    }

    fn move_out(&self, name: &Path) -> io::Result<()> {
        let from = self.path.join(name);
        let to = self.folder.join(name);
        match fs::rename(&from, &to) {
            // An existing subfolder may be a mount.
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                fs::copy(&from, &to)?;
                sync(&to)?;
                remove(&from)?;
            }
            renamed => renamed?,
        }
        to.parent().map_or(Ok(()), sync)
    }

    fn clear(&self) -> io::Result<()> {
        let recorded = fs::read(self.path.with_extension("lock"))?;
        let moves: Vec<PathBuf> = serde_json::from_slice(&recorded).unwrap_or_default();
        let has_moved = |name: &&PathBuf| matches!(self.path.join(name).try_exists(), Ok(false));
        let is_inside =
            |name: &&PathBuf| name.is_relative() && name.iter().all(|part| part != "..");
        if moves.last().is_some_and(|last| self.path.join(last).exists()) {
            for name in moves.iter().filter(is_inside).filter(has_moved) {
                remove(&self.folder.join(name))?;
            }
        }
        self.lock.set_len(0)?;
        remove(&self.path)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if self.clear().is_ok() {
            fs::remove_file(self.path.with_extension("lock")).ok();
        }
        // A child process shares the lock until it runs its program, so closing is not enough.
        self.lock.unlock().ok();
        // This fails at the first folder that has a file.
        self.created.iter().try_for_each(fs::remove_dir).ok();
    }
}

/// A temporary folder in `parent` that other users cannot enter. By default they could, and would
/// read the copies of a state in it.
///
/// # Errors
/// Those of the file system.
pub fn private_folder(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    let mode = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(prefix).permissions(mode).tempdir_in(parent)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 3] = ["new/a", "shared/b", "last"];

    fn filled(folder: &Path) -> Staging {
        let staging = Staging::claim(folder, "test").unwrap();
        for path in FILES.map(|name| staging.path().join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "new").unwrap();
        }
        staging
    }

    #[test]
    fn a_crash_after_any_move_leaves_all_files_or_none() {
        for moved in 0..=FILES.len() {
            let folder = tempfile::tempdir().unwrap();
            let folder = folder.path();
            fs::create_dir(folder.join("shared")).unwrap();
            fs::write(folder.join("shared/foreign"), "").unwrap();
            let crashed = filled(folder);
            for name in &crashed.record_moves("last").unwrap()[..moved] {
                crashed.move_out(name).unwrap();
            }
            crashed.lock.unlock().unwrap();
            std::mem::forget(crashed);

            let repeated = filled(folder);
            let is_complete = moved == FILES.len();
            assert_eq!(FILES.map(|name| folder.join(name).exists()), [is_complete; 3]);
            assert_eq!(repeated.publish("last").is_err(), is_complete);
            drop(repeated);
            assert!(FILES.iter().chain(&["shared/foreign"]).all(|name| folder.join(name).exists()));
            assert_eq!(fs::read_dir(folder).unwrap().count(), 3);
        }
    }

    #[test]
    fn a_copy_of_the_lock_file_does_not_keep_a_dropped_claim() {
        let folder = tempfile::tempdir().unwrap();
        let staging = filled(folder.path());
        let _copy = staging.lock.try_clone().unwrap();
        let next = File::open(staging.path.with_extension("lock")).unwrap();
        assert!(next.try_lock().is_err());
        drop(staging);
        next.try_lock().unwrap();
    }

    #[test]
    fn a_second_claim_changes_nothing_and_a_dropped_one_leaves_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("a/b");
        let first = filled(&folder);
        assert_eq!(Staging::claim(&folder, "test").unwrap_err().kind(), ErrorKind::WouldBlock);
        assert!(first.path().join("last").exists());
        drop(first);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}

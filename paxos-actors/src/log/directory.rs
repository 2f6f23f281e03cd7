//! A directory of the file system as a [`Disk`].

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use twox_hash::XxHash3_64;

use super::disk::{Disk, DiskError, DiskOperation, Preparation, is_no_space};
use super::drop_files::LEDGER;
use super::own_files::{IDENTITY, OwnFiles};
use super::segment::{self, SEGMENT_BYTES_MAX};
use super::{parallel, snapshot_file, system};

/// The maximum number of open files: the current segment, the previous one, the prepared one, and
/// one more.
const OPEN_MAX: usize = 4;

/// Threads share the reading of a whole file in chunks of this many bytes.
const READ_CHUNK: usize = 512 << 10;

/// Files are filled with zeros, and synced, in chunks of this many bytes.
const ZERO_CHUNK: usize = 4 << 20;

/// The size of a chunk while the log does not wait for the file.
const SMALL_CHUNK: usize = 512 << 10;

/// After each small chunk, the preparation pauses for this many times as long as the chunk took.
/// Otherwise, the syncs of the log would have to wait for it.
const PAUSE_FACTOR: u32 = 4;

/// If the writes to a segment have this many bytes on average, the file system marks the next one
/// as zeros. Writing them would halve the throughput. Smaller writes gain more from written zeros,
/// because their syncs then change no metadata.
const LARGE_WRITE: u64 = 128 << 10;

/// After each part, an export pauses for this many times as long as its sync took. The factor is
/// low, because a peer may be waiting for the export.
const EXPORT_PAUSE_FACTOR: u32 = 2;

/// The longest such pause.
const EXPORT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A directory of the file system. Only its owner can read its files.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    /// Open files, the most recently used last.
    open: VecDeque<(String, File)>,
    preparing: Option<(String, Preparing)>,
    /// The size of the file that is being prepared, and the bytes written to others meanwhile.
    prepared_size: u64,
    written: u64,
    /// The number of those writes.
    writes: u64,
    /// `None` unless a node runs in the directory.
    own: Option<OwnFiles>,
    /// The names that it keeps in `own`. Each file has one writer.
    is_needed: fn(&str) -> bool,
}

/// A running file preparation, or its result.
#[derive(Debug)]
enum Preparing {
    /// The preparation pauses only while the sender exists.
    Running(JoinHandle<io::Result<File>>, Option<Sender<()>>),
    Ended(io::Result<File>),
}

impl Preparing {
    fn join(self) -> io::Result<File> {
        match self {
            Preparing::Running(thread, pauses) => {
                drop(pauses);
                let panicked = |_| Err(io::Error::other("the preparing thread panicked"));
                thread.join().unwrap_or_else(panicked)
            }
            Preparing::Ended(made) => made,
        }
    }
}

impl Directory {
    /// The directory at `path`. It need not exist; [`Disk::list`] returns an error if it does not.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Directory {
            path: path.into(),
            open: VecDeque::new(),
            preparing: None,
            prepared_size: 0,
            written: 0,
            writes: 0,
            own: None,
            is_needed: is_log_or_snapshot,
        }
    }

    /// The directory of a running node. It keeps the files that a start needs in `own`.
    pub(crate) fn of_node(path: impl Into<PathBuf>, own: OwnFiles) -> Self {
        let mut directory = Directory::new(path);
        directory.own = Some(own);
        directory
    }

    /// Creates the directory and its missing parents.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn create(path: impl Into<PathBuf>) -> Result<Self, DiskError> {
        let path = path.into();
        Self::make(&path)?;
        Ok(Directory::new(path))
    }

    fn make(path: &Path) -> Result<(), DiskError> {
        let failed = |source| DiskError::new(DiskOperation::Directory, path, source);
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        match path.canonicalize().map_err(failed)?.parent() {
            Some(parent) => sync_directory(parent),
            None => Ok(()),
        }
    }

    fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn file(&mut self, name: &str, operation: DiskOperation) -> Result<&File, DiskError> {
        let at = match self.open.iter().position(|(open, _)| open == name) {
            Some(at) => at,
            None => {
                let path = self.join(name);
                let file = open(OpenOptions::new().write(true), &path);
                let file = file.map_err(|source| DiskError::new(operation, path, source))?;
                self.keep_open(name, file);
                self.open.len() - 1
            }
        };
        Ok(&self.open[at].1)
    }

    fn keep_open(&mut self, name: &str, file: File) {
        self.close(name);
        if self.open.len() == OPEN_MAX {
            self.open.pop_front();
        }
        self.open.push_back((name.to_owned(), file));
    }

    fn close(&mut self, name: &str) {
        self.open.retain(|(open, _)| open != name);
    }

    fn add_if_needed(&self, name: &str) -> Result<(), DiskError> {
        if !(self.is_needed)(name) {
            return Ok(());
        }
        let Some(own) = &self.own else { return Ok(()) };
        let path = self.join(name);
        own.add_with_size(&path).map_err(|source| DiskError::new(DiskOperation::Read, path, source))
    }

    fn forget(&self, name: &str) {
        if let Some(own) = &self.own {
            own.forget(&self.join(name));
        }
    }

    fn finish_preparing(&mut self) -> Option<(String, Result<File, DiskError>)> {
        let (name, making) = self.preparing.take()?;
        let path = self.join(&name);
        Some((
            name,
            making.join().map_err(|source| DiskError::new(DiskOperation::Prepare, path, source)),
        ))
    }
}

impl Disk for Directory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        let failed = |source| DiskError::new(DiskOperation::Directory, &self.path, source);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            names.push(entry.map_err(failed)?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        names.iter().try_for_each(|name| self.add_if_needed(name))?;
        Ok(names)
    }

    fn prepare(&mut self, name: &str, size: u64) {
        self.finish_preparing();
        self.close(name);
        let path = self.join(name);
        let builder = thread::Builder::new().name("log-prepare".to_owned());
        let (sender, pauses) = channel();
        // The first file is needed soon, and nothing else uses the disk yet.
        let sender = (self.written > 0).then_some(sender);
        let has_large_writes = self.written > self.writes * LARGE_WRITE;
        self.prepared_size = size;
        self.written = 0;
        self.writes = 0;
        let thread = builder.spawn(move || {
            create_zeros(&path, size, has_large_writes, &pauses).inspect_err(|error| {
                if is_no_space(error) {
                    // An incomplete file is useless, and snapshots may need the space.
                    fs::remove_file(&path).ok();
                }
            })
        });
        let making = match thread {
            Ok(thread) => Preparing::Running(thread, sender),
            Err(error) => Preparing::Ended(Err(error)),
        };
        self.preparing = Some((name.to_owned(), making));
    }

    fn preparation(&mut self) -> Preparation {
        let Some((name, making)) = self.preparing.take() else { return Preparation::Nothing };
        let making = match making {
            Preparing::Running(thread, pauses) if !thread.is_finished() => {
                self.preparing = Some((name, Preparing::Running(thread, pauses)));
                return Preparation::Running;
            }
            ended => ended.join(),
        };
        let full = making.as_ref().is_err_and(is_no_space);
        self.preparing = Some((name, Preparing::Ended(making)));
        if full { Preparation::NoSpace } else { Preparation::Ended }
    }

    fn create(&mut self, name: &str, size: u64) -> Result<(), DiskError> {
        let path = self.join(name);
        let make = || -> io::Result<File> {
            let mut options = OpenOptions::new();
            let file = open(options.write(true).create(true).truncate(true).mode(0o600), &path)?;
            file.set_len(size)?;
            Ok(file)
        };
        let made = match make() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Directory::make(&self.path)?;
                make()
            }
            made => made,
        };
        let made = made.map_err(|source| DiskError::new(DiskOperation::Prepare, &path, source));
        self.keep_open(name, made?);
        Ok(())
    }

    fn ready(&mut self, name: &str) -> Result<(), DiskError> {
        match self.finish_preparing() {
            Some((prepared, made)) if prepared == name => {
                self.keep_open(name, made?);
                Ok(())
            }
            _ => self.file(name, DiskOperation::Prepare).map(|_| ()),
        }
    }

    fn read(&mut self, name: &str) -> Result<Vec<u8>, DiskError> {
        let mut bytes = Vec::new();
        self.read_into(name, &mut bytes)?;
        Ok(bytes)
    }

    fn read_into(&mut self, name: &str, bytes: &mut Vec<u8>) -> Result<(), DiskError> {
        let path = self.join(name);
        let mut read = || {
            let file = open(OpenOptions::new().read(true), &path)?;
            let size = file.metadata()?.len();
            if segment::number(name).is_some() && size > 2 * SEGMENT_BYTES_MAX {
                return Err(io::Error::other("it is larger than any segment, so it is damaged"));
            }
            if bytes.len() != size as usize {
                *bytes = read_buffer(size as usize);
            }
            let chunks = bytes.chunks_mut(READ_CHUNK).zip((0..size).step_by(READ_CHUNK));
            parallel::map(size as usize, chunks, |(chunk, at)| file.read_exact_at(chunk, at))
                .into_iter()
                .collect::<io::Result<()>>()
        };
        read().map_err(|source| DiskError::new(DiskOperation::Read, &path, source))
    }

    fn read_at(&mut self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        let path = self.join(name);
        let read = || {
            let mut file = open(OpenOptions::new().read(true), &path)?;
            file.seek(SeekFrom::Start(offset))?;
            // The caller may have read the length from a damaged file.
            let mut bytes = Vec::with_capacity(length.min(file.metadata()?.len() as usize));
            file.take(length as u64).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        read().map_err(|source| DiskError::new(DiskOperation::Read, &path, source))
    }

    fn write_at(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.written += bytes.len() as u64;
        self.writes += 1;
        if let Some((_, Preparing::Running(_, pauses))) = &mut self.preparing
            && self.written > self.prepared_size / 2
        {
            // The next segment must be ready when the present one is full.
            *pauses = None;
        }
        let written = self.file(name, DiskOperation::Write)?.write_all_at(bytes, offset);
        written.map_err(|source| DiskError::new(DiskOperation::Write, self.join(name), source))?;
        if let Some(own) = &self.own
            && segment::number(name).is_some()
        {
            own.note_frame(&self.join(name), offset, bytes);
        }
        Ok(())
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        let _pending = self.own.as_ref().map(|own| own.syncs.begin());
        let synced = self.file(name, DiskOperation::Sync)?.sync_data();
        synced.map_err(|source| DiskError::new(DiskOperation::Sync, self.join(name), source))
    }

    fn sync_part(&mut self, name: &str) -> Result<(), DiskError> {
        let begun = Instant::now();
        self.sync(name)?;
        let pause = (begun.elapsed() * EXPORT_PAUSE_FACTOR).min(EXPORT_PAUSE_MAX);
        // An export is as large as the database, and would take its place in the cache.
        system::evict_from_cache(self.file(name, DiskOperation::Sync)?);
        thread::sleep(pause);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.forget(from);
        self.forget(to);
        fs::rename(self.join(from), self.join(to))
            .map_err(|source| DiskError::new(DiskOperation::Rename, self.join(from), source))?;
        self.close(to);
        if let Some((name, _)) = self.open.iter_mut().find(|(open, _)| open == from) {
            to.clone_into(name);
        }
        self.add_if_needed(to)
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.close(name);
        self.forget(name);
        let path = self.join(name);
        fs::remove_file(&path).map_err(|source| DiskError::new(DiskOperation::Remove, path, source))
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        let _pending = self.own.as_ref().map(|own| own.syncs.begin());
        sync_directory(&self.path)
    }

    fn for_reading(&self) -> Option<Box<dyn Disk + Send>> {
        Some(Box::new(Directory::new(&self.path)))
    }

    fn for_replica(&self) -> Option<Box<dyn Disk + Send>> {
        let mut directory = Directory::new(&self.path);
        directory.own = self.own.clone();
        directory.is_needed = |name| name == LEDGER;
        // Most nodes have no such file.
        directory.add_if_needed(LEDGER).ok();
        Some(Box::new(directory))
    }

    /// A copy of the directory can lack writes too, and has another inode.
    fn cache_id(&self) -> Option<u64> {
        let inode = fs::metadata(&self.path).ok()?.ino();
        let boot = system::boot_id().filter(|id| !id.is_empty())?;
        Some(XxHash3_64::oneshot_with_seed(inode, &boot))
    }

    fn free_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.path).ok()?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

impl Drop for Directory {
    /// Waits for the preparation thread, so that it cannot overwrite files after the directory has
    /// been opened again.
    fn drop(&mut self) {
        self.finish_preparing();
    }
}

fn is_log_or_snapshot(name: &str) -> bool {
    name == IDENTITY || segment::number(name).is_some() || snapshot_file::end_of(name).is_some()
}

/// Creates a file of zeros. With `may_mark`, they are not written if the file system can mark them.
fn create_zeros(path: &Path, size: u64, may_mark: bool, pauses: &Receiver<()>) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = open(options.write(true).create(true).truncate(false).mode(0o600), path)?;
    // An existing file keeps its disk blocks. Surplus blocks are released.
    if file.metadata()?.len() > size {
        file.set_len(size)?;
    }
    if !(may_mark && system::mark_as_zeros(&file, size)) {
        write_zeros(&file, size, pauses)?;
    }
    file.sync_all()?;
    Ok(file)
}

/// Pauses between small chunks until the sender of `pauses` is dropped.
fn write_zeros(mut file: &File, size: u64, pauses: &Receiver<()>) -> io::Result<()> {
    let chunk = vec![0; ZERO_CHUNK.min(size as usize)];
    let mut left = size;
    let mut has_time = true;
    while left > 0 {
        let begun = Instant::now();
        let max = if has_time { SMALL_CHUNK } else { ZERO_CHUNK };
        let length = left.min(max as u64);
        file.write_all(&chunk[..length as usize])?;
        left -= length;
        // Sync in steps. One large sync at the end would delay the syncs of the log.
        file.sync_data()?;
        if has_time {
            let pause = pauses.recv_timeout(begun.elapsed() * PAUSE_FACTOR);
            has_time = pause != Err(RecvTimeoutError::Disconnected);
        }
    }
    Ok(())
}

/// Opens a regular file. A symbolic link could lead to a file of another program, and a named pipe
/// would block.
pub(super) fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = options.custom_flags(flags.bits() as i32).open(path).map_err(|error| {
        let is_link = fs::symlink_metadata(path).is_ok_and(|found| !found.is_file());
        if is_link { io::Error::other(NOT_REGULAR) } else { error }
    })?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other(NOT_REGULAR)) }
}

/// The error for a symbolic link, a named pipe or another special file.
const NOT_REGULAR: &str = "it is not a regular file: data directories contain no links";

fn sync_directory(path: &Path) -> Result<(), DiskError> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(|source| DiskError::new(DiskOperation::SyncDirectory, path, source))
}

/// Zeros for a large file, which return to the system when they are freed. glibc would keep up to
/// 32 MiB for each thread that has read a segment, so each restart within a process would add to
/// its memory. The surplus is never touched.
fn read_buffer(size: usize) -> Vec<u8> {
    const LARGE: usize = 8 << 20;
    const NEVER_KEPT: usize = 32 << 20;
    let mut bytes = vec![0; if size < LARGE { size } else { size.max(NEVER_KEPT) }];
    bytes.truncate(size);
    bytes
}

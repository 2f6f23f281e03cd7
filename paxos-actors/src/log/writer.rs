//! The log of a running node: appends, syncs and removes trimmed segments.
//!
//! A spare file never keeps its old content: after a power cut, sectors with old commands would mix
//! with new ones, and could pass a CRC.
//!
//! Before a starting node sends any message, the log writes the frames that no mark covers again,
//! and zeroes the rest of the last segment. It syncs the file and the directory, and then appends
//! and syncs a `Head` of the new incarnation.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use paxos_core::internal::{ClusterId, Fork, Record, Recovered, RunAncestry};
use paxos_core::{FrameworkVersion, NodeId};
use serde::{Deserialize, Serialize};

use super::checksum::{Checksum, ChecksumSecret, FrameKey};
use super::chosen_reader::ChosenReader;
use super::disk::{Disk, DiskError, DiskOperation, Preparation};
use super::error::{LogError, OpenError};
use super::evicted::EvictedLog;
use super::frame::{self, BODY_MAX, HEADER, Header};
use super::identity::{self, DataIdentity, DirectoryState, StoredAncestry};
use super::recovery::{self, Found};
use super::retained::RetainedLog;
use super::segment::{self, Extent, FRAMES_FROM, NEXT};
use super::slot_index::SlotIndex;

/// Segment sizes are multiples of this many bytes.
const SEGMENT_GRAIN: u64 = 4096;

/// The maximum number of files removed per append. Removing a file takes time, and every sync waits
/// for it.
const REMOVALS_MAX: usize = 1;

/// The same for a start and an idle log, while there are retained segments. Thousands of those can
/// expire at once.
const RETAINED_REMOVALS_MAX: usize = 8;

/// This fraction of a segment is kept for records without values. A node with a full disk
/// can still start, promise and trim its log.
const RESERVE_ONE_IN: u64 = 16;

/// Options of the log: the section `[log]` of a cluster file. They may differ between nodes and
/// between starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogOptions {
    /// The size of a segment in bytes, 16 MiB by default, rounded up to whole pages of 4 KiB. A
    /// group that needs more space gets a larger segment.
    pub segment_bytes: u64,
    /// The maximum number of trimmed segments that are kept as files for reuse, 2 by default.
    /// Surplus files are removed. As long as the log is trimmed about as fast as it grows, these
    /// files and the one prepared ahead are enough, and the log needs no new disk space.
    #[serde(skip)]
    pub spare_segments: u32,
}

impl Default for LogOptions {
    fn default() -> Self {
        LogOptions { segment_bytes: 16 << 20, spare_segments: 2 }
    }
}

/// How much disk space the log has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// The next segment is ready or being prepared.
    #[default]
    Enough,
    /// The disk is full. The node should propose no new values; values already proposed by this
    /// node or others still fit. Nodes fill their segments at different times, so this state begins
    /// early.
    Short,
    /// The disk is full, and more than three quarters of the segment are used. The rest is reserved
    /// for records without values.
    Full,
}

/// The durable log of one node.
///
/// Invariant: when [`Log::append`] has returned `Ok` and at least one of the records needs a sync,
/// every later [`Log::open`] reads back these records and all earlier ones. After an error nothing
/// more is written. The exception is [`LogError::NoSpace`]: nothing was written, and the caller can
/// retry.
#[derive(Debug)]
pub struct Log {
    disk: Box<dyn Disk + Send>,
    options: LogOptions,
    identity: DataIdentity,
    directory: DirectoryState,
    checksum: Checksum,
    /// The state that a head contains. It excludes accepted values and chosen slots.
    state: Recovered,
    /// The first segment of the log.
    first: u32,
    segment: u32,
    name: String,
    /// The offset of the next frame, and the size of the segment.
    end: u64,
    capacity: u64,
    /// The last group written, and the last one synced.
    group: u64,
    synced: u64,
    /// Whether no synced mark covers the last synced group.
    unmarked: bool,
    /// The highest slot and the size of each segment.
    extents: BTreeMap<u32, Extent>,
    /// The file that becomes the next segment, and the spare files for later ones.
    next: String,
    spares: Vec<String>,
    /// The next segment could not be prepared because the disk is full.
    full: bool,
    /// Segments that no longer belong to the log and still have a file.
    released_files: VecDeque<u32>,
    retained: RetainedLog,
    /// See [`open_log`].
    memory_bytes: Option<usize>,
    buffer: Vec<u8>,
    failure: Option<String>,
}

impl Log {
    /// Reads the log of `node`, increments its incarnation and makes everything read durable. The
    /// returned `Recovered` has the incarnation of the new run.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        disk: Box<dyn Disk + Send>,
        cluster: ClusterId,
        node: NodeId,
        options: LogOptions,
    ) -> Result<(Log, Recovered, DataIdentity), OpenError> {
        open_log(disk, cluster, node, options, None)
    }

    /// Appends the records of one group as one frame. After a crash either all of them exist or
    /// none. If any record needs a sync, they are synced before this returns. Without records
    /// nothing is written.
    ///
    /// # Errors
    /// See [`LogError`].
    pub fn append(&mut self, records: &[Record]) -> Result<(), LogError> {
        self.append_group(records, false)
    }

    /// Like [`Log::append`]. With `must_sync`, it also syncs records that do not need it.
    pub(crate) fn append_group(
        &mut self,
        records: &[Record],
        must_sync: bool,
    ) -> Result<(), LogError> {
        self.stop_on_error(|log| {
            if records.is_empty() {
                return Ok(());
            }
            let rolled = log.write(None, records)?;
            if must_sync || rolled.is_some() || records.iter().any(Record::needs_sync) {
                log.sync()?;
                log.unmarked = true;
            }
            log.finish_roll(rolled)
        })
    }

    /// Durably marks the last synced group as synced, so that its loss can be detected, and removes
    /// the files of released segments. Call it when there is nothing else to write. Returns whether
    /// there was a group to mark.
    ///
    /// # Errors
    /// See [`LogError`].
    pub fn idle(&mut self) -> Result<bool, LogError> {
        self.idle_with(self.idle_removals_max())
    }

    /// Like [`Log::idle`], but removes only a few files, because the next vote waits for that.
    pub(crate) fn idle_briefly(&mut self) -> Result<bool, LogError> {
        self.idle_with(RETAINED_REMOVALS_MAX)
    }

    /// A reader of the values that leave memory; `None` if all must stay there.
    pub fn evicted_log(&self) -> Option<EvictedLog> {
        Some(EvictedLog {
            memory_bytes: self.memory_bytes?,
            disk: self.disk.for_reading()?,
            checksum: self.checksum.clone(),
            log: self.retained.clone(),
        })
    }

    fn idle_with(&mut self, removals_max: usize) -> Result<bool, LogError> {
        self.stop_on_error(|log| {
            log.remove_released(removals_max)?;
            if !log.unmarked {
                return Ok(false);
            }
            log.write_mark()?;
            Ok(true)
        })
    }

    /// Writes and syncs a frame without records.
    fn write_mark(&mut self) -> Result<(), LogError> {
        let rolled = self.write(None, &[])?;
        self.sync()?;
        self.unmarked = false;
        self.finish_roll(rolled)
    }

    /// Releases the segments at the beginning of the log in which every record belongs to a slot
    /// trimmed by a `Record::Trimmed`. Returns their number. Call it after every append: it does
    /// nothing unless there is a segment to release or a file to remove, and each call removes at
    /// most one file. A synced snapshot must cover a slot before the slot is trimmed.
    ///
    /// Invariant: before the first segment is released, a remaining segment has a synced copy of
    /// the promise, the trim position, the incarnation and the incarnations of peers. Until the
    /// directory is synced, a crash can restore released segments; the log then ignores them.
    ///
    /// # Errors
    /// See [`LogError`].
    pub fn release(&mut self) -> Result<u32, LogError> {
        self.stop_on_error(|log| {
            let trimmed = log.state.trimmed;
            let needed = |number: &u32| {
                log.extents.get(number).is_some_and(|known| known.highest >= trimmed)
            };
            let first = (log.first..log.segment).find(needed).unwrap_or(log.segment);
            let released = log.first..first;
            if released.is_empty() {
                log.remove_released(REMOVALS_MAX)?;
                return Ok(0);
            }
            log.first = first;
            let written = log.write(Some(log.head()), &[]);
            if written.is_err() {
                // Without this head the log still starts at the old first segment.
                log.first = released.start;
            }
            let rolled = written?;
            log.sync()?;
            log.unmarked = true;
            log.finish_roll(rolled)?;
            let count = released.len() as u32;
            log.released_files.extend(released);
            log.remove_released(REMOVALS_MAX)?;
            Ok(count)
        })
    }

    /// How much disk space there is. Call it after every append, so that the node stops accepting
    /// values before one of them finds no space.
    pub fn space(&mut self) -> DiskSpace {
        match self.disk.preparation() {
            Preparation::Ended => self.full = false,
            Preparation::NoSpace => self.full = true,
            Preparation::Nothing | Preparation::Running => {}
        }
        if !self.full {
            DiskSpace::Enough
        } else if self.end > self.capacity / 4 * 3 {
            DiskSpace::Full
        } else {
            DiskSpace::Short
        }
    }

    /// Retries the preparation of the next segment in the background if the disk was full.
    /// Retained segments give up their space first.
    pub fn look_for_space(&mut self) {
        if self.full && self.retained.has_files() {
            self.review_retained();
            // The next append reports an error.
            self.stop_on_error(|log| log.remove_released(RETAINED_REMOVALS_MAX)).ok();
        }
        let ended = matches!(self.disk.preparation(), Preparation::Nothing | Preparation::NoSpace);
        if self.full && ended {
            if let Some(spare) = self.spares.pop() {
                self.next = spare;
            }
            self.disk.prepare(&self.next, self.segment_bytes());
        }
    }

    /// The trimmed slots that stay on disk.
    pub fn retained(&self) -> &RetainedLog {
        &self.retained
    }

    /// A reader of the chosen values, if the disk has [`Disk::for_reading`].
    pub fn chosen_reader(&self) -> Option<ChosenReader> {
        Some(ChosenReader::new(
            self.disk.for_reading()?,
            self.checksum.clone(),
            self.retained.clone(),
        ))
    }

    /// The incarnation: the number of starts of this node, including this one.
    pub fn incarnation(&self) -> u64 {
        self.state.incarnation
    }

    /// The number of segments of the log.
    pub fn segments(&self) -> u32 {
        self.segment - self.first + 1
    }

    /// The size of the segments in bytes, if the free space is less than twice that. A lagging
    /// leader proposes all untrimmed slots again, which doubles them.
    pub(crate) fn bytes_if_short_of_space(&self) -> Option<u64> {
        let bytes = self.extents.range(self.first..).map(|(_, extent)| extent.bytes).sum();
        (self.disk.free_bytes()? / 2 < bytes).then_some(bytes)
    }

    /// The version whose format the data directory has.
    pub(crate) fn version(&self) -> FrameworkVersion {
        self.directory.version
    }

    /// The length of leases that the acceptor has stored, if any.
    pub(crate) fn lease(&self) -> Option<Duration> {
        self.directory.lease
    }

    pub(crate) fn store_lease(&mut self, length: Duration) -> Result<(), LogError> {
        self.change_directory(DirectoryState { lease: Some(length), ..self.directory.clone() })
    }

    /// Gives the data directory the format of `version`, if that is higher. Programs without that
    /// version then refuse the directory.
    ///
    /// # Errors
    /// See [`LogError`].
    pub fn raise_format(&mut self, version: FrameworkVersion) -> Result<(), LogError> {
        let version = version.clamp(self.version(), FrameworkVersion::LATEST);
        let state = DirectoryState { version, ..self.directory.clone() };
        if version < FrameworkVersion::V3 || state.key.is_some() {
            return self.change_directory(state);
        }
        self.stop_on_error(|log| {
            // After a crash, the log must not end before the position of the key.
            log.sync()?;
            let secret = ChecksumSecret::draw(log.disk.as_ref())?;
            let key = FrameKey { secret, from: (log.segment, log.end) };
            log.change_directory(DirectoryState { key: Some(key.clone()), ..state })?;
            log.checksum.set_key(key);
            log.write_mark()
        })
    }

    /// The runs of this node, and the forks that it knows.
    pub(crate) fn ancestry(&self) -> &StoredAncestry {
        &self.directory.ancestry
    }

    /// Stores the runs of this node. With a full disk, the next change of the directory stores
    /// them.
    pub(crate) fn store_runs(&mut self, runs: RunAncestry) -> Result<(), LogError> {
        self.directory.ancestry.runs = runs;
        match self.change_directory(self.directory.clone()) {
            Err(LogError::NoSpace { .. }) => Ok(()),
            stored => stored,
        }
    }

    /// Stores the forks that this node knows.
    pub(crate) fn store_forks(&mut self, forks: Vec<Fork>) -> Result<(), LogError> {
        self.directory.ancestry.forks = forks;
        self.change_directory(self.directory.clone())
    }

    /// The numbers of the continuous backups that the node has known.
    pub(crate) fn backups(&self) -> &[u64] {
        &self.directory.backups
    }

    pub(crate) fn store_backups(&mut self, backups: Vec<u64>) -> Result<(), LogError> {
        self.change_directory(DirectoryState { backups, ..self.directory.clone() })
    }

    fn change_directory(&mut self, state: DirectoryState) -> Result<(), LogError> {
        self.stop_on_error(|log| {
            // If the next start may find the key or not, no kind of frame is safe to write.
            let adds_key = state.key.is_some() && log.directory.key.is_none();
            match identity::set_state(log.disk.as_mut(), &log.identity, &state) {
                Ok(()) => log.directory = state,
                Err(error) if error.is_no_space() && !(adds_key && may_have_renamed(&error)) => {
                    return Err(LogError::NoSpace { path: error.path });
                }
                Err(error) => return Err(error.into()),
            }
            Ok(())
        })
    }

    fn resume(
        disk: Box<dyn Disk + Send>,
        identity: DataIdentity,
        directory: DirectoryState,
        options: LogOptions,
        mut found: Found,
    ) -> Result<(Log, Recovered), LogError> {
        let mut recovered = found.recovered;
        recovered.incarnation += 1;
        let retained = RetainedLog::recover(
            &mut found.extents,
            &mut found.spares,
            found.first,
            recovered.trimmed,
            found.slots,
        );
        found.released.retain(|number| !found.extents.contains_key(number));
        found.released.extend(found.extents.range(..found.first).map(|(number, _)| number));
        let mut log = Log {
            disk,
            options,
            checksum: Checksum::new(identity.cluster, identity.node, directory.key.as_ref()),
            identity,
            directory,
            state: Recovered::default(),
            first: found.first,
            segment: found.tail.segment,
            name: segment::name(found.tail.segment),
            end: found.tail.end as u64,
            capacity: found.tail.bytes.len() as u64,
            group: found.group,
            synced: 0,
            unmarked: true,
            extents: found.extents,
            next: NEXT.to_owned(),
            spares: found.spares,
            full: false,
            released_files: found.released.into(),
            retained,
            memory_bytes: None,
            buffer: Vec::new(),
            failure: None,
        };
        log.state.absorb(head_of(&recovered));
        log.rewrite_tail(found.tail.unmarked, &found.tail.bytes)?;
        if log.retained.has_files() {
            // The disk may have filled up since the last run.
            log.remove_released(RETAINED_REMOVALS_MAX)?;
        }
        // This must follow the sync of the directory: the names of spare files may not have been
        // durable before.
        log.prepare();
        let rolled = log.write(Some(log.head()), &[])?;
        log.sync()?;
        log.finish_roll(rolled)?;
        let left = found.tail.segment - 1;
        if left >= found.first && !found.unsealed.contains(&left) {
            log.write_seal_back(left)?;
        }
        found.unsealed.into_iter().try_for_each(|segment| log.seal(segment))?;
        log.remove_released(log.idle_removals_max())?;
        Ok((log, recovered))
    }

    /// Makes everything read durable. Frames that no mark covers are written again, since they may
    /// come from a cache that a failed sync has marked as clean. The rest of the segment is filled
    /// with zeros, so that no part of a torn tail can follow the next frame.
    fn rewrite_tail(&mut self, from: usize, bytes: &[u8]) -> Result<(), LogError> {
        if from < bytes.len() {
            self.disk.write_at(&self.name, from as u64, &bytes[from..])?;
        }
        self.sync()?;
        Ok(self.disk.sync_dir()?)
    }

    fn stop_on_error<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        if let Some(earlier) = &self.failure {
            return Err(LogError::GivenUp { earlier: earlier.clone() });
        }
        let result = work(self);
        if let Err(error) = &result
            && !matches!(error, LogError::NoSpace { .. })
        {
            self.failure = Some(error.to_string());
        }
        result
    }

    /// Writes one frame. If it does not fit into the current segment, switches to a new one and
    /// returns the number of the old one.
    fn write(&mut self, head: Option<Record>, records: &[Record]) -> Result<Option<u32>, LogError> {
        frame::encode(&mut self.buffer, head.as_ref(), records);
        if self.buffer.len() - HEADER > BODY_MAX {
            return Err(LogError::TooLarge { bytes: self.buffer.len() });
        }
        let mut left = None;
        if self.end + self.buffer.len() as u64 > self.limit(records) {
            let head = self.head();
            frame::encode(&mut self.buffer, Some(&head), records);
            left = Some(self.segment);
            self.roll()?;
        }
        for record in records {
            apply_to_head(&mut self.state, record);
        }
        self.group += 1;
        let header = Header { group: self.group, mark: self.synced, first: self.first };
        frame::finish(&mut self.buffer, &self.checksum, self.segment, self.end, header);
        self.disk.write_at(&self.name, self.end, &self.buffer)?;
        let bytes = self.buffer.len() as u64;
        self.retained.with_slots(|slots| slots.add((self.segment, self.end), bytes, records));
        self.end += bytes;
        let known = self.extents.entry(self.segment).or_default();
        known.highest = records.iter().filter_map(recovery::slot_of).fold(known.highest, Ord::max);
        self.retained.on_written(self.segment, *known);
        Ok(left)
    }

    /// The offset at which a frame with these records must end. Values cannot use the reserve
    /// unless the next segment is ready.
    fn limit(&mut self, records: &[Record]) -> u64 {
        let has_value = |record: &Record| match record {
            Record::Accepted { value, .. } | Record::Chosen { value: Some(value), .. } => {
                value.size() > 0
            }
            _ => false,
        };
        let is_next_there = self.disk.preparation() == Preparation::Ended;
        if is_next_there || !records.iter().any(has_value) {
            self.capacity
        } else {
            self.capacity - self.capacity / RESERVE_ONE_IN
        }
    }

    fn sync(&mut self) -> Result<(), LogError> {
        self.disk.sync(&self.name)?;
        self.synced = self.group;
        Ok(())
    }

    /// Switches to a new segment with enough space for the frame in the buffer. If the disk is
    /// full, nothing changes.
    fn roll(&mut self) -> Result<(), LogError> {
        // Sync the end of a segment before the next one exists, so that only the last segment can
        // have a torn tail.
        if self.synced < self.group {
            self.sync()?;
        }
        let needed = (FRAMES_FROM + self.buffer.len()) as u64;
        let size = needed.next_multiple_of(SEGMENT_GRAIN).max(self.segment_bytes());
        if size > self.segment_bytes() || self.full {
            self.disk.prepare(&self.next, size);
        }
        if let Err(error) = self.disk.ready(&self.next) {
            self.full = error.is_no_space();
            return Err(error.into());
        }
        self.full = false;
        self.segment = self.segment.checked_add(1).expect("a log has fewer than 2^32 segments");
        self.name = segment::name(self.segment);
        self.disk.rename(&self.next, &self.name)?;
        self.disk.sync_dir()?;
        self.end = FRAMES_FROM as u64;
        self.capacity = size;
        self.extents.insert(self.segment, Extent { bytes: size, ..Extent::default() });
        Ok(())
    }

    /// Completes the switch to a new segment after its first frame is synced: seals the previous
    /// segment and prepares the next one.
    fn finish_roll(&mut self, left: Option<u32>) -> Result<(), LogError> {
        let Some(left) = left else { return Ok(()) };
        self.seal(left)?;
        self.prepare();
        Ok(())
    }

    fn seal(&mut self, segment: u32) -> Result<(), LogError> {
        let seal = segment::seal(&self.checksum, segment, self.synced, self.first);
        let name = segment::name(segment);
        self.disk.write_at(&name, 0, &seal)?;
        Ok(self.disk.sync(&name)?)
    }

    /// Writes an existing seal again. Its sync may have failed, and the bytes read may come from a
    /// cache.
    fn write_seal_back(&mut self, segment: u32) -> Result<(), LogError> {
        let name = segment::name(segment);
        let seal = self.disk.read_at(&name, 0, FRAMES_FROM)?;
        self.disk.write_at(&name, 0, &seal)?;
        Ok(self.disk.sync(&name)?)
    }

    /// Starts to prepare the next segment: a spare file if there is one, otherwise a new file.
    fn prepare(&mut self) {
        self.next = self.spares.pop().unwrap_or_else(|| NEXT.to_owned());
        let size = self.segment_bytes();
        self.disk.prepare(&self.next, size);
        self.retained.on_free_space(self.free_bytes());
    }

    fn idle_removals_max(&self) -> usize {
        if self.retained.has_files() { RETAINED_REMOVALS_MAX } else { usize::MAX }
    }

    fn review_retained(&self) {
        self.retained.review(self.state.trimmed, self.first, self.free_bytes());
    }

    /// `None`: the disk is full.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        (!self.full).then(|| self.disk.free_bytes().unwrap_or(u64::MAX))
    }

    /// Renames the released segments that are retained. A start would remove them otherwise.
    fn rename_retained(&mut self) -> Result<(), LogError> {
        let mut renamed = false;
        for number in self.released_files.iter().rev().copied() {
            let Some(name) = self.retained.due_name(number) else { break };
            self.retained.set_name(number, Some(name.clone()));
            match self.disk.rename(&segment::name(number), &name) {
                Err(error) if error.is_no_space() => self.retained.set_name(number, None),
                done => renamed = done.map(|()| true)?,
            }
        }
        if renamed {
            self.disk.sync_dir()?;
        }
        Ok(())
    }

    /// Turns released segments into spare files, unless they are retained. Surplus segments, and
    /// segments of another size, are removed, at most `removals_max` per call.
    ///
    /// A spare file is overwritten with zeros when it is prepared. This must not happen before the
    /// directory is synced, since until then a crash can restore its old name. The directory is
    /// also synced after the last removal; segments restored by an earlier crash do not belong to
    /// the log.
    fn remove_released(&mut self, removals_max: usize) -> Result<(), LogError> {
        if self.retained.is_review_due(self.state.trimmed, self.first) {
            self.review_retained();
            self.rename_retained()?;
        }
        let spares_max = self.options.spare_segments as usize;
        let mut removals = 0;
        let mut renamed = false;
        while self.spares.len() > spares_max && removals < removals_max {
            let surplus = self.spares.remove(0);
            self.disk.remove(&surplus)?;
            removals += 1;
        }
        while let Some(number) = self.released_files.front().copied()
            && !self.retained.keeps(number)
        {
            let name = self.retained.file(number).map_or(segment::name(number), |file| file.name);
            let known = self.extents.get(&number);
            let fits = known.is_some_and(|known| known.bytes == self.segment_bytes());
            let done = if fits && self.spares.len() < spares_max {
                let spare = segment::spare(number);
                renamed = true;
                self.disk.rename(&name, &spare).map(|()| self.spares.push(spare))
            } else if removals < removals_max {
                removals += 1;
                self.disk.remove(&name)
            } else {
                break;
            };
            match done {
                // An operator may delete retained segments.
                Err(error) if error.is_not_found() && segment::is_spare(&name) => {}
                done => done?,
            }
            self.retained.on_removed(number);
            self.extents.remove(&number);
            self.released_files.pop_front();
        }
        if renamed || (removals > 0 && self.released_files.is_empty()) {
            self.disk.sync_dir()?;
        }
        Ok(())
    }

    fn head(&self) -> Record {
        head_of(&self.state)
    }

    fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes.max(1).next_multiple_of(SEGMENT_GRAIN)
    }
}

/// Like [`Log::open`], for roles that keep only `memory_bytes` of values in memory. A larger log is
/// recovered without values. The limit has no effect on a disk without [`Disk::for_reading`].
///
/// # Errors
/// See [`OpenError`].
pub fn open_log(
    mut disk: Box<dyn Disk + Send>,
    cluster: ClusterId,
    node: NodeId,
    options: LogOptions,
    memory_bytes: Option<usize>,
) -> Result<(Log, Recovered, DataIdentity), OpenError> {
    let memory_bytes = disk.for_reading().and(memory_bytes);
    let slots = memory_bytes.map(|bytes| SlotIndex::new(bytes, options.segment_bytes));
    let (identity, directory) = identity::read(disk.as_mut(), cluster, node)?;
    let checksum = Checksum::new(cluster, node, directory.key.as_ref());
    let found = recovery::read(disk.as_mut(), &checksum, slots)?;
    tracing::info!("read the log: {}", found.read_times);
    let (log, recovered) = Log::resume(disk, identity.clone(), directory, options, found)?;
    Ok((Log { memory_bytes, ..log }, recovered, identity))
}

fn may_have_renamed(error: &DiskError) -> bool {
    matches!(error.operation, DiskOperation::Rename | DiskOperation::SyncDirectory)
}

fn head_of(state: &Recovered) -> Record {
    Record::Head {
        promised: state.promised,
        trimmed: state.trimmed,
        incarnation: state.incarnation,
        peers: state.peers.clone(),
    }
}

/// Applies the parts of a record that later heads repeat. Their size does not grow with the log.
fn apply_to_head(state: &mut Recovered, record: &Record) {
    match record {
        Record::Accepted { ballot, .. } => state.absorb(Record::Promised(*ballot)),
        Record::Chosen { .. } => {}
        Record::Head { .. } | Record::Promised(_) | Record::Trimmed(_) | Record::Peer { .. } => {
            state.absorb(record.clone());
        }
    }
}

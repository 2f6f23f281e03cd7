//! Snapshot transfer between nodes. This role knows which snapshots are stored on this node and
//! sends them to peers in chunks. If a peer has already trimmed the slots that are missing here,
//! this role fetches a snapshot from that peer.
//!
//! The driver creates, reads and stores the snapshots. The receiver requests each chunk after it
//! has written the previous one. So a slow receiver is not overloaded, a transfer ends if the
//! receiver fails, and if a message is lost, only one chunk is sent again. The received part of a
//! snapshot survives a failure of the sender and a restart of the receiver: any peer with the same
//! snapshot can send the rest.
//!
//! A node with a database exports a snapshot only when a peer asks for one. Until then it answers
//! with empty chunks of a [`Manifest::unexported`]: at offset 0 for "wait", and at another offset
//! for "I do not have the rest of your snapshot".

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::Manifest;
use crate::base::ids::{NodeId, Slot, Time};
use crate::cluster::measurements::{LinkMeasurement, Measurements};
use crate::cluster::status::Status;
use crate::protocol::effect::{Effect, Input, Role};
use crate::protocol::local::LocalMessage;
use crate::protocol::message::SnapshotMessage;
use crate::protocol::routing::{Envelope, Message};
use crate::roles::invariants::{assert_invariant, check_invariant};

/// A chunk for a far peer keeps the link busy for this many round trips, since the link is idle for
/// one after each chunk.
const ROUND_TRIPS_PER_CHUNK: u64 = 8;

/// A chunk of an export is large enough that this many per second use the whole bandwidth.
const EXPORT_CHUNKS_PER_SECOND: u64 = 128;

/// A chunk for a far peer, or of an export, has at most this many times the usual size.
const LARGE_CHUNK_FACTOR: u64 = 8;

/// How long a part of an export waits for its sender, while other peers offer a new one.
const SENDER_PATIENCE: Duration = Duration::from_secs(30);

/// The same for a state in memory, which is smaller and needs no new export.
const SENDER_PATIENCE_IN_MEMORY: Duration = Duration::from_secs(2);

/// After an import, and after values from the disk of a peer, no export is requested for this long.
/// The learner asks its peers in turn, and only one of them may have the log.
const LOG_PATIENCE: Duration = Duration::from_secs(3);

/// Limits and timeouts of snapshot transfers. On slow links, [`Measurements`] raise `retry` and
/// `chunk_bytes`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotSyncOptions {
    /// The size of a chunk, in bytes. Default: 512 KiB.
    pub chunk_bytes: u64,
    /// The maximum bandwidth of a fetch, in bytes per second. Default: 64 MiB.
    pub bytes_per_second: u64,
    /// Larger snapshots are not fetched. Default: 64 GiB.
    pub snapshot_bytes_max: u64,
    /// How long to wait for a chunk before it is requested again. Default: 500 ms.
    pub retry: Duration,
    /// A fetch from a peer is given up if it makes no progress for this long. Default: 10 s.
    pub progress_timeout: Duration,
}

impl Default for SnapshotSyncOptions {
    fn default() -> Self {
        SnapshotSyncOptions {
            chunk_bytes: 512 << 10,
            bytes_per_second: 64 << 20,
            snapshot_bytes_max: 64 << 30,
            retry: Duration::from_millis(500),
            progress_timeout: Duration::from_secs(10),
        }
    }
}

impl SnapshotSyncOptions {
    /// The default options with another bandwidth, in bytes per second. A chunk is at most an
    /// eighth of that, so that the load is even.
    pub fn paced(bytes_per_second: u64) -> Self {
        let default = SnapshotSyncOptions::default();
        let chunk_bytes = (bytes_per_second / 8).clamp(1, default.chunk_bytes);
        SnapshotSyncOptions { chunk_bytes, bytes_per_second, ..default }
    }

    fn retry_on(&self, link: LinkMeasurement) -> Duration {
        self.retry.max(3 * link.timeout())
    }
}

/// The snapshot transfers of one node.
///
/// Invariant: it reports a snapshot as durable only after the driver has reported that the snapshot
/// is stored and synced. Checked by the checker `snapshots`.
///
/// Invariant: the end of its newest snapshot never decreases. Checked by `snapshot-only-rises`.
///
/// Invariant: the driver has one file for received chunks. So a part belongs either to the fetch in
/// progress or to `partial`. Checked by `one-partial-snapshot`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotSync {
    me: NodeId,
    options: SnapshotSyncOptions,
    /// The snapshots stored on this node, oldest first.
    stored: Vec<Manifest>,
    /// The first slot that the learner does not know to be chosen.
    #[serde(default)]
    next: Slot,
    fetching: Option<Fetching>,
    /// The received part of a snapshot and its length in bytes, while no peer is asked for the
    /// rest.
    partial: Option<(Manifest, u64)>,
    #[serde(default)]
    measured: Measurements,
    #[serde(default)]
    exports_on_demand: bool,
    /// See [`Input::Exports`].
    #[serde(default)]
    exports: Vec<Manifest>,
    /// The peers that do not have the rest of `partial`, and since when that is known.
    #[serde(default)]
    declined: BTreeMap<NodeId, Time>,
    #[serde(default)]
    awaits_log_until: Time,
    /// See [`Input::OldestOffer`].
    #[serde(default)]
    oldest_offer: Slot,
    /// See [`Input::FetchKeptState`].
    #[serde(default)]
    kept_state: Option<(NodeId, Slot)>,
    dropped: u64,
}

/// A fetch in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Fetching {
    peer: NodeId,
    /// The requested snapshot. The peer may send a newer one.
    end: Slot,
    snapshot: Option<Manifest>,
    /// The number of bytes written so far.
    offset: u64,
    /// When to request the next chunk; `None` while a chunk is written, or if all have arrived.
    request_at: Option<Time>,
    /// When the last chunk was requested.
    requested_at: Time,
    /// When the fetch last made progress.
    progressed_at: Time,
    /// Whether the next chunk is requested.
    #[serde(default)]
    is_requested: bool,
}

impl Fetching {
    /// Whether a chunk is being written on this node. This time does not count against the peer.
    fn is_writing(&self) -> bool {
        self.snapshot.is_some() && self.request_at.is_none()
    }
}

impl SnapshotSync {
    /// The role of node `me`. It knows no snapshots until the driver reports them.
    pub fn new(me: NodeId, options: SnapshotSyncOptions) -> Self {
        SnapshotSync {
            me,
            options,
            stored: Vec::new(),
            next: Slot::FIRST,
            fetching: None,
            partial: None,
            measured: Measurements::default(),
            exports_on_demand: false,
            exports: Vec::new(),
            declined: BTreeMap::new(),
            awaits_log_until: Time(0),
            oldest_offer: Slot(0),
            kept_state: None,
            dropped: 0,
        }
    }

    /// Whether the driver also reports [unexported](Manifest::unexported) snapshots. An
    /// [`Effect::ReadChunk`] of one asks it for an export, and for an empty chunk if it makes one.
    #[must_use]
    pub fn exports_on_demand(self, exports_on_demand: bool) -> Self {
        SnapshotSync { exports_on_demand, ..self }
    }

    /// The newest snapshot stored on this node.
    pub fn newest(&self) -> Option<&Manifest> {
        self.stored.last()
    }

    fn send(&self, to: NodeId, message: Message) -> Effect {
        Effect::Send(Envelope { from: self.me, to, message })
    }

    fn covers(&self, end: Slot) -> bool {
        self.newest().is_some_and(|newest| newest.end >= end)
    }

    /// Whether a slot below `end` is neither in the log nor in a snapshot of this node. The log is
    /// of no use while an operator replaces the state.
    fn needs(&self, end: Slot) -> bool {
        let is_useful = self.kept_state.map_or(self.next < end, |(_, kept_end)| kept_end <= end);
        is_useful && !self.covers(end)
    }

    fn on_kept_state(&mut self, now: Time, kept_state: Option<(NodeId, Slot)>) {
        if std::mem::replace(&mut self.kept_state, kept_state) != kept_state {
            self.fetching = None;
            self.partial = None;
        }
        if let Some((peer, end)) = kept_state {
            self.on_missing_slots(now, peer, end);
        }
    }

    /// A peer has trimmed the slots that the learner requested, and offers a snapshot. If a part of
    /// a snapshot is stored here that the peer may still have, only the rest is requested.
    fn on_missing_slots(&mut self, now: Time, peer: NodeId, offered: Slot) {
        if peer == self.me {
            return self.await_log(now);
        }
        if now < self.awaits_log_until || !self.needs(offered) || self.fetching.is_some() {
            return;
        }
        // A snapshot on request is newer than those of all other peers, until their next one.
        if self.partial.as_ref().is_some_and(|(snapshot, _)| snapshot.end > offered) {
            self.declined.entry(peer).or_insert(now);
        } else if !self.exports_on_demand {
            self.declined.remove(&peer);
        }
        if let Some(declined) = self.declined.get(&peer)
            && self.partial.is_some()
        {
            let patience =
                if self.exports_on_demand { SENDER_PATIENCE } else { SENDER_PATIENCE_IN_MEMORY };
            if now < declined.after(patience) {
                return;
            }
            self.declined.clear();
            self.partial = None;
        }
        let (snapshot, offset) = self.partial.take().unzip();
        let end = snapshot.as_ref().map_or(offered, |snapshot| snapshot.end);
        let offset = offset.unwrap_or(0);
        let request_at = Some(now);
        let fetching = Fetching {
            peer,
            end,
            snapshot,
            offset,
            request_at,
            requested_at: now,
            progressed_at: now,
            is_requested: false,
        };
        self.fetching = Some(fetching);
    }

    /// A peer is likely to have the missing values. An export would take longer than they do.
    fn await_log(&mut self, now: Time) {
        if self.exports_on_demand {
            self.awaits_log_until = now.after(LOG_PATIENCE);
            self.fetching.take_if(|fetching| fetching.snapshot.is_none());
        }
    }

    /// The driver has found a part of a snapshot from before the restart. It is gone if a chunk was
    /// written since. A fetch that has received nothing yet asks for the rest instead.
    fn on_partial_snapshot(&mut self, now: Time, snapshot: Manifest, offset: u64) {
        let has_chunks = self.fetching.as_ref().is_some_and(|fetching| fetching.snapshot.is_some());
        if has_chunks || self.partial.is_some() || !self.needs(snapshot.end) {
            return;
        }
        self.partial = Some((snapshot, offset));
        if let Some(Fetching { peer, end, .. }) = self.fetching.take() {
            self.on_missing_slots(now, peer, end);
        }
    }

    fn chunk_bytes(&self, to: NodeId) -> u64 {
        let SnapshotSyncOptions { chunk_bytes, bytes_per_second, .. } = self.options;
        let link = self.measured.link(to);
        let mut wanted = 0;
        if link.is_far() {
            wanted = link.window_bytes.saturating_mul(ROUND_TRIPS_PER_CHUNK);
        }
        if self.exports_on_demand {
            wanted = wanted.max(bytes_per_second / EXPORT_CHUNKS_PER_SECOND);
        }
        let limit = chunk_bytes.saturating_mul(LARGE_CHUNK_FACTOR).min(bytes_per_second / 8);
        wanted.min(limit).max(chunk_bytes)
    }

    /// A chunk is neither requested again nor given up while its bytes arrive.
    fn on_measured(&mut self, now: Time, measured: &Measurements) {
        self.measured.clone_from(measured);
        let Some(fetching) = &mut self.fetching else { return };
        let link = measured.link(fetching.peer);
        if fetching.is_requested && link.receives_snapshot {
            fetching.progressed_at = now;
            fetching.request_at = Some(now.after(self.options.retry_on(link)));
        }
    }

    /// The driver may have removed an export that it no longer offers. Its commit stays.
    fn on_exports(&mut self, exports: &[Manifest]) {
        for stored in &mut self.stored {
            if self.exports.contains(stored) && !exports.contains(stored) {
                *stored = Manifest::unexported(stored.end);
            }
        }
        self.exports = exports.to_vec();
    }

    /// Sends a chunk of the requested snapshot, or the first chunk of the newest one.
    fn on_fetch_chunk(&mut self, to: NodeId, end: Slot, offset: u64, out: &mut Vec<Effect>) {
        let Some(newest) = self.newest() else { return };
        // Only a database that an operator keeps can still export a state that it may offer.
        let can_export = self.exports_on_demand && self.oldest_offer < Slot(u64::MAX);
        if newest.end < self.oldest_offer && !can_export {
            return;
        }
        let files =
            self.exports.iter().chain(&self.stored).filter(|manifest| !manifest.is_unexported());
        let asked = files.clone().find(|stored| stored.end == end).map(|stored| (stored, offset));
        // Two nodes export different slots, so the peer should look for the one that it began with.
        let may_begin_again = offset == 0 || !self.exports_on_demand;
        let other = if may_begin_again {
            let offered = files.filter(|file| file.end >= self.oldest_offer);
            offered.max_by_key(|file| file.end).map(|newest| (newest, 0))
        } else {
            None
        };
        let Some((snapshot, offset)) = asked.or(other) else {
            let snapshot = Manifest::unexported(newest.end);
            if offset == 0 {
                return out.push(Effect::ReadChunk { to, snapshot, offset, bytes: 0 });
            }
            let chunk = SnapshotMessage::Chunk { snapshot, offset, bytes: bytes::Bytes::new() };
            return out.push(self.send(to, Message::Snapshot(chunk)));
        };
        let bytes = snapshot.bytes.saturating_sub(offset).min(self.chunk_bytes(to));
        if bytes > 0 {
            let snapshot = snapshot.clone();
            out.push(Effect::ReadChunk { to, snapshot, offset, bytes });
        }
    }

    /// A peer has no file for the requested offset.
    fn on_unexported(&mut self, now: Time, from: NodeId, offset: u64) {
        let is_asked = |fetching: &&mut Fetching| {
            fetching.peer == from && fetching.is_requested && fetching.offset == offset
        };
        let Some(fetching) = self.fetching.as_mut().filter(is_asked) else { return };
        fetching.progressed_at = now;
        if offset > 0 {
            self.partial = fetching.snapshot.take().map(|snapshot| (snapshot, offset));
            self.fetching = None;
            self.declined.insert(from, now);
        }
    }

    /// Handles the requested chunk and ignores any other.
    fn on_chunk(
        &mut self,
        now: Time,
        from: NodeId,
        snapshot: Manifest,
        offset: u64,
        bytes: bytes::Bytes,
        out: &mut Vec<Effect>,
    ) {
        // The answer to an earlier request may have an earlier snapshot.
        if self.kept_state.is_some() && !self.needs(snapshot.end) {
            return;
        }
        let end = offset.saturating_add(bytes.len() as u64);
        let valid = !bytes.is_empty()
            && end <= snapshot.bytes
            && snapshot.bytes <= self.options.snapshot_bytes_max
            && !self.covers(snapshot.end);
        let Some(fetching) = &mut self.fetching else { return };
        if !valid || fetching.peer != from || fetching.request_at.is_none() {
            self.dropped += u64::from(!valid);
            return;
        }
        let same = fetching.snapshot.as_ref() == Some(&snapshot);
        if (same && offset == fetching.offset) || (!same && offset == 0) {
            fetching.end = snapshot.end;
            fetching.snapshot = Some(snapshot.clone());
            fetching.offset = offset;
            fetching.request_at = None;
            fetching.is_requested = false;
            fetching.progressed_at = now;
            self.partial = None;
            self.declined.clear();
            out.push(Effect::WriteChunk { snapshot, offset, bytes });
        } else if !same && snapshot.end == fetching.end && offset == fetching.offset {
            // The peer's snapshot of these slots differs from the partial one stored here, for
            // example because another release wrote it. The fetch starts again.
            fetching.snapshot = None;
            fetching.offset = 0;
            fetching.request_at = Some(now);
        }
    }

    /// The driver has written the snapshot up to `offset`; 0 if the snapshot was corrupt.
    fn on_chunk_written(&mut self, now: Time, end: Slot, offset: u64) {
        let is_current = |fetching: &&mut Fetching| fetching.end == end && fetching.is_writing();
        let Some(fetching) = self.fetching.as_mut().filter(is_current) else { return };
        if offset == 0 {
            self.fetching = None;
            return;
        }
        let bytes = offset.saturating_sub(fetching.offset).max(self.options.chunk_bytes);
        let micros = bytes.saturating_mul(1_000_000) / self.options.bytes_per_second.max(1);
        let chunk = Duration::from_micros(micros);
        fetching.offset = offset;
        fetching.progressed_at = now;
        let whole = fetching.snapshot.as_ref().is_some_and(|snapshot| offset >= snapshot.bytes);
        fetching.request_at = (!whole).then(|| fetching.requested_at.after(chunk).max(now));
    }

    fn on_snapshots_stored(&mut self, now: Time, stored: Vec<Manifest>, out: &mut Vec<Effect>) {
        if recency(&stored) < recency(&self.stored) {
            return;
        }
        let end_before = self.newest().map(|newest| newest.end);
        self.stored = stored;
        let end_after = self.newest().map(|newest| newest.end);
        // Reports can overtake each other, but `recency` compares this end first.
        assert_invariant("snapshot-only-rises", end_after >= end_before);
        let (Some(oldest), Some(newest)) = (self.stored.first(), self.stored.last()) else {
            return;
        };
        let oldest = oldest.end;
        let end = newest.end;
        let checksum = newest.crc32c;
        if self.fetching.as_ref().is_some_and(|fetching| fetching.end <= end) {
            self.await_log(now);
        }
        self.drop_below(end);
        let durable = LocalMessage::SnapshotsDurable { end, oldest, checksum };
        out.push(Effect::local(self.me, durable));
    }

    /// All slots below `below` are available here. Cancels the fetch of a snapshot that covers no
    /// others.
    fn drop_below(&mut self, below: Slot) {
        self.fetching.take_if(|fetching| fetching.end <= below);
        self.partial.take_if(|(snapshot, _)| snapshot.end <= below);
    }

    /// Performs everything that is due.
    fn on_time(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(fetching) = &mut self.fetching else { return };
        if fetching.is_writing() {
            return;
        }
        if fetching.progressed_at.after(self.options.progress_timeout) <= now {
            let partial = fetching.snapshot.take().map(|snapshot| (snapshot, fetching.offset));
            self.partial = partial.or(self.partial.take());
            self.fetching = None;
            return;
        }
        if fetching.request_at.is_some_and(|due| due <= now) {
            fetching.requested_at = now;
            fetching.is_requested = true;
            let retry = self.options.retry_on(self.measured.link(fetching.peer));
            fetching.request_at = Some(now.after(retry));
            let peer = fetching.peer;
            let request = Message::Snapshot(SnapshotMessage::FetchChunk {
                end: fetching.end,
                offset: fetching.offset,
            });
            out.push(self.send(peer, request));
        }
    }
}

/// Orders the lists of stored snapshots that a driver reports, by the ends of the newest snapshot,
/// the oldest one and the newest file.
fn recency(stored: &[Manifest]) -> [Option<Slot>; 3] {
    let file = stored.iter().rfind(|snapshot| !snapshot.is_unexported());
    [stored.last(), stored.first(), file].map(|snapshot| snapshot.map(|snapshot| snapshot.end))
}

impl Role for SnapshotSync {
    fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Message(from, Message::Snapshot(message)) => match message {
                SnapshotMessage::FetchChunk { end, offset } => {
                    self.on_fetch_chunk(from, end, offset, out)
                }
                SnapshotMessage::Chunk { snapshot, offset, .. } if snapshot.is_unexported() => {
                    self.on_unexported(now, from, offset);
                }
                SnapshotMessage::Chunk { snapshot, offset, bytes } => {
                    self.on_chunk(now, from, snapshot, offset, bytes, out);
                }
            },
            Input::Message(_, Message::Local(message)) => match message {
                LocalMessage::MissingSlots { peer, end } if self.kept_state.is_none() => {
                    self.on_missing_slots(now, peer, end)
                }
                LocalMessage::PartialSnapshot { snapshot, offset } => {
                    self.on_partial_snapshot(now, snapshot, offset)
                }
                LocalMessage::ChunkWritten { end, offset } => {
                    self.on_chunk_written(now, end, offset)
                }
                LocalMessage::SnapshotsStored { snapshots } => {
                    self.on_snapshots_stored(now, snapshots, out)
                }
                // The log may have caught up in the meantime.
                LocalMessage::Advanced { next, .. } => {
                    self.next = self.next.max(next);
                    if self.kept_state.is_none() {
                        self.drop_below(next);
                    }
                }
                _ => {}
            },
            Input::Message(..) | Input::Timeout => {}
            Input::Measured(measured) => return self.on_measured(now, &measured),
            Input::Exports(exports) => return self.on_exports(&exports),
            Input::OldestOffer(end) => return self.oldest_offer = end,
            Input::FetchKeptState(kept_state) => self.on_kept_state(now, kept_state),
            _ => return,
        }
        self.on_time(now, out);
    }

    fn next_deadline(&self) -> Option<Time> {
        let fetching = self.fetching.as_ref().filter(|fetching| !fetching.is_writing())?;
        let end = fetching.progressed_at.after(self.options.progress_timeout);
        Some(fetching.request_at.map_or(end, |request_at| request_at.min(end)))
    }

    fn describe(&self, status: &mut Status) {
        status.snapshot_end = self.newest().map_or(Slot(0), |newest| newest.end);
        status.dropped += self.dropped;
    }

    fn check_invariants(&self, _: Time) -> Result<(), &'static str> {
        check_invariant("one-partial-snapshot", self.partial.is_none() || self.fetching.is_none())
    }
}

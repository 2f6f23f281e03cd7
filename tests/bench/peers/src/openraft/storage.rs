//! The log and the state machine of a node of openraft, in memory.

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{Stream, TryStreamExt};
use openraft::EntryPayload;
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder,
    RaftStateMachine,
};

use super::Types;
use crate::service::Service;

type Snapshot = SnapshotOf<Types, Service>;

#[derive(Clone, Default)]
pub(super) struct Log(Arc<Mutex<Stored>>);

#[derive(Default)]
struct Stored {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: VecDeque<EntryOf<Types>>,
}

#[derive(Clone, Default)]
pub(super) struct Machine {
    meta: SnapshotMetaOf<Types>,
    service: Service,
    snapshot: Arc<Mutex<Option<Snapshot>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics")
}

impl Stored {
    /// The number of entries below an index.
    fn below(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        (index.saturating_sub(first) as usize).min(self.entries.len())
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let stored = lock(&self.0);
        let start = match range.start_bound() {
            Bound::Included(index) | Bound::Excluded(index) => stored.below(*index),
            Bound::Unbounded => 0,
        };
        let is_wanted = |entry: &&EntryOf<Types>| range.contains(&entry.log_id.index);
        let is_excluded = matches!(range.start_bound(), Bound::Excluded(_));
        let entries = stored.entries.range(start..).skip_while(|it| is_excluded && !is_wanted(it));
        Ok(entries.take_while(is_wanted).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(lock(&self.0).vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let stored = lock(&self.0);
        let last_log_id = stored.entries.back().map(|entry| entry.log_id).or(stored.purged);
        Ok(LogState { last_purged_log_id: stored.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        lock(&self.0).vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        lock(&self.0).entries.extend(entries);
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut stored = lock(&self.0);
        let kept = last.map_or(0, |last| stored.below(last.index + 1));
        stored.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let mut stored = lock(&self.0);
        let purged = stored.below(last.index + 1);
        stored.entries.drain(..purged);
        stored.purged = Some(last);
        Ok(())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Service;
    type SnapshotBuilder = Machine;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.meta.last_log_id = Some(entry.log_id);
            let mut reply = Default::default();
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(request) => {
                    reply = self.service.apply(&request.0).map_err(io::Error::other)?;
                }
                EntryPayload::Membership(members) => {
                    let stored = StoredMembershipOf::<Types>::new(Some(entry.log_id), members);
                    self.meta.last_membership = stored;
                }
            }
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        service: Service,
    ) -> io::Result<()> {
        (self.meta, self.service) = (meta.clone(), service);
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(lock(&self.snapshot).clone())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Service;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = Snapshot { meta: self.meta.clone(), snapshot: self.service.clone() };
        *lock(&self.snapshot) = Some(snapshot.clone());
        Ok(snapshot)
    }
}

//! Creates the snapshot of a state in memory.
//!
//! Invariant: a snapshot is stored, and so allows a trim, only after it was decoded again.
//!
//! Invariant: the store has at most one state at a time. It frees the replayed state before it
//! decodes the new file.

use std::io::{self, Write};

use bytes::Bytes;
use paxos_core::internal::{ComparisonInput, Manifest, StateDigest, UpkeepInput};
use paxos_core::{RestoreError, Slot, Value};

use super::{LOG_TARGET, SnapshotStore};
use crate::log::{SnapshotError, Snapshots, StateFile};
use crate::runtime::failure::Failure;
use crate::runtime::messages::ApplyInput;
use crate::runtime::service::BoxedReplica;
use crate::runtime::service::pipe::PipeReader;
use crate::runtime::stuck_call::SERVICE_REASON;

/// What the apply actor contributes to a snapshot.
pub(crate) enum LiveState {
    /// The store applies the values to the previous snapshot.
    Unused,
    Encoded {
        end: Slot,
        state: Bytes,
    },
    /// The apply actor encodes its state while the store writes it.
    Piped {
        end: Slot,
        bytes: u64,
        from: PipeReader,
    },
}

/// The unfinished snapshot.
struct Draft {
    end: Slot,
    /// The size of the state.
    bytes: u64,
    written: Result<Manifest, DraftError>,
}

#[derive(Debug, thiserror::Error)]
enum DraftError {
    #[error(transparent)]
    Unreadable(#[from] RestoreError),
    #[error(transparent)]
    File(#[from] SnapshotError),
}

impl SnapshotStore {
    /// Saves the state after the values that were applied since the previous snapshot.
    pub(crate) fn create(
        &mut self,
        new_values: Vec<(Slot, Value)>,
        live: LiveState,
    ) -> Result<(), Failure> {
        let mut values = std::mem::take(&mut self.unsaved);
        values.extend(new_values);
        if let Some(log) = &self.log {
            log.evict_due(&mut values);
        }
        self.router.snapshots.set_creating(true);
        let created = self.create_after(values, live);
        self.router.snapshots.set_saving(false);
        self.router.snapshots.set_creating(false);
        created
    }

    fn create_after(
        &mut self,
        values: Vec<(Slot, Value)>,
        mut live: LiveState,
    ) -> Result<(), Failure> {
        let end = match live {
            LiveState::Encoded { end, .. } | LiveState::Piped { end, .. } => Some(end),
            LiveState::Unused => values.last().map(|(last, _)| last.next()),
        };
        // Meanwhile, a newer snapshot was fetched from a peer.
        if end.is_some_and(|end| self.is_covered(end)) {
            self.keep_newest();
            return Ok(());
        }
        let Some(Draft { end, bytes, written }) = self.draft(&values, &mut live)? else {
            self.unsaved = values;
            self.keep_newest();
            return Ok(());
        };
        let is_live = !matches!(live, LiveState::Unused);
        // An encoding must not stay in memory beside the decoded file, and a pipe must close.
        drop(live);
        let stored = match written.and_then(|manifest| self.verify_and_store(manifest)) {
            Ok(stored) => stored,
            Err(error) => return self.abandon(end, bytes, values, error),
        };
        self.router.upkeep.send(UpkeepInput::UnreadableSnapshot(None));
        self.router.upkeep.send(UpkeepInput::Snapshot(stored));
        if is_live {
            self.router.upkeep.send(UpkeepInput::Comparison(ComparisonInput::Saved(end)));
        }
        tracing::info!(target: LOG_TARGET, %end, bytes, "snapshot saved");
        self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
        self.report_stored(None);
        Ok(())
    }

    fn is_covered(&self, end: Slot) -> bool {
        let newest = self.files().stored().last().map(|newest| newest.end);
        newest > Some(end) || (newest == Some(end) && !self.router.snapshots.needs_repair())
    }

    fn keep_newest(&self) {
        let bytes = self.files().bytes();
        self.router.send_to_state_machine(ApplyInput::SnapshotSaved(bytes));
    }

    /// `None` if the previous snapshot or the log is damaged. The live state is then requested.
    fn draft(
        &mut self,
        values: &[(Slot, Value)],
        live: &mut LiveState,
    ) -> Result<Option<Draft>, Failure> {
        let draft = match live {
            LiveState::Unused => {
                let mut replica = match self.previous() {
                    Err(Failure::Snapshot(SnapshotError::Damaged { path, .. })) => {
                        self.chunk_sender().request_repair(&path);
                        return Ok(None);
                    }
                    previous => previous?,
                };
                replica.plan_drops(&self.drops);
                if !self.replay(&mut *replica, values)? {
                    return Ok(None);
                }
                self.write_replica(replica)
            }
            LiveState::Encoded { end, state } => {
                self.write(*end, state.len() as u64, &mut |to| to.write_all(state))
            }
            LiveState::Piped { end, bytes, from } => {
                self.write(*end, *bytes, &mut |to| io::copy(&mut *from, to).map(drop))
            }
        };
        Ok(Some(draft))
    }

    fn previous(&self) -> Result<BoxedReplica, Failure> {
        let restore =
            |bytes: Option<&[u8]>| (self.service.from_snapshot)(bytes, self.genesis.clone());
        let restored = match StateFile::newest(&self.snapshots)? {
            Some(file) => file.decode(self.service.read_snapshot, |bytes| restore(Some(bytes)))?,
            None => restore(None),
        };
        Ok(restored?)
    }

    fn write_replica(&self, replica: BoxedReplica) -> Draft {
        let end = replica.next();
        if let Some(encoder) = replica.snapshot_encoder() {
            return self.write(end, encoder.bytes(), &mut |to| encoder.write(to));
        }
        let encoding = replica.verify_encoding();
        let state = replica.into_snapshot();
        let bytes = state.len() as u64;
        match encoding {
            Ok(()) => self.write(end, bytes, &mut |to| to.write_all(&state)),
            Err(error) => Draft { end, bytes, written: Err(error.into()) },
        }
    }

    fn write(
        &self,
        end: Slot,
        bytes: u64,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Draft {
        self.router.snapshots.set_saving(true);
        let written = match Snapshots::write_unfinished(&self.snapshots, end, bytes, write) {
            Err(SnapshotError::Export(error)) => Err(RestoreError(error.to_string()).into()),
            written => written.map_err(DraftError::File),
        };
        Draft { end, bytes, written }
    }

    fn verify_and_store(&self, manifest: Manifest) -> Result<StateDigest, DraftError> {
        let digest = StateFile::unfinished(&self.snapshots, &manifest)?
            .decode(self.service.read_snapshot, self.service.restore_verified)??
            .state_digest();
        self.files().store_unfinished(manifest)?;
        self.router.snapshots.set_saving(false);
        Ok(digest)
    }

    /// Removes the unfinished snapshot, and keeps its values for the next attempt.
    fn abandon(
        &mut self,
        end: Slot,
        bytes: u64,
        values: Vec<(Slot, Value)>,
        error: DraftError,
    ) -> Result<(), Failure> {
        let outcome = match error {
            DraftError::Unreadable(error) => {
                let alarm = unreadable(end, &error);
                tracing::error!(target: LOG_TARGET, why = alarm, "alarm");
                self.router.upkeep.send(UpkeepInput::UnreadableSnapshot(Some(alarm)));
                self.unsaved = values;
                // The next attempt is due at the same point as after a success.
                ApplyInput::SnapshotSaved(bytes)
            }
            DraftError::File(SnapshotError::Damaged { reason, .. }) => {
                tracing::error!(
                    target: LOG_TARGET,
                    %end, reason, "a new snapshot is damaged, retrying later: check the disk"
                );
                ApplyInput::SnapshotPostponed(values)
            }
            DraftError::File(error) if error.is_no_space() => {
                tracing::warn!(
                    target: LOG_TARGET,
                    %end, %error, "no space for a snapshot, retrying later"
                );
                ApplyInput::SnapshotPostponed(values)
            }
            DraftError::File(error) => return Err(error.into()),
        };
        self.files().remove_unfinished()?;
        self.router.send_to_state_machine(outcome);
        Ok(())
    }
}

/// The text of the alarm for a snapshot that cannot be decoded.
fn unreadable(end: Slot, RestoreError(reason): &RestoreError) -> String {
    format!(
        "the service cannot decode its own snapshot of every slot below {end}. The node discards \
         the snapshot and keeps its log, which grows on disk{SERVICE_REASON}{reason}"
    )
}

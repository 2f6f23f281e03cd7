//! The export actor records the durable commits and exports of a database, and the requests for an
//! export. It runs beside the roles, because the apply actor and the threads of the snapshot store
//! can be busy for minutes.
//!
//! An export pauses after each synced part, and leaves the page cache: the log and the database
//! need the disk and the cache more.

use std::time::Duration;

use actix::{Actor, Context, Handler};
use bytes::Bytes;
use paxos_core::internal::{ComparisonInput, Manifest, Restored, SnapshotMessage, UpkeepInput};
use paxos_core::{Envelope, Input, LocalMessage, Message, NodeId, Slot};
use tokio::sync::watch;
use tokio::time::Instant;

use super::removals::is_being_copied;
use super::retention::Retention;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{ApplyInput, SnapshotRequest};
use crate::runtime::router::SharedRouter;
use crate::runtime::snapshot_status::ExportStatus;

/// After an export has found the disk full, peers get none for this long. They ask another node.
const SPACE_RETRY: Duration = Duration::from_secs(60);

/// To the export actor.
#[derive(actix::Message)]
#[rtype(result = "()")]
pub(crate) enum ExportInput {
    Request(SnapshotRequest),
    /// A peer needs this snapshot, which has no export with the log after it.
    PeerWaits(NodeId, Manifest),
    /// A peer or a client has asked for a chunk.
    Served,
    /// A peer or a client has got a chunk.
    ChunkSent {
        is_last: bool,
    },
    /// The snapshot store has removed the exports that the apply actor has named.
    Removed,
    /// The newest export is damaged.
    Damaged,
    /// The commit of every slot below this one is durable.
    Committed(Slot),
    /// The files have changed, by an own export, a removal, or the import of a fetched one.
    Stored {
        files: Vec<Manifest>,
        fetched: Option<Restored>,
    },
    /// The first `requests` have got their export, or have found the disk full.
    Answered {
        requests: u64,
        has_space: bool,
    },
    /// The snapshot store has used this view to its end.
    ViewEnded {
        number: u64,
        head_bytes: u64,
    },
}

/// It stops when the apply actor and the snapshot store have dropped its address.
pub(crate) struct ExportActor {
    retention: Retention,
    /// The exports that the roles offer to peers.
    offered: Vec<Manifest>,
    status: watch::Sender<ExportStatus>,
    router: SharedRouter,
}

impl ExportActor {
    pub(crate) fn new(
        retention: Retention,
        status: watch::Sender<ExportStatus>,
        router: SharedRouter,
    ) -> Self {
        status.send_modify(|status| {
            status.oldest_end = retention.oldest_export().map(|oldest| oldest.end);
            status.durable_end = retention.durable_end();
            status.used_at = router.clock.now();
        });
        let mut actor = ExportActor { retention, offered: Vec::new(), status, router };
        actor.publish_files();
        actor.update_offer();
        actor
    }

    fn request_export(&self) {
        self.status.send_modify(|status| status.requested += 1);
        self.router.send_to_state_machine(ApplyInput::RequestSnapshot);
    }

    fn request_for_peer(&self, to: NodeId, snapshot: Manifest) {
        let status = *self.status.borrow();
        if !status.is_pending() {
            if status.failed_at.is_some_and(|at| self.router.clock.now() < at.after(SPACE_RETRY)) {
                return;
            }
            self.request_export();
        }
        let wait = SnapshotMessage::Chunk { snapshot, offset: 0, bytes: Bytes::new() };
        self.router.dispatch([Envelope {
            from: self.router.me,
            to,
            message: Message::Snapshot(wait),
        }]);
    }

    fn on_stored(&mut self, files: &[Manifest], fetched: Option<Restored>) {
        if let Some(restored) = &fetched {
            self.retention.add(restored.next);
        }
        self.status.send_modify(|status| status.oldest_end = files.first().map(|file| file.end));
        self.set_files(files);
        if let Some(restored) = fetched {
            self.router.send_local(LocalMessage::Restored(restored));
        }
    }

    fn set_files(&mut self, files: &[Manifest]) {
        self.retention.set_files(files);
        self.publish_files();
        self.router.send_local(self.retention.stored());
        self.update_offer();
    }

    fn publish_files(&self) {
        self.status.send_modify(|status| {
            status.end = self.retention.exported_end();
            status.bytes = self.retention.exported_bytes();
        });
    }

    /// Tells the roles which exports a peer can fetch, if that has changed.
    ///
    /// Invariant: a peer is offered an export only while the log after it is kept. Otherwise the
    /// peer would need the next export as soon as it has imported this one.
    fn update_offer(&mut self) {
        let offered = self.retention.files_from(self.router.chosen_log.retained.first());
        if offered != self.offered {
            self.offered.clone_from(&offered);
            self.router.send_to_roles(Input::Exports(offered));
        }
    }
}

impl Actor for ExportActor {
    type Context = Context<Self>;
}

impl Drop for ExportActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("exports"));
    }
}

impl Handler<ExportInput> for ExportActor {
    type Result = ();

    fn handle(&mut self, input: ExportInput, _: &mut Context<Self>) {
        let now = self.router.clock.now();
        match input {
            ExportInput::Request(SnapshotRequest::Take) => self.request_export(),
            ExportInput::Request(SnapshotRequest::UpdateOffer) => self.update_offer(),
            ExportInput::PeerWaits(peer, snapshot) => self.request_for_peer(peer, snapshot),
            ExportInput::Served => self.status.send_modify(|status| status.served_at = Some(now)),
            ExportInput::ChunkSent { is_last } => self.status.send_modify(|status| {
                status.used_at = now;
                status.is_partly_sent = !is_last;
            }),
            ExportInput::Removed => self.status.send_modify(|status| status.removals += 1),
            ExportInput::Damaged => {
                self.set_files(&[]);
                self.request_export();
            }
            ExportInput::Committed(end) => {
                self.retention.add(end);
                self.status.send_modify(|status| {
                    status.committed_at = Some(Instant::now());
                    status.durable_end = status.durable_end.max(end);
                });
                self.router.send_local(self.retention.stored());
                self.router.upkeep.send(UpkeepInput::Comparison(ComparisonInput::Saved(end)));
            }
            ExportInput::Stored { files, fetched } => self.on_stored(&files, fetched),
            ExportInput::Answered { requests, has_space } => self.status.send_modify(|status| {
                status.answered = status.answered.max(requests);
                status.failed_at = (!has_space).then_some(now);
                if has_space {
                    status.is_partly_sent = is_being_copied(status, now);
                    status.used_at = now;
                }
            }),
            ExportInput::ViewEnded { number, head_bytes } => {
                self.status.send_modify(|status| status.ended_view = number);
                // Another export may be wanted by now.
                self.router.send_to_state_machine(ApplyInput::SnapshotSaved(head_bytes));
            }
        }
    }
}

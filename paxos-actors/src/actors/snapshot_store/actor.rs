//! The actor of the snapshot store, and its two threads.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{
    Receiver, RecvTimeoutError, Sender, SyncSender, TrySendError, channel, sync_channel,
};
use std::thread::JoinHandle;

use actix::{Actor, ActorContext, Context, Handler};
use paxos_core::internal::BLOCKED_AFTER;

use super::chunks::{READS_MAX, is_read, refuse};
use super::{LOG_TARGET, SnapshotKind, SnapshotStore, StoreJob};
use crate::runtime::failure::Failure;
use crate::runtime::messages::{AppliedDrops, SnapshotInput, SnapshotRequest};
use crate::runtime::router::SharedRouter;

/// The actor of a snapshot store. It passes the jobs to threads, or performs them itself.
pub(crate) struct SnapshotStoreActor {
    /// `None` after the threads were told to end.
    worker: Option<Worker>,
    threads: Vec<JoinHandle<()>>,
    /// Disconnects when the thread that writes snapshots has ended.
    writing: Receiver<()>,
    kind: Arc<dyn SnapshotKind>,
    router: SharedRouter,
}

enum Worker {
    Threads { jobs: Sender<StoreJob>, reads: SyncSender<SnapshotInput> },
    Inline(Box<SnapshotStore>),
}

impl SnapshotStoreActor {
    /// The actor of a snapshot store, with threads if `threads` is set.
    ///
    /// # Errors
    /// The system's error if no thread can be started.
    pub(crate) fn new(mut store: SnapshotStore, threads: bool) -> io::Result<Self> {
        let router = store.router.clone();
        let kind = store.kind.clone();
        let (until_end, writing) = channel();
        if !threads {
            let worker = Some(Worker::Inline(Box::new(store)));
            return Ok(SnapshotStoreActor { worker, threads: Vec::new(), writing, kind, router });
        }
        let chunk_sender = store.chunk_sender();
        let (reads, queue) = sync_channel(READS_MAX);
        let reader = spawn(&router, "snapshot-chunks", queue, move |job| chunk_sender.run(job))?;
        let (jobs, queue) = channel();
        let writer = spawn(&router, "snapshots", queue, move |StoreJob(work)| {
            let _owned_by_this_thread = &until_end;
            work(&mut store)
        })?;
        let worker = Some(Worker::Threads { jobs, reads });
        Ok(SnapshotStoreActor { worker, threads: vec![reader, writer], writing, kind, router })
    }
}

/// The thread performs one job after the other, until the node stops or a job fails.
fn spawn<J: Send + 'static>(
    router: &SharedRouter,
    name: &str,
    queue: Receiver<J>,
    mut run: impl FnMut(J) -> Result<(), Failure> + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let shared = router.clone();
    router.spawn_thread(name, "snapshot store", move || {
        let mut jobs = queue.iter().take_while(|_| !shared.stop.has_begun());
        if let Err(failure) = jobs.try_for_each(&mut run) {
            shared.fail(failure);
        }
    })
}

impl Actor for SnapshotStoreActor {
    type Context = Context<Self>;
}

impl Drop for SnapshotStoreActor {
    fn drop(&mut self) {
        self.router.fail(Failure::Actor("snapshot store"));
        self.worker = None;
        while self.writing.recv_timeout(BLOCKED_AFTER) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!(
                target: LOG_TARGET,
                "the node cannot stop until its snapshot is complete, which needs the service. \
                 Ending the process loses nothing"
            );
        }
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
    }
}

impl Handler<SnapshotInput> for SnapshotStoreActor {
    type Result = ();

    fn handle(&mut self, job: SnapshotInput, context: &mut Context<Self>) {
        if matches!(job, SnapshotInput::Shutdown) {
            return context.stop();
        }
        if is_read(&job) {
            if !self.kind.admits_read(&job) {
                return;
            }
            if let Some(Worker::Threads { reads, .. }) = &self.worker {
                if let Err(TrySendError::Full(job)) = reads.try_send(job) {
                    refuse(&job);
                }
                return;
            }
        }
        self.handle(StoreJob(Box::new(|store| store.run(job))), context);
    }
}

impl Handler<StoreJob> for SnapshotStoreActor {
    type Result = ();

    fn handle(&mut self, job: StoreJob, _: &mut Context<Self>) {
        match &mut self.worker {
            Some(Worker::Inline(store)) => {
                if let Err(failure) = (job.0)(store) {
                    self.router.fail(failure);
                }
            }
            // A thread stops early only after an error, which it has reported.
            Some(Worker::Threads { jobs, .. }) => drop(jobs.send(job)),
            None => {}
        }
    }
}

impl Handler<SnapshotRequest> for SnapshotStoreActor {
    type Result = ();

    fn handle(&mut self, request: SnapshotRequest, _: &mut Context<Self>) {
        self.kind.on_request(request);
    }
}

impl Handler<AppliedDrops> for SnapshotStoreActor {
    type Result = ();

    fn handle(&mut self, AppliedDrops(drops): AppliedDrops, context: &mut Context<Self>) {
        let work = |store: &mut SnapshotStore| {
            store.drops = drops;
            Ok(())
        };
        self.handle(StoreJob(Box::new(work)), context);
    }
}

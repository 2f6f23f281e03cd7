//! Answers a `Prepare` with votes that the acceptor has evicted.

use std::io;
use std::sync::mpsc::{Sender, channel};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use paxos_core::internal::VoteFetch;
use tokio::sync::oneshot;

use super::LogActor;
use super::queue::Job;
use crate::log::evicted::EvictedLog;
use crate::runtime::chosen_log::ReadVotes;
use crate::runtime::failure::Failure;
use crate::runtime::router::{Router, SharedRouter};

/// Maximum number of pages that wait for a sync or a read. A proposer repeats its request.
const PAGES_MAX: usize = 4;

/// The pages in progress, and their reader.
pub(super) struct PromiseReads {
    pending: Vec<VoteFetch>,
    reader: PromiseReader,
}

enum PromiseReader {
    /// An election must not wait for the reads of backups, so this thread has no other work.
    Thread(Sender<(VoteFetch, oneshot::Sender<()>)>),
    Inline(EvictedLog),
}

impl PromiseReads {
    pub(super) fn new(
        mut log: EvictedLog,
        has_thread: bool,
        router: &SharedRouter,
    ) -> io::Result<Self> {
        let reader = if has_thread {
            let (reads, queue) = channel();
            let shared = router.clone();
            router.spawn_thread("log-promises", "log", move || {
                for (fetch, done) in queue {
                    answer(&mut log, fetch, done, &shared);
                }
            })?;
            PromiseReader::Thread(reads)
        } else {
            PromiseReader::Inline(log)
        };
        Ok(PromiseReads { pending: Vec::new(), reader })
    }

    /// The repeats of a `Prepare` share one read, even if new votes have moved the end of the log.
    fn admit(&mut self, fetch: VoteFetch) -> bool {
        let start_of = |fetch: &VoteFetch| (fetch.ballot, fetch.page().slots().start);
        let is_repeat = self.pending.iter().any(|pending| start_of(pending) == start_of(&fetch));
        let is_admitted = self.pending.len() < PAGES_MAX && !is_repeat;
        if is_admitted {
            self.pending.push(fetch);
        }
        is_admitted
    }

    fn read(&mut self, fetch: VoteFetch, done: oneshot::Sender<()>, router: &Router) {
        match &mut self.reader {
            // The thread ends early only after a panic, which stops the node.
            PromiseReader::Thread(reads) => drop(reads.send((fetch, done))),
            PromiseReader::Inline(log) => answer(log, fetch, done, router),
        }
    }
}

fn answer(log: &mut EvictedLog, fetch: VoteFetch, done: oneshot::Sender<()>, router: &Router) {
    match log.promise(fetch) {
        Ok(promise) => router.dispatch(promise),
        Err(error) => router.fail(Failure::Log(error.into())),
    }
    done.send(()).ok();
}

impl Handler<ReadVotes> for LogActor {
    type Result = ();

    fn handle(&mut self, ReadVotes(fetch): ReadVotes, context: &mut Context<Self>) {
        if !self.promises.as_mut().is_some_and(|promises| promises.admit(fetch)) {
            return;
        }
        // Invariant: the read begins after the sync of all earlier jobs, which has the promise.
        let (done, synced) = oneshot::channel();
        self.submit_records(Job { done: Some(done), ..Job::default() }, context);
        let answered = synced.into_actor(self).then(move |synced, actor, _| {
            let (done, answered) = oneshot::channel();
            if let (Ok(()), Some(promises)) = (synced, &mut actor.promises) {
                promises.read(fetch, done, &actor.router);
            }
            answered.into_actor(actor)
        });
        context.spawn(answered.map(move |_, actor, _| {
            if let Some(promises) = &mut actor.promises {
                promises.pending.retain(|pending| *pending != fetch);
            }
        }));
    }
}

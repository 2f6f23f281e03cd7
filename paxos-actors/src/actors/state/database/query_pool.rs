//! Threads that answer the queries of a database, so that no command waits for a query.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use actix::Recipient;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use paxos_core::internal::{AcceptedEncodings, marks};
use paxos_core::{Slot, Time};
use paxos_net::protocol::Refused;

use super::folder::DatabaseFolder;
use crate::database::{AnyReader, DeniedQuery, QueryContext, ServiceRefusal};
use crate::runtime::messages::{PooledAnswer, PooledAnswers, QueryGroup};
use crate::runtime::router::SharedRouter;
use crate::runtime::service::panics;

/// Further queries are answered "busy" while this many bytes of queries wait.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// What a query counts besides its bytes.
const JOB_BYTES: usize = 128;

/// A query ends this long before its client gives up, so that the client learns the reason.
const ANSWER_TIME: Duration = Duration::from_millis(200);

/// The queries that wait or run. Each is answered alone, so a slow one delays no other one.
pub(crate) struct QueryPool {
    shared: Arc<SharedQueries>,
    /// They start with the first query. In virtual time, there are none.
    threads: Vec<JoinHandle<()>>,
    has_threads: bool,
}

/// The state that some queries read.
pub(super) struct ReadState {
    pub(super) reader: AnyReader,
    pub(super) next: Slot,
    pub(super) now: Time,
    pub(super) version: u32,
    pub(super) encodings: AcceptedEncodings,
}

struct SharedQueries {
    queue: Mutex<JobQueue>,
    has_jobs: Condvar,
    is_closing: Arc<AtomicBool>,
    answers: PooledAnswers,
    gateway: Recipient<PooledAnswers>,
    folder: DatabaseFolder,
    router: SharedRouter,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<QueryJob>,
    bytes: usize,
}

struct QueryJob {
    state: Arc<ReadState>,
    ticket: u64,
    index: usize,
    until: Time,
    identity: Arc<str>,
    known_answer: Option<Bytes>,
    query: Bytes,
}

impl QueryPool {
    pub(crate) fn new(
        folder: DatabaseFolder,
        has_threads: bool,
        gateway: Recipient<PooledAnswers>,
        router: SharedRouter,
    ) -> Self {
        let shared = SharedQueries {
            queue: Mutex::default(),
            has_jobs: Condvar::new(),
            is_closing: Arc::default(),
            answers: PooledAnswers::default(),
            gateway,
            folder,
            router,
        };
        QueryPool { shared: Arc::new(shared), threads: Vec::new(), has_threads }
    }

    /// `known` has the answers that the replica has given, by the index of their query.
    pub(super) fn submit(
        &mut self,
        state: &Arc<ReadState>,
        request: QueryGroup,
        mut known: BTreeMap<usize, Bytes>,
    ) {
        let QueryGroup { ticket, until, queries, .. } = request;
        let jobs = queries.into_iter().enumerate().map(|(index, (identity, query))| QueryJob {
            state: state.clone(),
            ticket,
            index,
            until,
            identity,
            known_answer: known.remove(&index),
            query,
        });
        if !self.start_threads(state.reader.limits.threads) {
            for job in jobs {
                self.shared.run(&job);
            }
            return;
        }
        let mut queue = self.shared.queue.lock();
        for job in jobs {
            if queue.bytes > WAITING_BYTES_MAX {
                self.shared.send(&job, state.next, Err(Refused::Busy));
            } else {
                queue.bytes += job.query.len() + JOB_BYTES;
                queue.jobs.push_back(job);
            }
        }
        drop(queue);
        self.shared.has_jobs.notify_one();
    }

    /// Cancels all queries, and waits until none uses the database. Their clients try again.
    pub(super) fn close(&mut self) {
        let queue = self.shared.queue.lock();
        self.shared.is_closing.store(true, Ordering::Relaxed);
        drop(queue);
        self.shared.has_jobs.notify_all();
        for thread in self.threads.drain(..) {
            thread.join().ok();
        }
        self.shared.is_closing.store(false, Ordering::Relaxed);
    }

    /// Whether any thread runs.
    fn start_threads(&mut self, count: usize) -> bool {
        while self.has_threads && self.threads.len() < count.max(1) {
            let shared = self.shared.clone();
            match self.shared.router.spawn_thread("query", "queries", move || shared.work()) {
                Ok(thread) => self.threads.push(thread),
                Err(_) => break,
            }
        }
        !self.threads.is_empty()
    }
}

impl Drop for QueryPool {
    fn drop(&mut self) {
        self.close();
    }
}

impl SharedQueries {
    fn work(&self) {
        self.router.gauges.calls().during(|| {
            while let Some(job) = self.next_job() {
                self.run(&job);
            }
        });
    }

    fn next_job(&self) -> Option<QueryJob> {
        let mut queue = self.queue.lock();
        self.has_jobs.wait_while(&mut queue, |queue| queue.jobs.is_empty() && !self.is_closing());
        let job = queue.jobs.pop_front()?;
        queue.bytes -= job.query.len() + JOB_BYTES;
        if !queue.jobs.is_empty() {
            self.has_jobs.notify_one();
        }
        Some(job)
    }

    fn run(&self, job: &QueryJob) {
        let ReadState { reader, next, now, version, .. } = &*job.state;
        let rest = job.until.since(self.router.clock.now());
        if rest.is_zero() || self.is_closing() {
            return self.send(job, *next, Err(Refused::Busy));
        }
        if let Some(answer) = &job.known_answer {
            return self.send(job, *next, Ok(answer.clone()));
        }
        let limit = reader.limits.time.min(rest - ANSWER_TIME.min(rest / 4));
        let mut context = QueryContext::cancelled_by(self.is_closing.clone(), *now, limit);
        context.identity = job.identity.clone();
        context.version = *version;
        let answer = self.answer(job, &mut context).unwrap_or_else(|error| {
            match ServiceRefusal::within(&error) {
                _ if self.is_closing() || error.kind() == ErrorKind::WouldBlock => {}
                Some(refusal) => return Ok(marks::refusal(refusal).into()),
                None if DeniedQuery::is_in(&error) => return Ok(marks::denial().into()),
                None => self.router.fail(self.folder.failed_in("a query", &error).into()),
            }
            Err(Refused::Busy)
        });
        self.send(job, context.next.max(*next), answer);
    }

    fn answer(
        &self,
        job: &QueryJob,
        context: &mut QueryContext,
    ) -> io::Result<Result<Bytes, Refused>> {
        // No other program reads a query, so its encoding need not wait for the cluster.
        if let Err(rejection) = job.state.encodings.check(&job.query, u32::MAX) {
            return Ok(Err(Refused::Rejected(rejection)));
        }
        let answer = panics::catch(|| job.state.reader.answer(context, job.query.clone()));
        let answer = answer.unwrap_or_else(|panic| Ok(Ok(panic.as_answer(&job.identity))))?;
        Ok(answer.map_err(Refused::Rejected))
    }

    /// One message wakes the gateway for all answers that arrive until it runs.
    fn send(&self, job: &QueryJob, next: Slot, answer: Result<Bytes, Refused>) {
        let mut answers = self.answers.0.lock();
        answers.push(PooledAnswer { ticket: job.ticket, index: job.index, next, answer });
        if answers.len() == 1 {
            drop(answers);
            self.gateway.do_send(self.answers.clone());
        }
    }

    fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }
}

//! Watches the start of a node. The replay precedes all actors, so none of them could report a
//! call that does not return, or answer a probe during a long import.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::wait_reporter::WaitReporter;
use crate::config::start_error::StartError;
use crate::database::progress::ProgressScope;
use crate::runtime::stuck_call::StuckCall;
use crate::runtime::supervision::NodeSupervision;
use crate::runtime::system::coarse_time;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::start";

/// A node with a database answers probes once its start has taken this long.
const LONG_START: Duration = Duration::from_secs(1);

/// The pause between two looks at the present call. Only these pauses count as its duration, so a
/// suspended process is not blocked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

const REPLAYS: &str = "starting: it imports its data or replays its log";

/// The watch ends when this value is dropped.
pub(super) struct StartWatch {
    thread: Option<(Sender<()>, JoinHandle<()>)>,
    _progress: ProgressScope,
}

impl StartWatch {
    /// Call it on the thread that starts the node.
    pub(super) fn begin(
        reporter: &WaitReporter,
        supervision: &NodeSupervision,
        blocked_after: Duration,
    ) -> Result<Self, StartError> {
        let reports = Arc::<AtomicU64>::default();
        let (running, ended) = channel();
        let reporting = reporter.clone();
        let watched = supervision.clone();
        let counted = reports.clone();
        let watch = move || watch_calls(&reporting, &watched, &counted, blocked_after, &ended);
        let thread = thread::Builder::new().name("start-watch".to_owned()).spawn(watch);
        Ok(StartWatch {
            thread: Some((running, thread.map_err(StartError::no_thread)?)),
            _progress: follow_progress(reporter.clone(), reports, blocked_after),
        })
    }
}

impl Drop for StartWatch {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.thread.take() {
            drop(running);
            thread.join().ok();
        }
    }
}

/// Counts the reports of a database about its import or its replay, and answers probes meanwhile.
fn follow_progress(
    reporter: WaitReporter,
    reports: Arc<AtomicU64>,
    blocked_after: Duration,
) -> ProgressScope {
    let serve_at = Cell::new(coarse_time() + LONG_START);
    ProgressScope::enter(Rc::new(move || {
        reports.fetch_add(1, Ordering::Relaxed);
        if coarse_time() >= serve_at.get() {
            serve_at.set(Duration::MAX);
            // The server of the node reports the same error later.
            reporter.serve(REPLAYS.to_owned()).ok();
        }
        reporter.expect_progress_within(blocked_after);
    }))
}

/// Reports a slot that lasts for `blocked_after` without progress, until the start has `ended`.
fn watch_calls(
    reporter: &WaitReporter,
    supervision: &NodeSupervision,
    reports: &AtomicU64,
    blocked_after: Duration,
    ended: &Receiver<()>,
) {
    let mut last_step = None;
    let mut lasted = Duration::ZERO;
    let mut is_blocked = false;
    while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let place = supervision.call.place();
        let step = place.map(|place| (place.slot, reports.load(Ordering::Relaxed)));
        let is_same = std::mem::replace(&mut last_step, step) == step && step.is_some();
        lasted = if is_same { lasted + CHECK_INTERVAL } else { Duration::ZERO };
        if lasted >= blocked_after && !is_blocked {
            is_blocked = true;
            let call = StuckCall::blocked(place);
            let why = format!("starting: {call}");
            *supervision.blocked_start.lock() = Some(call);
            tracing::error!(target: LOG_TARGET, "{why}");
            reporter.announce_service_wait(&why);
            reporter.serve(why).ok();
            // The kills of a liveness probe lead to the drop of such a command.
            reporter.expect_progress_within(Duration::ZERO);
        } else if !is_same && std::mem::take(&mut is_blocked) {
            tracing::info!(target: LOG_TARGET, "the call into the service has returned");
            supervision.blocked_start.lock().take();
            reporter.serve(REPLAYS.to_owned()).ok();
        }
    }
    supervision.blocked_start.lock().take();
}

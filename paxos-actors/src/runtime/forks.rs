//! Connects the [`ForkCheck`] of a node to its replica, its links and its data directory.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::{Message, Recipient};
use parking_lot::Mutex;
use paxos_core::internal::{
    Descent, Fork, ForkCheck, HistoryMark, HistoryReport, Lineage, UpkeepMessage,
};
use paxos_core::{NodeId, Value};

use crate::runtime::peers::Peers;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::forks";

/// To the log: store these forks in the data directory.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct StoreForks(pub(crate) Vec<Fork>);

/// The fork check of a node. See [`ForkCheck`] for the methods.
///
/// The apply actor writes the applied history, the snapshot store the fetched one, and the ingress
/// the forks of peers. Each compares and writes under the lock, so no two admit histories that
/// differ. A failed comparison stops the node, which is never undone.
pub(crate) struct Forks {
    me: NodeId,
    check: Mutex<ForkCheck>,
    /// Whether there is a fork. Without one, a message needs no lock.
    exists: AtomicBool,
    log: Recipient<StoreForks>,
}

impl Forks {
    pub(crate) fn new(me: NodeId, check: ForkCheck, log: Recipient<StoreForks>) -> Self {
        for fork in check.forks() {
            raise_alarm(fork);
        }
        let exists = AtomicBool::new(check.forks().next().is_some());
        Forks { me, check: Mutex::new(check), exists, log }
    }

    pub(crate) fn admit_value(&self, value: &Value) -> bool {
        self.update(|check| check.admit_value(value))
    }

    pub(crate) fn admit_snapshot(&self, lineage: &Lineage) -> bool {
        self.update(|check| check.admit_snapshot(lineage))
    }

    pub(crate) fn admit_messages(&self, node: NodeId) -> bool {
        !self.exists.load(Ordering::Relaxed) || self.check.lock().admit_messages(node)
    }

    pub(crate) fn on_applied(&self, lineage: &Lineage, date: Option<Duration>) {
        self.check.lock().on_applied(lineage, date);
    }

    pub(crate) fn on_restored(&self, lineage: &Lineage, date: Option<Duration>) {
        self.check.lock().on_restored(lineage, date);
    }

    pub(crate) fn on_report(&self, from: NodeId, report: &HistoryReport, peers: &Peers) {
        self.forget_removed(peers);
        let known = peers.known();
        let had_stopped = self.check.lock().has_stopped(from);
        let has_stopped = self.update(|check| {
            check.on_report(from, report, &known.configurations.newest().1);
            check.has_stopped(from)
        });
        if has_stopped && !had_stopped {
            peers.forget_report(from);
            self.send_report(from, peers);
        }
    }

    pub(crate) fn send_report(&self, to: NodeId, peers: &Peers) {
        let report = self.check.lock().report();
        if let Some(report) = report {
            peers.links.send(to, &UpkeepMessage::History(report).into());
        }
    }

    pub(crate) fn forget_removed(&self, peers: &Peers) {
        if self.exists.load(Ordering::Relaxed) {
            let known = peers.known();
            self.update(|check| check.forget_removed(&known.configurations.newest().1));
        }
    }

    pub(crate) fn compare(&self, log: &HistoryMark) -> Option<Descent> {
        log.descent_of_node(&self.check.lock())
    }

    /// Whether this node has stopped serving.
    pub(crate) fn has_stopped(&self) -> bool {
        !self.admit_messages(self.me)
    }

    /// The alarm about this node, if it has stopped serving.
    pub(crate) fn own_alarm(&self) -> Option<String> {
        self.check.lock().forks().find(|fork| fork.node == self.me).map(Fork::to_string)
    }

    pub(crate) fn alarms(&self) -> Vec<String> {
        self.check.lock().forks().map(Fork::to_string).collect()
    }

    /// Calls the check, and has the log store the forks if they have changed.
    fn update<T>(&self, call: impl FnOnce(&mut ForkCheck) -> T) -> T {
        let mut check = self.check.lock();
        let result = call(&mut check);
        if check.take_changed() {
            let forks: Vec<_> = check.forks().copied().collect();
            for fork in &forks {
                raise_alarm(fork);
            }
            self.exists.store(!forks.is_empty(), Ordering::Relaxed);
            self.log.do_send(StoreForks(forks));
        }
        result
    }
}

fn raise_alarm(fork: &Fork) {
    tracing::error!(target: LOG_TARGET, why = %fork, "alarm");
}

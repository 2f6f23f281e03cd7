//! Passes incoming data from the network to the actors. Every method returns at once. If a queue is
//! full, a request is refused, and a message is dropped and counted.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use paxos_core::{
    ElectionMessage, ExtendedEntry, ExtendedInput, ExtendedMessage, FrameworkVersion, LeaseChange,
    LocalMessage, LostData, Message, NodeId, PeerRun, RunAncestry, Synced, Time,
};
use paxos_net::protocol::{
    ClientRequest, ClientResponse, Hello, PeerRefusal, Refused, Relay, Response,
};
use paxos_net::{Caller, ExtendedCall, ExtendedResponse, Service, is_admin};
use tokio::sync::oneshot;

use super::heartbeat_log::HeartbeatLog;
use crate::config::setting_ranges::LEASE_LIMITS;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{GatewayInput, LogInput, PeerDate};
use crate::runtime::network::setting_proposal;
use crate::runtime::router::{LogCapacity, SharedRouter};

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::ingress";

/// Minimum time between two log records about how far a peer's log is synced. In memory, this is
/// always up to date.
const SYNCED_RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The node as the network sees it.
pub struct Ingress {
    router: SharedRouter,
    leader: Arc<AtomicU64>,
    ancestry: RunAncestry,
    /// The newest run of each peer, and its last record in the log.
    runs: Mutex<BTreeMap<NodeId, (PeerRun, Written)>>,
    heartbeats: Mutex<HeartbeatLog>,
}

struct Written {
    at: Time,
    synced: Synced,
}

fn written(run: PeerRun, at: Time) -> (PeerRun, Written) {
    let synced = run.synced;
    (run, Written { at, synced })
}

impl Ingress {
    /// The ingress of a node. `runs` are the runs of its peers that its log contains.
    pub fn new(
        router: SharedRouter,
        leader: Arc<AtomicU64>,
        ancestry: RunAncestry,
        runs: BTreeMap<NodeId, PeerRun>,
    ) -> Self {
        let now = router.clock.now();
        let runs = runs.into_iter().map(|(node, run)| (node, written(run, now))).collect();
        Ingress { router, leader, ancestry, runs: Mutex::new(runs), heartbeats: Mutex::default() }
    }

    /// Compares a peer's run with the newest known one. Returns the run if it or its address is
    /// new: it must then be durable before the peer is accepted.
    fn check_run(&self, hello: &Hello, from: SocketAddr) -> Result<Option<PeerRun>, PeerRefusal> {
        let Hello { node, incarnation, nonce, synced, .. } = *hello;
        let address = from.to_string();
        let mut runs = self.runs.lock();
        let run = match runs.get(&node).map(|(known, _)| known.clone()) {
            Some(known) if incarnation < known.incarnation => {
                let known = known.incarnation;
                return Err(PeerRefusal::OlderIncarnation { node, known, found: incarnation });
            }
            Some(known) if incarnation == known.incarnation && nonce != known.nonce => {
                return Err(PeerRefusal::IdentityTaken { node, incarnation });
            }
            Some(known) if incarnation == known.incarnation => {
                if known.address == address {
                    return Ok(None);
                }
                PeerRun { address, ..known }
            }
            Some(known) if !synced.covers(&known.synced) => {
                return Err(PeerRefusal::OlderData { node, known: known.synced, found: synced });
            }
            Some(_) | None => PeerRun { incarnation, nonce, synced, address },
        };
        runs.insert(node, written(run.clone(), self.router.clock.now()));
        Ok(Some(run))
    }

    /// Proposes the change of a setting, if the caller may ask for it.
    fn change_setting(&self, caller: &Caller, change: &ExtendedEntry) -> ExtendedResponse {
        if let Err(refused) = self.check_change(caller, change) {
            return ExtendedResponse::Refused(refused);
        }
        tracing::info!(target: LOG_TARGET, by = %caller.identity, ?change, "setting");
        self.router.send_local(setting_proposal(change));
        ExtendedResponse::Proposed
    }

    fn check_change(&self, caller: &Caller, change: &ExtendedEntry) -> Result<(), Refused> {
        if !is_admin(&caller.identity) {
            return Err(Refused::NotAllowed { identity: caller.identity.to_string() });
        }
        let is_valid = match change {
            ExtendedEntry::Lease(LeaseChange::Fix(length)) => {
                length.is_zero() || LEASE_LIMITS.contains(length)
            }
            ExtendedEntry::KeyLimits(change) => change.is_valid(),
            other => *other == ExtendedEntry::Lease(LeaseChange::Follow),
        };
        if !is_valid || self.router.upgrades.required() < FrameworkVersion::V2 {
            return Err(Refused::Unsupported);
        }
        match self.leader() {
            Some(leader) if leader != self.router.me => Err(Refused::NotLeader { leader }),
            Some(_) if self.router.log_capacity() == LogCapacity::Open => Ok(()),
            _ => Err(Refused::Busy),
        }
    }

    /// Records how far the log of a peer is synced, so that an older copy of its disk is refused.
    fn note_synced(&self, node: NodeId, synced: Synced) {
        let now = self.router.clock.now();
        let mut runs = self.runs.lock();
        let Some((run, written)) = runs.get_mut(&node) else { return };
        run.synced = run.synced.raised(synced);
        let is_due =
            run.synced != written.synced && written.at.after(SYNCED_RECORD_INTERVAL) <= now;
        if is_due && self.router.log_capacity() == LogCapacity::Open {
            *written = Written { at: now, synced: run.synced };
            // Nothing waits for this record.
            let (done, run) = (oneshot::channel().0, Some(run.clone()));
            self.router.log.do_send(LogInput::RecordRun { node, run, done });
        }
    }
}

impl Service for Ingress {
    fn ancestry(&self) -> Option<&RunAncestry> {
        Some(&self.ancestry)
    }

    fn check_ancestry(&self, node: NodeId, ancestry: &RunAncestry) -> Result<(), PeerRefusal> {
        let runs = self.runs.lock();
        let Some((known, _)) = runs.get(&node) else { return Ok(()) };
        match ancestry.lost_since(known) {
            None => Ok(()),
            Some(LostData::Votes(found)) => {
                Err(PeerRefusal::OlderData { node, known: known.synced, found })
            }
            Some(_) => Err(PeerRefusal::IdentityTaken { node, incarnation: known.incarnation }),
        }
    }

    fn check_peer(
        &self,
        hello: Hello,
        from: SocketAddr,
    ) -> oneshot::Receiver<Result<(), PeerRefusal>> {
        let (answer, answered) = oneshot::channel();
        let Some(peers) = self.router.peers.get() else { return answered };
        let member =
            peers.check_peer(&hello).and_then(|()| self.router.upgrades.check_peer(&hello));
        match member.and_then(|()| self.check_run(&hello, from)) {
            Err(refusal) => {
                tracing::warn!(target: LOG_TARGET, %refusal, "a peer was refused");
                // Sending fails if the connection has been closed.
                answer.send(Err(refusal)).ok();
            }
            Ok(run) => {
                peers.peer_connected(hello.node, from);
                let (done, synced) = oneshot::channel();
                self.router.log.do_send(LogInput::RecordRun { node: hello.node, run, done });
                tokio::spawn(async move {
                    if synced.await.is_ok() {
                        answer.send(Ok(())).ok();
                    }
                });
            }
        }
        answered
    }

    fn messages(&self, from: NodeId, messages: Vec<Message>) {
        for message in &messages {
            if let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = message {
                self.note_synced(from, heartbeat.synced);
                let link = || self.router.network.details.lock().links.link(from);
                self.heartbeats.lock().add(self.router.clock.now(), from, heartbeat, link);
            }
        }
        self.router.receive(from, messages);
    }

    fn extended_message(&self, from: NodeId, message: ExtendedMessage) {
        let Some(peers) = self.router.peers.get() else { return };
        match message {
            // If the mailbox is full, the next date follows in a second.
            ExtendedMessage::Date(date) => drop(self.router.dates.try_send(PeerDate(from, date))),
            ExtendedMessage::Digests(digests) => {
                let found = self.router.health.divergence.lock().on_report(from, &digests);
                for divergence in found {
                    tracing::error!(target: LOG_TARGET, why = %divergence, "alarm");
                }
            }
            ExtendedMessage::History(report) => self.router.forks.on_report(from, &report, peers),
            ExtendedMessage::Priority { priority, reaches_quorum } => {
                let input = ExtendedInput::Priority { node: from, priority, reaches_quorum };
                self.router.network.offer_to_roles(input);
            }
            _ => self.router.upgrades.on_message(from, &message, peers),
        }
    }

    fn extended_call(&self, caller: &Caller, call: ExtendedCall) -> ExtendedResponse {
        let Some(peers) = self.router.peers.get() else {
            return ExtendedResponse::Refused(Refused::Busy);
        };
        match call {
            ExtendedCall::Details => {
                let mut details = self.router.upgrades.details(peers);
                details.alarms = self.router.alarms();
                details.network = Some(Box::new(self.router.network.details.lock().clone()));
                details.commands = self.router.load.throughput.lock().rate;
                details.keys = self.router.health.keys.lock().clone().map(Box::new);
                ExtendedResponse::Details(details)
            }
            ExtendedCall::ChangeLease(change) => {
                self.change_setting(caller, &ExtendedEntry::Lease(change))
            }
            ExtendedCall::ChangeKeyLimits(change) => {
                self.change_setting(caller, &ExtendedEntry::KeyLimits(change))
            }
            ExtendedCall::Heartbeats(first) => {
                let page = self.heartbeats.lock().page(self.router.clock.now(), first);
                ExtendedResponse::Heartbeats(page)
            }
            _ => ExtendedResponse::Refused(Refused::Unsupported),
        }
    }

    fn relayed(&self, from: NodeId, relay: Relay) {
        if self.router.gateway.try_send(GatewayInput::Relayed(from, relay)).is_err() {
            self.router.load.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn requests(&self, caller: Caller, requests: Vec<ClientRequest>) {
        let ids: Vec<_> = requests.iter().map(|request| request.id).collect();
        let replies = caller.replies.clone();
        if self.router.gateway.try_send(GatewayInput::Requests(caller, requests)).is_err() {
            let leader = self.leader();
            let busy =
                |id| ClientResponse { id, leader, response: Response::Refused(Refused::Busy) };
            replies.send(ids.into_iter().map(busy).collect());
        }
    }

    fn leader(&self) -> Option<NodeId> {
        match self.leader.load(Ordering::Relaxed) {
            0 => None,
            leader => Some(NodeId(leader)),
        }
    }

    fn link_changed(&self, peer: NodeId, up: bool) {
        self.router.gateway.do_send(GatewayInput::LinkChanged(peer, up));
    }

    fn port_closed(&self, peer: NodeId) {
        self.router.send_local(LocalMessage::PortClosed { node: peer });
    }

    fn refused(&self, by: NodeId, refusal: PeerRefusal) {
        if matches!(
            refusal,
            PeerRefusal::OlderIncarnation { .. }
                | PeerRefusal::IdentityTaken { .. }
                | PeerRefusal::OlderData { .. }
                | PeerRefusal::OldProgram { .. }
                | PeerRefusal::Removed { .. }
        ) {
            self.router.fail(Failure::Refused { by, refusal });
        } else {
            tracing::warn!(target: LOG_TARGET, %by, %refusal, "a peer refuses this node");
        }
    }
}

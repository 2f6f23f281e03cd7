//! Passes incoming data from the network to the actors. Every method returns at once. If a queue is
//! full, a request is refused, and a message is dropped and counted.

mod vote_limit;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use actix::Recipient;
use parking_lot::Mutex;
use paxos_core::internal::{
    ClusterEntry, CommandPlace, ComparisonInput, ElectionMessage, Heartbeat, Life, LostData,
    MembershipStatus, PeerRun, RunAncestry, ServiceTypes, SettingRefusal, SnapshotMessage, Synced,
    UpkeepInput, UpkeepMessage,
};
use paxos_core::{FrameworkVersion, LocalMessage, Message, NodeId, Slot, Status, Time};
use paxos_net::internal::{
    Call, Caller, ClientRequest, ClientResponse, FailurePage, Hello, PeerRefusal, Relay, Response,
    Service, is_admin,
};
use paxos_net::protocol::Refused;
use tokio::sync::oneshot;

use self::vote_limit::VoteLimit;
use super::backup_calls;
use super::heartbeat_log::HeartbeatLog;
use crate::runtime::admission::LogCapacity;
use crate::runtime::failure::Failure;
use crate::runtime::messages::{DropInput, GatewayInput, LogInput, SurveyMessage};
use crate::runtime::peers::Peers;
use crate::runtime::rejoins;
use crate::runtime::router::SharedRouter;
use crate::runtime::status;
use crate::runtime::upkeep::ForUpkeep;

/// The name of this module in the log and in `RUST_LOG`.
const LOG_TARGET: &str = "paxos_actors::ingress";

/// Minimum time between two log records about how far a peer's log is synced. In memory, this is
/// always up to date.
const SYNCED_RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The node as the network sees it.
pub struct Ingress {
    router: SharedRouter,
    leader: Arc<AtomicU64>,
    /// The gateway.
    survey: Recipient<SurveyMessage>,
    ancestry: RunAncestry,
    /// The newest run of each peer, and its last record in the log.
    runs: Mutex<BTreeMap<NodeId, (PeerRun, Written)>>,
    arrivals: Mutex<PeerArrivals>,
}

/// What the ingress remembers of the messages and hellos of its peers.
#[derive(Default)]
struct PeerArrivals {
    heartbeats: HeartbeatLog,
    votes: VoteLimit,
}

struct Written {
    at: Time,
    synced: Synced,
    /// Set once the log has synced the run and its address.
    is_durable: Arc<AtomicBool>,
}

fn written(run: PeerRun, at: Time) -> (PeerRun, Written) {
    let synced = run.synced;
    (run, Written { at, synced, is_durable: Arc::default() })
}

impl Ingress {
    /// The ingress of a node. `runs` are the runs of its peers that its log contains.
    pub(crate) fn new(
        router: SharedRouter,
        leader: Arc<AtomicU64>,
        survey: Recipient<SurveyMessage>,
        ancestry: RunAncestry,
        runs: BTreeMap<NodeId, PeerRun>,
    ) -> Self {
        let now = router.clock.now();
        let runs = runs.into_iter().map(|(node, run)| (node, written(run, now))).collect();
        Ingress {
            router,
            leader,
            survey,
            ancestry,
            runs: Mutex::new(runs),
            arrivals: Mutex::default(),
        }
    }

    /// Compares a peer's run with the newest known one. Returns the run if it or its address is
    /// new: it must then be durable before the peer is accepted.
    fn check_run(&self, hello: &Hello, from: SocketAddr) -> Result<Option<PeerRun>, PeerRefusal> {
        let Hello { node, incarnation, nonce, synced, .. } = *hello;
        let address = from.to_string();
        let mut runs = self.runs.lock();
        let life = Life::of(incarnation);
        let known = runs.get(&node).map(|(known, _)| known.clone());
        // A new life has none of the data of the former one, and needs none.
        let run = match known.filter(|known| Life::of(known.incarnation) >= life) {
            Some(known) if Life::of(known.incarnation) > life => {
                return Err(PeerRefusal::FormerLife { node });
            }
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

    /// Accepts a peer once its run is durable. `run` is the result of [`Self::check_run`].
    fn accept_when_durable(
        &self,
        node: NodeId,
        run: Option<PeerRun>,
        answer: oneshot::Sender<Result<(), PeerRefusal>>,
    ) {
        let is_durable = self.runs.lock().get(&node).map(|(_, written)| written.is_durable.clone());
        let is_durable = is_durable.unwrap_or_default();
        // A slow, busy log outlasts the time limit of every hello. The peer's next attempt after
        // the sync must not wait again.
        if is_durable.load(Ordering::Acquire) && !self.router.gauges.slow_write_time().is_zero() {
            answer.send(Ok(())).ok();
            return;
        }
        let (done, synced) = oneshot::channel();
        self.router.actors.log.do_send(LogInput::RecordRun { node, run, done });
        tokio::spawn(async move {
            if synced.await.is_ok() {
                is_durable.store(true, Ordering::Release);
                answer.send(Ok(())).ok();
            }
        });
    }

    /// Answers a call that [bypasses the gateway](Call::bypasses_gateway).
    fn serve(&self, caller: &Caller, ClientRequest { id, call, .. }: ClientRequest) {
        let replies = caller.replies.clone();
        let answer =
            move |response| replies.send(vec![ClientResponse { id, leader: None, response }]);
        if call.needs_admin() && !is_admin(&caller.identity) {
            let identity = caller.identity.to_string();
            return answer(Response::Refused(Refused::NotAllowed { identity }));
        }
        let router = &self.router;
        let Some(peers) = router.peers.get() else {
            return answer(Response::Refused(Refused::Busy));
        };
        let response = match call {
            Call::ReadLog(request) => return backup_calls::read_log(router, request, answer),
            Call::ReadFailure { place, offset } => return self.read_failure(place, offset, answer),
            Call::Details => {
                // This response does not carry the fields that the roles and the gateway know.
                let status = status::of_node(router, &caller.identity, Status::default(), Slot(0));
                Response::Details(Box::new(status))
            }
            Call::ChangeLease(change) => self.change_setting(caller, &ClusterEntry::Lease(change)),
            Call::ChangeKeyLimits(change) => {
                self.change_setting(caller, &ClusterEntry::KeyLimits(change))
            }
            Call::ReportBackup(progress) => backup_calls::report(router, caller, progress),
            Call::CompareHistory(log) => backup_calls::compare(router, &log),
            Call::ReadResults(slots) => backup_calls::read_results(router, slots),
            Call::KeepState(from) => self.keep_state(caller, from),
            Call::ForgetBackups => {
                Response::Forgotten(router.backups.forget_silent(router.clock.now()))
            }
            Call::Heartbeats(first) => Response::Heartbeats(
                self.arrivals.lock().heartbeats.page(router.clock.now(), first),
            ),
            Call::Life(node) => self.life_of(node, peers),
            _ => Response::Refused(Refused::Unsupported),
        };
        answer(response);
    }

    /// Proposes the change of a setting.
    fn change_setting(&self, caller: &Caller, change: &ClusterEntry) -> Response {
        let is_log_full = !self.router.backpressure.accepts_proposals();
        let proposal = self.router.upkeep.status().propose_setting(change, is_log_full);
        Response::Refused(match proposal {
            Ok(proposal) => {
                tracing::info!(target: LOG_TARGET, by = %caller.identity, ?change, "setting");
                self.router.send_local(proposal);
                return Response::Proposed;
            }
            Err(SettingRefusal::NotLeader(leader)) => Refused::NotLeader { leader },
            Err(SettingRefusal::Busy) => Refused::Busy,
            Err(_) => Refused::Unsupported,
        })
    }

    /// Begins or repeats the order that all replicas take the state of this one.
    fn keep_state(&self, caller: &Caller, from: Slot) -> Response {
        let upkeep = &self.router.upkeep;
        let status = upkeep.status();
        if !status.replica.is_some_and(|replica| replica.framework.stops_differing_replicas()) {
            return Response::Refused(Refused::Unsupported);
        }
        let progress = status.comparison.keep.clone().filter(|(order, _)| *order == from);
        if progress.is_none() {
            tracing::info!(target: LOG_TARGET, by = %caller.identity, "this state is kept");
        }
        upkeep.send(UpkeepInput::Comparison(ComparisonInput::Keep(from)));
        Response::Keeping(progress.into_iter().flat_map(|(_, progress)| progress).collect())
    }

    /// Asks the apply actor for a command in which it has failed.
    fn read_failure(
        &self,
        place: CommandPlace,
        offset: usize,
        answer: impl FnOnce(Response) + Send + 'static,
    ) {
        let Some(state) = &self.router.actors.state else {
            return answer(Response::Failure(None));
        };
        let (sender, page) = oneshot::channel();
        let send_page = move |report: Option<_>| {
            sender.send(report.map(|report| Box::new(FailurePage::new(report, offset)))).ok();
        };
        // A full mailbox drops the sender.
        state.drops.try_send(DropInput::Read(place, Box::new(send_page))).ok();
        tokio::spawn(async move {
            let busy = Response::Refused(Refused::Busy);
            answer(page.await.map_or(busy, Response::Failure));
        });
    }

    fn life_of(&self, node: NodeId, peers: &Peers) -> Response {
        let known = peers.known();
        match rejoins::obstacle(&self.router, &known, node) {
            Some(why) => Response::Refused(Refused::Rejoin { why }),
            None => Response::Life {
                from: known.configurations.newest().0,
                life: known.configurations.newest_life(node),
            },
        }
    }

    fn on_upkeep_message(&self, from: NodeId, message: UpkeepMessage) {
        let Some(peers) = self.router.peers.get() else { return };
        // The peer repeats a message that a full mailbox drops.
        match message {
            UpkeepMessage::Members { configurations, settled } => {
                self.router.on_reported_members(from, MembershipStatus { configurations, settled });
            }
            UpkeepMessage::Survey { round, write_time } => {
                self.survey.try_send(SurveyMessage::Round { from, round, write_time }).ok();
            }
            UpkeepMessage::Surveyed(answer) => {
                self.survey.try_send(SurveyMessage::Answer(from, answer)).ok();
            }
            UpkeepMessage::Drops(_) | UpkeepMessage::ProposeDrop(_)
                if !self.router.forks.admit_messages(from) => {}
            UpkeepMessage::Drops(message) => {
                if let Some(state) = &self.router.actors.state {
                    state.drops.try_send(DropInput::Message(from, message)).ok();
                }
            }
            other => match UpkeepInput::of_message(from, other) {
                Ok(input) => drop(self.router.upkeep.mailbox.try_send(ForUpkeep::Input(input))),
                Err(report) => self.router.forks.on_report(from, &report, peers),
            },
        }
    }

    fn limit_votes(&self, messages: &mut Vec<Message>) {
        let votes = &mut self.arrivals.lock().votes;
        let count = messages.len();
        let applied = || Some(self.router.upkeep.status().replica?.next);
        messages.retain(|message| votes.admits(message, applied));
        self.router.gauges.count_dropped((count - messages.len()) as u64);
    }

    fn note_lag(&self, from: NodeId, heartbeat: &Heartbeat) {
        let router = &self.router;
        if heartbeat.leading.is_some()
            && router.forks.admit_messages(from)
            && let Some(replica) = router.upkeep.status().replica
        {
            router.gauges.on_leader_heartbeat(router.clock.now(), heartbeat.next, replica.next);
        }
    }

    /// Records how far the log of a peer is synced, so that an older copy of its disk is refused.
    fn note_synced(&self, node: NodeId, heartbeat: &Heartbeat) {
        let now = self.router.clock.now();
        let mut runs = self.runs.lock();
        let Some((run, written)) = runs.get_mut(&node) else { return };
        if Life::of(heartbeat.incarnation) != Life::of(run.incarnation) {
            return;
        }
        run.synced = run.synced.raised(heartbeat.synced);
        let is_due =
            run.synced != written.synced && written.at.after(SYNCED_RECORD_INTERVAL) <= now;
        if is_due && self.router.backpressure.log_capacity() == LogCapacity::Open {
            written.at = now;
            written.synced = run.synced;
            // Nothing waits for this record.
            let done = oneshot::channel().0;
            self.router.actors.log.do_send(LogInput::RecordRun {
                node,
                run: Some(run.clone()),
                done,
            });
        }
    }
}

impl Service for Ingress {
    fn types(&self) -> Option<&ServiceTypes> {
        self.router.setup.types.as_ref()
    }

    fn ancestry(&self) -> Option<&RunAncestry> {
        Some(&self.ancestry)
    }

    fn check_ancestry(&self, node: NodeId, ancestry: &RunAncestry) -> Result<(), PeerRefusal> {
        let runs = self.runs.lock();
        let Some((known, _)) = runs.get(&node) else { return Ok(()) };
        let checked = match ancestry.lost_since(known) {
            None => Ok(()),
            Some(LostData::Votes(found)) => {
                Err(PeerRefusal::OlderData { node, known: known.synced, found })
            }
            Some(_) => Err(PeerRefusal::IdentityTaken { node, incarnation: known.incarnation }),
        };
        checked.inspect_err(|refusal| self.router.gauges.add_refusal(node, refusal))
    }

    fn check_peer(
        &self,
        hello: Hello,
        from: SocketAddr,
    ) -> oneshot::Receiver<Result<(), PeerRefusal>> {
        let (answer, answered) = oneshot::channel();
        let Some(peers) = self.router.peers.get() else { return answered };
        let required = self.router.upkeep.status().required;
        let member = peers.check_peer(&hello).and_then(|()| check_version(&hello, required));
        match member.and_then(|()| self.check_run(&hello, from)) {
            Err(refusal) => {
                tracing::warn!(target: LOG_TARGET, %refusal, "a peer was refused");
                self.router.gauges.add_refusal(hello.node, &refusal);
                // Sending fails if the connection has been closed.
                answer.send(Err(refusal)).ok();
            }
            Ok(run) => {
                peers.peer_connected(hello.node, from);
                self.accept_when_durable(hello.node, run, answer);
            }
        }
        answered
    }

    fn messages(&self, from: NodeId, mut messages: Vec<Message>) {
        for message in messages.extract_if(.., |message| matches!(message, Message::Upkeep(_))) {
            if let Message::Upkeep(message) = message {
                self.on_upkeep_message(from, *message);
            }
        }
        for message in &messages {
            if let Message::Snapshot(SnapshotMessage::Chunk { snapshot, offset, .. }) = message {
                let now = self.router.clock.now();
                self.router.gauges.on_chunk(now, snapshot, *offset);
            }
            if let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = message {
                self.note_synced(from, heartbeat);
                if let Some(peers) = self.router.peers.get() {
                    peers.on_heartbeat(from, heartbeat);
                    self.router.forks.forget_removed(peers);
                }
                self.note_lag(from, heartbeat);
                self.router.chosen_log.on_heartbeat(from, heartbeat.next);
                self.router.gauges.forget_refusal(from);
                let link = || self.router.upkeep.status().links.link(from);
                self.arrivals.lock().heartbeats.add(self.router.clock.now(), from, heartbeat, link);
            }
        }
        self.limit_votes(&mut messages);
        self.router.receive(from, messages);
    }

    fn relayed(&self, from: NodeId, relay: Relay) {
        if self.router.actors.gateway.try_send(GatewayInput::Relayed(from, relay)).is_err() {
            self.router.gauges.count_dropped(1);
        }
    }

    fn requests(&self, caller: Caller, mut requests: Vec<ClientRequest>) {
        if caller.framework < FrameworkVersion::LATEST {
            requests.retain(|ClientRequest { id, call, .. }| {
                let Some(why) = backup_calls::refuse_outdated(&self.router, &caller, call) else {
                    return true;
                };
                let response = Response::Refused(why);
                caller.replies.send(vec![ClientResponse { id: *id, leader: None, response }]);
                false
            });
        }
        for request in requests.extract_if(.., |request| request.call.bypasses_gateway()) {
            self.serve(&caller, request);
        }
        if requests.is_empty() {
            return;
        }
        let ids: Vec<_> = requests.iter().map(|request| request.id).collect();
        let replies = caller.replies.clone();
        if self.router.actors.gateway.try_send(GatewayInput::Requests(caller, requests)).is_err() {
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
        if up {
            self.router.upkeep.send(UpkeepInput::LinkUp(peer));
            if let Some(peers) = self.router.peers.get() {
                // The peer must know of a fork before it believes the members.
                self.router.forks.send_report(peer, peers);
                peers.report_members([peer]);
            }
        }
        self.router.actors.gateway.do_send(GatewayInput::LinkChanged(peer, up));
    }

    fn port_closed(&self, peer: NodeId) {
        self.router.send_local(LocalMessage::PortClosed { node: peer });
    }

    fn task_failed(&self, task: &'static str) {
        self.router.fail(Failure::Actor(task));
    }

    fn refused(&self, by: NodeId, refusal: PeerRefusal) {
        if matches!(
            refusal,
            PeerRefusal::OlderIncarnation { .. }
                | PeerRefusal::IdentityTaken { .. }
                | PeerRefusal::OlderData { .. }
                | PeerRefusal::OldProgram { .. }
                | PeerRefusal::FormerLife { .. }
                | PeerRefusal::Removed { .. }
        ) {
            self.router.fail(Failure::Refused { by, refusal });
        } else {
            tracing::warn!(target: LOG_TARGET, %by, %refusal, "a peer refuses this node");
        }
    }
}

/// Checks that the program of a peer supports the version of the cluster.
fn check_version(hello: &Hello, required: FrameworkVersion) -> Result<(), PeerRefusal> {
    match required.protocol() {
        ours if hello.version < ours => Err(PeerRefusal::Version { ours, theirs: hello.version }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::ClusterId;

    use super::*;

    #[test]
    fn a_peer_needs_the_protocol_that_the_cluster_requires() {
        let hello = Hello {
            cluster: ClusterId(1),
            genesis: 1,
            service_version: 1,
            node: NodeId(2),
            incarnation: 1,
            nonce: 1,
            synced: Synced::default(),
            version: 15,
        };
        assert_eq!(check_version(&hello, FrameworkVersion::V3), Ok(()));
        let refusal = PeerRefusal::Version { ours: 16, theirs: 15 };
        assert_eq!(check_version(&hello, FrameworkVersion::V4), Err(refusal));
    }
}

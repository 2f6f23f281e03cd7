//! Reads at a follower that encodes its live state.

use std::assert_matches;
use std::time::Duration;

use super::*;

const LEVEL: ReadLevel = ReadLevel::Linearizable;
const THIRD: NodeId = NodeId(3);

struct Follower {
    table: RequestTable,
    now: Time,
    is_encoding: bool,
    has_suitable_leader: bool,
}

/// The actions of a step.
#[derive(Debug, Default)]
struct StepActions {
    relayed: Vec<(NodeId, Forwarded)>,
    /// The tickets of the requests for a linearizable read index.
    confirmations: Vec<u64>,
    /// The ticket of the question about the progress of the leader.
    question: Option<u64>,
    /// The tickets of the queries for the local state.
    local: Vec<u64>,
    replies: Vec<(u64, Response)>,
}

impl Follower {
    fn new() -> Self {
        let table = table_led_by(OTHER);
        Follower { table, now: Time(0), is_encoding: false, has_suitable_leader: true }
    }

    fn encoding() -> Self {
        let mut follower = Self::new();
        follower.begin_encoding();
        follower
    }

    fn begin_encoding(&mut self) -> StepActions {
        self.is_encoding = true;
        assert!(self.wait(10).relayed.is_empty(), "the encoding may be short");
        self.wait(30)
    }

    fn wait(&mut self, millis: u64) -> StepActions {
        self.now = self.now.after(Duration::from_millis(millis));
        let substitute = self.table.leader().filter(|_| self.has_suitable_leader);
        let condition = GatewayCondition { is_encoding: self.is_encoding, substitute, ..healthy() };
        self.table.set_condition(self.now, &condition);
        self.table.tick(self.now);
        self.actions()
    }

    fn request(&mut self, request: ClientRequest) -> StepActions {
        self.table.requests(self.now, caller(), vec![request]);
        self.actions()
    }

    /// Sends a read, and returns the id of its relay.
    fn relay(&mut self, id: u64) -> u64 {
        self.request(read(id)).relayed[0].1.request.id
    }

    fn respond(&mut self, id: u64, response: Response) -> StepActions {
        let response = ClientResponse { id, leader: Some(OTHER), response };
        self.table.relayed(self.now, OTHER, Relay::Responses(vec![response]));
        self.actions()
    }

    fn confirm(&mut self, ticket: u64, next: u64) -> StepActions {
        self.respond(ticket, Response::Index { next: Slot(next), level: LEVEL })
    }

    fn answer_locally(&mut self, ticket: u64) -> StepActions {
        self.table.answered(self.now, ticket, Slot(9), vec![Ok(Bytes::new())]);
        self.actions()
    }

    /// The replica needs this long to apply the next read index.
    fn catch_up(&mut self, next: u64, millis: u64) -> StepActions {
        self.is_encoding = false;
        let question = self.wait(100).question.unwrap();
        self.confirm(question, next);
        self.wait(millis);
        self.table.applied(self.now, Vec::new(), Slot(next));
        self.wait(0)
    }

    fn actions(&mut self) -> StepActions {
        let mut step = StepActions::default();
        for action in self.table.actions() {
            match action {
                GatewayAction::Relay(to, Relay::Requests(requests)) => step.add(to, requests),
                GatewayAction::Send(LocalMessage::Read { ticket, level: LEVEL }) => {
                    step.confirmations.push(ticket);
                }
                GatewayAction::Query(group) => step.local.push(group.ticket),
                GatewayAction::Reply(_, reply) => step.replies.push((reply.id, reply.response)),
                _ => {}
            }
        }
        step
    }
}

impl StepActions {
    fn add(&mut self, to: NodeId, requests: Vec<Forwarded>) {
        for forwarded in requests {
            match forwarded.request.call {
                Call::ReadIndex { level: LEVEL } => self.confirmations.push(forwarded.request.id),
                Call::ReadIndex { .. } => self.question = Some(forwarded.request.id),
                _ => self.relayed.push((to, forwarded)),
            }
        }
    }
}

fn answer_of(bytes: usize) -> Response {
    Response::Answer { answer: vec![0; bytes].into(), level: LEVEL, next: Slot(9), behind_ms: None }
}

#[test]
fn a_relayed_read_keeps_its_caller_its_level_and_its_position() {
    let mut follower = Follower::encoding();
    for level in [LEVEL, ReadLevel::Lease] {
        let read = read_at(1, level, 7);
        let (to, Forwarded { identity, request, .. }) =
            follower.request(read.clone()).relayed.remove(0);
        assert_eq!((to, identity.as_str(), request.call), (OTHER, "client/ada", read.call));
        assert_eq!(follower.respond(request.id, answer_of(1)).replies, [(1, answer_of(1))]);
    }
    assert_eq!(follower.request(read_at(2, ReadLevel::Stale, 0)).local.len(), 1);
    assert!(follower.wait(10).relayed.is_empty());
}

#[test]
fn reads_that_wait_when_the_encoding_begins_are_relayed_and_answered_once() {
    let mut follower = Follower::new();
    let confirmed = follower.request(read(1)).confirmations[0];
    assert_eq!(follower.confirm(confirmed, 9).local, [confirmed]);
    let unconfirmed = follower.request(read(2)).confirmations[0];
    assert!(follower.request(read(3)).confirmations.is_empty(), "it stays in the queue");

    let relayed = follower.begin_encoding().relayed;
    assert!(follower.answer_locally(confirmed).replies.is_empty());
    assert!(follower.confirm(unconfirmed, 9).local.is_empty());
    for (id, (_, relay)) in (1..).zip(relayed) {
        assert_eq!(follower.respond(relay.request.id, answer_of(1)).replies, [(id, answer_of(1))]);
    }
    assert_eq!(follower.table.waiting(), 0);
}

#[test]
fn reads_return_to_the_follower_once_it_has_caught_up() {
    let mut follower = Follower::encoding();
    follower.catch_up(5, 80);
    let relay = follower.relay(1);
    let ticket = follower.catch_up(9, 10).confirmations[0];
    assert!(follower.respond(relay, answer_of(1)).replies.is_empty());
    follower.confirm(ticket, 9);
    assert_eq!(follower.answer_locally(ticket).replies, [(1, answer_of(0))]);
}

#[test]
fn a_follower_that_stays_slow_does_not_relay_forever() {
    let mut follower = Follower::encoding();
    for next in 1..=32 {
        follower.catch_up(next, 80);
    }
    assert_eq!(follower.request(read(1)).confirmations.len(), 1);
}

#[test]
fn a_read_that_the_leader_refuses_waits_for_the_local_state() {
    for refused in [Refused::Busy, Refused::Rejected(Rejection::NotACommand)] {
        let mut follower = Follower::encoding();
        let relay = follower.relay(1);
        let ticket = follower.respond(relay, Response::Refused(refused)).confirmations[0];
        follower.confirm(ticket, 9);
        assert!(follower.wait(100).relayed.is_empty());
        assert_eq!(follower.answer_locally(ticket).replies, [(1, answer_of(0))]);
    }
}

#[test]
fn a_relayed_read_follows_the_leadership() {
    let mut follower = Follower::encoding();
    let of_former_leader = relayed_reply(follower.relay(1), Response::Refused(Refused::Busy));
    follower.table.relayed(follower.now, OTHER, of_former_leader);
    follower.table.on_effect(follower.now, led_by(Some(THIRD)));
    assert_matches!(follower.wait(10).relayed[..], [(THIRD, _)]);
    follower.table.on_effect(follower.now, led_by(None));
    follower.table.on_effect(follower.now, led_by(Some(ME)));
    assert_eq!(follower.wait(10).confirmations.len(), 1);
}

#[test]
fn an_unsuitable_leader_gets_no_reads() {
    let mut follower = Follower { has_suitable_leader: false, ..Follower::new() };
    follower.begin_encoding();
    assert_eq!(follower.request(read(1)).confirmations.len(), 1);
    assert!(follower.wait(10).relayed.is_empty());
}

#[test]
fn a_read_makes_no_second_hop() {
    let mut follower = Follower::encoding();
    let read = Forwarded { identity: "client/ada".to_owned(), connection: 1, request: read(1) };
    follower.table.relayed(follower.now, THIRD, Relay::Requests(vec![read]));
    assert_eq!(follower.actions().replies, [(1, Response::Refused(Refused::Busy))]);
}

#[test]
fn the_size_of_the_answers_limits_the_reads_under_way() {
    for (bytes, window) in [(8, 44), (100_000, 5), (1 << 20, 1)] {
        let mut follower = Follower::encoding();
        follower.table.requests(follower.now, caller(), (0..100).map(read).collect());
        let first = follower.actions();
        assert_eq!((first.relayed.len(), first.confirmations.len()), (16, 0));
        let mut under_way = 0;
        for (_, relay) in first.relayed {
            under_way += follower.respond(relay.request.id, answer_of(bytes)).relayed.len();
        }
        assert_eq!(under_way, window);
    }
}

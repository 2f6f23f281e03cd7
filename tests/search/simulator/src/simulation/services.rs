//! The state machine of a simulated cluster: a sum and the three example services in one. The
//! clients of a run use one of them, so all share the same plans, faults and planted bugs.

use std::cell::Cell;

use chat::machine::{Answer, Query, RoomSummary};
use chat::{ChatEvent, ChatMessage, ChatService, RoomPage, Span};
use counter::CounterService;
use lock::machine::LockView;
use lock::{LockServiceV2, LockSession};
use paxos_checkers::role_state::JsonState;
use paxos_checkers::sum::Sum;
use paxos_core::{Context, Encoding, Event, RestoreError, StateMachine, Time};
use serde::{Deserialize, Serialize};

use super::chat_requests::{ChatRequest, REJECTED, encode_ids, room_name};
use super::counter_requests::{
    COUNTER_NAMES, COUNTER_REQUESTS, CounterReply, CounterRequest, UNIT, encode_counters,
};
use super::lock_requests::{LockReply, LockRequest, date_for_locks, lock_name};

/// The service that the clients of a run use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    /// [`Sum`]: one number with a timer. Its replies alone determine the order of all commands.
    #[default]
    Sum,
    /// The counter service.
    Counter,
    /// The chat, with followers.
    Chat,
    /// The lock service.
    Lock,
}

/// Prefix of a snapshot that contains more than the sum. No sum reaches this value.
const WITH_EXAMPLES: u64 = u64::MAX;

/// The combined state of the services.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Services {
    sum: Sum,
    counters: CounterService,
    chat: ChatService,
    locks: LockServiceV2,
    #[serde(skip)]
    deviation: Cell<Option<Deviation>>,
}

impl JsonState for Services {
    fn to_json(&self) -> serde_json::Value {
        serde_json::to_value(self).expect("the services are plain data")
    }

    fn from_json(state: &serde_json::Value) -> Self {
        Self::deserialize(state).expect("a bug changes values, not types")
    }
}

/// What a planted bug changes in the services of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deviation {
    /// The replies of the sum, but not the state.
    Replies,
    /// A part of the state that no reply shows.
    State,
    /// The chat follows the rules of version 2 in later versions too.
    ChatOfVersion2,
    /// A change of leader renews every lock session, as in version 2.
    LocksOfVersion2,
    /// The lock service gets no date.
    LocksWithoutDate,
    /// The lock service follows the date from version 3 on.
    LocksOfVersion5,
}

impl StateMachine for Services {
    const NAME: &'static str = "services";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = LockServiceV2::VERSION;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, command: u64) -> u64 {
        let deviation = self.deviation.get();
        if command < COUNTER_REQUESTS {
            if deviation == Some(Deviation::State) && self.chat == ChatService::default() {
                self.apply(context, ChatRequest::say(0, 0, 0, 1).encode());
            }
            let error = u64::from(deviation == Some(Deviation::Replies));
            return self.sum.apply(context, command) + error;
        }
        if let Some(request) = CounterRequest::decode(command) {
            let reply = self.counters.apply(context, request.to_command());
            return CounterReply::from_service(reply).encode();
        }
        if let Some(request) = ChatRequest::decode(command) {
            if deviation == Some(Deviation::ChatOfVersion2) {
                context.version = context.version.min(2);
            }
            let mut reply = REJECTED;
            for command in request.to_commands() {
                reply = self.chat.apply(context, command).map_or(REJECTED, encode_ids);
            }
            return reply;
        }
        let Some(request) = LockRequest::decode(command) else {
            return LockReply::Refused.encode();
        };
        let reply = self.with_locks(context, |locks, context| match request.to_command() {
            Some(command) => LockReply::from_service(locks.apply(context, command)),
            None => {
                // A restore counts from the last step of the service. The checker knows this one.
                locks.on_timer(context);
                locks.on_restore(1);
                LockReply::Restored
            }
        });
        reply.encode()
    }

    /// The sum, or the counters. The other one is 0, because a run uses only one of them.
    fn query(&self, (): ()) -> u64 {
        let list = self.counters.query(counter::Query::List { after: None });
        let counter::Answer::Page(page) = list else { return REJECTED };
        let value = |index: usize| {
            let found = page.iter().find(|(name, _)| name == COUNTER_NAMES[index]);
            found.map(|(_, value)| value / UNIT)
        };
        self.sum.query(()) + encode_counters(std::array::from_fn(value))
    }

    fn next_deadline(&self) -> Option<Time> {
        self.sum.next_deadline().into_iter().chain(self.locks.next_deadline()).min()
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        let now = context.time;
        let is_due = |due: Option<Time>| due.is_some_and(|due| due <= now);
        if is_due(self.sum.next_deadline()) {
            self.sum.on_timer(context);
        }
        if is_due(self.locks.next_deadline()) {
            self.with_locks(context, LockServiceV2::on_timer);
        }
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.sum.on_leader_change(context);
        let version = context.version;
        if self.deviation.get() == Some(Deviation::LocksOfVersion2) {
            context.version = version.min(2);
        }
        self.with_locks(context, LockServiceV2::on_leader_change);
        context.version = version;
    }

    fn on_upgrade(&mut self, context: &mut Context<'_>, to: u32) {
        self.with_locks(context, |locks, context| locks.on_upgrade(context, to));
    }

    fn snapshot(&self, version: u32) -> Vec<u8> {
        let Services { sum, counters, chat, locks, .. } = self;
        if (counters, chat, locks)
            == (&Default::default(), &Default::default(), &Default::default())
        {
            return sum.snapshot(version);
        }
        postcard::to_stdvec(&(WITH_EXAMPLES, self)).expect("plain data always encodes")
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        let invalid = |error: postcard::Error| RestoreError(error.to_string());
        match postcard::take_from_bytes::<u64>(snapshot).map_err(invalid)? {
            (WITH_EXAMPLES, rest) => postcard::from_bytes(rest).map_err(invalid),
            _ => Ok(Services { sum: Sum::restore(snapshot, version)?, ..Services::default() }),
        }
    }
}

impl Services {
    /// Plants a bug into this instance.
    pub fn deviate(&self, deviation: Deviation) {
        self.deviation.set(Some(deviation));
    }

    /// Calls the lock service with a date that keeps its numbers small.
    fn with_locks<T>(
        &mut self,
        context: &mut Context<'_>,
        call: impl FnOnce(&mut LockServiceV2, &mut Context<'_>) -> T,
    ) -> T {
        let date = context.date();
        let version = context.version;
        context.set_date(date.map(date_for_locks));
        match self.deviation.get() {
            Some(Deviation::LocksWithoutDate) => context.set_date(None),
            Some(Deviation::LocksOfVersion5) if version >= 3 => context.version = 5,
            _ => {}
        }
        let result = call(&mut self.locks, context);
        context.version = version;
        context.set_date(date);
        result
    }

    /// Messages of a room.
    pub fn page(&self, room: u64, (span, limit): (Span, u64)) -> RoomPage {
        match self.chat.query(Query::History { room: room_name(room), span, limit }) {
            Answer::History(page) => page,
            _ => RoomPage { first: 1, last: 0, messages: Vec::new() },
        }
    }

    /// The rooms that have messages.
    pub fn rooms(&self) -> Vec<RoomSummary> {
        match self.chat.query(Query::Rooms) {
            Answer::Rooms(rooms) => rooms,
            _ => Vec::new(),
        }
    }

    /// The state of a lock.
    pub fn lock(&self, lock: u64) -> Option<LockView> {
        match self.locks.query(lock::Query::Show { name: lock_name(lock) }) {
            lock::Answer::Lock(view) => Some(view),
            _ => None,
        }
    }

    /// The sessions that wait for a lock, in the order of the queue.
    pub fn queue(&self, lock: u64) -> Vec<LockSession> {
        match self.locks.query(lock::Query::Queue { name: lock_name(lock), skip: 0 }) {
            lock::Answer::Queue(queue) => queue.into_iter().map(|waiter| waiter.session).collect(),
            _ => Vec::new(),
        }
    }

    /// The chat message in an event.
    pub fn message(event: &Event) -> Option<ChatMessage> {
        match postcard::from_bytes(&event.bytes).ok()? {
            ChatEvent::Said(message) => Some(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::lock_requests::LOCK_REQUESTS;
    use chat::MessageIds;
    use lock::{IfHeld, LockMode};
    use paxos_core::{SessionId, Slot};

    fn apply(services: &mut Services, command: u64) -> u64 {
        let mut events = Vec::new();
        let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/1", &mut events);
        services.apply(&mut context, command)
    }

    #[test]
    fn the_sum_and_the_chat_are_independent() {
        let mut services = Services::default();
        assert_eq!(apply(&mut services, 7), 7);
        assert!(services.next_deadline().is_some(), "the sum has a timer");
        assert_eq!(Sum::restore(&services.snapshot(1), 1).unwrap(), services.sum);
        assert_eq!(Services::restore(&services.snapshot(1), 1).unwrap(), services);
        let request = ChatRequest::say(3, 9, 2, 2);
        assert_eq!(ChatRequest::decode(request.encode()), Some(request));
        let ids = MessageIds { first: 1, last: 2 };
        assert_eq!(apply(&mut services, request.encode()), encode_ids(ids));
        let all = services.page(2, (Span::After(0), 9)).messages;
        assert_eq!(
            all.into_iter().map(|message| message.text).collect::<Vec<_>>(),
            ["3.9.0", "3.9.1"]
        );
        assert_eq!((services.rooms().len(), services.query(())), (1, 7));
        assert_eq!(Services::restore(&services.snapshot(1), 1).unwrap(), services);
    }

    #[test]
    fn snapshots_contain_the_locks() {
        let mut services = Services::default();
        let mode = LockMode::Exclusive;
        let mut send_request =
            |request: LockRequest| LockReply::decode(apply(&mut services, request.encode()));
        assert_eq!(send_request(LockRequest::Open { times: 3 }), LockReply::Opened(1));
        assert_eq!(send_request(LockRequest::Open { times: 3 }), LockReply::Opened(2));
        assert_eq!(
            send_request(LockRequest::acquire(1, 2, mode, IfHeld::Return)),
            LockReply::Held(1)
        );
        assert_eq!(
            send_request(LockRequest::acquire(2, 2, mode, IfHeld::Wait)),
            LockReply::Waiting(1)
        );
        assert_eq!(
            send_request(LockRequest::Release { session: 2, lock: 2, token: 1 }),
            LockReply::NotHolder
        );
        assert_eq!(send_request(LockRequest::Renew { session: 9 }), LockReply::Expired);
        assert_eq!(apply(&mut services, LOCK_REQUESTS | 0x3f << 56), LockReply::Refused.encode());
        assert_eq!(services.queue(2), [LockSession(2)]);
        assert_eq!(services.lock(2).unwrap().holders[0].session, LockSession(1));
        assert_eq!(Services::restore(&services.snapshot(1), 1).unwrap(), services);
        let alarm = Time(1_050_000);
        assert_eq!((services.sum.next_deadline(), services.next_deadline()), (None, Some(alarm)));
        let mut events = Vec::new();
        let mut context = Context::new(Slot(2), alarm, SessionId(0), "", &mut events);
        services.on_timer(&mut context);
        assert_eq!((services.next_deadline(), services.lock(2).unwrap().holding), (None, 0));
    }
}

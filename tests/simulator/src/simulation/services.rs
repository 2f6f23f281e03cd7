//! The state machine of a simulated cluster: a counter, a chat and a lock service in one. The
//! clients of a run use one of them, so all three share the same plans, faults and planted bugs.

use std::cell::Cell;

use chat::machine::{Answer, MessageIds, Query, topic};
use chat::{Chat, ChatEvent, ChatMessage, Line, RoomPage, Span};
use lock::machine::LockView;
use lock::{LockService, LockSession};
use paxos_core::{Context, Event, RestoreError, StateMachine, Time};
use serde::{Deserialize, Serialize};

use super::client::Sum;
use super::lock_requests::{LOCK_REQUESTS, LockReply, LockRequest, lock_name};

/// The service that the clients of a run use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    /// The counter.
    #[default]
    Counter,
    /// The chat, with followers.
    Chat,
    /// The lock service.
    Lock,
}

/// Commands from this number up are chat messages.
const CHAT_COMMANDS: u64 = 1 << 63;

/// The number of chat rooms.
pub const ROOMS: u64 = 3;

/// Maximum number of messages in one command.
const MESSAGES_MAX: u64 = 3;

/// Prefix of a snapshot that contains a chat. No counter reaches this value.
const WITH_CHAT: u64 = u64::MAX;

/// Prefix of a snapshot that contains locks.
const WITH_LOCKS: u64 = u64::MAX - 1;

/// The combined state of the three services.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Services {
    sum: Sum,
    chat: Chat,
    locks: LockService,
    #[serde(skip)]
    deviation: Cell<Option<Deviation>>,
}

/// What a planted bug changes in the counter of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deviation {
    /// The replies, but not the state.
    Replies,
    /// A part of the state that no reply shows.
    State,
}

/// A command of [`Services`] that sends chat messages. No two commands have the same text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChatCommand(u64);

impl ChatCommand {
    /// The messages that a client sends with this sequence number.
    pub fn new(client: u64, sequence: u64, chance: u64) -> ChatCommand {
        let (room, lines) = (chance % ROOMS, chance / ROOMS % MESSAGES_MAX);
        ChatCommand(
            CHAT_COMMANDS
                | (client & 0xffff) << 40
                | (sequence & 0xffff_ffff) << 8
                | lines << 4
                | room,
        )
    }

    /// The encoded command.
    pub fn encode(self) -> u64 {
        self.0
    }

    /// The number of the room.
    pub fn room(self) -> u64 {
        self.0 & 0xf
    }

    /// The messages, each as a unique number.
    pub fn lines(self) -> impl Iterator<Item = u64> {
        (0..=(self.0 >> 4 & 0xf)).map(move |line| self.0 & !0xff | line)
    }
}

/// The name of a room.
pub fn room_name(room: u64) -> String {
    format!("room-{room}")
}

/// The topic of the messages of a room.
pub fn room_topic(room: u64) -> String {
    topic(&room_name(room))
}

impl StateMachine for Services {
    const NAME: &'static str = "services";
    const VERSION: u32 = 2;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, command: u64) -> u64 {
        if command < LOCK_REQUESTS {
            let deviation = self.deviation.get();
            if deviation == Some(Deviation::State) && self.last(0) == 0 {
                self.apply(context, ChatCommand::new(0, 0, 0).encode());
            }
            let error = u64::from(deviation == Some(Deviation::Replies));
            return self.sum.apply(context, command) + error;
        }
        if command < CHAT_COMMANDS {
            let request = LockRequest::decode(command).map(LockRequest::to_command);
            let reply =
                request.map(|request| LockReply::from_service(self.locks.apply(context, request)));
            return reply.unwrap_or(LockReply::Refused).encode();
        }
        let chat_command = ChatCommand(command);
        let line = |number: u64| Line { said_at: 0, text: number.to_string() };
        let (room, lines) =
            (room_name(chat_command.room()), chat_command.lines().map(line).collect());
        match self.chat.apply(context, chat::Command::Say { room, lines }) {
            Ok(MessageIds { first, .. }) => first,
            // 0 marks a rejection, since message ids start at 1.
            Err(_) => 0,
        }
    }

    fn query(&self, (): ()) -> u64 {
        self.sum.query(())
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
            self.locks.on_timer(context);
        }
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.sum.on_leader_change(context);
        self.locks.on_leader_change(context);
    }

    fn snapshot(&self, version: u32) -> Vec<u8> {
        let Services { sum, chat, locks, .. } = self;
        let has_chat = *chat != Chat::default();
        let encoded = match *locks != LockService::default() {
            true => postcard::to_stdvec(&(WITH_LOCKS, self)),
            false if has_chat => postcard::to_stdvec(&(WITH_CHAT, sum, chat)),
            false => return sum.snapshot(version),
        };
        encoded.expect("plain data always encodes")
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Self, RestoreError> {
        let invalid = |error: postcard::Error| RestoreError(error.to_string());
        let (prefix, rest) = postcard::take_from_bytes::<u64>(snapshot).map_err(invalid)?;
        match prefix {
            WITH_LOCKS => postcard::from_bytes(rest).map_err(invalid),
            WITH_CHAT => {
                let (sum, chat) = postcard::from_bytes(rest).map_err(invalid)?;
                Ok(Services { sum, chat, ..Services::default() })
            }
            _ => Ok(Services { sum: Sum::restore(snapshot, version)?, ..Services::default() }),
        }
    }
}

impl Services {
    /// Makes this instance differ from those of other replicas.
    pub(crate) fn deviate(&self, deviation: Deviation) {
        self.deviation.set(Some(deviation));
    }

    /// Messages of a room.
    pub fn page(&self, room: u64, (span, limit): (Span, u64)) -> RoomPage {
        match self.chat.query(Query::History { room: room_name(room), span, limit }) {
            Answer::History(page) => page,
            _ => RoomPage { first: 1, last: 0, messages: Vec::new() },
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

    /// The id of the newest message of a room.
    pub fn last(&self, room: u64) -> u64 {
        self.page(room, (Span::Before(u64::MAX), 0)).last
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
    use lock::LockMode;
    use paxos_core::{SessionId, Slot};
    use std::collections::BTreeSet;

    fn apply(services: &mut Services, command: u64) -> u64 {
        let mut events = Vec::new();
        let mut context = Context::new(Slot(1), Time(0), SessionId(1), "client/1", &mut events);
        services.apply(&mut context, command)
    }

    #[test]
    fn the_counter_and_the_chat_are_independent() {
        let mut services = Services::default();
        assert_eq!(apply(&mut services, 7), 7);
        assert!(services.next_deadline().is_some(), "the counter has a timer");
        assert_eq!(Sum::restore(&services.snapshot(1), 1).unwrap(), services.sum);
        assert_eq!(Services::restore(&services.snapshot(1), 1).unwrap(), services);
        let chat_command = ChatCommand::new(3, 9, 5);
        assert_eq!((chat_command.room(), chat_command.lines().count()), (2, 2));
        assert_eq!(apply(&mut services, chat_command.encode()), 1);
        assert_eq!(apply(&mut services, chat_command.encode()), 3);
        assert_eq!((services.last(2), services.last(0)), (4, 0));
        let all = services.page(2, (Span::After(0), 9)).messages;
        let texts: BTreeSet<_> = all.into_iter().map(|message| message.text).collect();
        assert_eq!(texts, chat_command.lines().map(|line| line.to_string()).collect());
        assert_eq!(Services::restore(&services.snapshot(1), 1).unwrap(), services);
    }

    #[test]
    fn snapshots_contain_the_locks() {
        let (mut services, mode) = (Services::default(), LockMode::Exclusive);
        let mut send_request =
            |request: LockRequest| LockReply::decode(apply(&mut services, request.encode()));
        assert_eq!(send_request(LockRequest::Open { times: 3 }), LockReply::Opened(1));
        assert_eq!(send_request(LockRequest::Open { times: 3 }), LockReply::Opened(2));
        assert_eq!(
            send_request(LockRequest::Acquire { session: 1, lock: 2, mode, waits: false }),
            LockReply::Held(1)
        );
        assert_eq!(
            send_request(LockRequest::Acquire { session: 2, lock: 2, mode, waits: true }),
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
        let chat_command = ChatCommand::new(3, 9, 5);
        assert_eq!(apply(&mut services, chat_command.encode()), 1);
        assert_eq!(Services::restore(&services.snapshot(1), 1).unwrap(), services);
        let alarm = Time(1_050_000);
        assert_eq!((services.sum.next_deadline(), services.next_deadline()), (None, Some(alarm)));
        let mut events = Vec::new();
        let mut context = Context::new(Slot(2), alarm, SessionId(0), "", &mut events);
        services.on_timer(&mut context);
        assert_eq!((services.next_deadline(), services.lock(2).unwrap().holding), (None, 0));
    }

    #[test]
    fn no_two_commands_share_a_message() {
        let mut lines = BTreeSet::new();
        for (client, sequence) in [(0, 1), (0, 2), (1, 1), (1, 2), (8, 300)] {
            for line in ChatCommand::new(client, sequence, 8).lines() {
                assert!(lines.insert(line) && line >= CHAT_COMMANDS);
            }
        }
    }
}

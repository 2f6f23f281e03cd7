//! Followers of chat rooms in a simulated cluster. Each follower reads the state of one node and
//! then watches its events. It moves to another node after a failure, and sometimes without one.
//! The [`Cursor`] of the chat decides which messages a follower receives.

use std::collections::VecDeque;
use std::time::Duration;

use chat::client::cursor::{Cursor, RoomUpdate};
use chat::machine::message::CHAIN_BEGINS;
use chat::machine::topic;
use paxos_core::internal::Page;
use paxos_core::{NodeId, Position, TopicFilter};

use super::chat_requests::{followed_rooms, room_name};
use super::events::Event;
use super::node::Running;
use super::planted_bug::WatchQuery;
use super::services::{Service, Services};
use super::situations::Situation;
use super::world::World;

/// Followers per room.
const FOLLOWERS_PER_ROOM: usize = 2;

/// Maximum number of events in one reply to a follower.
const EVENTS_MAX: usize = 4;

/// Maximum time between two polls of a follower.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(400);

/// One in this many polls is followed by a long pause.
const PAUSE_ONE_IN: u64 = 20;

/// Maximum length of a long pause.
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// One in this many polls moves the follower to another node without a failure.
const MOVE_ONE_IN: u64 = 12;

/// A follower.
#[derive(Debug)]
pub struct Follower {
    /// The room that it follows.
    pub room: u64,
    cursor: Cursor,
    /// The current node, and the incarnation of its process.
    node: NodeId,
    incarnation: u64,
    /// The position after the last received event.
    after: Position,
}

impl World<'_> {
    /// Starts the followers of each room, if the simulated service is the chat.
    pub(super) fn start_followers(&mut self) {
        if self.plan.service != Service::Chat {
            return;
        }
        for room in 0..followed_rooms(self.plan.forgets_rooms) {
            for _ in 0..FOLLOWERS_PER_ROOM {
                // Excluded: followers that start after the first message. They skip messages on
                // purpose, and the checker expects all.
                let cursor = Cursor::before(1);
                let node = self.replica_nodes[0];
                let follower =
                    Follower { room, cursor, node, incarnation: 0, after: Position::default() };
                self.followers.push(follower);
                self.schedule(Duration::ZERO, Event::PollFollower(self.followers.len() - 1));
            }
        }
    }

    /// Lets a follower poll its node for messages.
    pub(super) fn poll_follower(&mut self, id: usize) -> Result<(), String> {
        let finishing = self.healed.is_some();
        let is_long = !finishing && self.random.below(PAUSE_ONE_IN) == 0;
        let pause = self.random_duration(if is_long { PAUSE_MAX } else { POLL_INTERVAL_MAX });
        self.schedule(pause, Event::PollFollower(id));
        let index = self.random.below(self.replica_nodes.len() as u64) as usize;
        let must_move = self.random.below(MOVE_ONE_IN) == 0;
        let reads_state = self.random.below(2) == 0;
        let now = self.now;
        let follower = &mut self.followers[id];
        let is_paused = self.hosts.get(&follower.node).is_some_and(|host| host.paused_until > now);
        let incarnation = self.running.get(&follower.node).map(Running::incarnation);
        if incarnation != Some(follower.incarnation) || is_paused || must_move {
            self.moved += 1;
            follower.node = self.replica_nodes[index];
            // At random, the follower reads the state first or continues with the events.
            if reads_state {
                follower.cursor.lag();
            }
        }
        let Some(running) = self.running.get(&follower.node) else { return Ok(()) };
        follower.incarnation = running.incarnation();
        let mut updates = VecDeque::new();
        let passed = follower.cursor.next() - 1;
        let next = running.replica().next();
        if follower.cursor.is_caught_up() {
            let topic = topic(&room_name(follower.room));
            let topics = [TopicFilter::Exact(topic.clone())];
            let query =
                WatchQuery { watcher: id, topics: &topics, after: follower.after, max: EVENTS_MAX };
            let page =
                self.bug.answer_watcher(follower.node, running.applier.watches().recent(), &query);
            self.watches.answered(id, &topic, &page)?;
            match page {
                Page::Events { events, end } => {
                    follower.after = end;
                    for event in &events {
                        let message = Services::message(event).ok_or("followers: no message")?;
                        follower.cursor.receive(event.position.slot, message, &mut updates);
                    }
                }
                Page::Lagged { .. } => {
                    self.lagged += 1;
                    follower.cursor.lag();
                }
            }
        } else if next >= follower.cursor.next_slot() {
            let page = running.replica().machine().page(follower.room, follower.cursor.next_page());
            let read = follower.cursor.read(next, page, &mut updates);
            read.map_err(|error| format!("followers: {error}"))?;
            follower.after = Position::start_of(next);
            self.watches.begins(id, follower.after);
        }
        let room = follower.room;
        self.bug.change_updates(&mut updates);
        for update in updates {
            let history = self.service_checkers.rooms.history(&room_name(room));
            self.follower_checker.received(id, history, &update)?;
            match &update {
                RoomUpdate::Gone { first, .. } if *first <= passed => {
                    self.situations.record(Situation::FollowedRoomBeginsAgain);
                }
                RoomUpdate::Said(said)
                    if 0 < passed && passed < said.id && said.continues(CHAIN_BEGINS) =>
                {
                    self.situations.record(Situation::ForgottenRoomContinues);
                }
                _ => {}
            }
            self.trace(NodeId(0), || format!("follower {id} of room {room} receives {update:?}"));
        }
        Ok(())
    }

    /// Whether every follower has received every message.
    pub(super) fn followers_are_done(&self) -> bool {
        let rooms = &self.service_checkers.rooms;
        self.followers.iter().enumerate().all(|(id, follower)| {
            let history = rooms.history(&room_name(follower.room));
            self.follower_checker.is_done(id, history, rooms.may_forget())
        })
    }
}

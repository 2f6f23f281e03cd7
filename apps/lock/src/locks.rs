//! The table of locks: holder, queue and last token of each.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use paxos_core::{Context, Time};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::LockServiceError;
use crate::ids::{LockSession, Token};

pub use crate::limits::{LOCKS_MAX, NAME_MAX, QUEUE_MAX};

/// All locks.
///
/// Invariant: a lock that is not in the table was never granted with a token above `floor`.
/// Invariant: `free` contains exactly the locks without a holder, and their queues are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockTable {
    locks: BTreeMap<String, Lock>,
    free: BTreeSet<(Token, String)>,
    floor: Token,
}

/// One lock.
///
/// Invariant: the first session in the queue cannot share the lock with the holders. So no request
/// overtakes another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    /// The token of its last grant, and of all its holders. A session that joins the holders of a
    /// shared lock gets their token, because no exclusive holder can have come in between.
    pub(crate) last: Token,
    /// The mode of the holders.
    pub(crate) mode: LockMode,
    /// The holders, and since when they hold the lock in replicated time.
    pub(crate) holders: BTreeMap<LockSession, Time>,
    /// The waiting sessions, in order of arrival.
    pub(crate) queue: VecDeque<Waiter>,
}

/// A session in the queue of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) session: LockSession,
    pub(crate) mode: LockMode,
    /// In replicated time.
    pub(crate) since: Time,
}

/// How many sessions can hold a lock together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LockMode {
    /// One session holds the lock.
    #[default]
    Exclusive,
    /// Any number of sessions hold the lock, all of them in this mode.
    Shared,
}

/// What a request does if other sessions hold the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfHeld {
    /// It returns [`LockState::Taken`].
    Return,
    /// It joins the queue.
    Wait,
    /// It closes the sessions of the holders, and gets the lock before all waiting sessions.
    Steal,
}

/// The state of a lock from the point of view of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockState {
    /// The session holds the lock with this token.
    Held(Token),
    /// The session waits at this place of the queue, from 1.
    Waiting(u64),
    /// Another session holds the lock, and this one does not wait.
    Taken,
}

/// Whether a text is a valid lock name.
pub fn is_name(name: &str) -> bool {
    let bad = |c: char| c.is_whitespace() || c.is_control();
    (1..=NAME_MAX).contains(&name.len()) && !name.chars().any(bad)
}

impl LockTable {
    pub(crate) fn get(&self, name: &str) -> Option<&Lock> {
        self.locks.get(name)
    }

    /// A lock that has holders.
    pub(crate) fn get_held(&self, name: &str) -> Option<&Lock> {
        self.get(name).filter(|lock| !lock.holders.is_empty())
    }

    /// The locks with this prefix and a name that sorts after `after`, in order.
    pub(crate) fn with_prefix_after<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Lock)> {
        let from = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let all = self.locks.range::<str, _>((from, Bound::Unbounded));
        all.take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Grants the lock to a session or puts it into the queue, unless it already holds the lock or
    /// waits for it. Also returns whether this changed anything.
    pub(crate) fn acquire(
        &mut self,
        context: &Context<'_>,
        name: &str,
        session: LockSession,
        mode: LockMode,
        waits: bool,
    ) -> Result<(LockState, bool), LockServiceError> {
        if !self.locks.contains_key(name) {
            self.make_room()?;
        }
        let lock = self.locks.entry(name.to_owned()).or_insert_with(|| Lock::new(self.floor));
        if let Some((state, known)) = lock.state_of(session) {
            return if known == mode {
                Ok((state, false))
            } else {
                Err(LockServiceError::OtherMode { name: name.to_owned() })
            };
        }
        if lock.queue.is_empty() && lock.admits(mode, context.first_number()) {
            if lock.holders.is_empty() {
                self.free.remove(&(lock.last, name.to_owned()));
            }
            return Ok((LockState::Held(lock.grant(context, session, mode)), true));
        }
        if !waits {
            return Ok((LockState::Taken, false));
        }
        if lock.queue.len() >= QUEUE_MAX {
            return Err(LockServiceError::QueueFull);
        }
        lock.queue.push_back(Waiter { session, mode, since: context.time });
        Ok((LockState::Waiting(lock.queue.len() as u64), true))
    }

    /// Moves a session to the front of the queue of a held lock.
    pub(crate) fn put_first(
        &mut self,
        now: Time,
        name: &str,
        session: LockSession,
        mode: LockMode,
    ) {
        self.leave(name, session);
        if let Some(lock) = self.locks.get_mut(name) {
            lock.queue.push_front(Waiter { session, mode, since: now });
        }
    }

    /// Removes a session from the queue of a lock. Returns whether it was in the queue.
    /// [`LockTable::grant_next`] must follow, since the next session may be able to share the lock.
    pub(crate) fn leave(&mut self, name: &str, session: LockSession) -> bool {
        let Some(lock) = self.locks.get_mut(name) else { return false };
        let before = lock.queue.len();
        lock.queue.retain(|waiter| waiter.session != session);
        lock.queue.len() < before
    }

    /// Ends a session's grant of a lock, and returns its token. [`LockTable::grant_next`] must
    /// follow.
    pub(crate) fn end_grant(&mut self, name: &str, session: LockSession) -> Option<Token> {
        let lock = self.locks.get_mut(name)?;
        lock.holders.remove(&session).map(|_| lock.last)
    }

    /// Grants a lock to the first sessions in its queue, as far as they can hold it now. Returns
    /// these sessions.
    ///
    /// Invariant: the sessions get the lock in order of arrival.
    pub(crate) fn grant_next(&mut self, context: &Context<'_>, name: &str) -> Vec<(Waiter, Token)> {
        let Some(lock) = self.locks.get_mut(name) else { return Vec::new() };
        let mut granted = Vec::new();
        while let Some(first) = lock.queue.front().copied()
            && lock.admits(first.mode, context.first_number())
        {
            lock.queue.pop_front();
            granted.push((first, lock.grant(context, first.session, first.mode)));
        }
        if lock.holders.is_empty() {
            self.free.insert((lock.last, name.to_owned()));
        }
        granted
    }

    /// Removes a free lock if the table is full. Locks that are added later start above its token.
    fn make_room(&mut self) -> Result<(), LockServiceError> {
        if self.locks.len() < LOCKS_MAX {
            return Ok(());
        }
        // The lowest token raises the floor least.
        let (token, name) = self.free.pop_first().ok_or(LockServiceError::TooManyLocks)?;
        self.locks.remove(&name);
        self.floor = self.floor.max(token);
        Ok(())
    }
}

impl Lock {
    fn new(last: Token) -> Lock {
        Lock { last, mode: LockMode::Exclusive, holders: BTreeMap::new(), queue: VecDeque::new() }
    }

    /// Whether a session can hold the lock in this mode together with the present holders.
    ///
    /// No session joins a grant from before a restore, which is below `first_token`. The old
    /// cluster may have granted higher tokens since.
    pub(crate) fn admits(&self, mode: LockMode, first_token: u64) -> bool {
        let is_shared = self.mode == LockMode::Shared && mode == LockMode::Shared;
        self.holders.is_empty() || (is_shared && self.last.0 >= first_token)
    }

    /// The state and the mode for a session that holds the lock or waits for it.
    fn state_of(&self, session: LockSession) -> Option<(LockState, LockMode)> {
        if self.holders.contains_key(&session) {
            return Some((LockState::Held(self.last), self.mode));
        }
        let ahead = self.queue.iter().position(|waiter| waiter.session == session)?;
        Some((LockState::Waiting(ahead as u64 + 1), self.queue[ahead].mode))
    }

    fn grant(&mut self, context: &Context<'_>, session: LockSession, mode: LockMode) -> Token {
        if self.holders.is_empty() {
            self.last = Token(self.last.0.saturating_add(1).max(context.first_number()));
            self.mode = mode;
        }
        self.holders.insert(session, context.time);
        self.last
    }
}

#[cfg(test)]
impl LockTable {
    pub(crate) fn check(&self, first_token: u64, is_live: impl Fn(&str, LockSession) -> bool) {
        assert!(self.locks.len() <= LOCKS_MAX);
        let mut free = BTreeSet::new();
        for (name, lock) in &self.locks {
            assert!(is_name(name) && lock.queue.len() <= QUEUE_MAX);
            let is_expired = |session: &&LockSession| !is_live(name, **session);
            assert_eq!(lock.holders.keys().find(is_expired), None, "{name} has an expired holder");
            assert!(lock.mode == LockMode::Shared || lock.holders.len() <= 1, "{name}");
            if lock.holders.is_empty() {
                free.insert((lock.last, name.clone()));
            }
            if let Some(first) = lock.queue.front() {
                let is_admitted = lock.admits(first.mode, first_token);
                assert!(!is_admitted, "{name} is not granted to the first session");
            }
            let mut seen = BTreeSet::new();
            for waiter in &lock.queue {
                assert!(is_live(name, waiter.session), "{name}: an expired session waits");
                assert!(seen.insert(waiter.session), "{name} has a session twice in its queue");
                assert!(!lock.holders.contains_key(&waiter.session), "{name}: a holder waits");
            }
            assert!(lock.queue.iter().is_sorted_by_key(|waiter| waiter.since), "{name}");
        }
        assert_eq!(free, self.free);
    }
}

#[cfg(test)]
mod tests {
    use paxos_actors::service::SessionId;
    use paxos_core::Slot;

    use super::*;

    #[test]
    fn names_contain_no_spaces_or_control_characters() {
        assert!(is_name("a") && is_name("nightly/backup:1") && is_name(&"x".repeat(NAME_MAX)));
        for name in ["", "a b", "a\n", "\u{7f}", &"x".repeat(NAME_MAX + 1)] {
            assert!(!is_name(name), "{name:?}");
        }
    }

    #[test]
    fn f6_tokens_keep_rising_after_a_lock_was_removed_from_the_table() {
        let mut events = Vec::new();
        let context = Context::new(Slot(1), Time(1), SessionId(1), "client/ada", &mut events);
        let mut locks = LockTable::default();
        let held = |locks: &mut LockTable, name: &str| {
            let acquired =
                locks.acquire(&context, name, LockSession(1), LockMode::Exclusive, false).unwrap();
            let (LockState::Held(token), _) = acquired else { panic!("{name} is held") };
            token
        };
        for token in 1..=3 {
            assert_eq!(held(&mut locks, "first"), Token(token));
            locks.end_grant("first", LockSession(1));
            locks.grant_next(&context, "first");
        }
        for number in 1..LOCKS_MAX {
            held(&mut locks, &format!("{number}"));
        }
        // "first" was the only free lock, so it was removed.
        assert_eq!(held(&mut locks, "one more"), Token(4));
        assert!(locks.get("first").is_none());
        let full = locks.acquire(&context, "first", LockSession(1), LockMode::Exclusive, true);
        assert!(matches!(full, Err(LockServiceError::TooManyLocks)));
        locks.end_grant("7", LockSession(1));
        locks.grant_next(&context, "7");
        assert_eq!(held(&mut locks, "first"), Token(4));
    }
}

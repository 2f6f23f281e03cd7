//! The table of locks: holder, queue and last token of each.
//!
//! A released lock passes to the next client in the queue in the same step. So no client has to
//! poll, and a disconnected client gets no lock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use paxos_actors::{Context, Time};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::machine::error::LockServiceError;
use crate::machine::ids::{LockSession, Token, next_number};

pub use crate::machine::limits::{LOCKS_MAX, NAME_MAX, QUEUE_MAX};

/// All locks.
///
/// Invariant: a lock that is not in the table was never granted with a token above `floor`.
/// Invariant: `free` contains exactly the locks without a holder and without a queue. A lock has a
/// queue but no holder only during the wait after a restore.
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
    pub(crate) mode: StoredMode,
    /// The holders, and since when they hold the lock in replicated time.
    pub(crate) holders: BTreeMap<LockSession, Time>,
    /// The waiting sessions, in order of arrival.
    pub(crate) queue: VecDeque<Waiter>,
}

/// A number that the service stores as the token of a lock with an invalid name. The state thereby
/// keeps its format, which other services contain.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Note {
    /// The longest ttl that a session has had, in microseconds.
    LongestTtl,
    /// The end of the wait after a restore, in replicated time.
    WaitEnd,
}

/// A [`LockMode`] in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "LockMode", rename_all = "lowercase")]
pub(crate) enum StoredMode {
    Exclusive,
    Shared,
    /// The entry is a [`Note`]. A program before version 5 cannot decode it, and refuses the state.
    /// It would otherwise grant locks during a wait, and differ from the other nodes.
    Note,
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

impl Note {
    const ALL: [Note; 2] = [Note::LongestTtl, Note::WaitEnd];

    fn name(self) -> &'static str {
        match self {
            Note::LongestTtl => "longest ttl",
            Note::WaitEnd => "end of the wait",
        }
    }
}

impl From<LockMode> for StoredMode {
    fn from(mode: LockMode) -> Self {
        match mode {
            LockMode::Exclusive => StoredMode::Exclusive,
            LockMode::Shared => StoredMode::Shared,
        }
    }
}

impl LockTable {
    pub(crate) fn get(&self, name: &str) -> Option<&Lock> {
        self.locks.get(name).filter(|lock| lock.mode != StoredMode::Note)
    }

    pub(crate) fn note(&self, note: Note) -> Option<u64> {
        self.locks.get(note.name()).map(|entry| entry.last.0)
    }

    pub(crate) fn set_note(&mut self, note: Note, number: Option<u64>) {
        if let Some(number) = number {
            let entry = Lock { mode: StoredMode::Note, ..Lock::new(Token(number)) };
            self.locks.insert(note.name().to_owned(), entry);
        } else {
            self.locks.remove(note.name());
        }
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
        let may_grant = self.may_grant();
        if !self.locks.contains_key(name) {
            if !may_grant && !waits {
                return Ok((LockState::Taken, false));
            }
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
        let is_granted =
            may_grant && lock.queue.is_empty() && lock.admits(mode, context.first_number());
        if !is_granted && !waits {
            return Ok((LockState::Taken, false));
        }
        if lock.is_unused() {
            self.free.remove(&(lock.last, name.to_owned()));
        }
        if is_granted {
            return Ok((LockState::Held(lock.grant(context, session, mode)), true));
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
        let may_grant = self.may_grant();
        let Some(lock) = self.locks.get_mut(name) else { return Vec::new() };
        let mut granted = Vec::new();
        while may_grant
            && let Some(first) = lock.queue.front().copied()
            && lock.admits(first.mode, context.first_number())
        {
            lock.queue.pop_front();
            granted.push((first, lock.grant(context, first.session, first.mode)));
        }
        if lock.is_unused() {
            self.free.insert((lock.last, name.to_owned()));
        }
        granted
    }

    fn may_grant(&self) -> bool {
        self.note(Note::WaitEnd).is_none()
    }

    /// The number of locks, without the notes.
    fn len(&self) -> usize {
        self.locks.len() - Note::ALL.into_iter().filter_map(|note| self.note(note)).count()
    }

    /// Removes a free lock if the table is full. Locks that are added later start above its token.
    fn make_room(&mut self) -> Result<(), LockServiceError> {
        if self.len() < LOCKS_MAX {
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
        Lock { last, mode: StoredMode::Exclusive, holders: BTreeMap::new(), queue: VecDeque::new() }
    }

    /// The mode of the holders.
    pub(crate) fn mode(&self) -> LockMode {
        if self.mode == StoredMode::Shared { LockMode::Shared } else { LockMode::Exclusive }
    }

    fn is_unused(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty()
    }

    /// Whether a session can hold the lock in this mode together with the present holders.
    ///
    /// No session joins a grant from before a restore, which is below `first_token`. The old
    /// cluster may have granted higher tokens since.
    pub(crate) fn admits(&self, mode: LockMode, first_token: u64) -> bool {
        let is_shared = self.mode() == LockMode::Shared && mode == LockMode::Shared;
        self.holders.is_empty() || (is_shared && self.last.0 >= first_token)
    }

    /// The state and the mode for a session that holds the lock or waits for it.
    fn state_of(&self, session: LockSession) -> Option<(LockState, LockMode)> {
        if self.holders.contains_key(&session) {
            return Some((LockState::Held(self.last), self.mode()));
        }
        let ahead = self.queue.iter().position(|waiter| waiter.session == session)?;
        Some((LockState::Waiting(ahead as u64 + 1), self.queue[ahead].mode))
    }

    fn grant(&mut self, context: &Context<'_>, session: LockSession, mode: LockMode) -> Token {
        if self.holders.is_empty() {
            self.last = Token(next_number(context, self.last.0));
            self.mode = mode.into();
        }
        self.holders.insert(session, context.time);
        self.last
    }
}

#[cfg(test)]
impl LockTable {
    pub(crate) fn check(&self, first_token: u64, is_live: impl Fn(&str, LockSession) -> bool) {
        assert!(self.len() <= LOCKS_MAX);
        let mut free = BTreeSet::new();
        for (name, lock) in self.locks.iter().filter(|(_, lock)| lock.mode != StoredMode::Note) {
            assert!(is_name(name) && lock.queue.len() <= QUEUE_MAX);
            let is_expired = |session: &&LockSession| !is_live(name, **session);
            assert_eq!(lock.holders.keys().find(is_expired), None, "{name} has an expired holder");
            assert!(lock.mode() == LockMode::Shared || lock.holders.len() <= 1, "{name}");
            if lock.is_unused() {
                free.insert((lock.last, name.clone()));
            }
            if let Some(first) = lock.queue.front() {
                let is_admitted = self.may_grant() && lock.admits(first.mode, first_token);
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
    use std::assert_matches;

    use paxos_actors::service::{SessionId, Slot};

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
        assert_matches!(full, Err(LockServiceError::TooManyLocks));
        locks.end_grant("7", LockSession(1));
        locks.grant_next(&context, "7");
        assert_eq!(held(&mut locks, "first"), Token(4));
    }
}

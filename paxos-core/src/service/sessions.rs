//! The replicated table of client sessions, which makes each command run exactly once.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use slab::Slab;
use twox_hash::XxHash3_64;

use crate::base::ids::{SessionId, Time};
use crate::base::payload;
use crate::legacy::migrated;
use crate::service::rejection::Rejection;

/// The open sessions. They are part of the replicated state.
///
/// Every command moves its session to the end of two lists, so this takes constant time.
///
/// Invariant: each command of a session runs once. A client has at most one command outstanding in
/// a session, so the last reply is enough to answer a repeated command.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    opened: u64,
    table: Slab<Session>,
    /// The key of each session in `table`.
    keys: BTreeMap<SessionId, usize>,
    /// Keys that were looked up before, by the low bits of their id. A key may be outdated.
    hints: Vec<usize>,
    /// All sessions.
    all: List,
    owners: Slab<Owner>,
    /// The key of each owner in `owners`.
    owner_keys: BTreeMap<Arc<str>, usize>,
    /// The number of sessions of each owner.
    owner_sizes: BTreeSet<(usize, Arc<str>)>,
}

#[derive(Clone, Debug)]
struct Session {
    id: SessionId,
    /// The key of its owner.
    owner: usize,
    /// The replicated time of its last use.
    used_at: Time,
    sequence: u64,
    hash: u64,
    reply: Box<[u8]>,
    /// Its places in the list of all sessions and in that of its owner.
    links: [Links; 2],
}

/// An identity with open sessions.
#[derive(Clone, Debug)]
struct Owner {
    identity: Arc<str>,
    count: usize,
    sessions: List,
}

/// Sessions in the order of their last use, linked within the table.
#[derive(Clone, Copy, Debug, Default)]
struct List {
    oldest: Option<usize>,
    newest: Option<usize>,
}

/// The neighbours of a session in a list.
#[derive(Clone, Copy, Debug, Default)]
struct Links {
    older: Option<usize>,
    newer: Option<usize>,
}

/// The index of the links in the list of all sessions.
const ALL: usize = 0;
/// The index of the links in the list of the owner.
const OWNER: usize = 1;

impl List {
    fn append(&mut self, table: &mut Slab<Session>, links: usize, key: usize) {
        table[key].links[links] = Links { older: self.newest, newer: None };
        match self.newest {
            Some(newest) => table[newest].links[links].newer = Some(key),
            None => self.oldest = Some(key),
        }
        self.newest = Some(key);
    }

    fn remove(&mut self, table: &mut Slab<Session>, links: usize, key: usize) {
        let Links { older, newer } = table[key].links[links];
        match older {
            Some(older) => table[older].links[links].newer = newer,
            None => self.oldest = newer,
        }
        match newer {
            Some(newer) => table[newer].links[links].older = older,
            None => self.newest = older,
        }
    }
}

/// What to do with a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The command is new: run it, and store its reply with [`Sessions::keep`].
    Run {
        /// The key of the session. It is valid until the table changes.
        key: usize,
    },
    /// The command ran before and had this reply.
    Repeat(Bytes),
}

impl Sessions {
    /// When the next session expires, if sessions end after `idle` without use; `None` if no
    /// session is open.
    pub fn next_deadline(&self, idle: Duration) -> Option<Time> {
        self.all.oldest.map(|oldest| self.table[oldest].used_at.after(idle))
    }

    /// Ends the sessions that were not used for `idle`. Returns them, the longest unused first.
    pub fn expire(&mut self, now: Time, idle: Duration) -> Vec<SessionId> {
        let mut ended = Vec::new();
        while self.next_deadline(idle).is_some_and(|due| due <= now) {
            ended.extend(self.all.oldest.map(|oldest| self.end(oldest)));
        }
        ended
    }

    /// Makes room for one more session: while `max` or more are open, ends one. Returns the ended
    /// sessions.
    ///
    /// If one identity has more sessions than the average, it is the longest unused session of the
    /// identity with the most. So no identity can end the sessions of all others.
    pub fn make_room(&mut self, max: u64) -> Vec<SessionId> {
        self.make_room_by(max, Self::next_to_end)
    }

    /// Like [`Sessions::make_room`], but always ends the longest unused session.
    pub(crate) fn make_room_by_age(&mut self, max: u64) -> Vec<SessionId> {
        self.make_room_by(max, |sessions| sessions.all.oldest)
    }

    fn make_room_by(
        &mut self,
        max: u64,
        next_to_end: fn(&Self) -> Option<usize>,
    ) -> Vec<SessionId> {
        let mut ended = Vec::new();
        while self.table.len() as u64 >= max.max(1) {
            ended.extend(next_to_end(self).map(|next| self.end(next)));
        }
        ended
    }

    fn next_to_end(&self) -> Option<usize> {
        let (count, identity) = self.owner_sizes.last()?;
        if count * self.owners.len() > self.table.len() {
            self.owners[*self.owner_keys.get(identity)?].sessions.oldest
        } else {
            self.all.oldest
        }
    }

    /// Opens a session. Call [`Sessions::make_room`] first.
    pub fn open(&mut self, now: Time, identity: &str) -> SessionId {
        let id = self.next_id();
        let identity = identity.into();
        let reply = Cow::default();
        self.insert(Stored { id, identity, used_at: now, sequence: 0, hash: 0, reply });
        id
    }

    /// The id of a new session.
    pub fn next_id(&mut self) -> SessionId {
        self.opened += 1;
        SessionId(self.opened)
    }

    /// New sessions get ids from this number on.
    pub(crate) fn skip_to(&mut self, first_id: u64) {
        self.opened = self.opened.max(first_id.saturating_sub(1));
    }

    /// Adds a session as the last used one.
    fn insert(&mut self, stored: Stored<'_>) {
        let Stored { id, identity, used_at, sequence, hash, reply } = stored;
        let owner = self.owner_keys.get(&*identity).copied().unwrap_or_else(|| {
            let identity: Arc<str> = identity.into();
            let sessions = List::default();
            let key = self.owners.insert(Owner { identity: identity.clone(), count: 0, sessions });
            self.owner_keys.insert(identity, key);
            key
        });
        let reply = reply.into_owned().into();
        let key = self.table.insert(Session {
            id,
            owner,
            used_at,
            sequence,
            hash,
            reply,
            links: Default::default(),
        });
        self.keys.insert(id, key);
        self.all.append(&mut self.table, ALL, key);
        self.owners[owner].sessions.append(&mut self.table, OWNER, key);
        self.resize(owner, |count| count + 1);
    }

    fn end(&mut self, key: usize) -> SessionId {
        let Session { id, owner, .. } = self.table[key];
        self.all.remove(&mut self.table, ALL, key);
        self.owners[owner].sessions.remove(&mut self.table, OWNER, key);
        self.table.remove(key);
        self.keys.remove(&id);
        self.resize(owner, |count| count - 1);
        id
    }

    /// Changes the number of sessions of an owner, and removes it with its last session.
    fn resize(&mut self, key: usize, change: impl FnOnce(usize) -> usize) {
        let owner = &mut self.owners[key];
        self.owner_sizes.remove(&(owner.count, owner.identity.clone()));
        owner.count = change(owner.count);
        if owner.count > 0 {
            self.owner_sizes.insert((owner.count, owner.identity.clone()));
        } else {
            let owner = self.owners.remove(key);
            self.owner_keys.remove(&owner.identity);
        }
    }

    /// Decides whether a command runs. The next sequence number runs; the last one returns the
    /// stored reply if the command is the same; all others are rejected.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub fn admit(
        &mut self,
        now: Time,
        id: SessionId,
        identity: &str,
        sequence: u64,
        command: &[u8],
    ) -> Result<Admission, Rejection> {
        // A migrated session has the old kind of hash until its next command.
        let is_same =
            |hash| hash == XxHash3_64::oneshot(command) || hash == migrated::command_hash(command);
        self.admit_by_hash(now, id, identity, sequence, is_same)
    }

    /// Like [`Sessions::admit`]. `is_same` gets the hash of the last command of the session.
    pub(crate) fn admit_by_hash(
        &mut self,
        now: Time,
        id: SessionId,
        identity: &str,
        sequence: u64,
        is_same: impl FnOnce(u64) -> bool,
    ) -> Result<Admission, Rejection> {
        let key = self.key_of(id, identity)?;
        let session = &self.table[key];
        let expected = session.sequence + 1;
        if sequence == expected {
            self.touch(now, key);
            return Ok(Admission::Run { key });
        }
        if sequence == 0 || sequence != session.sequence {
            return Err(Rejection::BadSequence { session: id, expected, found: sequence });
        }
        if !is_same(session.hash) {
            return Err(Rejection::SequenceReused { session: id, sequence });
        }
        let reply = Bytes::copy_from_slice(&session.reply);
        self.touch(now, key);
        Ok(Admission::Repeat(reply))
    }

    /// Stores the reply of the command that the session with this key admitted last.
    pub fn keep(&mut self, key: usize, sequence: u64, command: &[u8], reply: &[u8]) {
        self.keep_by_hash(key, sequence, XxHash3_64::oneshot(command), reply);
    }

    /// Like [`Sessions::keep`], with the hash of the command.
    pub(crate) fn keep_by_hash(&mut self, key: usize, sequence: u64, hash: u64, reply: &[u8]) {
        let session = &mut self.table[key];
        session.sequence = sequence;
        session.hash = hash;
        // Most replies of a session have the same size, so the allocation can be reused.
        if session.reply.len() == reply.len() {
            session.reply.copy_from_slice(reply);
        } else {
            session.reply = reply.into();
        }
    }

    /// Ends a session.
    ///
    /// # Errors
    /// [`Rejection::SessionExpired`] and [`Rejection::NotYourSession`].
    pub fn close(&mut self, id: SessionId, identity: &str) -> Result<(), Rejection> {
        let key = self.key_of(id, identity)?;
        self.end(key);
        Ok(())
    }

    /// The number of open sessions.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    fn key_of(&mut self, id: SessionId, identity: &str) -> Result<usize, Rejection> {
        let key = self.find(id).ok_or(Rejection::SessionExpired { session: id })?;
        if *self.owners[self.table[key].owner].identity != *identity {
            return Err(Rejection::NotYourSession { session: id });
        }
        Ok(key)
    }

    /// Ids are consecutive, so most open sessions have a hint of their own and need no search.
    fn find(&mut self, id: SessionId) -> Option<usize> {
        if self.hints.len() <= self.table.len() {
            self.hints = vec![0; (self.table.len() + 1).next_power_of_two()];
        }
        let place = id.0 as usize & (self.hints.len() - 1);
        if self.table.get(self.hints[place]).is_none_or(|session| session.id != id) {
            self.hints[place] = *self.keys.get(&id)?;
        }
        Some(self.hints[place])
    }

    /// Makes a session the last used one.
    fn touch(&mut self, now: Time, key: usize) {
        let session = &mut self.table[key];
        session.used_at = now;
        let owner = &mut self.owners[session.owner].sessions;
        for (list, links) in [(&mut self.all, ALL), (owner, OWNER)] {
            list.remove(&mut self.table, links, key);
            list.append(&mut self.table, links, key);
        }
    }

    /// The sessions in the order of their last use.
    fn stored(&self) -> impl Iterator<Item = Stored<'_>> {
        let newer = |key: &usize| self.table[*key].links[ALL].newer;
        std::iter::successors(self.all.oldest, newer).map(|key| {
            let Session { id, owner, used_at, sequence, hash, ref reply, .. } = self.table[key];
            let identity = Cow::Borrowed(&*self.owners[owner].identity);
            Stored { id, identity, used_at, sequence, hash, reply: Cow::Borrowed(reply) }
        })
    }
}

/// A session in a snapshot. The sessions are stored in the order of their last use, so equal states
/// have equal snapshots.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Stored<'a> {
    id: SessionId,
    identity: Cow<'a, str>,
    used_at: Time,
    sequence: u64,
    hash: u64,
    #[serde(with = "payload")]
    reply: Cow<'a, [u8]>,
}

impl PartialEq for Sessions {
    fn eq(&self, other: &Self) -> bool {
        self.opened == other.opened && self.stored().eq(other.stored())
    }
}

impl Eq for Sessions {}

impl Serialize for Sessions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.opened, self.stored().collect::<Vec<_>>()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Sessions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (opened, stored) = <(u64, Vec<Stored<'_>>)>::deserialize(deserializer)?;
        let mut sessions = Sessions { opened, ..Sessions::default() };
        for session in stored {
            sessions.insert(session);
        }
        Ok(sessions)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const ADA: &str = "client/ada";
    const NOW: Time = Time(7);

    fn run(sessions: &mut Sessions, id: SessionId, sequence: u64, command: &[u8]) {
        let Ok(Admission::Run { key }) = sessions.admit(NOW, id, ADA, sequence, command) else {
            panic!("the command does not run");
        };
        sessions.keep(key, sequence, command, command);
    }

    #[test]
    fn cli1_a_repeated_command_is_answered_and_not_run_again() {
        let mut sessions = Sessions::default();
        let id = sessions.open(NOW, ADA);
        run(&mut sessions, id, 1, b"a");
        let again = sessions.admit(NOW, id, ADA, 1, b"a");
        assert_eq!(again, Ok(Admission::Repeat(Bytes::from_static(b"a"))));
    }

    #[test]
    fn cli11_wrong_and_reused_sequence_numbers_are_rejected() {
        let mut sessions = Sessions::default();
        let id = sessions.open(NOW, ADA);
        run(&mut sessions, id, 1, b"a");
        run(&mut sessions, id, 2, b"b");
        for found in [0, 1, 4] {
            let refused = sessions.admit(NOW, id, ADA, found, b"a");
            let expected = Rejection::BadSequence { session: id, expected: 3, found };
            assert_eq!(refused, Err(expected));
        }
        let reused = sessions.admit(NOW, id, ADA, 2, b"other");
        assert_eq!(reused, Err(Rejection::SequenceReused { session: id, sequence: 2 }));
    }

    #[test]
    fn only_the_client_that_opened_a_session_can_use_it() {
        let mut sessions = Sessions::default();
        let id = sessions.open(NOW, ADA);
        let other_client = sessions.admit(NOW, id, "client/eve", 1, b"a");
        assert_eq!(other_client, Err(Rejection::NotYourSession { session: id }));
        assert!(sessions.close(id, "client/eve").is_err());
        assert_eq!(sessions.close(id, ADA), Ok(()));
        let closed = sessions.admit(NOW, id, ADA, 1, b"a");
        assert_eq!(closed, Err(Rejection::SessionExpired { session: id }));
    }

    #[test]
    fn a_hint_never_leads_to_another_session() {
        let mut sessions = Sessions::default();
        let old = sessions.open(NOW, ADA);
        let mut last = sessions.open(NOW, ADA);
        // Each new session gets the key of the closed one, and some share the hint of the old one.
        for sequence in 1..=10 {
            run(&mut sessions, old, sequence, b"a");
            run(&mut sessions, last, 1, b"b");
            assert_eq!(sessions.close(last, ADA), Ok(()));
            let session = std::mem::replace(&mut last, sessions.open(NOW, ADA));
            let closed = sessions.admit(NOW, session, ADA, 1, b"b");
            assert_eq!(closed, Err(Rejection::SessionExpired { session }));
        }
    }

    #[test]
    fn the_longest_unused_session_makes_room_and_ids_are_never_reused() {
        let mut sessions = Sessions::default();
        let first = sessions.open(NOW, ADA);
        let second = sessions.open(NOW, ADA);
        run(&mut sessions, first, 1, b"a");
        assert_eq!(sessions.make_room(3), []);
        assert_eq!(sessions.make_room(2), [second]);
        let third = sessions.open(NOW, ADA);
        assert_eq!(sessions.len(), 2);
        let evicted = sessions.admit(NOW, second, ADA, 1, b"a");
        assert_eq!(evicted, Err(Rejection::SessionExpired { session: second }));
        assert!(third > second && second > first);
        run(&mut sessions, first, 2, b"b");
    }

    #[test]
    fn the_identity_with_the_most_sessions_makes_room_for_others() {
        let mut sessions = Sessions::default();
        let others: Vec<_> =
            ["client/bob", "client/cleo"].map(|owner| sessions.open(NOW, owner)).into();
        let greedy: Vec<_> = (0..6).map(|_| sessions.open(NOW, ADA)).collect();
        run(&mut sessions, greedy[0], 1, b"a");
        assert_eq!(sessions.make_room(8), [greedy[1]], "the longest unused one");
        assert_eq!(sessions.make_room(4), greedy[2..6], "down to the average");
        assert_eq!(sessions.len(), 3);
        assert_eq!(sessions.make_room(3), [others[0]], "all have one session");
    }

    #[test]
    fn a_restored_table_behaves_like_the_original() {
        let mut original = Sessions::default();
        let ids: Vec<_> = (0..5).map(|number| original.open(Time(number), ADA)).collect();
        run(&mut original, ids[1], 1, b"a");
        original.close(ids[2], ADA).unwrap();
        original.open(Time(9), "client/bob");
        let bytes = postcard::to_stdvec(&original).unwrap();
        let mut restored: Sessions = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(restored, original);
        for sessions in [&mut original, &mut restored] {
            assert_eq!(sessions.make_room(3), [ids[0], ids[3], ids[4]]);
            assert_eq!(sessions.admit(NOW, ids[1], ADA, 1, b"a"), {
                Ok(Admission::Repeat(Bytes::from_static(b"a")))
            });
        }
        assert_eq!(postcard::to_stdvec(&restored), postcard::to_stdvec(&original));
    }

    #[test]
    fn d12_sessions_expire_by_replicated_time() {
        let mut sessions = Sessions::default();
        let idle = Duration::from_secs(10);
        let at = |seconds: u64| Time(seconds * 1_000_000);
        let first = sessions.open(at(0), ADA);
        let second = sessions.open(at(1), ADA);
        assert_matches!(sessions.admit(at(5), first, ADA, 1, b"a"), Ok(Admission::Run { .. }));
        assert_eq!(sessions.next_deadline(idle), Some(at(11)));
        assert_eq!(sessions.expire(at(10), idle), []);
        assert_eq!(sessions.len(), 2, "each was used within the last 10 seconds");
        assert_eq!(sessions.expire(at(11), idle), [second]);
        let expired = Err(Rejection::SessionExpired { session: second });
        assert_eq!(sessions.admit(at(11), second, ADA, 1, b"a"), expired);
        assert_eq!(sessions.len(), 1);
        assert_eq!(sessions.expire(at(15), idle), [first]);
        assert_eq!(sessions.next_deadline(idle), None);
        assert_eq!(sessions.len(), 0);
        assert!(sessions.open(at(15), ADA) > second, "ids are never reused");
    }

    #[test]
    fn a_rejection_tells_whether_the_command_may_have_run_before() {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.len(), 0);
        let id = sessions.open(NOW, ADA);
        assert_ne!(sessions.len(), 0);
        run(&mut sessions, id, 1, b"a");
        run(&mut sessions, id, 2, b"b");
        let mut refused = |sequence, identity, command: &[u8]| {
            sessions.admit(NOW, id, identity, sequence, command).unwrap_err().may_have_run()
        };
        assert!(refused(1, ADA, b"a"), "it ran before the last command");
        assert!(!refused(4, ADA, b"d"), "its sequence number is still unused");
        assert!(!refused(2, ADA, b"other"), "another command ran under its sequence number");
        assert!(!refused(2, "client/eve", b"b"));
        sessions.close(id, ADA).unwrap();
        assert_eq!(sessions.len(), 0);
        let ended = sessions.admit(NOW, id, ADA, 2, b"b").unwrap_err();
        assert!(ended.may_have_run(), "it ran before its session ended");
        assert!(Rejection::NotACommand.may_have_run(), "an earlier leader may have known it");
        let next = Rejection::BadSequence { session: id, expected: 3, found: 3 };
        assert!(!next.may_have_run(), "the next command has not run");
    }
}

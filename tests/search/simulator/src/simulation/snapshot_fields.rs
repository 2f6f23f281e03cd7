//! The fields of a replica's snapshot, for planted bugs and scenarios that change a state. If the
//! format changes, decoding fails and the test panics.

use paxos_core::internal::{KeyedReplies, Replica, VersionEnvelope};
use paxos_core::{Ballot, Configurations, SessionId, Slot, Time};
use serde::{Deserialize, Serialize};

use super::services::Services;

/// The fields that all versions of the framework have.
#[derive(Serialize, Deserialize)]
pub(crate) struct State {
    applied: Slot,
    pub(crate) time: Time,
    pub(crate) leader: Ballot,
    pub(crate) sessions: Sessions,
    keyed_replies: KeyedReplies,
    pub(crate) configurations: Configurations,
    pub(crate) machine: Vec<u8>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sessions {
    opened: u64,
    /// In the order of their last use.
    open: Vec<Session>,
}

impl Sessions {
    pub(crate) fn get_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.open.iter_mut().find(|session| session.id == id)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Session {
    id: SessionId,
    identity: String,
    used_at: Time,
    pub(crate) sequence: u64,
    hash: u64,
    pub(crate) reply: Vec<u8>,
}

/// The same snapshot with changed fields.
pub(crate) fn edit_snapshot(snapshot: &[u8], change: impl FnOnce(&mut State)) -> Vec<u8> {
    let body = VersionEnvelope::split(snapshot).map_or(snapshot, |envelope| envelope.body);
    let header = &snapshot[..snapshot.len() - body.len()];
    let (mut state, rest) = postcard::take_from_bytes(body).expect("a snapshot has this form");
    change(&mut state);
    let fields = postcard::to_stdvec(&state).expect("plain data always encodes");
    [header, &fields, rest].concat()
}

/// Changes the fields of a replica. This resets its hash of the replies, as every restore does.
pub(crate) fn edit_replica(replica: &mut Replica<Services>, change: impl FnOnce(&mut State)) {
    let snapshot = edit_snapshot(&replica.snapshot(), change);
    *replica = Replica::restore(&snapshot).expect("a snapshot has this form");
}

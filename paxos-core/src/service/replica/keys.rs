//! Runs commands with an idempotency key once.

use bytes::Bytes;

use super::{Replica, Request};
use crate::base::ids::{IdempotencyKey, SessionId, Slot};
use crate::protocol::key_limits::{KeyLimits, KeyUsage};
use crate::protocol::value::Batch;
use crate::service::command_basis::CommandBasis;
use crate::service::key_use::KeyUse;
use crate::service::read_memo::{ReadMemo, memo_in};
use crate::service::rejection::Rejection;
use crate::service::state_machine::{Context, StateMachine};

/// Whether a query is one about an idempotency key, which only the replica can answer.
pub(super) fn is_key_lookup(query: &[u8]) -> bool {
    ReadMemo::key_in_lookup(query).is_some() || KeyUse::key_in_lookup(query).is_some()
}

impl<S: StateMachine> Replica<S> {
    /// The limits on idempotency keys that the applied slots have set.
    pub fn key_limits(&self) -> KeyLimits {
        self.keys.limits()
    }

    /// How full the table of idempotency keys is. This visits every identity that has keys.
    pub fn key_usage(&self) -> KeyUsage {
        self.keys.usage()
    }

    /// The answer, if the query is a [lookup](is_key_lookup). No rule for access applies, because
    /// an identity learns only what its own requests have read and done.
    pub(super) fn answer_key_lookup(&self, identity: &str, query: &[u8]) -> Option<Bytes> {
        if let Some(key) = ReadMemo::key_in_lookup(query) {
            let memo = self.keys.memo(identity, &key).unwrap_or_default();
            return Some(Bytes::copy_from_slice(memo));
        }
        Some(self.use_of(identity, &KeyUse::key_in_lookup(query)?).to_answer())
    }

    /// Deletes the keys that expire with this batch.
    pub(super) fn expire_keys(&mut self, slot: Slot, batch: &Batch) {
        let now = self.time();
        let lifetime = self.keys.limits().lifetime;
        let old_table_expired = self.keyed_replies.expire_after(lifetime, now);
        let new_table_expired = self.keys.expire(now);
        let has_expired = old_table_expired || new_table_expired;
        if self.framework.refuses_overtaken_keys() {
            self.recent.add(slot, batch, has_expired, self.configurations.alpha());
        }
    }

    pub(super) fn run_once(
        &mut self,
        context: &mut Context<'_>,
        key: &IdempotencyKey,
        bytes: &[u8],
        request: Request<S::Command>,
        identities: &[String],
    ) -> Result<Bytes, Rejection> {
        if let Some(reply) = self.reply_to(context.identity, key)? {
            self.keys.check_basis(context.identity, key, bytes)?;
            self.replayed.push(context.index as usize);
            return Ok(reply);
        }
        let reply = self
            .reply_if_dropped(context, bytes)
            .unwrap_or_else(|| self.run_in_own_session(context, bytes, request));
        let reply = Bytes::from(reply);
        if self.framework.has_key_table() {
            self.keys.keep(context.time, context.identity, key, &reply);
        } else {
            self.keyed_replies.keep(context.time, context.identity, key, reply.clone());
        }
        if self.framework.keeps_basis_of_keys() {
            let memo = || memo_in(identities, context.index);
            self.keys.keep_basis(context.time, context.identity, key, bytes, memo);
        }
        Ok(reply)
    }

    fn run_in_own_session(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
        request: Request<S::Command>,
    ) -> Vec<u8> {
        let session = self.sessions.next_id();
        context.session = session;
        let reply = self.run_request(context, bytes, request);
        context.session = SessionId(0);
        self.machine.on_session_end(context, session);
        reply
    }

    fn use_of(&self, identity: &str, key: &IdempotencyKey) -> KeyUse {
        let find = |key: &IdempotencyKey| match self.keyed_replies.stored(identity, key) {
            Ok(None) => self.keys.find(identity, key),
            found => found,
        };
        // The table finds a key with a [basis](CommandBasis) by any other basis.
        match find(key).or_else(|_| find(&CommandBasis::default().attach_to(key))) {
            Ok(Some(reply)) => {
                let memo = self.keys.memo(identity, key).unwrap_or_default();
                KeyUse::of_reply(&reply, !ReadMemo::from_answer(key, memo).is_empty())
            }
            Err(Rejection::KeyReused) => KeyUse::OtherRequest,
            // The table is full, or the key is invalid.
            Ok(None) | Err(_) => KeyUse::Unused,
        }
    }

    /// Keys from before the switch stay in their table until they expire.
    fn reply_to(&self, identity: &str, key: &IdempotencyKey) -> Result<Option<Bytes>, Rejection> {
        if !self.framework.has_key_table() {
            return self.keyed_replies.find(identity, key);
        }
        if let Some(reply) = self.keyed_replies.stored(identity, key)? {
            return Ok(Some(reply));
        }
        match self.keys.find(identity, key) {
            Ok(None) | Err(Rejection::TooManyKeys) if self.recent.may_have_lost_keys() => {
                Err(Rejection::Overtaken)
            }
            found => found,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::base::ids::{Ballot, NodeId, Origin, Time};
    use crate::base::version::FrameworkVersion;
    use crate::cluster::membership::{Configurations, Membership};
    use crate::encoding::Encoding;
    use crate::protocol::entry::ClusterEntry;
    use crate::protocol::key_limits::KeyLimitsChange;
    use crate::protocol::local::ReadLevel;
    use crate::protocol::value::Proposal;
    use crate::service::batch::{Commands, Entry, Operation, encode};
    use crate::service::read_memo::{RecordedRead, detach_memos};
    use crate::service::replica::Outcome;

    #[derive(Default, Serialize, Deserialize)]
    struct HeldSeats(Vec<u8>);

    impl StateMachine for HeldSeats {
        const NAME: &'static str = "seats";
        const ENCODING: Encoding = Encoding::Compact;
        type Command = u8;
        type Reply = ();
        type Query = ();
        type Answer = ();

        fn apply(&mut self, _: &mut Context<'_>, seat: u8) {
            self.0.push(seat);
        }

        fn query(&self, (): ()) {}
    }

    fn replica_in(version: FrameworkVersion) -> Replica<HeldSeats> {
        let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
        let mut replica = Replica::new(Configurations::genesis(membership));
        let switch = Proposal::Commands(ClusterEntry::Upgrade(version).encode());
        replica.apply(replica.next(), &switch.stamped(Time(1), Ballot::ZERO)).unwrap();
        replica
    }

    fn key(text: &str) -> IdempotencyKey {
        IdempotencyKey::new(text, b"POST /holds")
    }

    /// The answer that a repeat gets.
    fn replay(
        replica: &Replica<HeldSeats>,
        identity: &str,
        key: &IdempotencyKey,
    ) -> Option<Vec<u8>> {
        let answer = replica.query_for(identity, Time(2), &ReadMemo::lookup(key)).unwrap();
        Some(ReadMemo::from_answer(key, &answer).take(b"free")?.answer.to_vec())
    }

    /// An attempt that has read this seat as free.
    fn hold(replica: &mut Replica<HeldSeats>, seat: u8) -> Outcome {
        hold_first(replica, &key("key"), &[seat])
    }

    fn hold_first(replica: &mut Replica<HeldSeats>, key: &IdempotencyKey, free: &[u8]) -> Outcome {
        let mut basis = CommandBasis::default();
        let read = RecordedRead {
            number: basis.begin(),
            answer: Bytes::copy_from_slice(free),
            level: ReadLevel::Linearizable,
            next: replica.next(),
            behind_ms: None,
        };
        basis.complete(read.number, free);
        let mut memo = ReadMemo::default();
        memo.record(b"free", &read);
        let key = memo.attach_to(key, basis).unwrap();
        let operation = Operation::RunOnce { key, command: encode(&free[0]).into() };
        let mut commands: Commands = Commands {
            origin: Origin { node: NodeId(1), incarnation: 1, number: replica.next().0 },
            identities: vec!["http".to_owned()],
            entries: vec![Entry { identity: 0, operation }],
        };
        detach_memos(&mut commands);
        let value = Proposal::Commands(commands.encode()).stamped(Time(2), Ballot::ZERO);
        replica.apply(replica.next(), &value).unwrap().outcomes.remove(0)
    }

    #[test]
    fn only_the_same_request_of_the_same_identity_gets_the_first_memo() {
        let mut replica = replica_in(FrameworkVersion::V4);
        assert_eq!(replay(&replica, "http", &key("key")), None);
        hold(&mut replica, 4);
        hold(&mut replica, 5);
        let replica = Replica::<HeldSeats>::restore(&replica.snapshot()).unwrap();
        assert_eq!(replay(&replica, "http", &key("key")), Some(vec![4]));
        assert_eq!(replay(&replica, "user/ada", &key("key")), None);
        assert_eq!(replay(&replica, "http", &IdempotencyKey::new("key", b"POST /other")), None);
    }

    #[test]
    fn version_3_runs_the_command_and_ignores_its_memo() {
        let mut replica = replica_in(FrameworkVersion::V3);
        hold(&mut replica, 4);
        assert_eq!(replica.machine().0, [4]);
        assert_eq!(replay(&replica, "http", &key("key")), None);
    }

    #[test]
    fn memos_leave_room_for_commands() {
        let mut replica = replica_in(FrameworkVersion::V4);
        replica.keys.change_limits(KeyLimitsChange { bytes: Some(64 << 10), lifetime: None });
        for seat in 0..10_u8 {
            let key = key(&seat.to_string());
            hold_first(&mut replica, &key, &[seat; 10_000]);
            assert_eq!(replay(&replica, "http", &key).is_some(), seat == 0);
        }
        assert_eq!(replica.machine().0.len(), 10);
    }

    #[test]
    fn a_basis_counts_only_after_the_switch_and_expires_with_its_key() {
        let cases = [
            (FrameworkVersion::V3, 1, Outcome::Replied(Bytes::new())),
            (FrameworkVersion::V4, 2, Outcome::Rejected(Rejection::RepeatDiffers)),
        ];
        for (version, entries, outcome) in cases {
            let mut replica = replica_in(version);
            let first = hold(&mut replica, 4);
            assert_eq!(hold(&mut replica, 5), outcome);
            assert_eq!(hold(&mut replica, 4), first);
            assert_eq!(replica.machine().0, [4]);
            assert_eq!(replica.key_usage().keys, entries);
            replica.keys.expire(replica.time().after(replica.key_limits().lifetime));
            assert!(replica.keys.is_unused());
        }
    }
}

//! Runs commands with an idempotency key once.

use bytes::Bytes;

use super::Replica;
use crate::base::ids::{IdempotencyKey, SessionId, Slot};
use crate::base::version::FrameworkVersion;
use crate::encoding::Encoding;
use crate::extension::key_limits::{KeyLimits, KeyUsage};
use crate::protocol::value::Batch;
use crate::service::rejection::Rejection;
use crate::service::state_machine::{Context, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// The limits on idempotency keys that the applied slots have set.
    pub fn key_limits(&self) -> KeyLimits {
        self.keys.limits()
    }

    /// How full the table of idempotency keys is. This visits every identity that has keys.
    pub fn key_usage(&self) -> KeyUsage {
        self.keys.usage()
    }

    /// Deletes the keys that expire with this batch.
    pub(super) fn expire_keys(&mut self, slot: Slot, batch: &Batch) {
        let now = self.time();
        let lifetime = self.keys.limits().lifetime;
        let old_table_expired = self.keyed_replies.expire_after(lifetime, now);
        let new_table_expired = self.keys.expire(now);
        let has_expired = old_table_expired || new_table_expired;
        if self.framework >= FrameworkVersion::V3 {
            self.recent.add(slot, batch, has_expired, self.configurations.alpha());
        }
    }

    pub(super) fn run_once(
        &mut self,
        context: &mut Context<'_>,
        key: &IdempotencyKey,
        bytes: &[u8],
        command: S::Command,
    ) -> Result<Bytes, Rejection> {
        if let Some(reply) = self.reply_to(context.identity, key)? {
            self.replayed.push(context.index as usize);
            return Ok(reply);
        }
        let reply = self
            .reply_if_dropped(context, bytes)
            .unwrap_or_else(|| self.run_in_own_session(context, Encoding::of(bytes), command));
        let reply = Bytes::from(reply);
        if self.is_extended() {
            self.keys.keep(context.time, context.identity, key, &reply);
        } else {
            self.keyed_replies.keep(context.time, context.identity, key, reply.clone());
        }
        Ok(reply)
    }

    fn run_in_own_session(
        &mut self,
        context: &mut Context<'_>,
        encoding: Encoding,
        command: S::Command,
    ) -> Vec<u8> {
        let session = self.sessions.next_id();
        context.session = session;
        let reply = self.execute(context, encoding, command);
        context.session = SessionId(0);
        self.machine.on_session_end(context, session);
        reply
    }

    /// Keys from before the switch stay in their table until they expire.
    fn reply_to(&self, identity: &str, key: &IdempotencyKey) -> Result<Option<Bytes>, Rejection> {
        if !self.is_extended() {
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

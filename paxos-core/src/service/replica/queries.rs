//! Answers queries, and checks the access of watchers.

use bytes::Bytes;

use super::Replica;
use super::keys::is_key_lookup;
use crate::base::ids::Time;
use crate::encoding::marks;
use crate::service::access::{Access, AccessContext};
use crate::service::events::TopicFilter;
use crate::service::pending::requests::PendingQuery;
use crate::service::rejection::Rejection;
use crate::service::state_machine::StateMachine;
use crate::service::values::{check_query_version, decode_new_request, encode_answer};

/// Whether the replica answers a query itself, without the service and its database.
pub fn is_for_replica(query: &[u8]) -> bool {
    is_key_lookup(query) || PendingQuery::decode(query).is_some()
}

impl<S: StateMachine> Replica<S> {
    /// Answers an encoded query, for a caller with an empty identity.
    ///
    /// # Errors
    /// [`Rejection::NotACommand`] or [`Rejection::Unreadable`] if the bytes are not a valid query.
    /// [`Rejection::TooNew`] if the cluster does not run its version yet.
    pub fn query(&self, bytes: &[u8]) -> Result<Bytes, Rejection> {
        self.query_at(self.time(), bytes)
    }

    /// Like [`Replica::query`], with an estimate of the time for [`StateMachine::query_at`].
    ///
    /// # Errors
    /// As for [`Replica::query`].
    pub fn query_at(&self, now: Time, bytes: &[u8]) -> Result<Bytes, Rejection> {
        self.query_for("", now, bytes)
    }

    /// Like [`Replica::query_at`], for this caller. The answer may be a [denial](marks::denial).
    ///
    /// # Errors
    /// As for [`Replica::query`].
    pub fn query_for(&self, identity: &str, now: Time, bytes: &[u8]) -> Result<Bytes, Rejection> {
        if let Some(answer) = self.answer_key_lookup(identity, bytes) {
            return Ok(answer);
        }
        if let Some(answer) = self.answer_pending(identity, now, bytes) {
            return Ok(answer);
        }
        // No other program reads a query, so its encoding need not wait for the cluster.
        self.accepted_encodings().check(bytes, u32::MAX)?;
        let caller = self.caller(identity);
        let query = decode_new_request::<S, _>(bytes)?;
        check_query_version::<S>(&query, caller.version)?;
        if !self.machine.allows(caller, Access::Query(&query)) {
            return Ok(marks::denial().into());
        }
        let Some(answer) = self.machine.try_query_for(caller, now, query) else {
            return Ok(self.missing_result().into());
        };
        Ok(encode_answer::<S>(&answer, bytes).into())
    }

    /// Whether this caller may watch these topics in the present state.
    pub fn allows_watch(&self, identity: &str, topics: &TopicFilter) -> bool {
        self.machine.allows(self.caller(identity), Access::Watch(topics))
    }

    /// A caller in the present state.
    pub fn caller<'a>(&self, identity: &'a str) -> AccessContext<'a> {
        AccessContext::new(identity, self.version_in(self.next))
    }
}

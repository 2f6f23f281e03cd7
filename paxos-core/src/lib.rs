//! Multi-Paxos as pure state machines, and [`StateMachine`], the trait that a replicated service
//! implements. This crate uses no network, disk, clock, thread or source of randomness. Time, seeds
//! and messages are arguments, and every call returns the effects that its driver must carry out.
//!
//! # What you need
//!
//! | to | use |
//! |---|---|
//! | write a service | [`actor`], [`data`] and [`Context`], or the trait [`StateMachine`] |
//! | act later, or outside of the cluster | [`Context::send_after`] and [`Outbox`] |
//! | choose how its types are stored | [`Encoding`] |
//! | control access | [`Access`] and [`AccessContext`] |
//! | receive its events | [`Topic`], [`Event`], [`TopicFilter`] and [`Position`] |
//! | wrap another service | [`forward_state_machine!`] |
//! | detect failures in your own way | [`Detector`] and [`ElectionOptions`] |
//! | wrap or drive a role | [`Role`], [`Input`] and [`Effect`] |
//!
//! `paxos-actors` exports all of these, so a service does not depend on this crate. An item that
//! appears neither in this documentation nor in the manual may change in any release.
//!
//! # The protocol
//!
//! 1. The nodes of a cluster agree on a log: each slot 1, 2, 3, ... gets exactly one chosen value,
//!    even if messages are lost, repeated or delayed and nodes crash and restart.
//! 2. To become leader, a [`Proposer`] sends a new ballot to all acceptors (phase 1).
//! 3. An [`Acceptor`] that promises a ballot rejects every lower one from then on, and reports the
//!    values that it has accepted.
//! 4. When a phase 1 quorum has promised, the proposer leads.
//! 5. It first proposes the reported values again: for each slot the value with the highest ballot,
//!    and a no-op for each gap between them.
//! 6. It then proposes new commands, many slots at once (phase 2).
//! 7. An acceptor syncs each promise and each accepted value to disk before it answers.
//! 8. A value is chosen when a phase 2 quorum has accepted it under one ballot.
//! 9. The [`Learner`] on the leader's node counts these votes and announces chosen values. A
//!    learner that missed some fetches them from its peers.
//! 10. Each replica applies the chosen values in slot order, so all replicas have equal states.
//!
//! ```text
//!   proposer of n1         acceptors n1 n2 n3           learner of n1        learners n2 n3
//!       | -- Prepare(b, next) ------> |                      |                    |
//!       | <-- Promise(b, accepted) -- |   (after a sync)     |                    |
//!       |  phase 1 quorum: propose the reported values,      |                    |
//!       |  no-ops in the gaps, then new commands             |                    |
//!       | -- Accept(b, s, v) -------> | (the learners on these nodes receive v too)
//!       |                             | -- Accepted(b, s) -> |                    |
//!       |                             |   (after a sync)     | quorum: chosen     |
//!       | <------------------------------------- Advanced -- | -- Chosen(b, s) -> |
//! ```
//!
//! Why this is safe: every phase 1 quorum intersects every phase 2 quorum (the constructors of
//! `Quorums` reject any others). A new leader therefore receives every value that may have been
//! chosen under a lower ballot, and proposes it again. The acceptors that promised its ballot
//! accept nothing under lower ones, so no other value can be chosen under a lower ballot
//! afterwards.
//!
//! Two more roles support the protocol. [`Election`] detects failed leaders and decides when to
//! campaign; it affects progress, not the log. Snapshot sync fetches a snapshot from a peer
//! when the slots that this node misses have been trimmed.
//!
//! In the repository, `docs/learn/concepts.md` introduces Paxos and its terms.
//!
//! # How a driver uses a role
//!
//! Each role implements [`Role`], which documents the whole contract: `handle` takes an input and
//! returns [`Effect`]s, and `next_deadline` says when to call it again. The most important effect
//! is [`Persist`]: write the records, sync, and only then send the messages. The roles of one node
//! also communicate by messages; [`receivers`] says which roles receive a message.
//!
//! A role can also be used alone:
//!
//! ```
//! use paxos_core::internal::AcceptorReply;
//! use paxos_core::{Acceptor, AcceptorMessage, Ballot, NodeId, Slot, Time, Value};
//!
//! let n1 = NodeId(1);
//! let n2 = NodeId(2);
//! let mut acceptor = Acceptor::new(n1);
//! let ballot = |round, node| Ballot { round, node, incarnation: 1 };
//!
//! let slot = Slot::FIRST;
//! let prepare = AcceptorMessage::Prepare { ballot: ballot(2, n2), first: slot, given_up: None };
//! let AcceptorReply::After(persist) = acceptor.step(Time(0), n2, prepare) else { panic!() };
//! // One record to sync, and one promise to send after that.
//! assert_eq!((persist.records.len(), persist.then.len()), (1, 1));
//!
//! let low = AcceptorMessage::Accept { ballot: ballot(1, n1), slot, value: Value::Noop };
//! assert!(matches!(acceptor.step(Time(0), n1, low), AcceptorReply::Now(_)), "a nack");
//! assert_eq!(acceptor.accepted(slot), None);
//! ```
//!
//! # Reading order
//!
//! `base/ids`, `cluster/quorums`, then `value`, `message` and `effect` in `protocol`, then
//! `acceptor`, `proposer` and `learner` in `roles`. Paragraphs that begin with "Invariant:" state
//! the rules that safety depends on.

mod ancestry;
mod base;
mod cluster;
mod drops;
mod encoding;
mod forwarding;
#[doc(hidden)]
pub mod internal;
mod legacy;
#[doc(hidden)]
pub mod macro_support;
mod protocol;
mod roles;
#[doc(hidden)]
pub mod service;
mod upkeep;

#[doc(inline)]
pub use paxos_macros::{actor_of_core as actor, data_of_core as data};

pub use crate::base::ids::{Ballot, IdempotencyKey, NodeId, SessionId, Slot, Time};
pub use crate::base::random::Random;
pub use crate::base::version::FrameworkVersion;
pub use crate::cluster::membership::{
    Configurations, Member, MemberRole, Membership, SessionLimits,
};
pub use crate::cluster::role_kind::RoleKind;
pub use crate::cluster::status::Status;
pub use crate::encoding::{Encoding, EncodingError};
pub use crate::protocol::effect::{Effect, Input, LeaderChange, Persist, Role};
pub use crate::protocol::key_limits::{KeyLimits, KeyLimitsChange, KeyUsage};
pub use crate::protocol::local::{LocalMessage, ReadLevel};
pub use crate::protocol::message::{AcceptorMessage, LearnerMessage, ProposerMessage};
pub use crate::protocol::routing::{Envelope, Message, receivers};
pub use crate::protocol::value::{Proposal, Value};
pub use crate::roles::acceptor::Acceptor;
pub use crate::roles::election::Election;
pub use crate::roles::election::axes::{CampaignOrder, DetectorChoice};
pub use crate::roles::election::detector::Detector;
pub use crate::roles::election::detector::phi::PhiOptions;
pub use crate::roles::election::options::{ElectionOptions, ElectionPolicy};
pub use crate::roles::learner::Learner;
pub use crate::roles::proposer::{Proposer, ProposerOptions};
pub use crate::service::access::{Access, AccessContext};
pub use crate::service::actor_message::ActorMessage;
pub use crate::service::context::{Context, NoSeed};
pub use crate::service::events::{Event, Position, TopicFilter};
pub use crate::service::outbox::Outbox;
pub use crate::service::rejection::Rejection;
pub use crate::service::scheduled::{CommandMessage, Scheduled};
pub use crate::service::state_machine::{RestoreError, StateMachine};
pub use crate::service::topic::Topic;

/// What [`StateMachine::migrate`] needs to convert data of format 2.
pub mod migrated {
    pub use crate::legacy::migrated::{StoredPart, convert};
}

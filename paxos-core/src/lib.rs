//! Multi-Paxos as pure state machines, and [`StateMachine`], the trait that a replicated service
//! implements. This crate uses no network, disk, clock, thread or source of randomness. Time, seeds
//! and messages are arguments, and every call returns the effects that its driver must carry out.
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
//! 10. Each [`Replica`] applies the chosen values in slot order, so all replicas have equal states.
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
//! [`Quorums`] reject any others). A new leader therefore receives every value that may have been
//! chosen under a lower ballot, and proposes it again. The acceptors that promised its ballot
//! accept nothing under lower ones, so no other value can be chosen under a lower ballot
//! afterwards.
//!
//! Two more roles support the protocol. [`Election`] detects failed leaders and decides when to
//! campaign; it affects progress, not the log. [`SnapshotSync`] fetches a snapshot from a peer
//! when the slots that this node misses have been trimmed.
//!
//! # Glossary
//!
//! - **slot**: a position in the log
//! - **value**: the content of a slot: a batch of client commands, a no-op or a membership change
//! - **ballot**: a numbered attempt to lead: round, node, incarnation
//! - **promise**: an acceptor's agreement to reject lower ballots; a **nack** is its answer to a
//!   ballot that is too low
//! - **quorum**: enough acceptors for a phase, by number or by weight
//! - **next**: the first slot that a node does not know to be chosen
//! - **window**, `alpha`: a leader proposes only for slots below `next` + `alpha`
//! - **snapshot**: the state up to a slot, with client sessions and replicated time
//! - **trim**: remove the part of the log that a snapshot covers
//! - **record**: an entry of the log on disk, written by an acceptor or a learner
//! - **leader lease**: for its duration the acceptors that granted it send no promise to another
//!   node, so the leader answers reads without a quorum round
//! - **session**: a client's entry in the replicated state; it makes each command run once
//! - **membership**: the members, their roles and the quorums; a change chosen in slot s takes
//!   effect in slot s + `alpha`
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
//! use paxos_core::roles::acceptor::AcceptorReply;
//! use paxos_core::{Acceptor, AcceptorMessage, Ballot, NodeId, Slot, Time, Value};
//!
//! let (n1, n2) = (NodeId(1), NodeId(2));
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
//! `ids`, `value`, `message`, `effect`, `quorums`, `roles/acceptor`, `roles/proposer`,
//! `roles/learner`. Paragraphs that begin with "Invariant:" state the rules that safety depends on.

mod ancestry;
mod announcement;
mod compat;
mod divergence;
pub mod duration;
pub mod effect;
pub mod encoding;
mod extension;
pub mod ids;
mod key_limits;
mod lease_setting;
pub mod local;
mod measurements;
pub mod membership;
pub mod message;
pub mod migrated;
pub mod payload;
pub mod quorums;
pub mod random;
pub mod record;
mod role_kind;
pub mod roles;
mod round_id;
pub mod routing;
pub mod service;
pub mod status;
mod trace;
pub mod upkeep;
pub mod value;
mod version;

pub use ancestry::{Fork, ForkCheck, HistoryReport, Lineage, LostData, RunAncestry};
pub use announcement::{Announcement, ServiceTypes};
pub use divergence::{Digests, DivergedPart, Divergence, DivergenceCheck, LogDigest, StateDigest};
pub use duration::{format_duration, parse_duration};
pub use effect::{
    Effect, ElectionPhase, ExtendedEffect, ExtendedInput, Input, LeaderChange, MembershipStatus,
    Persist, Refusal, Role,
};
pub use encoding::{Encoding, EncodingError};
pub use extension::{ExtendedEntry, ExtendedMessage};
pub use ids::{Ballot, ClusterId, IdempotencyKey, Manifest, NodeId, Origin, SessionId, Slot, Time};
pub use key_limits::{KeyLimits, KeyLimitsChange, KeyUsage};
pub use lease_setting::{LeaseChange, LeaseSetting};
pub use local::{DiskCondition, LocalMessage, ReadLevel, Resignation, Restored};
pub use measurements::{LinkMeasurement, Measurements};
pub use membership::hosted_roles::HostedRoles;
pub use membership::{Configurations, Member, MemberRole, Membership, Reconfigure, SessionLimits};
pub use message::{
    AcceptorMessage, ElectionMessage, Heartbeat, LearnerMessage, Promise, ProposerMessage,
    SnapshotMessage,
};
pub use quorums::Quorums;
pub use random::Random;
pub use record::{PeerRun, Record, Recovered, Synced};
pub use roles::acceptor::{Acceptor, AcceptorOptions};
pub use roles::election::detector::Detector;
pub use roles::election::detector::phi::PhiOptions;
pub use roles::election::{
    CampaignOrder, DetectorChoice, Election, ElectionOptions, ElectionPolicy,
};
pub use roles::learner::{Learner, LearnerOptions};
pub use roles::proposer::{Proposer, ProposerOptions};
pub use roles::snapshot_sync::{SnapshotSync, SnapshotSyncOptions};
pub use round_id::RoundId;
pub use routing::{Envelope, Lane, Message, RoleKind, receivers};
pub use service::batch::Operation;
pub use service::batch::Undecodable;
pub use service::event_buffer::{EventBuffer, EventBufferOptions, Page};
pub use service::events::{Event, Position, TopicFilter};
pub use service::rejection::Rejection;
pub use service::replica::{AcceptedEncodings, Applied, Outcome, Replica};
pub use service::snapshot_schedule::SnapshotSchedule;
pub use service::state_machine::{
    Context, RestoreError, ServiceVisitor, StateMachine, newest_version,
};
pub use status::Status;
pub use upkeep::{Announcer, LeaseTuner, Upgrader, Upkeep};
pub use value::{Batch, Proposal, Value};
pub use version::{FrameworkVersion, VersionEnvelope};

#[doc(hidden)]
pub use compat::*;

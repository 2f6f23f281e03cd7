//! Session numbers and fencing tokens.
//!
//! Lock tokens are at least the date in microseconds: a counter would repeat its tokens after a
//! rollback of all disks.

use std::fmt;
use std::str::FromStr;

use paxos_actors::Context;
use paxos_actors::service::FrameworkVersion;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The first version in which numbers follow the date, and the service notes its longest ttl.
pub(crate) const DATED_SINCE: u32 = 5;

/// Whether the rules of version 5 apply. A service that contains this one may have run its own
/// version 5 with an earlier release, and its log must replay by the old rules.
pub(crate) fn is_dated(context: &Context<'_>) -> bool {
    context.version >= DATED_SINCE && context.framework_version() >= FrameworkVersion::V5
}

/// The session or token after `last`. No node can notice that all disks have gone back to an
/// earlier state, but the date continues to rise then.
pub(crate) fn next_number(context: &Context<'_>, last: u64) -> u64 {
    let of_date =
        if is_dated(context) { context.date().and_then(Context::number_of_date) } else { None };
    last.saturating_add(1).max(context.first_number()).max(of_date.unwrap_or_default())
}

/// The number of a lock session.
///
/// Invariant: the number comes from a counter in the replicated state, so it is never reused.
/// After a restore, the counter continues at [`paxos_actors::Context::first_number`], as tokens do.
/// From version 5 on, both are also at least the date in microseconds.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    ToSchema,
)]
#[serde(transparent)]
pub struct LockSession(pub u64);

/// A fencing token: the number of a grant (Kleppmann, *How to do distributed locking*, 2016). The
/// protected resource stores the highest token that it has seen, and rejects requests with a lower
/// one.
///
/// Invariant: each grant of a lock has a higher token than all earlier grants of that lock. Only
/// sessions that share the lock have the same token.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    ToSchema,
)]
#[serde(transparent)]
pub struct Token(pub u64);

impl fmt::Display for LockSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl FromStr for LockSession {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(LockSession)
    }
}

impl FromStr for Token {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Token)
    }
}

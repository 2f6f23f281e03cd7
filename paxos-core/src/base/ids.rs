//! The basic types of the protocol: nodes, slots, ballots and time.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

/// The id of a node. Ids are never reused.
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
    JsonSchema,
)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// The id of a cluster: a random 128-bit number, drawn when the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<ClusterId> for String {
    fn from(id: ClusterId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for ClusterId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl std::str::FromStr for ClusterId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u128::from_str_radix(text, 16) {
            Ok(id) if digits => Ok(ClusterId(id)),
            _ => Err(format!("a cluster id is 32 hexadecimal digits, not {text:?}")),
        }
    }
}

/// A position in the replicated log. The first one is [`Slot::FIRST`]; 0 is never used.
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
    JsonSchema,
)]
#[serde(transparent)]
pub struct Slot(pub u64);

impl Slot {
    /// The first slot of every log.
    pub const FIRST: Slot = Slot(1);

    /// The slot after this one, saturating.
    pub fn next(self) -> Slot {
        self.plus(1)
    }

    /// The slot `distance` positions later, saturating.
    #[doc(hidden)]
    pub fn plus(self, distance: u64) -> Slot {
        Slot(self.0.saturating_add(distance))
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// Microseconds since an epoch that the driver chooses. This crate never reads a clock.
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
    JsonSchema,
)]
#[serde(transparent)]
pub struct Time(pub u64);

impl Time {
    /// The time `duration` later, saturating.
    pub fn after(self, duration: Duration) -> Time {
        Time(self.0.saturating_add(duration.as_micros() as u64))
    }

    /// The duration since `earlier`; zero if `earlier` lies in the future.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// A numbered attempt to lead ("ballot number" in Lamport, *The Part-Time Parliament*, 1998). It
/// corresponds to a term in Raft, but each ballot belongs to one node. Ballots are ordered by their
/// fields, in this order.
///
/// Invariant: no two leaderships use the same ballot. The round increases within one run of a node.
/// The incarnation increases with every start and is synced before the node runs. So a node can
/// send a `Prepare` without writing to disk first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// Increases with every campaign; at most [`Ballot::ROUND_MAX`].
    pub round: u64,
    /// The node that leads under this ballot.
    pub node: NodeId,
    /// How many times that node has started, counted on from the beginning of its
    /// [`Life`](crate::base::life::Life).
    pub incarnation: u64,
}

impl Ballot {
    /// Lower than every ballot of a node. It means "none yet".
    pub const ZERO: Ballot = Ballot { round: 0, node: NodeId(0), incarnation: 0 };

    /// The highest round that a campaign can use.
    #[doc(hidden)]
    pub const ROUND_MAX: u64 = 1 << 62;

    /// Up to this round, a ballot may be any number of rounds above the known ones.
    const UNLIMITED_ROUNDS: u64 = 1 << 61;

    /// Above that round, a ballot may be at most this many rounds above the known ones. At 3
    /// campaigns per second, a node would need 45 years without contact to exceed this limit.
    const ROUND_STEP_MAX: u64 = 1 << 32;

    /// Whether a node can have created this ballot.
    pub(crate) fn is_sound(self) -> bool {
        self.round > 0 && self.round <= Self::ROUND_MAX
    }

    /// Whether a node that has seen rounds up to `round` accepts this ballot as genuine. Without
    /// this limit, one corrupt message could use up all rounds, and no election would ever succeed
    /// again.
    pub(crate) fn is_within_reach_of(self, round: u64) -> bool {
        let highest = Self::UNLIMITED_ROUNDS.max(round.saturating_add(Self::ROUND_STEP_MAX));
        self.is_sound() && self.round <= highest
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Ballot::ZERO {
            return f.write_str("none");
        }
        write!(f, "{}.{}.{}", self.round, self.node, self.incarnation)
    }
}

/// The unique id of a batch, assigned by its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node of the gateway.
    pub node: NodeId,
    /// How many times that node has started.
    pub incarnation: u64,
    /// Counts the batches since that start.
    pub number: u64,
}

/// The id of a client session. It comes from a counter in the replicated state and is never reused.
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
    JsonSchema,
)]
#[serde(transparent)]
pub struct SessionId(pub u64);

impl std::fmt::Display for SessionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies a snapshot. Snapshots with equal manifests have the same content.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Manifest {
    /// The first slot that the snapshot does not cover.
    pub end: Slot,
    /// The length of the snapshot in bytes.
    pub bytes: u64,
    /// The CRC-32C checksum of the whole snapshot.
    pub crc32c: u32,
}

impl Manifest {
    /// Stands for a state that is durable in a database, and has no file that a peer could fetch.
    pub fn unexported(end: Slot) -> Self {
        Manifest { end, bytes: u64::MAX, crc32c: 0 }
    }

    /// Whether this is a result of [`Manifest::unexported`].
    pub fn is_unexported(&self) -> bool {
        *self == Self::unexported(self.end)
    }
}

/// Identifies a request that must have its effect once, even if its sender repeats it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// Chosen by the sender, unique among its requests.
    key: Arc<str>,
    /// The hash of the request. The key is rejected for any other request.
    request: u64,
}

impl IdempotencyKey {
    /// Maximum size in bytes. Longer keys are rejected.
    pub const BYTES_MAX: usize = 255;

    /// The key of a request with this content.
    pub fn new(key: &str, request: &[u8]) -> Self {
        IdempotencyKey { key: key.into(), request: XxHash3_64::oneshot(request) }
    }

    /// The text that the sender has chosen.
    pub fn text(&self) -> &str {
        &self.key
    }

    /// The hash of the request.
    pub fn request(&self) -> u64 {
        self.request
    }

    /// The size of the key in bytes.
    pub fn size(&self) -> usize {
        self.key.len()
    }

    pub(crate) fn with_text(&self, text: &str) -> Self {
        IdempotencyKey { key: text.into(), request: self.request }
    }

    pub(crate) fn with_request(&self, request: u64) -> Self {
        IdempotencyKey { key: self.key.clone(), request }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballots_order_by_round_then_node_then_incarnation() {
        let ballot = |round, node, incarnation| Ballot { round, node: NodeId(node), incarnation };
        assert!(ballot(2, 1, 1) > ballot(1, 9, 9));
        assert!(ballot(1, 2, 1) > ballot(1, 1, 9));
        assert!(ballot(1, 1, 2) > ballot(1, 1, 1));
        assert!(ballot(1, 0, 0) > Ballot::ZERO);
    }

    #[test]
    fn invalid_ballots_are_rejected() {
        assert!(!Ballot::ZERO.is_sound());
        assert!(!Ballot { round: u64::MAX, node: NodeId(1), incarnation: 1 }.is_sound());
        assert!(Ballot { round: Ballot::ROUND_MAX, node: NodeId(1), incarnation: 1 }.is_sound());
    }

    #[test]
    fn one_ballot_cannot_use_up_all_rounds() {
        let ballot = |round| Ballot { round, node: NodeId(1), incarnation: 1 };
        let highest = ballot(Ballot::ROUND_MAX);
        assert!(!highest.is_within_reach_of(0));
        assert!(ballot(Ballot::UNLIMITED_ROUNDS).is_within_reach_of(0));
        let next = Ballot::UNLIMITED_ROUNDS + Ballot::ROUND_STEP_MAX;
        assert!(ballot(next).is_within_reach_of(Ballot::UNLIMITED_ROUNDS));
        assert!(!ballot(next + 1).is_within_reach_of(Ballot::UNLIMITED_ROUNDS));
        assert!(highest.is_within_reach_of(Ballot::ROUND_MAX));
    }

    #[test]
    fn cluster_ids_are_parsed_from_their_text() {
        let id = ClusterId(0xfeed);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!("feed".parse::<ClusterId>().is_err());
        assert!("+0000000000000000000000000000001".parse::<ClusterId>().is_err());
    }

    #[test]
    fn a_cluster_id_in_json_has_32_digits() {
        let id = ClusterId(0xfeed);
        let json = serde_json::to_string(&id).unwrap();
        assert_eq!(json, format!("\"{id}\""));
        assert_eq!(serde_json::from_str::<ClusterId>(&json).unwrap(), id);
    }
}

//! A message, and the hash chain that links it to earlier messages.

use paxos_actors::NodeId;
use paxos_actors::data;

use crate::machine::limits::AUTHOR_MAX;

/// Maximum length of the text of a message, in bytes.
pub const TEXT_MAX: usize = 4096;

/// Estimated size of a message without its text and author, in bytes.
const OVERHEAD: u64 = 64;

/// No restored cluster continues below this id: see [`paxos_actors::StateMachine::on_restore`].
pub(crate) const RESTORED_ID_MIN: u64 = 1_000_000_000_000_000;

/// The initial hash of every room: the offset basis of 64-bit FNV-1a.
pub const CHAIN_BEGINS: u64 = 0xcbf2_9ce4_8422_2325;

/// A message in a room.
#[data]
#[derive(Eq, Hash)]
pub struct ChatMessage {
    /// Its number in the room: from 1, never reused. It defines the order. The only gap between
    /// stored messages is before the first one after a restore.
    pub id: u64,
    /// The author, named as in the client's certificate.
    pub author: String,
    /// When it was sent, by the client's clock, in milliseconds since 1970 (UTC). For display only.
    pub said_at: u64,
    /// The text.
    pub text: String,
    /// The hash of this message and all earlier messages of the room.
    ///
    /// Invariant: it is `chained` from the hash of the previous message. Two nodes with equal
    /// hashes therefore have equal messages up to here, and a difference shows in all later hashes.
    pub chain: u64,
}

/// A message as sent by a client. The state machine adds the other fields.
#[data]
#[derive(Eq, Hash)]
pub struct Line {
    /// When it was sent, by the client's clock, in milliseconds since 1970 (UTC).
    pub said_at: u64,
    /// The text.
    pub text: String,
}

impl ChatMessage {
    /// The author name for an identity: `ada` for `client/ada`. Other identities, such as
    /// `admin/ada`, stay complete, so that two identities never share a name.
    pub fn author_of(identity: &str) -> &str {
        identity.strip_prefix("client/").unwrap_or(identity)
    }

    /// The author of a message that a person has sent through the HTTP server of a node:
    /// `Ada (web n2)`. Names in certificates contain no spaces, so they cannot be imitated. `None`
    /// if the chosen name is invalid.
    pub fn http_author(identity: &str, name: &str, node: NodeId) -> Option<String> {
        if identity.contains('/') {
            return Some(Self::author_of(identity).to_owned());
        }
        let valid = (1..=AUTHOR_MAX).contains(&name.len()) && !name.contains(char::is_control);
        valid.then(|| format!("{name} (web {node})"))
    }

    /// Its estimated size in a room, page or frame, in bytes.
    pub fn size(&self) -> u64 {
        OVERHEAD + (self.author.len() + self.text.len()) as u64
    }

    /// Whether a restore can explain that this message comes in place of the id `due`.
    pub fn may_skip(&self, due: u64) -> bool {
        self.id > due && self.id >= RESTORED_ID_MIN
    }

    /// Whether its hash is correct, given the hash of the previous message.
    pub fn continues(&self, before: u64) -> bool {
        self.chain == chained(before, self)
    }
}

/// The hash of a message and all earlier ones: FNV-1a, continued from `before`, the previous hash.
/// It detects accidental differences, not deliberate ones. Each step is invertible, so two
/// different hashes stay different when the same messages follow.
pub(crate) fn chained(before: u64, message: &ChatMessage) -> u64 {
    let ChatMessage { id, author, said_at, text, chain: _ } = message;
    let hash = [*id, *said_at, author.len() as u64, text.len() as u64]
        .iter()
        .fold(before, |hash, number| fnv1a(hash, &number.to_le_bytes()));
    fnv1a(fnv1a(hash, author.as_bytes()), text.as_bytes())
}

fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    let prime = 0x0000_0100_0000_01b3;
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(prime))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(id: u64, author: &str, text: &str) -> ChatMessage {
        ChatMessage { id, author: author.into(), said_at: 5, text: text.into(), chain: 0 }
    }

    #[test]
    fn the_author_is_the_name_in_the_certificate() {
        assert_eq!(ChatMessage::author_of("client/ada"), "ada");
        assert_eq!(ChatMessage::author_of("admin/ada"), "admin/ada");
        assert_eq!(ChatMessage::author_of("peer/1"), "peer/1");
    }

    #[test]
    fn the_author_of_an_http_client_cannot_be_confused_with_a_certificate() {
        let author = |identity, name| ChatMessage::http_author(identity, name, NodeId(2));
        assert_eq!(author("http", "ada").as_deref(), Some("ada (web n2)"));
        assert_eq!(author("client/ada", "eve").as_deref(), Some("ada"));
        for invalid in ["", "a\nb", &"x".repeat(AUTHOR_MAX + 1)] {
            assert_eq!(author("http", invalid), None);
        }
    }

    #[test]
    fn the_hash_covers_every_field_of_a_message() {
        let plain = chained(CHAIN_BEGINS, &message(1, "ada", "hi"));
        let others = [
            chained(plain, &message(1, "ada", "hi")),
            chained(CHAIN_BEGINS, &message(2, "ada", "hi")),
            chained(CHAIN_BEGINS, &message(1, "bob", "hi")),
            chained(CHAIN_BEGINS, &message(1, "adah", "i")),
            chained(CHAIN_BEGINS, &ChatMessage { said_at: 6, ..message(1, "ada", "hi") }),
        ];
        assert!(others.iter().all(|other| *other != plain), "{others:?}");
        // Snapshots on disk contain these hashes, so the algorithm must not change.
        assert_eq!(plain, 0x286a_2000_8e5c_672f);
    }

    #[test]
    fn a_difference_persists_in_all_later_hashes() {
        let mut one = CHAIN_BEGINS;
        let mut other = CHAIN_BEGINS ^ 1;
        for id in 1..1000 {
            let next = message(id, "ada", "the same");
            one = chained(one, &next);
            other = chained(other, &next);
            assert_ne!(one, other);
        }
    }
}

//! The members of a private room.

use std::collections::BTreeSet;

use paxos_actors::AccessContext;
use paxos_actors::client::Credentials;

/// Maximum number of members of a room.
pub const MEMBERS_MAX: usize = 500;

/// Maximum length of the name in the identity of a member, in bytes.
pub(crate) const MEMBER_NAME_MAX: usize = 128;

/// The identities without a role: HTTP callers without a name, and the code within a node.
const UNNAMED: [&str; 2] = ["http", "app"];

/// The identities that may use a private room.
///
/// Invariant: there is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberList {
    /// The topic of the room's events. Nodes keep events after a room has ended, so no later room
    /// of the same name has this topic.
    pub(crate) topic: String,
    /// The room counts for this identity, even after it has left.
    pub(crate) creator: String,
    pub(crate) identities: BTreeSet<String>,
}

impl MemberList {
    pub(crate) fn admits(&self, caller: AccessContext<'_>) -> bool {
        caller.is_admin() || self.identities.contains(caller.identity)
    }

    pub(crate) fn has_only(&self, member: &str) -> bool {
        self.identities.len() == 1 && self.identities.contains(member)
    }
}

/// The identity for a name as people write it: `client/ada` for `ada`. An identity such as
/// `user/ada` or `http` stays as it is.
///
/// # Errors
/// A message that says what is valid.
pub fn parse_member(name: &str) -> Result<String, String> {
    let is_complete = name.contains('/') || UNNAMED.contains(&name);
    let identity = if is_complete { name.to_owned() } else { format!("client/{name}") };
    is_identity(&identity).then_some(identity).ok_or_else(|| {
        format!(
            "a member is NAME, client/NAME, admin/NAME, user/NAME, http or app; a name has 1 to \
             {MEMBER_NAME_MAX} bytes and no control characters"
        )
    })
}

/// Checks that some caller can have an identity from [`parse_member`]. A removal needs no such
/// check, because release 0.3.0 has stored other names too.
///
/// # Errors
/// A message that says what is valid.
pub fn check_invited(identity: &str) -> Result<(), String> {
    match identity.split_once('/') {
        Some(("client" | "admin", name)) => Credentials::check_name(name)
            .map_err(|error| format!("no certificate can have that name: {error}")),
        Some(("peer", node)) if node.starts_with(['0', '+']) || node.parse::<u64>().is_err() => {
            Err("the name of a peer is the number of a node".to_owned())
        }
        _ => Ok(()),
    }
}

pub(crate) fn is_identity(text: &str) -> bool {
    match text.split_once('/') {
        Some(("client" | "admin" | "user" | "peer", name)) => {
            (1..=MEMBER_NAME_MAX).contains(&name.len()) && !name.contains(char::is_control)
        }
        _ => UNNAMED.contains(&text),
    }
}

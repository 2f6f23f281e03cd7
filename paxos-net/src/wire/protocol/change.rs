//! The request to change the membership.

use paxos_core::{Membership, Slot};
use serde::{Deserialize, Serialize};

/// The argument of [`Call::Reconfigure`](super::Call::Reconfigure).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PackedRequest", into = "PackedRequest")]
pub struct MembershipRequest {
    /// The first slot governed by the membership that the change is based on.
    pub base: Slot,
    /// The new membership.
    pub membership: Membership,
    /// The leader proposes the change even if it stops the cluster.
    pub is_forced: bool,
    /// The calling node asks for its own next life. A rejoin cannot be forced.
    pub is_rejoin: bool,
}

impl MembershipRequest {
    /// A change that the leader proposes only if the cluster works afterwards.
    pub fn checked(base: Slot, membership: Membership) -> Self {
        MembershipRequest { base, membership, is_forced: false, is_rejoin: false }
    }
}

/// The protocol has no fields for the flags. They are bits of the base, which no log reaches.
#[derive(Serialize, Deserialize)]
struct PackedRequest {
    base: Slot,
    membership: Membership,
}

const FORCED: u64 = 1 << 63;
const REJOIN: u64 = 1 << 62;

impl From<PackedRequest> for MembershipRequest {
    fn from(PackedRequest { base: Slot(bits), membership }: PackedRequest) -> Self {
        MembershipRequest {
            base: Slot(bits & !(FORCED | REJOIN)),
            membership,
            is_forced: bits & FORCED != 0,
            is_rejoin: bits & REJOIN != 0,
        }
    }
}

impl From<MembershipRequest> for PackedRequest {
    fn from(request: MembershipRequest) -> Self {
        let forced = if request.is_forced { FORCED } else { 0 };
        let rejoin = if request.is_rejoin { REJOIN } else { 0 };
        let base = Slot(request.base.0 | forced | rejoin);
        PackedRequest { base, membership: request.membership }
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::NodeId;

    use super::*;
    use crate::wire::codec::Codec;

    #[test]
    fn the_flags_travel_as_the_two_highest_bits_of_the_base() {
        let membership = Membership::of_voters([(NodeId(1), "h:1".to_owned())]).unwrap();
        for (is_forced, is_rejoin, bits) in [(false, false, 0), (true, false, 2), (false, true, 1)]
        {
            let checked = MembershipRequest::checked(Slot(9), membership.clone());
            let request = MembershipRequest { is_forced, is_rejoin, ..checked };
            let bytes = Codec::Binary.encode(&request);
            assert_eq!(bytes, Codec::Binary.encode(&(9_u64 | bits << 62, &membership)));
            assert_eq!(Codec::Binary.decode(&bytes), Ok(request));
        }
    }
}

//! The serialized form of [`Configurations`]: a list of pairs of a first slot and a membership.
//!
//! That list is frozen. If members have rejoined, one more pair holds their lives.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Chain, Configurations, Membership, NO_MEMBERSHIP, Rejoins};
use crate::base::ids::Slot;

/// Marks the pair with the lives. No log reaches this slot.
const LIVES: Slot = Slot(u64::MAX);

impl Serialize for Configurations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Chain { memberships, rejoins } = &*self.0;
        let length = memberships.len() + usize::from(!rejoins.is_empty());
        let mut list = serializer.serialize_seq(Some(length))?;
        memberships.iter().try_for_each(|pair| list.serialize_element(pair))?;
        if !rejoins.is_empty() {
            list.serialize_element(&(LIVES, rejoins))?;
        }
        list.end()
    }
}

impl<'de> Deserialize<'de> for Configurations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut memberships = Vec::new();
        let mut rejoins = Rejoins::new();
        for pair in Vec::<Pair>::deserialize(deserializer)? {
            match pair {
                Pair::Membership(from, membership) => memberships.push((from, *membership)),
                Pair::Lives(lives) => rejoins = lives,
            }
        }
        if memberships.is_empty() {
            Err(D::Error::custom(NO_MEMBERSHIP))
        } else {
            Ok(Configurations::new(memberships, rejoins))
        }
    }
}

enum Pair {
    Membership(Slot, Box<Membership>),
    Lives(Rejoins),
}

impl<'de> Deserialize<'de> for Pair {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, PairVisitor)
    }
}

struct PairVisitor;

impl<'de> Visitor<'de> for PairVisitor {
    type Value = Pair;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a slot and a membership")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Pair, A::Error> {
        let pair = match parts.next_element::<Slot>()? {
            None => return Err(A::Error::invalid_length(0, &self)),
            Some(LIVES) => parts.next_element()?.map(Pair::Lives),
            Some(from) => {
                parts.next_element()?.map(|membership| Pair::Membership(from, membership))
            }
        };
        pair.ok_or_else(|| A::Error::invalid_length(1, &self))
    }
}

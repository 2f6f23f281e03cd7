//! The hash of all chosen values. Snapshots store it, the lineage begins with it, and nodes compare
//! it, so it can never change.
//!
//! Two kinds of entry enter it in a *substitute* form, which programs of version 3 could decode.
//! The switch to version 4 becomes one to a *padded* 3: a varint of two bytes, which no program
//! writes otherwise. An entry about drops becomes a batch without operations, unless it drops a
//! command.

use std::borrow::Cow;

use bytes::Bytes;
use twox_hash::XxHash3_64;

use crate::base::ids::{NodeId, Origin};
use crate::base::version::{FrameworkVersion, VersionEnvelope};
use crate::protocol::drops::DropEntry;
use crate::protocol::entry::ClusterEntry;
use crate::protocol::value::{Batch, Value};
use crate::service::batch::{Commands, encode};

/// The origin of a batch that stands for an entry. No gateway has it.
pub(crate) const NO_GATEWAY: Origin = Origin { node: NodeId(0), incarnation: 0, number: 0 };

/// The hash of all values, after one more.
pub(super) fn hash_after(hash: u64, value: &Value) -> u64 {
    let value = &*hashed_form(value);
    let (content, stamp) = match value {
        Value::Commands(batch) => (XxHash3_64::oneshot(&batch.bytes), batch.stamp.0),
        Value::Noop | Value::Reconfigure(_) => (XxHash3_64::oneshot(&encode(value)), 0),
    };
    XxHash3_64::oneshot([hash, content, stamp].map(u64::to_le_bytes).as_flattened())
}

/// The value itself, or its substitute.
pub fn hashed_form(value: &Value) -> Cow<'_, Value> {
    if let Value::Commands(batch) = value
        && let Some(bytes) = substitute(&batch.bytes)
    {
        return Cow::Owned(Value::Commands(Batch { bytes, ..*batch }));
    }
    Cow::Borrowed(value)
}

pub(crate) fn substitute(bytes: &[u8]) -> Option<Bytes> {
    match ClusterEntry::decode(bytes)? {
        ClusterEntry::Upgrade(FrameworkVersion::V4) => Some(padded_switch().into()),
        ClusterEntry::Drops(
            DropEntry::Started { .. }
            | DropEntry::Seal { .. }
            | DropEntry::Verdict { drops: None, .. },
        ) => {
            let identities = vec![bytes.iter().copied().map(char::from).collect()];
            Some(Commands::<Bytes> { origin: NO_GATEWAY, identities, entries: Vec::new() }.encode())
        }
        _ => None,
    }
}

/// The envelope of a padded version 3.
pub(crate) fn padded_header() -> Vec<u8> {
    let mut bytes = VersionEnvelope::new(FrameworkVersion::V3, &[][..]).join();
    bytes.pop();
    bytes.extend([0x83, 0]);
    bytes
}

pub(crate) fn padded_switch() -> Vec<u8> {
    [padded_header(), encode(&ClusterEntry::Upgrade(FrameworkVersion::V3))].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{Ballot, Slot, Time};
    use crate::protocol::value::Proposal;

    #[test]
    fn the_substitutes_keep_their_bytes_and_enter_the_hash() {
        let switch = [&[0xff; 10][..], &[0x83, 0, 0, 3]].concat();
        let seal = [&[0, 0, 0, 1, 24][..], &[0xc3, 0xbf].repeat(10), &[4, 5, 2, 9, 0]].concat();
        let entries = [
            (ClusterEntry::Upgrade(FrameworkVersion::V4), switch),
            (ClusterEntry::Drops(DropEntry::Seal { end: Slot(9) }), seal),
        ];
        for (entry, bytes) in entries {
            let value = Proposal::Commands(entry.encode()).stamped(Time(2), Ballot::ZERO);
            assert_eq!(substitute(&entry.encode()).unwrap(), bytes);
            let parts = [7, XxHash3_64::oneshot(&bytes), 2].map(u64::to_le_bytes);
            assert_eq!(hash_after(7, &value), XxHash3_64::oneshot(parts.as_flattened()));
        }
    }
}

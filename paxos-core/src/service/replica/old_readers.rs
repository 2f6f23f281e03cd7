//! Converts snapshots and chosen values for the `backup` of an older release, which decodes them.
//!
//! Invariant: only such a copy is converted. Disks and peers get the original, because they need
//! the lives of the members, and because an old replica must stop at the switch.
//!
//! Release 0.3.0 gets version 4 as a *padded* 3: a varint of two bytes, which no program writes
//! otherwise. It reads that as 3. This program restores the 4, and so replays by the right rules.
//!
//! It gets an entry about drops as a batch without operations. A verdict that drops a command is
//! not converted: that release must stop there, because it would have run the command.

use std::borrow::Cow;

use bytes::Bytes;

use super::snapshot::Snapshot;
use crate::base::ids::{NodeId, Origin};
use crate::base::version::{FrameworkVersion, VersionEnvelope};
use crate::extension::ExtendedEntry;
use crate::extension::drops::DropEntry;
use crate::protocol::value::{Batch, Value};
use crate::service::batch::{Commands, encode};

/// The origin of a batch that stands for an entry. No gateway has it.
const NO_GATEWAY: Origin = Origin { node: NodeId(0), incarnation: 0, number: 0 };

/// Other bytes for the start of a snapshot. The rest of the snapshot follows them unchanged.
#[derive(Debug, Default)]
pub struct ConvertedStart {
    /// The new bytes.
    pub bytes: Vec<u8>,
    /// The number of bytes that they replace.
    pub replaced: usize,
}

/// Makes a snapshot readable for a program that supports only the version `reader`. `start` is the
/// beginning of the snapshot, at least 16 bytes. Returns `None` if more bytes are needed, or if
/// they are invalid.
///
/// Version 2 cannot decode the lives of members, so its copy has none. A restored cluster has new
/// members, and needs no lives.
pub fn convert_start(start: &[u8], reader: FrameworkVersion) -> Option<ConvertedStart> {
    let Some(VersionEnvelope { body, .. }) = needs_conversion(start, reader) else {
        return Some(ConvertedStart::default());
    };
    if reader == FrameworkVersion::V3 {
        return Some(ConvertedStart { bytes: padded_header(), replaced: start.len() - body.len() });
    }
    let (before, configurations, rest) = Snapshot::split_at_configurations(body)?;
    let mut bytes = VersionEnvelope::new(reader, before).join();
    bytes.extend(encode(&configurations.without_lives()));
    Some(ConvertedStart { bytes, replaced: start.len() - rest.len() })
}

/// Gives a snapshot the version `reader`, if a program with that version can read its layout.
/// `start` is the beginning of the snapshot, at least 16 bytes. Only the version in it changes, so
/// version 2 still cannot read a snapshot in which a member has rejoined.
pub fn relabel_snapshot(start: &mut [u8], reader: FrameworkVersion) {
    if let Some(VersionEnvelope { body, .. }) = needs_conversion(start, reader)
        && !start.starts_with(&padded_header())
    {
        let relabelled = VersionEnvelope::new(reader, body).join();
        start.copy_from_slice(&relabelled);
    }
}

/// A chosen value for a program that supports only the version `reader`.
///
/// Invariant: both values have the same effect on the hash of all values.
pub fn convert_value(value: &Value, reader: FrameworkVersion) -> Cow<'_, Value> {
    if let Value::Commands(batch) = value
        && reader == FrameworkVersion::V3
        && let Some(bytes) = entry_for_version_3(&batch.bytes)
    {
        return Cow::Owned(Value::Commands(Batch { bytes, ..*batch }));
    }
    Cow::Borrowed(value)
}

/// The reverse of [`convert_value`].
pub fn original_value(value: &Value) -> Cow<'_, Value> {
    if let Value::Commands(batch) = value
        && let Some(bytes) = original_entry(&batch.bytes)
    {
        return Cow::Owned(Value::Commands(Batch { bytes, ..*batch }));
    }
    Cow::Borrowed(value)
}

/// The reverse of [`convert_start`] for version 3. No older release stores a log after its copy.
pub fn original_snapshot(mut snapshot: Vec<u8>) -> Vec<u8> {
    let padded = padded_header();
    if snapshot.starts_with(&padded) {
        snapshot.splice(..padded.len(), header(FrameworkVersion::V4));
    }
    snapshot
}

fn entry_for_version_3(bytes: &[u8]) -> Option<Bytes> {
    match ExtendedEntry::decode(bytes)? {
        ExtendedEntry::Upgrade(FrameworkVersion::V4) => Some(padded_switch().into()),
        ExtendedEntry::Drops(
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

fn original_entry(bytes: &[u8]) -> Option<Bytes> {
    if VersionEnvelope::split(bytes).is_some() && bytes == padded_switch() {
        return Some(ExtendedEntry::Upgrade(FrameworkVersion::V4).encode());
    }
    if postcard::from_bytes(bytes) != Ok(NO_GATEWAY) {
        return None;
    }
    let text = Commands::<&[u8]>::decode(bytes)?.identities.pop()?;
    let entry: Bytes = text.chars().map(|character| character as u8).collect();
    (entry_for_version_3(&entry)? == bytes).then_some(entry)
}

fn header(version: FrameworkVersion) -> Vec<u8> {
    VersionEnvelope::new(version, &[][..]).join()
}

fn padded_header() -> Vec<u8> {
    let mut bytes = header(FrameworkVersion::V3);
    bytes.pop();
    bytes.extend([0x83, 0]);
    bytes
}

fn padded_switch() -> Vec<u8> {
    [padded_header(), encode(&ExtendedEntry::Upgrade(FrameworkVersion::V3))].concat()
}

/// The envelope of a snapshot that `reader` refuses, and can read after a conversion.
fn needs_conversion(start: &[u8], reader: FrameworkVersion) -> Option<VersionEnvelope<&[u8]>> {
    let envelope = VersionEnvelope::split(start)?;
    // The `backup` of version 1 does not decode its copy. Versions 3 and 4 append to the layout of
    // version 2, and readers ignore further bytes.
    let is_convertible = reader >= FrameworkVersion::V2 && envelope.version <= FrameworkVersion::V4;
    (is_convertible && reader < envelope.version).then_some(envelope)
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::base::ids::{Ballot, IdempotencyKey, Slot, Time};
    use crate::cluster::membership::{Configurations, Membership};
    use crate::protocol::value::Proposal;
    use crate::service::batch::{Entry, Operation};
    use crate::service::replica::Replica;
    use crate::service::state_machine::{Context, StateMachine};

    /// Stores the version of the framework that each command has seen.
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct SeenVersions(Vec<FrameworkVersion>);

    impl StateMachine for SeenVersions {
        const NAME: &'static str = "seen";
        type Command = ();
        type Reply = ();
        type Query = ();
        type Answer = ();

        fn apply(&mut self, context: &mut Context<'_>, (): ()) {
            self.0.push(context.framework_version());
        }

        fn query(&self, (): ()) {}
    }

    fn switch_to(version: FrameworkVersion) -> Value {
        Proposal::Commands(ExtendedEntry::Upgrade(version).encode()).stamped(Time(1), Ballot::ZERO)
    }

    fn command() -> Value {
        let key = IdempotencyKey::new("key", b"");
        let operation = Operation::RunOnce { key, command: encode(&()).into() };
        let commands: Commands = Commands {
            origin: Origin { node: NodeId(1), incarnation: 1, number: 1 },
            identities: vec!["client/ada".to_owned()],
            entries: vec![Entry { identity: 0, operation }],
        };
        Proposal::Commands(commands.encode()).stamped(Time(2), Ballot::ZERO)
    }

    fn replay(log: &[Value]) -> Replica<SeenVersions> {
        let membership = Membership::of_voters([(NodeId(1), "n1:1".to_owned())]).unwrap();
        let mut replica = Replica::new(Configurations::genesis(membership));
        for value in log {
            replica.apply(replica.next(), value).unwrap();
        }
        replica
    }

    #[test]
    fn the_log_for_version_3_has_the_hash_of_the_cluster_and_converts_back() {
        for first in FrameworkVersion::supported() {
            let log = [switch_to(first), switch_to(FrameworkVersion::LATEST), command()];
            let convert = |value| convert_value(value, FrameworkVersion::V3).into_owned();
            let cluster = replay(&log);
            let backup = replay(&log.each_ref().map(convert));
            assert_eq!(cluster.framework_version(), FrameworkVersion::LATEST);
            assert_eq!(backup.framework_version(), FrameworkVersion::V3);
            assert_eq!(backup.log_digest(), cluster.log_digest());

            let original = |value| original_value(&convert(value)).into_owned();
            assert_eq!(log.each_ref().map(original), log);
            assert_eq!(cluster.machine().0, [FrameworkVersion::LATEST]);
        }
    }

    #[test]
    fn the_snapshot_for_version_3_gets_its_own_version_back() {
        for version in FrameworkVersion::supported() {
            let stored = replay(&[switch_to(version), command()]).snapshot();
            let start = convert_start(&stored, FrameworkVersion::V3).unwrap();
            let copy = [&start.bytes, &stored[start.replaced..]].concat();
            assert_eq!(original_snapshot(copy), stored);
        }
    }

    #[test]
    fn version_3_passes_all_entries_about_drops_except_a_drop() {
        let value = |entry| {
            Proposal::Commands(ExtendedEntry::Drops(entry).encode()).stamped(Time(2), Ballot::ZERO)
        };
        let verdict = |drops| value(DropEntry::Verdict { slot: Slot(300), round: 1, drops });
        let started = value(DropEntry::Started { node: NodeId(2), incarnation: u64::MAX });
        for entry in [started, verdict(None), value(DropEntry::Seal { end: Slot(300) })] {
            let converted = convert_value(&entry, FrameworkVersion::V3).into_owned();
            let Value::Commands(batch) = &converted else { panic!("{converted:?}") };
            assert_eq!(Commands::<Bytes>::decode(&batch.bytes).unwrap().entries, []);
            assert_eq!(*original_value(&converted), entry);
            let digest = |value| replay(&[switch_to(FrameworkVersion::V4), value]).log_digest();
            assert_eq!(digest(converted), digest(entry));
        }
        assert_eq!(*convert_value(&verdict(Some(0)), FrameworkVersion::V3), verdict(Some(0)));
    }

    #[test]
    fn a_switch_is_converted_only_for_version_3() {
        let switch = switch_to(FrameworkVersion::V4);
        for reader in [FrameworkVersion::V2, FrameworkVersion::V4] {
            assert_eq!(*convert_value(&switch, reader), switch);
        }
    }

    #[test]
    fn a_relabelled_snapshot_has_the_version_of_its_reader() {
        let stored = replay(&[switch_to(FrameworkVersion::LATEST), command()]);
        for reader in FrameworkVersion::supported().skip(1) {
            let mut bytes = stored.snapshot().to_vec();
            relabel_snapshot(&mut bytes[..16], reader);
            let restored = Replica::<SeenVersions>::restore(&bytes).unwrap();
            assert_eq!(restored.framework_version(), reader);
            assert_eq!(restored.machine(), stored.machine());
        }
    }
}

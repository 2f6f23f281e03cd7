//! Reads what the `backup` of release 0.3.0 has stored from a newer cluster.
//!
//! Nodes sent it each value in its [hashed form](hashed_form), and snapshots of version 4 with a
//! padded 3 in their envelope. This program restores the originals, and so replays by the right
//! rules.

use std::borrow::Cow;

use bytes::Bytes;

use crate::base::version::{FrameworkVersion, VersionEnvelope};
use crate::protocol::entry::ClusterEntry;
use crate::protocol::value::{Batch, Value};
use crate::service::batch::Commands;
use crate::service::replica::value_hash::{
    NO_GATEWAY, hashed_form, padded_header, padded_switch, substitute,
};

/// Whether a backup has stored this chosen value, in either form.
pub fn is_stored_as(chosen: &Value, stored: &Value) -> bool {
    chosen == stored || *hashed_form(chosen) == *stored
}

/// The chosen value for one that a backup has stored.
pub fn original_value(value: &Value) -> Cow<'_, Value> {
    if let Value::Commands(batch) = value
        && let Some(bytes) = original_entry(&batch.bytes)
    {
        return Cow::Owned(Value::Commands(Batch { bytes, ..*batch }));
    }
    Cow::Borrowed(value)
}

/// The snapshot of the cluster for one that a backup has stored.
pub fn original_snapshot(mut snapshot: Vec<u8>) -> Vec<u8> {
    let padded = padded_header();
    if snapshot.starts_with(&padded) {
        let header = VersionEnvelope::new(FrameworkVersion::V4, &[][..]).join();
        snapshot.splice(..padded.len(), header);
    }
    snapshot
}

fn original_entry(bytes: &[u8]) -> Option<Bytes> {
    if VersionEnvelope::split(bytes).is_some() && bytes == padded_switch() {
        return Some(ClusterEntry::Upgrade(FrameworkVersion::V4).encode());
    }
    if postcard::from_bytes(bytes) != Ok(NO_GATEWAY) {
        return None;
    }
    let text = Commands::<&[u8]>::decode(bytes)?.identities.pop()?;
    let entry: Bytes = text.chars().map(|character| character as u8).collect();
    (substitute(&entry)? == bytes).then_some(entry)
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::base::ids::{Ballot, IdempotencyKey, NodeId, Origin, Slot, Time};
    use crate::cluster::membership::{Configurations, Membership};
    use crate::protocol::drops::DropEntry;
    use crate::protocol::value::Proposal;
    use crate::service::batch::{Entry, Operation, encode};
    use crate::service::replica::Replica;
    use crate::service::state_machine::{Context, StateMachine};

    /// Stores the version of the framework that each command has seen.
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct SeenVersions(Vec<FrameworkVersion>);

    impl StateMachine for SeenVersions {
        const NAME: &'static str = "seen";
        const ENCODING: crate::Encoding = crate::Encoding::Compact;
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
        Proposal::Commands(ClusterEntry::Upgrade(version).encode()).stamped(Time(1), Ballot::ZERO)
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
        for first in FrameworkVersion::readable().filter(|first| *first <= FrameworkVersion::V4) {
            let log = [switch_to(first), switch_to(FrameworkVersion::V4), command()];
            let convert = |value| hashed_form(value).into_owned();
            let cluster = replay(&log);
            let backup = replay(&log.each_ref().map(convert));
            assert_eq!(cluster.framework_version(), FrameworkVersion::V4);
            assert_eq!(backup.framework_version(), FrameworkVersion::V3);
            assert_eq!(backup.log_digest(), cluster.log_digest());

            let original = |value| original_value(&convert(value)).into_owned();
            assert_eq!(log.each_ref().map(original), log);
            assert_eq!(cluster.machine().0, [FrameworkVersion::V4]);
        }
    }

    #[test]
    fn version_3_passes_all_entries_about_drops_except_a_drop() {
        let value = |entry| {
            Proposal::Commands(ClusterEntry::Drops(entry).encode()).stamped(Time(2), Ballot::ZERO)
        };
        let verdict = |drops| value(DropEntry::Verdict { slot: Slot(300), round: 1, drops });
        let started = value(DropEntry::Started { node: NodeId(2), incarnation: u64::MAX });
        for entry in [started, verdict(None), value(DropEntry::Seal { end: Slot(300) })] {
            let converted = hashed_form(&entry).into_owned();
            let Value::Commands(batch) = &converted else { panic!("{converted:?}") };
            assert_eq!(Commands::<Bytes>::decode(&batch.bytes).unwrap().entries, []);
            assert_eq!(*original_value(&converted), entry);
            let digest = |value| replay(&[switch_to(FrameworkVersion::V4), value]).log_digest();
            assert_eq!(digest(converted), digest(entry));
        }
        assert_eq!(*hashed_form(&verdict(Some(0))), verdict(Some(0)));
    }
}

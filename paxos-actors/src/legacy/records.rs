//! The log records of release 24bdc03.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use paxos_core::internal::{
    Batch, ClusterEntry, Commands, Entry, MigratedBatch, MigratedOperation, Operation, Origin,
    PeerRun, Reconfigure, Record, command_hash,
};
use paxos_core::migrated::StoredPart;
use paxos_core::{Ballot, NodeId, Slot, Value};
use serde::Deserialize;

use super::membership::OldMembership;
use super::service::MigratedService;
use crate::log::FrameError;

/// Decodes the body of a frame. The values of the records still need [`ValueConverter::convert`].
pub(super) fn decode(body: &[u8]) -> Result<Vec<Record>, FrameError> {
    match postcard::take_from_bytes::<Vec<OldRecord>>(body) {
        Ok((records, [])) => Ok(records.into_iter().map(Record::from).collect()),
        _ => Err(FrameError::Undecodable),
    }
}

/// Converts the parts of records that depend on the service.
///
/// Invariant: a converted value depends only on the old value and the service. Votes that were
/// equal on two nodes therefore remain equal, whether they are chosen or not.
pub(super) struct ValueConverter<'a> {
    service: &'a MigratedService,
    /// The slots with a command that the service does not decode completely.
    pub(super) foreign: BTreeSet<Slot>,
}

impl<'a> ValueConverter<'a> {
    pub(super) fn new(service: &'a MigratedService) -> Self {
        ValueConverter { service, foreign: BTreeSet::new() }
    }

    pub(super) fn convert(&mut self, mut record: Record) -> Record {
        if let Record::Accepted { slot, value, .. }
        | Record::Chosen { slot, value: Some(value), .. } = &mut record
        {
            match value {
                Value::Noop => {}
                Value::Reconfigure(change) => change.membership.service = self.service.name.into(),
                Value::Commands(batch) => {
                    // Bytes that are no batch only advanced the time.
                    let migrated = self.batch(*slot, &batch.bytes).unwrap_or_default();
                    batch.bytes = ClusterEntry::Migrated(migrated).encode();
                }
            }
        }
        record
    }

    fn batch(&mut self, slot: Slot, bytes: &[u8]) -> Option<MigratedBatch> {
        let commands = Commands::<&[u8]>::decode(bytes)?;
        let mut batch = MigratedBatch::default();
        batch.identities = commands.identities;
        for Entry { identity, operation } in commands.entries {
            let operation = match operation {
                Operation::Open => MigratedOperation::Open,
                Operation::Run { session, sequence, command } => MigratedOperation::Run {
                    session,
                    sequence,
                    hash: command_hash(command),
                    command: self.command(slot, command),
                },
                Operation::Close { session } => MigratedOperation::Close { session },
                Operation::RunOnce { .. } => return None,
            };
            batch.operations.push((identity, operation));
        }
        Some(batch)
    }

    /// Release 24bdc03 rejected a command that it could not decode, and ignored bytes after one.
    fn command(&mut self, slot: Slot, old: &[u8]) -> Option<Bytes> {
        let bytes = (self.service.migrate)(StoredPart::Command, old).map(Bytes::from);
        let length = bytes.as_deref().and_then(self.service.command_length);
        if bytes.as_ref().is_none_or(|bytes| length != Some(bytes.len())) {
            self.foreign.insert(slot);
        }
        Some(bytes?.slice(..length?))
    }
}

#[derive(Deserialize)]
enum OldRecord {
    Head { promised: Ballot, trimmed: Slot, incarnation: u64, peers: BTreeMap<NodeId, OldPeerRun> },
    Promised(Ballot),
    Accepted { slot: Slot, ballot: Ballot, value: OldValue },
    Chosen { slot: Slot, ballot: Ballot, value: Option<OldValue> },
    Trimmed(Slot),
    Peer { node: NodeId, run: OldPeerRun },
}

#[derive(Deserialize)]
struct OldPeerRun {
    incarnation: u64,
    nonce: u64,
}

#[derive(Deserialize)]
enum OldValue {
    Noop,
    Commands(Batch),
    Reconfigure { base: Slot, membership: Box<OldMembership>, origin: Origin, by: String },
}

impl From<OldRecord> for Record {
    fn from(old: OldRecord) -> Self {
        match old {
            OldRecord::Head { promised, trimmed, incarnation, peers } => {
                let peers = peers.into_iter().map(|(node, run)| (node, run.into())).collect();
                Record::Head { promised, trimmed, incarnation, peers }
            }
            OldRecord::Promised(ballot) => Record::Promised(ballot),
            OldRecord::Accepted { slot, ballot, value } => {
                Record::Accepted { slot, ballot, value: value.into() }
            }
            OldRecord::Chosen { slot, ballot, value } => {
                Record::Chosen { slot, ballot, value: value.map(Value::from) }
            }
            OldRecord::Trimmed(slot) => Record::Trimmed(slot),
            OldRecord::Peer { node, run } => Record::Peer { node, run: run.into() },
        }
    }
}

impl From<OldPeerRun> for PeerRun {
    fn from(OldPeerRun { incarnation, nonce }: OldPeerRun) -> Self {
        PeerRun { incarnation, nonce, ..PeerRun::default() }
    }
}

impl From<OldValue> for Value {
    fn from(old: OldValue) -> Self {
        match old {
            OldValue::Noop => Value::Noop,
            OldValue::Commands(batch) => Value::Commands(batch),
            OldValue::Reconfigure { base, membership, origin, by } => {
                let membership = membership.convert("");
                Value::Reconfigure(Box::new(Reconfigure { base, membership, origin, by }))
            }
        }
    }
}

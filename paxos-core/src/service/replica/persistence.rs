//! Turns a replica into a snapshot, and back.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::Replica;
use super::recent_batches::RecentBatches;
use super::snapshot::Snapshot;
use super::types::{CompactData, LACKS_ENCODING, check_state_layout};
use crate::base::ids::{Ballot, Slot};
use crate::base::version::FrameworkVersion;
use crate::cluster::lease_setting::LeaseSetting;
use crate::cluster::membership::Configurations;
use crate::encoding::survey::ContentHash;
use crate::encoding::{Encoding, compact, marks};
use crate::protocol::lineage::Lineage;
use crate::protocol::value::Value;
use crate::service::default_methods;
use crate::service::drop_history::DropHistory;
use crate::service::pending::table::PendingTable;
use crate::service::state_machine::{RestoreError, StateMachine};

impl<S: StateMachine> Replica<S> {
    /// Encodes the whole replicated state. Equal states give equal bytes.
    pub fn snapshot(&self) -> Bytes {
        self.encode_with(&self.encoded_machine())
    }

    /// Like [`Replica::snapshot`], but frees the state before it copies the encoded one.
    pub fn into_snapshot(mut self) -> Bytes {
        let machine = self.encoded_machine();
        self.machine = S::default();
        self.encode_with(&machine)
    }

    /// A snapshot without the pending entries, which a journal has instead.
    pub fn snapshot_beside_journal(&self) -> Bytes {
        let machine = self.encoded_machine();
        let pending = Cow::Owned(self.pending.stored().without_entries());
        Snapshot { pending, ..self.snapshot_with(&machine, Encoding::of(&machine)) }.encode()
    }

    /// All pending entries, as the beginning of a journal.
    pub fn begin_journal(&mut self) -> Vec<u8> {
        self.pending.begin_journal()
    }

    /// The bytes to append to that journal. `None` if this replica has begun none.
    pub fn continue_journal(&mut self) -> Option<Vec<u8>> {
        self.pending.continue_journal()
    }

    pub(super) fn encoded_machine(&self) -> Vec<u8> {
        let version = self.version_in(self.next);
        let bytes = self.machine.snapshot(version);
        // Until the cluster has switched, its other programs read only the compact encoding.
        let is_early = self.encoding_in(version) != S::ENCODING;
        if is_early && Self::is_default_form(&self.machine, &bytes, S::ENCODING) {
            return compact::encode(&self.machine, compact::STATE_DEPTH_MAX)
                .unwrap_or_else(marks::failure);
        }
        bytes
    }

    fn encode_with(&self, machine: &[u8]) -> Bytes {
        self.snapshot_with(machine, Encoding::of(machine)).encode()
    }

    pub(super) fn snapshot_with<'a>(
        &'a self,
        machine: &'a [u8],
        encoding: Encoding,
    ) -> Snapshot<'a> {
        let has_layout = self.extension.types.is_some() && encoding.is_compact();
        Snapshot {
            next: self.next,
            time: self.stamp,
            leader: self.leader,
            sessions: Cow::Borrowed(&self.sessions),
            keyed_replies: Cow::Borrowed(&self.keyed_replies),
            configurations: self.configurations.clone(),
            machine,
            framework: self.framework,
            extension: self.extension.clone(),
            keys: Cow::Borrowed(&self.keys),
            lineage: Some(Cow::Borrowed(&self.lineage)),
            recent: self.recent.clone(),
            drops: Cow::Borrowed(&self.drops),
            seed: self.seed,
            fencing: self.fencing,
            pending: Cow::Borrowed(self.pending.stored()),
            layout: has_layout.then(|| Self::state_layout(self.version_in(self.next))).flatten(),
        }
    }

    /// Applies those of the values that are not applied yet.
    ///
    /// # Errors
    /// [`RestoreError`] if slots before the values are missing, or if a value cannot be decoded.
    pub fn apply_missing(&mut self, values: &[(Slot, Value)]) -> Result<(), RestoreError> {
        for (slot, value) in values {
            if *slot > self.next {
                let next = self.next;
                return Err(RestoreError(format!("it ends before slot {next}, not before {slot}")));
            }
            if *slot == self.next {
                self.apply(*slot, value).map_err(|error| RestoreError(error.to_string()))?;
            }
        }
        Ok(())
    }

    /// A replica with the state of a snapshot; without one, a replica that has applied nothing.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a valid snapshot.
    pub fn from_snapshot(
        snapshot: Option<&[u8]>,
        genesis: Configurations,
    ) -> Result<Self, RestoreError> {
        snapshot.map_or_else(|| Ok(Self::new(genesis)), Self::restore)
    }

    /// A replica with the state of a snapshot.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a valid snapshot.
    pub fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let snapshot = Snapshot::decode(bytes)?;
        let machine = Self::restore_machine(&snapshot, Self::version_of(&snapshot)?)?;
        let encoding = Encoding::of(snapshot.machine);
        Ok(Self::assemble(snapshot, machine, encoding))
    }

    /// The version of the service in a snapshot, if this program has it.
    pub(super) fn version_of(snapshot: &Snapshot<'_>) -> Result<u32, RestoreError> {
        let membership = snapshot.configurations.at(snapshot.next);
        if !membership.runs(S::NAME) || membership.service_version > S::VERSION {
            let service = &membership.service;
            let version = membership.service_version;
            return Err(RestoreError(format!(
                "it belongs to version {version} of the service {service}, and this program is \
                 version {} of {}",
                S::VERSION,
                S::NAME
            )));
        }
        Ok(membership.service_version)
    }

    /// `machine` is the state of the snapshot, and had this encoding there.
    pub(super) fn assemble(snapshot: Snapshot<'_>, machine: S, encoding: Encoding) -> Self {
        let mut replica = Replica {
            machine,
            sessions: snapshot.sessions.into_owned(),
            keyed_replies: snapshot.keyed_replies.into_owned(),
            keys: snapshot.keys.into_owned(),
            configurations: snapshot.configurations,
            framework: snapshot.framework,
            next: snapshot.next,
            stamp: snapshot.time,
            leader: snapshot.leader,
            extension: snapshot.extension,
            lineage: snapshot
                .lineage
                .map_or(Lineage::before_switch(snapshot.next), Cow::into_owned),
            recent: snapshot.recent,
            drops: snapshot.drops.into_owned(),
            seed: snapshot.seed,
            fencing: snapshot.fencing,
            pending: PendingTable::new(snapshot.pending.into_owned()),
            has_run_most_messages: false,
            planned_drops: BTreeSet::new(),
            reported_deadline: None,
            overdue: None,
            compact: CompactData::default(),
            replies: ContentHash::default(),
            writes: 0,
            sum_before_slot: 0,
            replayed: Vec::new(),
        };
        replica.compact.exists = encoding.is_compact();
        replica.compare_types();
        replica
    }

    fn restore_machine(snapshot: &Snapshot<'_>, version: u32) -> Result<S, RestoreError> {
        let (restored, used_layout) =
            default_methods::observe(snapshot.machine, || S::restore(snapshot.machine, version));
        if let Some(stored) = &snapshot.layout
            && let Some(own) = used_layout
                .map(|layout| layout())
                .or_else(|| Self::state_layout(version).filter(|_| version == S::VERSION))
        {
            check_state_layout(stored, &own)?;
        }
        if Encoding::of(snapshot.machine).is_compact() {
            return restored;
        }
        let lacks_encoding = RestoreError(LACKS_ENCODING.to_owned());
        let machine = restored
            .map_err(|error| if S::ENCODING.is_compact() { lacks_encoding } else { error })?;
        Self::verify_fields(&machine, snapshot.machine, version)?;
        Ok(machine)
    }

    /// Makes the state of a backup the first state of a new cluster with the membership `genesis`.
    /// Slots, sessions and the numbers of the service continue at `first_number`: see
    /// [`StateMachine::on_restore`].
    pub fn begin_cluster(&mut self, genesis: Configurations, first_number: u64) {
        self.configurations = genesis;
        self.framework = FrameworkVersion::LATEST;
        self.leader = Ballot::ZERO;
        self.extension.offsets.forget_leaders();
        self.extension.first_number = first_number;
        self.extension.lease = LeaseSetting::default();
        self.next = self.next.max(Slot(first_number));
        self.lineage = Lineage::begin(self.next, self.extension.values);
        self.recent = RecentBatches::default();
        self.drops = DropHistory::default();
        self.seed = None;
        self.fencing.forget_owner();
        self.sessions.skip_to(first_number);
        self.machine.on_restore(first_number);
    }
}

//! Compares the types of this program with those that have written the log and the snapshots.

use super::Replica;
use super::snapshot::Snapshot;
use crate::encoding::layout::{FieldCounts, TypeLayout};
use crate::encoding::variants::CommandVariants;
use crate::encoding::{Encoding, self_describing};
use crate::protocol::announcement::ServiceTypes;
use crate::service::batch::decode;
use crate::service::rejection::Rejection;
use crate::service::state_machine::{RestoreError, StateMachine};
use crate::service::values::decode_request;

/// The encodings in which a leader may propose commands: see `Replica::accepted_encodings`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedEncodings {
    /// False if this program would misread the commands of a compact client.
    compact: bool,
    /// The lowest version of the service that is known to be self-describing.
    self_describing_from: u32,
}

/// Whether this program can read the compact data of its cluster. This is not replicated.
#[derive(Debug, Default)]
pub(super) struct CompactData {
    /// This replica has read a compact command or snapshot.
    pub(super) exists: bool,
    /// Why this program would misread a compact command, if it would.
    misreads: Option<String>,
    refuses_clients: bool,
}

impl AcceptedEncodings {
    /// Checks the encoding of a command while the cluster runs this version of the service.
    ///
    /// # Errors
    /// [`Rejection::NotACommand`] if the cluster is still compact: a client then encodes it
    /// again. [`Rejection::Unreadable`] if it no longer reads compact commands.
    pub fn check(&self, command: &[u8], version: u32) -> Result<(), Rejection> {
        match Encoding::of(command) {
            Encoding::Compact if !self.compact => Err(Rejection::Unreadable(
                "it is compact, and the types have changed since: upgrade the client".to_owned(),
            )),
            Encoding::SelfDescribing if version < self.self_describing_from => {
                Err(Rejection::NotACommand)
            }
            _ => Ok(()),
        }
    }
}

impl<S: StateMachine> Replica<S> {
    /// The types of the service in this program.
    pub fn types() -> ServiceTypes {
        let layouts = [
            TypeLayout::of::<S::Command>(),
            TypeLayout::of::<S::Reply>(),
            TypeLayout::of::<S::Query>(),
            TypeLayout::of::<S::Answer>(),
        ];
        ServiceTypes { version: S::VERSION, encoding: S::ENCODING, layouts }
    }

    /// A number that two programs share if their replies and states can be compared.
    pub fn family() -> u64 {
        Self::types().family(&TypeLayout::of::<S>())
    }

    /// The encodings that this program accepts from clients.
    pub(crate) fn accepted_encodings(&self) -> AcceptedEncodings {
        AcceptedEncodings {
            compact: !self.compact.refuses_clients,
            self_describing_from: self.self_describing_from(),
        }
    }

    /// Why this program must not run a node of this cluster, if its types differ from those that
    /// the last leader has announced. A driver checks this when it has applied its log.
    pub fn type_conflict(&self) -> Option<String> {
        conflict(self.extension.types.as_ref()?, &Self::types())
    }

    /// Why this program cannot apply a command of the log; `None` if it can, or if the reason is
    /// not known.
    pub fn explain(&self, command: &[u8]) -> Option<String> {
        match Encoding::of(command) {
            _ if self.decode_command(command).is_some() => None,
            Encoding::Compact => self
                .extension
                .types
                .as_ref()?
                .conflict_of_commands(&Self::types(), FieldCounts::Fixed),
            _ if S::ENCODING.is_compact() => Some(LACKS_ENCODING.to_owned()),
            _ => match decode_request::<S, S::Command>(command) {
                Err(Rejection::Unreadable(why)) => Some(why),
                _ => None,
            },
        }
    }

    /// The encoding of events and snapshots while the cluster runs this version of the service.
    pub(super) fn encoding_in(&self, version: u32) -> Encoding {
        if version >= self.self_describing_from() { S::ENCODING } else { Encoding::Compact }
    }

    /// Whether a replica writes content that an earlier program has not written for the same state
    /// and version. That program could not read it. `earlier` is its snapshot.
    pub fn adds_to_snapshot(&self, earlier: &[u8]) -> bool {
        Snapshot::decode(earlier).is_ok_and(|earlier| {
            self_describing::has_more_content(&self.encoded_machine(), earlier.machine)
        })
    }

    fn self_describing_from(&self) -> u32 {
        match &self.extension.types {
            Some(types) if types.encoding.is_compact() => {
                S::VERSION.max(types.version.saturating_add(1))
            }
            Some(types) => types.version,
            // In these slots, no leader announces its types.
            None if self.compact.exists && !self.framework.has_dates_and_hashes() => u32::MAX,
            None => S::VERSION,
        }
    }

    /// Decodes a chosen command. Old logs have no limit on its nesting.
    pub(super) fn decode_command(&self, bytes: &[u8]) -> Option<S::Command> {
        match Encoding::of(bytes) {
            Encoding::Compact if self.compact.misreads.is_some() => None,
            Encoding::Compact => decode(bytes),
            Encoding::SelfDescribing => decode_request::<S, _>(bytes).ok(),
        }
    }

    pub(super) fn adopt_types(&mut self, mut types: ServiceTypes) {
        if let Some(earlier) = &self.extension.types {
            if conflict(earlier, &types).is_some() {
                // That leader did not know the log yet. Its types must not lock out the right ones.
                return;
            }
            if !types.encoding.is_compact() {
                // These types may change their order. Compact clients keep the last compact one.
                types.layouts = earlier.layouts.clone();
            }
        }
        self.extension.types = Some(types);
        self.compare_types();
    }

    pub(super) fn compare_types(&mut self) {
        if let Some(announced) = &self.extension.types {
            let own = Self::types();
            self.compact.misreads = announced.conflict_of_commands(&own, FieldCounts::MayChange);
            self.compact.refuses_clients =
                self.compact.misreads.is_some() || !announced.can_call(&own);
        }
    }

    /// The layout with which this program reads and writes a compact state of this version; `None`
    /// if the service may have its own form for it.
    pub(super) fn state_layout(version: u32) -> Option<TypeLayout> {
        let sample = S::default();
        let bytes = sample.snapshot(version);
        // The own form of an older version can have the same bytes as long as the state is empty.
        let is_known = version == S::VERSION || !S::ENCODING.is_compact();
        let is_default = is_known && Self::is_default_form(&sample, &bytes, S::ENCODING);
        is_default.then(TypeLayout::of::<S>)
    }
}

/// The variants of the commands in this program; `None` if they are no enum.
pub fn command_variants<S: StateMachine>() -> Option<CommandVariants> {
    let plain = CommandVariants::of_layout(&TypeLayout::of::<S::Command>());
    if const { S::ENCODING.is_compact() } {
        plain
    } else {
        plain.or_else(CommandVariants::of_tagged::<S::Command>)
    }
}

pub(super) fn check_state_layout(
    stored: &TypeLayout,
    own: &TypeLayout,
) -> Result<(), RestoreError> {
    match stored.conflict(own, "the state", FieldCounts::Fixed) {
        None => Ok(()),
        Some(change) => Err(RestoreError(format!(
            "{change}. The snapshot is compact, so it stores positions and no names. Undo that \
             change, or raise `VERSION` and convert the old form in `snapshot` and `restore`"
        ))),
    }
}

/// Why a program with the types `new` must not follow one with the types `old`.
fn conflict(old: &ServiceTypes, new: &ServiceTypes) -> Option<String> {
    match (old.encoding, new.encoding) {
        (Encoding::SelfDescribing, Encoding::SelfDescribing) => None,
        (Encoding::SelfDescribing, Encoding::Compact) => Some(LACKS_ENCODING.to_owned()),
        (Encoding::Compact, Encoding::SelfDescribing) if old.version >= new.version => {
            Some(format!(
                "version {} of the service has the compact encoding. Keep it with \
                 `Encoding::Compact`, or raise `VERSION` to switch to the self-describing one",
                old.version
            ))
        }
        (Encoding::Compact, _) => old.conflict(new),
    }
}

pub(super) const LACKS_ENCODING: &str = "the cluster has self-describing data. Give the service \
    `ENCODING = Encoding::SelfDescribing`";

//! The variants of the commands that each program on this data directory has had.
//!
//! An author can forget to name a new command in `introduced_in`. A leader with the new program
//! would then propose it during the upgrade, and every replica with the old one would stop.

use std::collections::BTreeMap;

use paxos_core::Rejection;
use paxos_core::internal::CommandVariants;

use super::disk::{Disk, DiskError};
use super::identity::{COMMANDS, NEXT_COMMANDS, replace_file};

/// The file keeps the highest versions.
const VERSIONS_MAX: usize = 16;

/// The variants by the version of the service.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownCommands {
    /// The version of this program.
    own: u32,
    variants: BTreeMap<u32, CommandVariants>,
}

impl KnownCommands {
    /// Reads the lists of earlier programs, and stores that of this one. Without a readable list,
    /// the node relies on `introduced_in` alone.
    pub(crate) fn update(
        disk: &mut dyn Disk,
        own: u32,
        own_variants: Option<CommandVariants>,
    ) -> Result<Self, DiskError> {
        let stored: BTreeMap<_, _> = match disk.read(COMMANDS) {
            Err(error) if error.is_not_found() => BTreeMap::new(),
            bytes => serde_json::from_slice(&bytes?).unwrap_or_default(),
        };
        let mut variants = stored.clone();
        variants.remove(&own);
        variants.extend(own_variants.map(|list| (own, list)));
        while variants.len() > VERSIONS_MAX {
            variants.pop_first();
        }
        if variants != stored {
            let bytes = serde_json::to_vec(&variants).expect("plain data always encodes");
            match replace_file(disk, NEXT_COMMANDS, COMMANDS, &bytes) {
                // A node with a full disk must start. Its next start tries again.
                Err(error) if error.is_no_space() => {}
                outcome => outcome?,
            }
        }
        Ok(KnownCommands { own, variants })
    }

    /// Refuses a command that the program of the running version could not decode.
    pub(crate) fn check(&self, command: &[u8], runs: u32) -> Result<(), Rejection> {
        if runs >= self.own || !self.variants.get(&runs).is_some_and(|list| list.lacks(command)) {
            return Ok(());
        }
        let first = self.variants.range(runs..).find(|(_, list)| !list.lacks(command));
        Err(Rejection::TooNew { needs: first.map_or(self.own, |(version, _)| *version), runs })
    }
}

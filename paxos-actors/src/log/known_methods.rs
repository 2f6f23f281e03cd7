//! The names of the actors that have run on this data directory.
//!
//! Names are the protocol of an actor. A program with a renamed method would propose commands that
//! its peers cannot read, and refuse those of its clients. So the first node that gets it does not
//! start, and the rollout ends there.

use serde::{Deserialize, Serialize};

use super::disk::{Disk, DiskError};
use super::identity::{METHODS, NEXT_METHODS, replace_file};
use crate::methods::names::MethodNames;

/// The file keeps this many programs.
const PROGRAMS_MAX: usize = 16;

/// The programs with different names. The one that has started last comes last.
pub(crate) struct KnownMethods(Vec<KnownProgram>);

#[derive(Serialize, Deserialize)]
struct KnownProgram {
    version: u32,
    names: MethodNames,
}

impl KnownProgram {
    fn is(&self, version: u32, names: &MethodNames) -> bool {
        self.version == version && self.names.is_equivalent(names)
    }
}

impl KnownMethods {
    /// A missing or damaged file has no programs.
    pub(crate) fn read(disk: &mut dyn Disk) -> Result<Self, DiskError> {
        Ok(KnownMethods(match disk.read(METHODS) {
            Err(error) if error.is_not_found() => Vec::new(),
            bytes => serde_json::from_slice(&bytes?).unwrap_or_default(),
        }))
    }

    /// What the program with this version and these names lacks, while the cluster `runs` a version
    /// of the service. Higher versions do not count, because a rollout may have been taken back.
    pub(crate) fn lost_in(
        &self,
        version: u32,
        own: &MethodNames,
        removed: &[&str],
        runs: u32,
    ) -> Option<String> {
        // The way back to an earlier program stays open.
        if self.0.iter().any(|program| program.is(version, own)) {
            return None;
        }
        let earlier = self.0.iter().filter(|program| program.version <= runs);
        earlier.max_by_key(|program| program.version)?.names.lost_in(own, removed)
    }

    /// Stores the names of the program that has started.
    pub(crate) fn store(
        mut self,
        disk: &mut dyn Disk,
        version: u32,
        names: MethodNames,
    ) -> Result<(), DiskError> {
        let is_own = |program: &KnownProgram| program.is(version, &names);
        if self.0.last().is_some_and(is_own) {
            return Ok(());
        }
        self.0.retain(|program| !is_own(program));
        self.0.push(KnownProgram { version, names });
        let kept = &self.0[self.0.len().saturating_sub(PROGRAMS_MAX)..];
        let bytes = serde_json::to_vec(kept).expect("plain data always encodes");
        match replace_file(disk, NEXT_METHODS, METHODS, &bytes) {
            // A node with a full disk must start. Its next start tries again.
            Err(error) if error.is_no_space() => Ok(()),
            outcome => outcome,
        }
    }
}

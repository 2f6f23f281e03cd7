//! Decides how much of the log a node with a database keeps.

use std::collections::VecDeque;

use paxos_core::{Manifest, Slot};

/// The commits from which the log is kept, and the exports among them.
///
/// Invariant: a peer is offered an export only while the log after it is kept. Otherwise the peer
/// would need the next export as soon as it has imported this one.
#[derive(Debug)]
pub(crate) struct Retention {
    keep: usize,
    bytes_after_export: u64,
    /// Oldest first.
    commits: VecDeque<KeptCommit>,
    files: Vec<Manifest>,
}

#[derive(Debug)]
struct KeptCommit {
    end: Slot,
    /// The size of all values below `end`.
    log_bytes: u64,
    is_exported: bool,
}

impl Retention {
    /// Keeps the log from the last `keep` commits on. Also keeps it from an export on, until it has
    /// more than `bytes_after_export`.
    pub(crate) fn new(keep: usize, bytes_after_export: u64) -> Self {
        Retention { keep, bytes_after_export, commits: VecDeque::new(), files: Vec::new() }
    }

    /// Every slot below `end` is durable, in the database or in a fetched export.
    pub(crate) fn add(&mut self, end: Slot, log_bytes: u64, is_exported: bool) {
        match self.commits.back_mut() {
            Some(newest) if newest.end == end => newest.is_exported |= is_exported,
            Some(newest) if newest.end > end => return,
            _ => self.commits.push_back(KeptCommit { end, log_bytes, is_exported }),
        }
        let is_needed = |oldest: &KeptCommit| {
            oldest.is_exported
                && log_bytes.saturating_sub(oldest.log_bytes) <= self.bytes_after_export
        };
        while self.commits.len() > self.keep && !is_needed(&self.commits[0]) {
            self.commits.pop_front();
        }
    }

    pub(crate) fn set_files(&mut self, files: &[Manifest]) {
        self.files = files.to_vec();
    }

    /// The first slot after the newest export; 0 if there is none.
    pub(crate) fn exported_end(&self) -> Slot {
        self.files.last().map_or(Slot(0), |newest| newest.end)
    }

    /// The size of the newest export.
    pub(crate) fn exported_bytes(&self) -> u64 {
        self.files.last().map_or(0, |newest| newest.bytes)
    }

    /// What the roles regard as the snapshots of this node, oldest first.
    pub(crate) fn snapshots(&self) -> Vec<Manifest> {
        let manifest = |commit: &KeptCommit| {
            let file = self.files.iter().find(|file| file.end == commit.end);
            file.cloned().unwrap_or(Manifest::unexported(commit.end))
        };
        self.commits.iter().map(manifest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(retention: &Retention) -> Vec<(u64, bool)> {
        retention.snapshots().iter().map(|it| (it.end.0, !it.is_unexported())).collect()
    }

    #[test]
    fn the_log_after_an_export_is_kept_up_to_its_limit() {
        let mut retention = Retention::new(2, 30);
        for end in 1..=5 {
            retention.add(Slot(end), 10 * end, end == 2);
        }
        retention.set_files(&[Manifest { end: Slot(2), bytes: 99, crc32c: 7 }]);
        assert_eq!(ends(&retention), [(2, true), (3, false), (4, false), (5, false)]);
        retention.add(Slot(6), 60, false);
        assert_eq!(ends(&retention), [(5, false), (6, false)]);
    }

    #[test]
    fn a_commit_below_a_fetched_export_changes_nothing() {
        let mut retention = Retention::new(1, 0);
        retention.add(Slot(9), 90, true);
        retention.add(Slot(3), 30, false);
        assert_eq!(ends(&retention), [(9, false)]);
    }
}

//! Decides how much of the log a node with a database keeps in memory.

use std::collections::VecDeque;

use paxos_core::internal::Manifest;
use paxos_core::{LocalMessage, Slot};

/// The commits from which the log is kept, and the stored exports.
#[derive(Debug)]
pub(crate) struct Retention {
    keep: usize,
    /// The first slot after each commit, oldest first.
    commits: VecDeque<Slot>,
    files: Vec<Manifest>,
}

impl Retention {
    /// Keeps the log from the last `keep` commits on.
    pub(crate) fn new(keep: usize) -> Self {
        Retention { keep, commits: VecDeque::new(), files: Vec::new() }
    }

    /// Every slot below `end` is durable, in the database or in a fetched export.
    pub(crate) fn add(&mut self, end: Slot) {
        if self.commits.back().is_none_or(|newest| *newest < end) {
            self.commits.push_back(end);
        }
        if self.commits.len() > self.keep {
            self.commits.pop_front();
        }
    }

    /// The exports that need no slot below `first`.
    pub(crate) fn files_from(&self, first: Slot) -> Vec<Manifest> {
        self.files.iter().filter(|file| file.end >= first).cloned().collect()
    }

    pub(crate) fn set_files(&mut self, files: &[Manifest]) {
        self.files = files.to_vec();
    }

    /// The first slot after the last commit or fetched export; 0 if there is none.
    pub(crate) fn durable_end(&self) -> Slot {
        self.commits.back().copied().unwrap_or(Slot(0))
    }

    pub(crate) fn oldest_export(&self) -> Option<&Manifest> {
        self.files.first()
    }

    /// The first slot after the newest export; 0 if there is none.
    pub(crate) fn exported_end(&self) -> Slot {
        self.files.last().map_or(Slot(0), |newest| newest.end)
    }

    /// The size of the newest export.
    pub(crate) fn exported_bytes(&self) -> u64 {
        self.files.last().map_or(0, |newest| newest.bytes)
    }

    /// The message that tells the roles what is durable.
    pub(crate) fn stored(&self) -> LocalMessage {
        LocalMessage::SnapshotsStored { snapshots: self.snapshots() }
    }

    /// What the roles regard as the snapshots of this node, oldest first.
    fn snapshots(&self) -> Vec<Manifest> {
        let manifest = |end: &Slot| {
            let file = self.files.iter().find(|file| file.end == *end);
            file.cloned().unwrap_or(Manifest::unexported(*end))
        };
        self.commits.iter().map(manifest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(retention: &Retention) -> Vec<(u64, bool)> {
        retention
            .snapshots()
            .iter()
            .map(|snapshot| (snapshot.end.0, !snapshot.is_unexported()))
            .collect()
    }

    #[test]
    fn an_export_keeps_no_log_in_memory_and_is_offered_with_the_log_on_disk() {
        let mut retention = Retention::new(2);
        retention.set_files(&[Manifest { end: Slot(2), bytes: 99, crc32c: 7 }]);
        (1..=3).for_each(|end| retention.add(Slot(end)));
        assert_eq!(ends(&retention), [(2, true), (3, false)]);
        retention.add(Slot(4));
        assert_eq!(ends(&retention), [(3, false), (4, false)]);
        assert_eq!([2, 3].map(|first| retention.files_from(Slot(first)).len()), [1, 0]);
    }

    #[test]
    fn a_commit_below_a_fetched_export_changes_nothing() {
        let mut retention = Retention::new(1);
        retention.add(Slot(9));
        retention.add(Slot(3));
        assert_eq!(ends(&retention), [(9, false)]);
    }
}

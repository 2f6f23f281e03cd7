//! A host of a formation: its clock, its volume, and the process that runs its node.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use paxos_core::{NodeId, Random};
use paxos_machines::{address_of, node_address};

use super::process::{Process, ProcessPlan, cluster_in};
use super::site::{RIGHT_CLOCK, Site};

pub(super) struct PeerHost {
    index: usize,
    /// The index of its entry in the list. A clone has that of its original.
    entry_of: usize,
    site: Rc<Site>,
    /// How far the clock of its next process is ahead of the runtime.
    pub(super) clock: Duration,
    /// The number of the volume at its folder. An empty mount point has one too.
    volume: Rc<Cell<u64>>,
    /// Its own volume, while that is not mounted.
    unmounted: Option<u64>,
    pub(super) process: Option<Process>,
}

impl PeerHost {
    pub(super) fn new(index: usize, entry_of: usize, site: Rc<Site>) -> Self {
        let volume = Rc::new(Cell::new(site.next_volume()));
        let clock = RIGHT_CLOCK;
        let host =
            PeerHost { index, entry_of, site, clock, volume, unmounted: None, process: None };
        fs::create_dir(host.folder()).expect("the temporary folder is writable");
        host
    }

    pub(super) fn address(&self) -> String {
        node_address(NodeId(self.entry_of as u64 + 1))
    }

    /// Does nothing if the process runs.
    pub(super) fn start(&mut self, seed: u64) {
        if self.process.is_some() {
            return;
        }
        self.note("starts");
        let plan = ProcessPlan {
            index: self.index,
            ip: address_of(NodeId(self.index as u64 + 1)),
            entry: self.address(),
            folder: self.folder(),
            clock: self.site.clock(self.clock),
            volume: self.volume.clone(),
        };
        self.process = Some(Process::start(self.site.clone(), plan, seed));
    }

    /// Ends the process at once. With `power_cut`, the disk loses some of its unsynced data.
    pub(super) async fn kill(&mut self, power_cut: Option<&mut Random>) {
        if let Some(process) = self.process.take() {
            self.note("is killed");
            process.kill(power_cut).await;
        }
        self.note_data();
    }

    /// Whether the mounted volume has a data directory.
    pub(super) fn has_data(&self) -> bool {
        cluster_in(&self.folder().join("data")).is_some()
    }

    pub(super) fn is_mounted(&self) -> bool {
        self.unmounted.is_none()
    }

    /// Ends the process, and empties its folder. Returns whether that had a data directory.
    pub(super) async fn lose_disk(&mut self) -> bool {
        self.kill(None).await;
        self.note("loses its disk");
        let had_data = self.discard_volume();
        self.volume.set(self.site.next_volume());
        fs::create_dir(self.folder()).expect("the temporary folder is writable");
        had_data
    }

    /// Reboots without the volume. The folder is then an empty mount point, or is missing.
    pub(super) async fn unmount(&mut self, has_mount_point: bool) {
        self.kill(None).await;
        self.note("lacks its volume");
        self.unmounted = Some(self.take_volume());
        self.volume.set(self.site.next_volume());
        if has_mount_point {
            fs::create_dir(self.folder()).expect("the temporary folder is writable");
        }
    }

    /// Mounts the volume over the folder. Returns whether that hides a data directory. A node that
    /// has run on it notices the change and exits, but a waiting one continues.
    pub(super) async fn mount(&mut self) -> bool {
        let Some(volume) = self.unmounted.take() else { return false };
        if self.has_data() {
            self.kill(None).await;
        }
        self.note("gets its volume");
        let had_data = self.discard_volume();
        self.put_volume(volume);
        had_data
    }

    /// Ends both processes, and gives each host the volume of the other.
    pub(super) async fn exchange_volumes(&mut self, other: &mut PeerHost) {
        self.kill(None).await;
        other.kill(None).await;
        self.note("exchanges its volume");
        let own = self.take_volume();
        self.put_volume(other.take_volume());
        other.put_volume(own);
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.process.as_ref()?.reason()
    }

    /// Tells the history of a data directory, on which the node may not have run yet.
    pub(super) fn note_data(&self) {
        if let Some(cluster) = cluster_in(&self.folder().join("data")) {
            self.site.history.borrow_mut().on_data(self.index, self.volume.get(), cluster);
        }
    }

    fn take_volume(&self) -> u64 {
        let volume = self.volume.get();
        fs::rename(self.folder(), self.place_of(volume)).expect("the volume is mounted");
        volume
    }

    fn put_volume(&self, volume: u64) {
        fs::rename(self.place_of(volume), self.folder()).expect("the volume is not mounted");
        self.volume.set(volume);
    }

    /// The files stay, so that no later directory gets the inode of an earlier one.
    fn discard_volume(&self) -> bool {
        let had_data = self.has_data();
        self.site.history.borrow_mut().on_lost_volume(self.volume.get());
        if self.folder().exists() {
            self.take_volume();
        }
        had_data
    }

    fn folder(&self) -> PathBuf {
        self.site.home.path().join(format!("host-{}", self.index))
    }

    fn place_of(&self, volume: u64) -> PathBuf {
        self.site.home.path().join(format!("volume-{volume}"))
    }

    fn note(&self, event: &'static str) {
        self.site.trace.action(&format!("host {}", self.index), &event, || format!("-- {event}"));
    }
}

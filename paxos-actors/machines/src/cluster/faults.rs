//! The faults of processes, disks and clocks.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use paxos_actors::internal::{Faults, MemoryDisk, SECTOR};
use paxos_core::{NodeId, Random};
use tokio::time::Instant;

use super::{Running, VirtualCluster};
use crate::fault_kind::FaultKind;
use crate::switch::address_of;

impl VirtualCluster {
    /// Simulates a power failure of a node. It sends nothing more. Its disk keeps all synced data,
    /// and a random part of the unsynced data. A full disk stays full.
    pub fn crash(&mut self, node: NodeId) {
        self.end_process(node, true);
    }

    /// Kills the process of a node. Its unsynced data remains, until a later crash loses it.
    pub fn kill(&mut self, node: NodeId) {
        self.end_process(node, false);
    }

    fn end_process(&mut self, node: NodeId, loses_power: bool) {
        let Some(machine) = self.nodes.get_mut(&node) else { return };
        let Some(Running { node: handle, host, observed }) = machine.running.take() else { return };
        let (event, text) = if loses_power { ("crash", "crashes") } else { ("kill", "is killed") };
        self.trace.action(&node.to_string(), &event, || text.to_owned());
        observed.store(false, Ordering::Relaxed);
        machine.clock.resume();
        self.monitor.lock().node_stopped(node);
        host.disconnect();
        // The actors that still run write to the old disk, which is never read again.
        let before = machine.disk.lock().clone();
        let mut survivor = before.clone();
        survivor.faults = Faults { no_space: before.faults.no_space, ..Faults::default() };
        if loses_power {
            survivor.crash(|bound| self.random.below(bound));
        }
        let lost = |name: &String| before.contents(name) != survivor.contents(name);
        self.torn += u64::from(before.names().iter().any(lost));
        machine.expected_fault = None;
        machine.disk = survivor.shared();
        handle.abort();
    }

    /// Makes the next sync of a running node fail. The node must then stop immediately.
    pub fn fail_next_sync(&mut self, node: NodeId) {
        let Some(machine) = self.nodes.get_mut(&node) else { return };
        if machine.running.is_none() || machine.expected_fault.is_some() {
            return;
        }
        let fault = FaultKind::SyncError;
        self.trace.action(&node.to_string(), &fault, || format!("-- {fault:?}"));
        machine.expected_fault = Some(fault);
        machine.disk.lock().faults.fail_next_sync = true;
    }

    /// Makes the next write to the disk of a node take this long.
    pub fn stall_disk(&self, node: NodeId, duration: Duration) {
        if let Some(machine) = self.nodes.get(&node) {
            self.trace
                .action(&node.to_string(), &("hang", duration), || "-- its disk stalls".to_owned());
            machine.delays.lock().next_stall = Some(duration);
        }
    }

    /// A function that does the same later, such as in a listener.
    pub fn stall_trigger(
        &self,
        node: NodeId,
        duration: Duration,
    ) -> Option<Box<dyn FnOnce() + Send>> {
        let delays = self.nodes.get(&node)?.delays.clone();
        Some(Box::new(move || delays.lock().next_stall = Some(duration)))
    }

    /// From now on, each write to the disk of a node takes one of these durations.
    pub fn set_syncs(&self, node: NodeId, durations: Range<Duration>) {
        if let Some(machine) = self.nodes.get(&node) {
            let text = || format!("-- its syncs take {durations:?}");
            self.trace.action(&node.to_string(), &("syncs", &durations), text);
            machine.delays.lock().durations = Some(durations);
        }
    }

    /// Nodes that start from now on need this long to encode a large live state.
    pub fn set_encoding_time(&mut self, time: Duration) {
        for machine in self.nodes.values_mut() {
            machine.clock.encoding_time = time;
        }
    }

    /// For the time `lasts`, each group of slots or queries takes `call_time` on a node. Returns
    /// false if the node does not run.
    pub fn slow_down_service(&self, node: NodeId, call_time: Duration, lasts: Duration) -> bool {
        let Some(machine) = self.nodes.get(&node).filter(|_| self.runs(node)) else { return false };
        let text = || format!("-- its service needs {call_time:?} for each call, for {lasts:?}");
        self.trace.action(&node.to_string(), &("service", call_time, lasts), text);
        machine.clock.slow_down(call_time, lasts);
        true
    }

    /// Fills the disk of a node, or frees its space. Returns whether this changed anything.
    pub fn fill_disk(&mut self, node: NodeId, full: bool) -> bool {
        let Some(machine) = self.nodes.get(&node).filter(|machine| !machine.damaged) else {
            return false;
        };
        let changed = std::mem::replace(&mut machine.disk.lock().faults.no_space, full) != full;
        if changed {
            self.trace.action(&node.to_string(), &("full", full), || {
                format!("-- its disk is {}", if full { "full" } else { "free" })
            });
        }
        changed
    }

    /// Shuts a node down normally, so that all data is synced, and damages its disk permanently.
    pub async fn damage(&mut self, node: NodeId, fault: FaultKind, random: &mut Random) {
        if let Some(machine) = self.nodes.get_mut(&node) {
            machine.expected_fault = None;
            machine.disk.lock().faults = Faults::default();
        }
        self.stop(node).await;
        self.trace.action(&node.to_string(), &fault, || format!("-- {fault:?}"));
        let Some(machine) = self.nodes.get_mut(&node) else { return };
        machine.damaged = true;
        let mut disk = machine.disk.lock();
        let names = disk.names();
        let Some(name) = names.iter().find(|name| name.ends_with(".seg")) else { return };
        // Excluded: damage outside the first header of the log. That header follows the seal and is
        // never zero, while damage in unused space need not stop a node.
        let header = SECTOR..SECTOR + 32;
        match fault {
            FaultKind::DiskLost => names.iter().for_each(|name| disk.delete(name)),
            FaultKind::MisdirectedWrite => {
                let mut bytes = disk.contents(name).map(<[u8]>::to_vec).unwrap_or_default();
                let from = header.start + 1 + random.below(256) as usize;
                bytes.copy_within(from..from + header.len(), header.start);
                disk.overwrite(name, bytes);
            }
            _ => {
                let at = header.start + random.below(header.len() as u64) as usize;
                disk.flip(name, at, random.below(8) as u32);
            }
        }
    }

    /// A copy of the log and the snapshots of a node, as after a power failure.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn copy_disk(&mut self, node: NodeId) -> MemoryDisk {
        let mut copy = self.nodes[&node].disk.lock().clone();
        copy.crash(|bound| self.random.below(bound));
        copy
    }

    /// Gives a node that is down an earlier copy of its disk.
    pub fn roll_back(&mut self, node: NodeId, copy: MemoryDisk) {
        self.trace.action(&node.to_string(), &"roll back", || "-- gets an older disk".to_owned());
        self.nodes.entry(node).and_modify(|machine| machine.disk = copy.shared());
    }

    /// Moves the clock of a node forward.
    pub fn jump(&mut self, node: NodeId, by: Duration) {
        if let Some(machine) = self.nodes.get(&node) {
            let text = || format!("-- its clock jumps by {by:?}");
            self.trace.action(&node.to_string(), &("jump", by), text);
            machine.clock.jump(by);
        }
    }

    /// Suspends a running node: its timers do not fire, and its datagrams are delayed. Operations
    /// that have started, for example a sync, complete, but have no visible effect before the end.
    pub fn pause(&mut self, node: NodeId, duration: Duration) {
        let Some(machine) = self.nodes.get(&node).filter(|machine| machine.running.is_some())
        else {
            return;
        };
        let text = || format!("is suspended for {duration:?}");
        self.trace.action(&node.to_string(), &("pause", duration), text);
        machine.clock.pause(duration);
        self.switch.pause(address_of(node), Instant::now() + duration);
    }

    /// Reports to the external detectors of all other active nodes that a node is suspected, with
    /// the reason, or with `None` that it is trusted again.
    pub fn report_suspicion(&self, node: NodeId, suspected: Option<&str>) {
        self.trace.action(&node.to_string(), &suspected, || format!("suspicion: {suspected:?}"));
        let others = self.nodes.iter().filter(|(other, _)| **other != node);
        let active =
            others.map(|(_, machine)| machine).filter(|machine| !machine.clock.is_paused());
        for running in active.filter_map(|machine| machine.running.as_ref()) {
            let detector = running.node.external_detector();
            // Nodes with another election policy return an error.
            suspected.map_or_else(|| detector.trust(node), |why| detector.suspect(node, why)).ok();
        }
    }

    /// Ends all network faults, and all disk faults except permanent damage.
    pub fn heal(&mut self) {
        self.trace.action("network", &"heal", || "recovers from all faults".to_owned());
        self.switch.heal();
        self.syncs.heal();
        for machine in self.nodes.values_mut() {
            machine.expected_fault = None;
            machine.disk.lock().faults = Faults::default();
        }
    }

    /// The number of crashes that lost unsynced data.
    pub fn torn(&self) -> u64 {
        self.torn
    }

    /// The number of slow syncs.
    pub fn slowed(&self) -> u64 {
        self.syncs.slowed()
    }
}

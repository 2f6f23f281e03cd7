//! The faults of a formation. They can hit at any moment of it, and all end together.

use std::net::IpAddr;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_machines::address_of;
use tokio::time::sleep;

use super::FormationRun;
use super::host::PeerHost;
use super::site::RIGHT_CLOCK;

impl FormationRun {
    pub(super) async fn inject_faults(&mut self) {
        // One clock of several may be wrong by a month, in either direction.
        let wrong_clock = self.random.below(self.listed as u64) as usize;
        if self.listed > 1 && self.random.below(8) == 0 {
            self.set_wrong_clock(wrong_clock).await;
        }
        // The other hosts are late.
        for index in 0..self.listed {
            if self.random.below(6) > 0 {
                self.start(index);
            }
        }
        if self.random.below(8) > 0 {
            self.order();
        }
        let pause_max = Duration::from_millis(if self.is_far { 5000 } else { 1500 });
        for _ in 0..self.random.below(20) {
            // The steps of an order follow each other within a few round trips.
            let pause_max = if self.random.below(3) == 0 { pause_max / 30 } else { pause_max };
            sleep(self.random.duration_below(pause_max)).await;
            self.hosts.iter().for_each(PeerHost::note_data);
            self.inject_fault(wrong_clock).await;
        }
        self.site.trace.action("network", &"heal", || "-- the faults end".to_owned());
        self.reconnect_all();
        for index in 0..self.listed {
            self.mount(index).await;
        }
        if self.hosts[wrong_clock].clock != RIGHT_CLOCK {
            self.hosts[wrong_clock].clock = RIGHT_CLOCK;
            self.hosts[wrong_clock].kill(None).await;
        }
    }

    async fn inject_fault(&mut self, wrong_clock: usize) {
        let index = self.random.below(self.listed as u64) as usize;
        // Excluded: the loss of a disk after an exchange. The members then dial the empty host as
        // another node, and the operator must run `members move`.
        let may_lose = !self.has_exchanged_volumes;
        match self.random.below(30) {
            0..4 => {
                self.count("kills");
                self.hosts[index].kill(Some(&mut self.random)).await;
            }
            4..6 if may_lose && self.hosts[index].is_mounted() => self.lose_disk(index).await,
            6 if may_lose => self.lose_all_disks().await,
            7..9 => self.cut(),
            9 => self.reconnect_all(),
            // Excluded: an order while the only data is on volumes that are not mounted. No host
            // can tell that from a first start, which is why only an operator gives orders.
            10..12 if self.hosts.iter().all(PeerHost::is_mounted) => self.order(),
            12..14 => {
                if self.operator.kill_command() {
                    self.count("killed commands");
                }
            }
            14..17 if may_lose => self.delay_volume(index).await,
            17 => self.mount(index).await,
            18..20 => {
                self.count("starts of a clone and a stranger");
                self.start(self.listed);
                self.start(self.listed + 1);
            }
            20 if self.listed > 1 => self.set_wrong_clock(wrong_clock).await,
            21 => self.exchange_volumes(index).await,
            22..25 => self.start(index),
            _ => (0..self.listed).for_each(|index| self.start(index)),
        }
    }

    async fn lose_disk(&mut self, index: usize) {
        if self.hosts[index].lose_disk().await {
            self.count("lost disks");
            self.note_loss(index);
        }
        if self.random.below(2) == 0 {
            self.start(index);
        }
    }

    /// The operator may have a backup.
    async fn lose_all_disks(&mut self) {
        self.count("losses of all disks");
        let disk = self.processes().find_map(|process| process.disk());
        if let Some((disk, cluster)) = disk.filter(|_| self.random.below(4) > 0) {
            self.operator.back_up(&disk, cluster);
        }
        for index in 0..self.listed {
            self.mount(index).await;
            self.lose_disk(index).await;
        }
    }

    fn note_loss(&mut self, index: usize) {
        self.lost_disks += 1;
        self.has_lost_founder |= index == 0 && !self.site.history.borrow().has_last_opened();
    }

    async fn delay_volume(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.kill(None).await;
        if host.is_mounted() && !(host.has_data() && self.operator.may_have_order()) {
            host.unmount(self.random.below(3) > 0).await;
            self.count("late volumes");
        }
        self.start(index);
    }

    async fn mount(&mut self, index: usize) {
        if self.hosts[index].mount().await {
            self.count("former lives");
            self.note_loss(index);
        }
    }

    async fn exchange_volumes(&mut self, index: usize) {
        let is_whole = |host: &PeerHost| host.is_mounted() && host.has_data();
        let other = (index + 1) % self.listed;
        if self.lost_disks == 0
            && self.hosts[..self.listed].iter().all(is_whole)
            && let Ok([one, other]) = self.hosts.get_disjoint_mut([index, other])
        {
            one.exchange_volumes(other).await;
            self.has_exchanged_volumes = true;
            self.count("exchanged volumes");
        }
    }

    /// The host reboots with it.
    async fn set_wrong_clock(&mut self, index: usize) {
        self.count("wrong clocks");
        self.hosts[index].kill(None).await;
        self.hosts[index].clock = RIGHT_CLOCK * 2 * self.random.below(2) as u32;
        self.start(index);
    }

    fn cut(&mut self) {
        self.count("cuts");
        let links = self.links();
        let (one, other) = links[self.random.below(links.len() as u64) as usize];
        self.site.trace.action("network", &(one, other), || format!("-- cuts {one} from {other}"));
        self.site.switch.cut(one, other);
    }

    fn reconnect_all(&self) {
        for (one, other) in self.links() {
            self.site.switch.reconnect(one, other);
        }
    }

    /// Each direction between two listed hosts, and from each to itself.
    fn links(&self) -> Vec<(IpAddr, IpAddr)> {
        let addresses = || (1..=self.listed as u64).map(NodeId).map(address_of);
        addresses().flat_map(|one| addresses().map(move |other| (one, other))).collect()
    }
}

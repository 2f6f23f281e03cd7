//! What all hosts of a run share: the network, the true date, the secret and the checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use paxos_actors::internal::{Clock, MemoryDisk, RuntimeClock};
use paxos_core::NodeId;
use paxos_machines::{Host, Switch, Trace, node_address};
use paxos_net::internal::{ANY_CLUSTER, Entropy, Identity, KeyKind, derive_authority};
use paxos_net::{ClusterSecret, Network, PeerAccess, PeerList};
use tempfile::TempDir;

use super::history::History;

const SECRET: &str = "9f2c41d07be85a3396c1f4e20d7a68b5c3e19047fa2b8d6e5104cb79a3f8e2d6";

/// These signatures have a constant length. The trace hash covers the sizes of datagrams.
pub(super) const KEYS: KeyKind = KeyKind::Ed25519;

/// A right clock is this far ahead of the runtime, so that a wrong one can be behind.
pub(super) const RIGHT_CLOCK: Duration = Duration::from_hours(30 * 24);

/// The date of a [`RuntimeClock`] that is at zero.
const FIRST_DATE: Duration = Duration::from_secs(1_000_000_000);

pub(super) type SharedDisk = Arc<Mutex<MemoryDisk>>;

pub(super) struct Site {
    pub(super) switch: Switch,
    pub(super) trace: Trace,
    pub(super) peers: PeerList,
    /// `None`: the default.
    pub(super) window: Option<u64>,
    pub(super) history: RefCell<History>,
    /// It has the folders of all hosts and volumes.
    pub(super) home: TempDir,
    volumes: Cell<u64>,
    /// The disk in memory of each life, by the bytes of the identity that its directory began with.
    lives: RefCell<BTreeMap<Vec<u8>, LifeDisk>>,
}

struct LifeDisk {
    /// The inode of that identity, which tells two directories apart.
    inode: u64,
    disk: SharedDisk,
}

impl Site {
    pub(super) fn new(switch: Switch, trace: Trace, listed: usize, window: Option<u64>) -> Self {
        let addresses: Vec<_> = (1..=listed as u64).map(NodeId).map(node_address).collect();
        Site {
            switch,
            trace,
            peers: addresses.join(",").parse().expect("these are addresses"),
            window,
            history: History::new(listed).into(),
            home: tempfile::tempdir().expect("the system has a temporary folder"),
            volumes: Cell::new(0),
            lives: RefCell::default(),
        }
    }

    /// A clock that is this far ahead of the runtime.
    pub(super) fn clock(&self, ahead: Duration) -> Clock {
        let clock = RuntimeClock::new(self.trace.since(), 1000);
        clock.jump(ahead);
        Clock::Runtime(clock)
    }

    pub(super) fn true_date(&self) -> Duration {
        FIRST_DATE + RIGHT_CLOCK + self.trace.elapsed()
    }

    /// The sockets of a new process at this address.
    pub(super) fn network(&self, address: IpAddr, seed: u64) -> (Network, Host) {
        let host = self.switch.host(address);
        (Network { sockets: Arc::new(host.clone()), entropy: Entropy::seeded(seed) }, host)
    }

    pub(super) fn admin_access(&self) -> PeerAccess {
        let admin = Identity::admin(ANY_CLUSTER, "admin").expect("the name is plain");
        let issued =
            derive_authority(&secret(), KEYS).and_then(|authority| authority.credentials(&admin));
        PeerAccess::new(self.peers.clone(), issued.expect("the system has randomness"))
    }

    pub(super) fn next_volume(&self) -> u64 {
        self.volumes.replace(self.volumes.get() + 1)
    }

    /// The disk on which the life in this data directory runs. Its first run gets a copy of the
    /// files, and the directory never changes afterwards.
    pub(super) fn disk_of(&self, data: &Path) -> io::Result<SharedDisk> {
        let path = data.join("identity.json");
        let identity = fs::read(&path)?;
        let inode = fs::metadata(&path)?.ino();
        let mut lives = self.lives.borrow_mut();
        if let Some(known) = lives.get(&identity) {
            if known.inode != inode {
                self.history.borrow_mut().fail("one life has two data directories".to_owned());
            }
            return Ok(known.disk.clone());
        }
        let disk = copy_into_memory(data)?.shared();
        lives.insert(identity, LifeDisk { inode, disk: disk.clone() });
        Ok(disk)
    }

    /// Continues a life on a changed copy of its disk. The actors of a killed process still write
    /// to the old one, which is never read again.
    pub(super) fn replace_disk(&self, old: &SharedDisk, change: impl FnOnce(&mut MemoryDisk)) {
        let mut copy = old.lock().clone();
        change(&mut copy);
        let mut lives = self.lives.borrow_mut();
        if let Some(life) = lives.values_mut().find(|life| Arc::ptr_eq(&life.disk, old)) {
            life.disk = copy.shared();
        }
    }
}

pub(super) fn secret() -> ClusterSecret {
    SECRET.parse().expect("it is a secret")
}

/// The log and the snapshots share one disk in memory.
fn copy_into_memory(data: &Path) -> io::Result<MemoryDisk> {
    let mut paths = Vec::new();
    for folder in
        [data.to_owned(), data.join("snapshots")].into_iter().filter(|folder| folder.exists())
    {
        for entry in fs::read_dir(folder)? {
            paths.push(entry?.path());
        }
    }
    paths.retain(|path| {
        path.extension().is_some_and(|kind| kind == "json" || kind == "seg" || kind == "snap")
    });
    paths.sort();
    let mut disk = MemoryDisk::new();
    for path in paths {
        disk.overwrite(&path.file_name().unwrap_or_default().to_string_lossy(), fs::read(&path)?);
    }
    Ok(disk)
}

//! Complete nodes form a cluster from their peers, under kills, cuts, lost disks and late hosts.
//!
//! The formation works on real, temporary folders. Once it has created a data directory, the node
//! runs on a copy of it in memory. `host.rs` has a host and its process, `history.rs` the checks of
//! the acknowledged commands, and this file the faults and the checks at the end.

mod history;
mod host;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use paxos_core::{MemberRole, NodeId, Random};
use paxos_machines::{
    Conditions, Printed, Switch, Trace, address_of, address_of_client, in_virtual_time,
    node_address,
};
use paxos_net::client::PeerAccess;
use paxos_net::protocol::MembersReport;
use paxos_net::wire::PeerList;
use paxos_net::{Client, ClientConfig, ClientError, Entropy, Network};
use tokio::time::{Instant, sleep};

use self::history::{History, Numbers};
use self::host::{PeerHost, Surroundings, admin_credentials};

/// After the faults, the hosts must have formed a cluster within this time.
const COMPLETION_TIME: Duration = Duration::from_secs(90);

/// If they have lost too many disks, the operator follows a remedy that they name for this long.
const REMEDY_TIME: Duration = Duration::from_secs(12);

/// A further host has this long to promote itself, once it is a member.
const PROMOTION_TIME: Duration = Duration::from_secs(40);

/// The parts of the reasons that name what an operator must do.
const REMEDIES: [&str; 2] = ["move their folders away", "PAXOS_RESTORE with a backup"];

/// The result of a seed.
#[derive(Debug)]
pub struct FormationReport {
    /// The first guarantee that was violated.
    pub violation: Option<String>,
    /// The hash of the trace.
    pub hash: u64,
    /// The virtual time of the run.
    pub duration: Duration,
    /// The number of acknowledged commands.
    pub acknowledged: u64,
    /// How often each fault has happened, and each remedy was needed.
    pub counts: BTreeMap<String, u64>,
}

struct FormationRun {
    surroundings: Rc<Surroundings>,
    hosts: Vec<PeerHost>,
    /// The size of the first list. The further hosts come later, with a list of all.
    listed: usize,
    random: Random,
    network: Network,
    /// The data directories that were lost since the hosts last were all empty.
    lost_disks: usize,
    /// Whether one of them was that of the founder, before any command.
    has_lost_founder: bool,
    counts: BTreeMap<String, u64>,
}

/// Runs the formation that a seed selects, and checks it.
pub fn run_formation(seed: u64, printed: Printed) -> FormationReport {
    in_virtual_time(async {
        let trace = Trace::new(printed);
        let mut run = FormationRun::new(seed, trace.clone());
        let result = run.run().await;
        for host in &mut run.hosts {
            host.end_process(None);
        }
        let history = run.surroundings.history.borrow();
        FormationReport {
            violation: history.violation().or(result.err()),
            hash: trace.hash().0,
            duration: trace.elapsed(),
            acknowledged: history.acknowledged(),
            counts: run.counts.clone(),
        }
    })
}

impl FormationRun {
    fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        let (listed, count) = [(3, 3), (3, 3), (3, 3), (3, 3), (3, 5), (5, 5), (2, 2), (1, 1)]
            [random.below(8) as usize];
        let switch = Switch::new(random.draw(), trace.clone());
        let is_far = random.below(4) == 0;
        let delay = Duration::from_millis(if is_far { 100 } else { 1 });
        let loss = if random.below(3) == 0 { 20 } else { 0 };
        switch.set_conditions(Conditions { delay, loss, ..Conditions::default() });
        let sockets = Arc::new(switch.host(address_of_client(0)));
        let network = Network { sockets, entropy: Entropy::seeded(random.draw()) };
        // Each change of the members fills one window, which takes most of the time of a run.
        let window = (random.below(8) > 0).then_some(16);
        let history = History::new(listed).into();
        let surroundings = Rc::new(Surroundings { switch, trace, window, history });
        let host = |index| {
            PeerHost::new(
                index,
                list_of(if index < listed { listed } else { count }),
                surroundings.clone(),
            )
        };
        FormationRun {
            hosts: (0..count).map(host).collect(),
            surroundings,
            listed,
            random,
            network,
            lost_disks: 0,
            has_lost_founder: false,
            counts: [("seeds at 200 ms".to_owned(), is_far.into())].into(),
        }
    }

    async fn run(&mut self) -> Result<(), String> {
        // The other hosts are late.
        for index in 0..self.listed {
            if self.random.below(4) > 0 {
                self.start(index);
            }
        }
        let is_far = self.counts["seeds at 200 ms"] > 0;
        let pause_max = Duration::from_millis(if is_far { 5000 } else { 1500 });
        for _ in 0..self.random.below(14) {
            sleep(self.random.duration_below(pause_max)).await;
            self.inject_fault();
        }
        self.surroundings.trace.action("network", &"heal", || "-- the faults end".to_owned());
        for (one, other) in self.links() {
            self.surroundings.switch.reconnect(one, other);
        }
        self.start_all();
        self.await_cluster().await
    }

    fn inject_fault(&mut self) {
        let index = self.random.below(self.hosts.len() as u64) as usize;
        let may_grow = self.surroundings.history.borrow().acknowledged() > 0;
        // Excluded: the loss of all listed disks beside unlisted survivors. A cut hides these from
        // the founder, which is a limit that the manual names.
        let has_unlisted = self.listed < self.hosts.len();
        match self.random.below(16) {
            0..3 => {
                self.count("kills");
                self.hosts[index].end_process(Some(&mut self.random));
            }
            3..5 if !has_unlisted || self.lost_disks < 2 => self.lose_disk(index),
            5 if !has_unlisted && self.random.below(3) == 0 => {
                self.count("losses of all disks");
                for index in 0..self.hosts.len() {
                    self.lose_disk(index);
                }
            }
            6..8 => {
                self.count("cuts");
                let links = self.links();
                let (one, other) = links[self.random.below(links.len() as u64) as usize];
                self.surroundings
                    .trace
                    .action("network", &(one, other), || format!("-- cuts {one} from {other}"));
                self.surroundings.switch.cut(one, other);
            }
            8 => {
                for (one, other) in self.links() {
                    self.surroundings.switch.reconnect(one, other);
                }
            }
            9..12 if index < self.listed || may_grow => self.start(index),
            _ => (0..self.listed).for_each(|index| self.start(index)),
        }
    }

    fn lose_disk(&mut self, index: usize) {
        if self.hosts[index].lose_disk() {
            self.count("lost disks");
            self.lost_disks += 1;
            self.has_lost_founder |=
                index == 0 && !self.surroundings.history.borrow().has_last_opened();
        }
        if self.random.below(2) == 0 {
            self.start(index);
        }
    }

    /// The hosts may wait for ever only after too many losses, and must then say what to do.
    fn needs_remedy(&self) -> bool {
        let names_remedy = |reason: String| REMEDIES.iter().any(|remedy| reason.contains(remedy));
        (self.has_lost_founder || self.lost_disks > (self.listed - 1) / 2)
            && self.hosts.iter().filter_map(PeerHost::reason).any(names_remedy)
    }

    fn begin_anew(&mut self) {
        self.count("new beginnings by the operator");
        for host in &mut self.hosts {
            host.lose_disk();
        }
        self.lost_disks = 0;
        self.has_lost_founder = false;
        self.start_all();
    }

    /// Waits until all hosts vote in one cluster, and checks that it has its commands.
    async fn await_cluster(&mut self) -> Result<(), String> {
        let mut deadline = Instant::now() + COMPLETION_TIME;
        let mut without_remedy = Instant::now();
        let mut last = "no cluster has formed".to_owned();
        while Instant::now() < deadline {
            sleep(Duration::from_millis(250)).await;
            if let Some(violation) = self.surroundings.history.borrow().violation() {
                return Err(violation);
            }
            if !self.needs_remedy() {
                without_remedy = Instant::now();
            } else if without_remedy.elapsed() >= REMEDY_TIME {
                self.begin_anew();
                deadline = Instant::now() + COMPLETION_TIME;
            }
            if self.hosts.iter().all(PeerHost::has_acknowledged) {
                match self.check_cluster().await {
                    Ok(()) => return Ok(()),
                    Err(error) => last = error.to_string(),
                }
            }
        }
        let reasons: Vec<_> = self.hosts.iter().map(PeerHost::reason).collect();
        Err(format!("{last}, after {} lost disks: {reasons:?}", self.lost_disks))
    }

    async fn check_cluster(&mut self) -> Result<(), ClientError> {
        let access = PeerAccess::new(list_of(self.listed), admin_credentials());
        let config = access.discover(ClientConfig::TIMEOUT, &self.network).await?;
        let cluster = config.cluster;
        let client = Client::new_on(config, &self.network)?;
        let client = client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS);
        self.await_voters(&client).await?;
        let expected = self.surroundings.history.borrow().commands_of(cluster);
        let found = client.typed::<Numbers>()?.query(&()).await?;
        self.surroundings.history.borrow_mut().check_state(&expected, &found);
        Ok(())
    }

    /// A further host stays a learner if a fault has left its promotion in doubt. Its log and
    /// `doctor` then name `members promote`.
    async fn await_voters(&mut self, client: &Client) -> Result<(), ClientError> {
        let deadline = Instant::now() + PROMOTION_TIME;
        loop {
            let MembersReport { from, membership, .. } =
                client.members_at(client.read_index().await?).await?;
            let mut members = membership.members.iter();
            let Some((learner, member)) =
                members.find(|(_, member)| member.role != MemberRole::Voter)
            else {
                return Ok(());
            };
            let host = self.hosts.iter().position(|host| host.address() == member.address);
            let has_given_up = host
                .is_some_and(|index| index >= self.listed && !self.hosts[index].intends_to_vote());
            if has_given_up && let Ok(promoted) = membership.with_role(*learner, MemberRole::Voter)
            {
                client.reconfigure(from, promoted).await?;
                self.count("promotions by the operator");
            } else if Instant::now() >= deadline {
                return Err(ClientError::Configuration(format!("{learner} does not vote")));
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    fn start(&mut self, index: usize) {
        self.hosts[index].start(self.random.draw());
    }

    fn start_all(&mut self) {
        for index in 0..self.hosts.len() {
            self.start(index);
            self.hosts[index].forget_acknowledgements();
        }
    }

    /// Each direction between two hosts, and from each host to itself.
    fn links(&self) -> Vec<(IpAddr, IpAddr)> {
        let addresses = || (1..=self.hosts.len() as u64).map(NodeId).map(address_of);
        addresses().flat_map(|one| addresses().map(move |other| (one, other))).collect()
    }

    fn count(&mut self, what: &str) {
        *self.counts.entry(what.to_owned()).or_default() += 1;
    }
}

fn list_of(count: usize) -> PeerList {
    let addresses: Vec<_> = (1..=count as u64).map(NodeId).map(node_address).collect();
    addresses.join(",").parse().expect("these are addresses")
}

//! An operator founds a cluster on complete nodes, under kills, cuts, lost and late volumes, clones
//! and wrong clocks. Each node runs the product's own loop, and the operator its real command.
//!
//! The formation works on real, temporary folders. Once it has created a data directory, the node
//! runs on a copy of it in memory. `faults.rs` has the faults, and this file what must work after
//! them. `history.rs` has the checks that apply at all times.
//!
//! A run fails if:
//!
//! - a cluster exists without an order of its own, or is founded while a host has the data of
//!   another one,
//! - a cluster serves before all listed hosts have joined, or lacks a command that it has
//!   acknowledged,
//! - the clone or the stranger gets a life,
//! - a new cluster has no higher numbers than the former one, or the wrong clock has set its date,
//! - after the faults, the hosts neither all vote in one cluster nor name a remedy. They may need
//!   one only after the loss of the founder or of a quorum.

mod faults;
mod history;
mod host;
mod operator;
mod process;
mod site;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use paxos_core::Random;
use paxos_machines::{Conditions, Printed, Switch, Trace, in_virtual_time};
use paxos_net::ClientError;
use tokio::time::{Instant, sleep};

use self::history::{FAILING_COMMAND, Numbers};
use self::host::PeerHost;
use self::operator::{Operator, make_voter};
use self::process::Process;
use self::site::Site;

/// After the faults, the hosts must have a working cluster within this time.
const COMPLETION_TIME: Duration = Duration::from_secs(120);

/// If they have lost too many disks, the operator follows a remedy that they name for this long.
const REMEDY_TIME: Duration = Duration::from_secs(12);

/// After a power cut, a node agrees to no drop until the log has a note of its start.
const SETTLING_TIME: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The parts of the reasons that tell the operator to empty all folders.
const REMEDIES: [&str; 3] =
    ["empty their folders", "with empty folders", "If all its disks are lost"];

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
    site: Rc<Site>,
    /// The listed hosts, then a further one with the same list, and then a clone of a listed one.
    hosts: Vec<PeerHost>,
    listed: usize,
    /// The hosts below this index must work.
    members: usize,
    operator: Operator,
    random: Random,
    is_far: bool,
    /// The data directories that were lost since the hosts last were all empty.
    lost_disks: usize,
    /// Whether one of them was that of the founder, before any command.
    has_lost_founder: bool,
    has_exchanged_volumes: bool,
    counts: BTreeMap<String, u64>,
}

/// Runs the formation that a seed selects, and checks it.
pub fn run_formation(seed: u64, printed: Printed) -> FormationReport {
    in_virtual_time(async {
        let trace = Trace::new(printed);
        let mut run = FormationRun::new(seed, trace.clone());
        let result = run.run().await;
        for host in &mut run.hosts {
            host.kill(None).await;
        }
        let history = run.site.history.borrow();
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
        let listed = [3, 3, 3, 3, 3, 5, 2, 1][random.below(8) as usize];
        let switch = Switch::new(random.draw(), trace.clone());
        let is_far = random.below(4) == 0;
        let delay = Duration::from_millis(if is_far { 100 } else { 1 });
        let loss = if random.below(3) == 0 { 20 } else { 0 };
        switch.set_conditions(Conditions { delay, loss, ..Conditions::default() });
        // Each change of the members fills one window, which takes most of the time of a run.
        let window = (random.below(8) > 0).then_some(16);
        let site = Rc::new(Site::new(switch, trace, listed, window));
        let original = random.below(listed as u64) as usize;
        let entries = (0..=listed).chain([original]).enumerate();
        FormationRun {
            hosts: entries.map(|(index, of)| PeerHost::new(index, of, site.clone())).collect(),
            operator: Operator::new(site.clone(), random.draw()),
            site,
            listed,
            members: listed,
            random,
            is_far,
            lost_disks: 0,
            has_lost_founder: false,
            has_exchanged_volumes: false,
            counts: [("seeds at 200 ms".to_owned(), is_far.into())].into(),
        }
    }

    async fn run(&mut self) -> Result<(), String> {
        self.inject_faults().await;
        self.await_cluster().await?;
        if self.random.below(6) == 0 {
            self.grow().await?;
        }
        if self.random.below(4) == 0 {
            self.fail_in_a_command().await?;
            // With fewer, the others have no quorum. After an exchange, the operator must first
            // record the new addresses.
            if self.members >= 3 && !self.has_exchanged_volumes {
                self.count("rejoins after a panic");
                let index = self.random.below(self.members as u64) as usize;
                self.hosts[index].lose_disk().await;
                self.lost_disks = 0;
                self.has_lost_founder = false;
                self.await_cluster().await?;
            }
        }
        Ok(())
    }

    /// Waits until all members take commands in one cluster, and checks that it has the earlier
    /// ones. The operator only founds a cluster, if there is none or too little is left of it.
    async fn await_cluster(&mut self) -> Result<(), String> {
        self.start_members();
        let mut deadline = Instant::now() + COMPLETION_TIME;
        let mut without_remedy = Instant::now();
        let mut next_order = Instant::now();
        let mut last = "not all members take commands".to_owned();
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            if let Some(violation) = self.site.history.borrow().violation() {
                return Err(violation);
            }
            let is_empty = !self.hosts.iter().any(PeerHost::has_data);
            if is_empty && !self.operator.runs_command() && Instant::now() >= next_order {
                self.order();
                next_order = Instant::now() + Duration::from_secs(2);
            }
            if !self.needs_remedy() {
                without_remedy = Instant::now();
            } else if without_remedy.elapsed() >= REMEDY_TIME {
                self.begin_anew().await;
                deadline = Instant::now() + COMPLETION_TIME;
            }
            if self.processes().all(Process::has_acknowledged) {
                match self.check_cluster().await {
                    Ok(()) => return Ok(()),
                    Err(error) => last = error.to_string(),
                }
            }
        }
        let reasons: Vec<_> = self.hosts.iter().map(PeerHost::reason).collect();
        Err(format!("{last}, after {} lost disks: {reasons:?}", self.lost_disks))
    }

    /// The hosts may wait for ever only after too many losses, and must then say what to do.
    fn needs_remedy(&self) -> bool {
        let names_remedy = |reason: String| REMEDIES.iter().any(|remedy| reason.contains(remedy));
        (self.has_lost_founder || self.lost_disks > (self.listed - 1) / 2)
            && self.hosts.iter().filter_map(PeerHost::reason).any(names_remedy)
    }

    async fn begin_anew(&mut self) {
        self.count("new beginnings by the operator");
        for host in &mut self.hosts {
            host.lose_disk().await;
        }
        self.lost_disks = 0;
        self.has_lost_founder = false;
        self.start_members();
    }

    async fn check_cluster(&mut self) -> Result<(), ClientError> {
        let (client, cluster) = self.operator.client().await?;
        let members = client.members_at(client.read_index().await?).await?.membership;
        let voters = members.quorums.acceptors().count();
        if voters != self.members || members.members.len() != self.members {
            self.site.history.borrow_mut().fail(format!("the members are {members:?}"));
        }
        let expected = self.site.history.borrow().commands_of(cluster);
        let found = client.typed::<Numbers>()?.query(&()).await?;
        self.site.history.borrow_mut().check_state(&expected, &found);
        Ok(())
    }

    /// Adds and promotes the further host. No other one restarts, or gets a longer list.
    async fn grow(&mut self) -> Result<(), String> {
        self.count("added hosts");
        self.site.history.borrow_mut().on_member_added();
        let address = self.hosts[self.members].address();
        self.members += 1;
        self.start_members();
        let deadline = Instant::now() + COMPLETION_TIME;
        loop {
            let step = async { make_voter(&self.operator.client().await?.0, &address).await };
            match step.await {
                Ok(true) => return self.await_cluster().await,
                last if Instant::now() >= deadline => {
                    let reason = self.hosts[self.members - 1].reason();
                    return Err(format!("the further host does not vote: {last:?}, {reason:?}"));
                }
                _ => sleep(Duration::from_secs(1)).await,
            }
        }
    }

    /// Every node fails in one command, and restarts by itself until the cluster has dropped it.
    async fn fail_in_a_command(&mut self) -> Result<(), String> {
        self.count("panics");
        sleep(SETTLING_TIME).await;
        let runs_before: Vec<_> = self.processes().map(Process::runs).collect();
        let has_restarted = |run: &Self| {
            run.processes().zip(&runs_before).all(|(process, before)| process.runs() > *before)
        };
        let deadline = Instant::now() + COMPLETION_TIME;
        while !has_restarted(self) {
            if Instant::now() >= deadline {
                return Err("not every node has restarted after the failing command".to_owned());
            }
            if let Ok((client, _)) = self.operator.client().await
                && let Ok(client) = client.typed::<Numbers>()
                && client.execute(&FAILING_COMMAND).await.is_ok()
            {
                return Err("the failing command was acknowledged".to_owned());
            }
            sleep(Duration::from_secs(1)).await;
        }
        self.await_cluster().await
    }

    fn order(&mut self) {
        if let Some(command) = self.operator.order(self.random.draw()) {
            self.count(&format!("runs of {command}"));
        }
    }

    fn start(&mut self, index: usize) {
        self.hosts[index].start(self.random.draw());
    }

    fn start_members(&mut self) {
        for index in 0..self.members {
            self.start(index);
        }
        for process in self.processes() {
            process.forget_acknowledgements();
        }
    }

    /// The processes of the members.
    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.hosts[..self.members].iter().filter_map(|host| host.process.as_ref())
    }

    fn count(&mut self, what: &str) {
        *self.counts.entry(what.to_owned()).or_default() += 1;
    }
}

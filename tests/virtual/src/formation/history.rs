//! Checks the clusters that the orders of one run found, and the commands that they acknowledge.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::time::Duration;

use paxos_core::internal::ClusterId;
use paxos_core::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

/// The service panics at this command.
pub(super) const FAILING_COMMAND: u64 = 0;

/// `init` allows a clock to be a minute ahead, and the date is rounded.
const DATE_TOLERANCE: Duration = Duration::from_secs(61);

/// The numbers of all commands.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Numbers(pub(super) Vec<u64>);

/// What a command has seen of its cluster.
#[derive(Serialize, Deserialize)]
pub(super) struct Receipt {
    first_number: u64,
    date: Option<Duration>,
}

impl StateMachine for Numbers {
    const NAME: &'static str = "numbers";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = u64;
    type Reply = Receipt;
    type Query = ();
    type Answer = Vec<u64>;

    fn apply(&mut self, context: &mut Context<'_>, number: u64) -> Receipt {
        self.0.push(number);
        if number == FAILING_COMMAND {
            // Unlike `panic!`, this prints nothing.
            resume_unwind(Box::new("a planted failure"));
        }
        Receipt { first_number: context.first_number(), date: context.date() }
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

#[derive(Default)]
struct ClusterHistory {
    /// The hosts that have had a data directory of it.
    hosts: BTreeSet<usize>,
    /// The commands that it has acknowledged, and those of its backup.
    commands: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct History {
    listed: usize,
    /// The hosts below this index may have data: the listed ones, and those that were added.
    members: usize,
    orders: usize,
    clusters: BTreeMap<ClusterId, ClusterHistory>,
    /// The cluster of the data directory on each volume.
    data: BTreeMap<u64, ClusterId>,
    /// The cluster that was founded last.
    newest: Option<ClusterId>,
    /// The cluster that has acknowledged a command last, and its first number.
    serving: Option<(ClusterId, u64)>,
    last_command: u64,
    violation: Option<String>,
}

impl History {
    pub(super) fn new(listed: usize) -> Self {
        History { listed, members: listed, ..History::default() }
    }

    /// The operator has begun `init` or `restore`.
    pub(super) fn on_order(&mut self) {
        self.orders += 1;
    }

    /// A `restore` has founded this cluster from a backup with these commands.
    pub(super) fn on_restored(&mut self, cluster: ClusterId, commands: &[u64]) {
        self.clusters.entry(cluster).or_default().commands.extend(commands);
    }

    /// The operator adds the next further host.
    pub(super) fn on_member_added(&mut self) {
        self.members += 1;
    }

    /// A host has a data directory of this cluster on this volume.
    pub(super) fn on_data(&mut self, host: usize, volume: u64, cluster: ClusterId) {
        if host >= self.members {
            self.fail(format!("host {host} has got a life, but is a stranger or a clone"));
        }
        if !self.clusters.contains_key(&cluster) {
            self.newest = Some(cluster);
            if self.clusters.len() >= self.orders {
                self.fail(format!("cluster {cluster} exists without an order of its own"));
            }
            if let Some(other) = self.data.values().next() {
                self.fail(format!("cluster {cluster} is founded while a host has data of {other}"));
            }
        }
        self.clusters.entry(cluster).or_default().hosts.insert(host);
        if self.data.insert(volume, cluster).is_some_and(|former| former != cluster) {
            self.fail(format!("host {host} has given up its data"));
        }
    }

    pub(super) fn on_lost_volume(&mut self, volume: u64) {
        self.data.remove(&volume);
    }

    pub(super) fn next_command(&mut self) -> u64 {
        self.last_command += 1;
        self.last_command
    }

    /// `true_date` is that of a right clock.
    pub(super) fn on_acknowledged(
        &mut self,
        cluster: ClusterId,
        command: u64,
        Receipt { first_number, date }: Receipt,
        true_date: Duration,
    ) {
        let history = self.clusters.entry(cluster).or_default();
        history.commands.insert(command);
        if history.hosts.len() < self.listed {
            self.fail(format!("cluster {cluster} serves before all listed hosts have joined"));
        }
        if let Some((last, last_number)) = self.serving.replace((cluster, first_number))
            && last != cluster
            && first_number <= last_number
        {
            self.fail(format!("cluster {cluster} serves after {last}, and has no higher numbers"));
        }
        let latest = true_date + DATE_TOLERANCE;
        if Duration::from_micros(first_number) > latest || date.is_none_or(|date| date > latest) {
            self.fail(format!(
                "one wrong clock has decided: at {true_date:?}, cluster {cluster} has the date \
                 {date:?} and the first number {first_number}"
            ));
        }
    }

    /// `expected` was acknowledged before the read that has returned `found`.
    pub(super) fn check_state(&mut self, expected: &BTreeSet<u64>, found: &[u64]) {
        let distinct: BTreeSet<_> = found.iter().copied().collect();
        if distinct.len() < found.len() {
            self.fail("a command has run twice".to_owned());
        }
        if distinct.contains(&FAILING_COMMAND) {
            self.fail("half of the failing command is in the state".to_owned());
        }
        if let Some(lost) = expected.difference(&distinct).next() {
            self.fail(format!("the acknowledged command {lost} is lost"));
        }
    }

    pub(super) fn commands_of(&self, cluster: ClusterId) -> BTreeSet<u64> {
        self.clusters.get(&cluster).map(|history| history.commands.clone()).unwrap_or_default()
    }

    pub(super) fn has_last_opened(&self) -> bool {
        self.serving.map(|(cluster, _)| cluster) == self.newest
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.clusters.values().map(|history| history.commands.len() as u64).sum()
    }

    pub(super) fn violation(&self) -> Option<String> {
        self.violation.clone()
    }

    pub(super) fn fail(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }
}

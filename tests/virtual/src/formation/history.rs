//! Checks the commands that the clusters of one formation acknowledge.

use std::collections::{BTreeMap, BTreeSet};

use paxos_core::{ClusterId, Context, StateMachine};
use serde::{Deserialize, Serialize};

/// The numbers of all commands. The reply is the first number of the cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Numbers(Vec<u64>);

impl StateMachine for Numbers {
    const NAME: &'static str = "numbers";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = Vec<u64>;

    fn apply(&mut self, context: &mut Context<'_>, number: u64) -> u64 {
        self.0.push(number);
        context.first_number()
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

#[derive(Default)]
struct ClusterHistory {
    /// The hosts that have had a data directory of it.
    hosts: BTreeSet<usize>,
    commands: BTreeSet<u64>,
}

pub(super) struct History {
    listed: usize,
    clusters: BTreeMap<ClusterId, ClusterHistory>,
    /// The cluster of the data directory of each host.
    data: BTreeMap<usize, ClusterId>,
    /// The cluster that was founded last.
    newest: Option<ClusterId>,
    /// The cluster that has acknowledged a command last, and its first number.
    serving: Option<(ClusterId, u64)>,
    last_command: u64,
    violation: Option<String>,
}

impl History {
    pub(super) fn new(listed: usize) -> Self {
        History {
            listed,
            clusters: BTreeMap::new(),
            data: BTreeMap::new(),
            newest: None,
            serving: None,
            last_command: 0,
            violation: None,
        }
    }

    /// A host has a data directory of this cluster.
    pub(super) fn on_data(&mut self, host: usize, cluster: ClusterId) {
        if !self.clusters.contains_key(&cluster) {
            self.newest = Some(cluster);
            if let Some((other, _)) = self.data.range(..self.listed).next() {
                self.fail(format!("cluster {cluster} is founded while host {other} has data"));
            }
        }
        self.clusters.entry(cluster).or_default().hosts.insert(host);
        if self.data.insert(host, cluster).is_some_and(|former| former != cluster) {
            self.fail(format!("host {host} has given up its data"));
        }
    }

    pub(super) fn on_lost_disk(&mut self, host: usize) {
        self.data.remove(&host);
    }

    pub(super) fn next_command(&mut self) -> u64 {
        self.last_command += 1;
        self.last_command
    }

    pub(super) fn on_acknowledged(&mut self, cluster: ClusterId, command: u64, first_number: u64) {
        let history = self.clusters.entry(cluster).or_default();
        history.commands.insert(command);
        if (0..self.listed).any(|host| !history.hosts.contains(&host)) {
            self.fail(format!("cluster {cluster} serves before all listed hosts have joined"));
        }
        if let Some((last, last_number)) = self.serving.replace((cluster, first_number))
            && last != cluster
            && first_number <= last_number
        {
            self.fail(format!("cluster {cluster} serves after {last}, and has no higher numbers"));
        }
    }

    /// `expected` was acknowledged before the read that has returned `found`.
    pub(super) fn check_state(&mut self, expected: &BTreeSet<u64>, found: &[u64]) {
        let distinct: BTreeSet<_> = found.iter().copied().collect();
        if distinct.len() < found.len() {
            self.fail("a command has run twice".to_owned());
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

//! `torture`: increments one counter while leaders are killed, and checks the result.

use std::cell::Cell;
use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use paxos_app::block_on;
use paxos_app::exit::{Exit, Fault, Signals};
use paxos_app::internal::{PolicyOptions, grouped, stdin_closed};
use paxos_app::options::Common;
use paxos_app::output::Output;
use paxos_core::internal::parse_duration;
use serde::Serialize;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::CountingService;
use crate::clients::{CountingClients, KILLS_MIN, LoadPlan};
use crate::count_check::CountCheck;
use crate::latency::{LatencySummary, table};
use crate::leader_killer::{LeaderKiller, LeaderKills};
use crate::test_cluster::TestCluster;
use crate::timeline::Timeline;

/// Minimum kill period. With a shorter one, nodes would be killed before they have started.
const PERIOD_MIN: Duration = Duration::from_millis(500);
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between checks of the leader and of the clients.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for all nodes to catch up after the load has ended.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  {app} torture --clients 8 --ops 10000 --kill-leader-every 2s
  {app} torture --kill-leader-every 2s --policy phi-ranked
  {app} torture --cluster my-cluster/cluster.toml --until-stdin-closes    (kills no nodes)";

/// Increment one counter while leaders are killed, and check that no increment is lost
///
/// Without --cluster, the command starts three nodes in a temporary folder and can kill their
/// leaders. With --cluster, it puts load on that cluster and kills no nodes; you can restart hosts
/// or replace members meanwhile. With --kill-leader-every, the operations are spread over at least
/// five periods. An operation is retried for one minute, or longer with --timeout.
/// Exit 1 if an acknowledged increment is lost or counted twice. With --kill-leader-every, also if
/// there were fewer than three kills or the leader never changed. Ctrl-C ends the load early and
/// checks the result, with exit code 130 if it passes; a second one stops at once.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Torture {
    /// Number of clients; each sends one operation at a time
    #[arg(long, value_name = "N", default_value_t = 8)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1024))]
    clients: u64,

    /// Operations per client; one in four is a read
    #[arg(long, value_name = "N", default_value_t = 1000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    ops: u64,

    /// Kill the leader once per DURATION, and restart it after half of that time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    kill_leader_every: Option<Duration>,

    /// Continue until stdin is closed, instead of for a number of operations
    #[arg(long, requires = "cluster", conflicts_with_all = ["ops", "kill_leader_every"])]
    until_stdin_closes: bool,

    /// Write all requests and replies to this file, as JSON Lines
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,

    #[command(flatten)]
    policy: PolicyOptions,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct TortureReport {
    #[serde(flatten)]
    kills: LeaderKills,
    longest_gap_ms: u64,
    #[serde(flatten)]
    check: CountCheck,
    increments: LatencySummary,
    reads: LatencySummary,
}

impl Torture {
    /// Runs the test and prints its result.
    ///
    /// # Errors
    /// Wrong usage, any error that stopped the test, or a failed check.
    pub fn run<S: CountingService>(&self, output: &Output) -> anyhow::Result<Exit> {
        self.check_options()?;
        block_on(async {
            let mut signals = Signals::catch()?;
            let signal = Cell::new(None);
            let second_signal = async {
                signal.set(Some(signals.next().await));
                output.message("checking the result; a second signal stops at once");
                signals.next().await
            };
            tokio::select! {
                exit = self.test::<S>(output, &signal) => exit,
                exit = second_signal => Ok(exit),
            }
        })
    }

    fn check_options(&self) -> Result<(), Fault> {
        let local_only = self.kill_leader_every.is_some() || self.policy.is_given();
        if local_only && self.common.names_cluster() {
            return Err(Fault::usage(
                "--kill-leader-every and --policy apply only to nodes that this command starts: \
                 omit --cluster",
            ));
        }
        if self.kill_leader_every.is_some_and(|period| period < PERIOD_MIN) {
            return Err(Fault::usage("--kill-leader-every must be at least 500ms"));
        }
        self.common.require_cluster_option()
    }

    /// `signal` gets a value if the user ends the load early.
    async fn test<S: CountingService>(
        &self,
        output: &Output,
        signal: &Cell<Option<Exit>>,
    ) -> anyhow::Result<Exit> {
        let timeline = Timeline::start(output);
        let mut cluster = TestCluster::open::<S>(&self.common, &self.policy).await?;
        if let Some(children) = &cluster.children {
            timeline.print(format_args!("{} nodes started", children.nodes().len()))?;
        }
        let plan = LoadPlan {
            clients: self.clients,
            ops: if self.until_stdin_closes { u64::MAX } else { self.ops },
            // A random name, so that only the increments of this run are counted.
            counter: format!("torture-{:016x}", getrandom::u64()?),
            history: self.history.clone(),
            pause: Duration::ZERO,
            kill_period: self.kill_leader_every,
        };
        let mut clients = CountingClients::start::<S>(plan, &cluster.config)?;
        let stdin = self.until_stdin_closes.then(|| tokio::spawn(stdin_closed()));
        let mut killer = cluster
            .children
            .as_mut()
            .map(|children| LeaderKiller::new(children, &timeline, self.kill_leader_every));
        let mut next_report = Instant::now() + PROGRESS_INTERVAL;
        let is_stopped =
            || signal.get().is_some() || stdin.as_ref().is_some_and(JoinHandle::is_finished);
        while !clients.are_done()? && !is_stopped() {
            if let Some(killer) = &mut killer {
                clients.set_kills(killer.step().await?);
            }
            if Instant::now() >= next_report {
                next_report += PROGRESS_INTERVAL;
                let count = grouped(clients.acknowledged());
                timeline.print(format_args!("{count} increments acknowledged"))?;
            }
            sleep(POLL_INTERVAL).await;
        }
        let totals = clients.stop().await?;
        if let Some(error) = clients.first_unknown() {
            output.message(format_args!("the first unknown outcome: {error}"));
        }
        let kills = match killer {
            Some(killer) => killer.finish().await?,
            None => LeaderKills::default(),
        };
        if let Some(children) = &cluster.children {
            timeline.print("all operations are done and all nodes are running")?;
            children.level_within(CATCH_UP_TIMEOUT).await?;
            timeline.print("all nodes have caught up")?;
        }
        let reads = clients.read_and_close::<S>().await?;
        let report = TortureReport {
            kills,
            longest_gap_ms: totals.longest_gap.as_millis() as u64,
            check: CountCheck::new(&totals.increments, &reads, totals.unknown),
            increments: totals.increment_latency.summary(),
            reads: totals.read_latency.summary(),
        };
        output.result(&report, &report)?;
        match self.failures(&report, totals.failed, &reads, signal.get().is_some()).as_slice() {
            [] => Ok(signal.get().unwrap_or(Exit::Done)),
            failures => Err(Fault::new(Exit::CheckFailed, failures.join("; ")).into()),
        }
    }

    /// The failed checks, in words.
    fn failures(
        &self,
        report: &TortureReport,
        failed: u64,
        reads: &[u64],
        is_short: bool,
    ) -> Vec<String> {
        let LeaderKills { kills, leader_changes } = report.kills;
        let done = reads.len() as u64;
        let all = self.clients;
        let killing = self.kill_leader_every.is_some() && !is_short;
        let differs = "the counter differs from the acknowledged increments: the final reads";
        let few = format!("only {kills} kills: at least {KILLS_MIN} needed");
        let checks = [
            (report.check.is_passed(), format!("{differs} {reads:?}")),
            (failed == 0, format!("{failed} operations failed")),
            (done == all, format!("only {done} of {all} final reads succeeded")),
            (!killing || kills >= KILLS_MIN, few),
            (!killing || leader_changes > 0, "the leader never changed".to_owned()),
        ];
        checks.into_iter().filter(|(passed, _)| !passed).map(|(_, failure)| failure).collect()
    }
}

impl fmt::Display for TortureReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LeaderKills { kills, leader_changes } = self.kills;
        writeln!(f, "{}", table(&[("incr", self.increments), ("get", self.reads)]))?;
        let gap = self.longest_gap_ms;
        writeln!(f, "kills {kills}, leader changes {leader_changes}, longest gap {gap} ms")?;
        write!(f, "{}", self.check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::latency::Latency;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        torture: Torture,
    }

    fn parse(line: &[&str]) -> Result<Torture, clap::Error> {
        Line::try_parse_from(["x"].iter().chain(line)).map(|line| line.torture)
    }

    fn report(kills: u64, leader_changes: u64) -> TortureReport {
        let latency = Latency::default().summary();
        TortureReport {
            kills: LeaderKills { kills, leader_changes },
            longest_gap_ms: 812,
            check: CountCheck::new(&[1, 2, 3], &[3], 0),
            increments: latency,
            reads: latency,
        }
    }

    #[test]
    fn options_for_local_nodes_are_rejected_with_a_cluster() {
        let check = |line: &[&str]| parse(line).unwrap().check_options();
        assert!(check(&["--cluster", "c.toml", "--kill-leader-every", "2s"]).is_err());
        assert!(check(&["--cluster", "c.toml"]).is_ok());
        assert!(check(&["--kill-leader-every", "2s"]).is_ok());
        assert!(check(&["--kill-leader-every", "0s"]).is_err());
        assert!(check(&["--via", "127.0.0.1:7401"]).is_err());
        assert!(check(&["--policy", "phi"]).is_ok());
        assert!(check(&["--cluster", "c.toml", "--policy", "heartbeat"]).is_err());
    }

    #[test]
    fn until_stdin_closes_requires_a_cluster() {
        let parses = |line: &[&str]| parse(&[&["--until-stdin-closes"][..], line].concat()).is_ok();
        assert!(parses(&["--cluster", "c.toml"]));
        assert!(!parses(&[]) && !parses(&["--cluster", "c.toml", "--ops", "7"]));
        assert!(!parses(&["--cluster", "c.toml", "--kill-leader-every", "2s"]));
    }

    #[test]
    fn the_output_is_as_documented() {
        let report = report(4, 3);
        let text = report.to_string();
        let last: Vec<_> = text.lines().rev().take(2).collect();
        assert_eq!(last[1], "kills 4, leader changes 3, longest gap 812 ms");
        assert_eq!(last[0], "acknowledged 3, counter 3, lost 0, doubled 0");
        let json = paxos_app::internal::json(&report).unwrap();
        let start = r#"{"v":1,"kills":4,"leader_changes":3,"longest_gap_ms":812,"acknowledged":3,"#;
        assert!(json.starts_with(start), "{json}");
    }

    #[test]
    fn a_run_fails_with_too_few_kills_or_without_a_leader_change() {
        let killing = parse(&["--clients", "1", "--kill-leader-every", "2s"]).unwrap();
        let calm = parse(&["--clients", "1"]).unwrap();
        let failures = |torture: &Torture, kills, leader_changes, failed| {
            torture.failures(&report(kills, leader_changes), failed, &[3], false).len()
        };
        assert_eq!(failures(&killing, 3, 1, 0), 0);
        assert_eq!(failures(&killing, 2, 1, 0), 1);
        assert_eq!(failures(&killing, 3, 0, 0), 1);
        assert_eq!(failures(&calm, 0, 0, 0), 0);
        assert_eq!(failures(&calm, 0, 0, 1), 1);
    }
}

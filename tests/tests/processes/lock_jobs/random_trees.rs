//! Competing clients run random trees of processes, and suffer signals and network cuts.
//!
//! The kernel is the observer. Each job begins with `flock -n` on a file, and all its processes
//! inherit that descriptor. So `flock` fails exactly if a process of an earlier job still exists.
//!
//! A seed determines the trees and the faults, but not the schedule of the processes.

use std::env;
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::Command;

use paxos_core::Random;
use paxos_tests::processes::locks::LOCK;
use paxos_tests::processes::proxy::Proxy;
use paxos_tests::processes::{Cluster, Process, until};
use paxos_tests::short_or_full;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::{ODD_SHELL, Scenario, Site, failures};

const JOBS_PER_SEED: usize = 3;
const SEEDS_AT_ONCE: usize = 20;
const DEPTH_MAX: u64 = 4;

/// The cluster grants the lock again 2.2 s after the ttl. So late may SIGKILL be on a busy machine.
const TIMES: [&str; 4] = ["--ttl", "4s", "--grace", "2s"];

/// The first lines of each job.
const OBSERVE: &str = "exec 9>> observed > /dev/null 2>&1
flock -n 9 || echo token $PAXOS_LOCK_TOKEN >> overlaps";

/// Waits until the test ends.
const IDLE: &str = "flock -s alive true";

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs flock, setsid")]
fn two_jobs_never_run_at_once() {
    run_seeds(0..short_or_full(2, 4));
}

#[test]
#[ignore = "slow: 200 seeds, or the range in JOB_SEEDS"]
fn two_jobs_never_run_at_once_with_many_seeds() {
    let seeds = env::var("JOB_SEEDS").unwrap_or_else(|_| "0..200".to_owned());
    let (first, end) = seeds.split_once("..").expect("JOB_SEEDS is a range, such as 0..200");
    run_seeds(first.parse().unwrap()..end.parse().unwrap());
}

fn run_seeds(seeds: Range<u64>) {
    let cluster = Cluster::for_clients(LOCK);
    let seeds: Vec<_> = seeds.collect();
    let scenario = |&seed: &u64| -> Scenario<'_> {
        (format!("seed-{seed}"), Box::new(move |site| compete(site, seed)))
    };
    let batches = seeds.chunks(SEEDS_AT_ONCE);
    let failed: Vec<_> =
        batches.flat_map(|batch| failures(&cluster, batch.iter().map(scenario))).collect();
    assert!(failed.is_empty(), "{} of {} seeds failed: {failed:?}", failed.len(), seeds.len());
}

/// Each job suffers its fault when the client of the next one has started.
fn compete(site: &Site, seed: u64) {
    let mut random = Random::new(seed);
    let plans: Vec<_> =
        (0..JOBS_PER_SEED).map(|number| Plan::draw(site, number, &mut random)).collect();
    let mut clients = vec![plans[0].start(site)];
    for (number, plan) in plans.iter().enumerate() {
        plan.await_tree(site, &mut clients[number]);
        // The earlier clients have lost the lock, and a proxy costs processor time.
        for client in &mut clients[..number] {
            client.proxy = None;
        }
        clients.push(match plans.get(number + 1) {
            Some(next) => next.start(site),
            None => Client::start(site.run(&["--ttl", "1h"], OBSERVE), None),
        });
        plan.inject_fault(site, &mut clients[number]);
    }
    clients.pop().unwrap().process.wait().assert_ok();
    assert_eq!(site.read("overlaps"), "", "seed {seed}: an earlier job still ran: {plans:#?}");
    for client in &mut clients {
        until("lock run exits", || client.process.has_exited().then_some(()));
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The command ends by itself, and leaves its tree.
    Exit,
    Signal(Signal),
    /// SIGKILL to `lock run` alone.
    Kill,
    /// SIGKILL to the process group of `lock run`, as from `timeout -s KILL`.
    KillGroup,
    KillGuard,
    KillCommand,
    /// SIGTERM to `lock run` and its guard, as from a service manager.
    TerminateBoth,
    /// SIGKILL to `lock run` after SIGTERM, as from an impatient supervisor.
    TerminateAndKill,
    Cut,
    /// The cluster still receives the renewals.
    CutReplies,
}

const FAULTS: [Fault; 13] = [
    Fault::Exit,
    Fault::Signal(Signal::TERM),
    Fault::Signal(Signal::INT),
    Fault::Signal(Signal::HUP),
    Fault::Signal(Signal::USR1),
    Fault::Kill,
    Fault::KillGroup,
    Fault::KillGuard,
    Fault::KillCommand,
    Fault::TerminateBoth,
    Fault::TerminateAndKill,
    Fault::Cut,
    Fault::CutReplies,
];

/// A job and its fault.
#[derive(Debug)]
struct Plan {
    number: usize,
    fault: Fault,
    on_lost: &'static str,
    /// The script with index N is in the file `NUMBER-N`. The last one is the root of the tree.
    scripts: Vec<String>,
    leaves: usize,
}

/// A running `lock run`.
struct Client {
    process: Process,
    proxy: Option<Proxy>,
}

impl Client {
    fn start(mut command: Command, proxy: Option<Proxy>) -> Client {
        command.process_group(0);
        Client { process: Process::start(command), proxy }
    }
}

impl Plan {
    fn draw(site: &Site, number: usize, random: &mut Random) -> Plan {
        let fault = FAULTS[random.below(FAULTS.len() as u64) as usize];
        let on_lost = if random.below(4) == 0 { "kill" } else { "term" };
        let mut plan = Plan { number, fault, on_lost, scripts: Vec::new(), leaves: 0 };
        let depth = 1 + random.below(DEPTH_MAX);
        plan.draw_tree(site, depth, random);
        plan
    }

    /// Writes the scripts of a tree, and returns the command that starts it.
    fn draw_tree(&mut self, site: &Site, depth: u64, random: &mut Random) -> String {
        let script = if depth == 0 {
            self.draw_leaf(random)
        } else {
            let child = self.draw_tree(site, depth - 1, random);
            match random.below(8) {
                0 => format!("{child}; true"),
                1 => format!("{child} | {}", self.draw_tree(site, depth / 2, random)),
                2 => format!("{child} & {}; wait", self.draw_tree(site, depth / 2, random)),
                3 | 4 => format!("timeout 1h {child}; true"),
                5 => format!("setsid {child}; true"),
                6 => format!("(setsid {child} &)"),
                _ => format!("trap '' TERM INT HUP USR1; {child}; true"),
            }
        };
        let file = format!("{}-{}", self.number, self.scripts.len());
        site.write(&file, &script);
        self.scripts.push(script);
        if random.below(3) == 0 { format!("'./{ODD_SHELL}' {file}") } else { format!("sh {file}") }
    }

    fn draw_leaf(&mut self, random: &mut Random) -> String {
        self.leaves += 1;
        let ready = format!("echo >> ready-{}", self.number);
        match random.below(6) {
            0 | 1 => format!("{ready}; exec {IDLE}"),
            2 | 3 => format!("trap '' TERM; {ready}; {IDLE}; true"),
            // It answers SIGTERM with a new session.
            4 => format!("trap 'setsid {IDLE} & exit' TERM; {ready}; {IDLE} & wait"),
            // It keeps moving to a new process.
            _ => format!(
                "trap '' TERM; [ $1 ] || {ready}; sleep 0.3; [ -e alive ] && setsid sh $0 again &"
            ),
        }
    }

    fn start(&self, site: &Site) -> Client {
        let number = self.number;
        let root = self.scripts.len() - 1;
        site.write(&format!("ready-{number}"), "");
        let script =
            format!("{OBSERVE}\necho $$ $PPID > ids-{number}; sh {number}-{root} & read line");
        let options = [&TIMES[..], &["--on-lost", self.on_lost]].concat();
        if matches!(self.fault, Fault::Cut | Fault::CutReplies) {
            let (command, proxy) = site.run_via_proxy(&options, &script);
            Client::start(command, Some(proxy))
        } else {
            Client::start(site.run(&options, &script), None)
        }
    }

    /// Waits until all leaves of the tree run.
    fn await_tree(&self, site: &Site, client: &mut Client) {
        until(&format!("{}: job {} runs", site.name, self.number), || {
            // On a busy machine, a session can expire without any fault.
            if client.process.has_exited() {
                *client = self.start(site);
            }
            (site.read(&format!("ready-{}", self.number)).len() >= self.leaves).then_some(())
        });
    }

    fn inject_fault(&self, site: &Site, client: &mut Client) {
        let id = |text: &str| Pid::from_raw(text.parse().unwrap()).unwrap();
        let ids = site.await_text(&format!("ids-{}", self.number));
        let (command, guard) = ids.split_once(' ').unwrap();
        let Client { process, proxy } = client;
        // The signals to other processes fail if the job has just lost its lock by itself.
        match self.fault {
            Fault::Exit => process.close_stdin(),
            Fault::Signal(signal) => {
                process.signal(signal);
                // The command may have inherited that the signal is ignored.
                process.close_stdin();
            }
            Fault::Kill => process.signal(Signal::KILL),
            Fault::KillGroup => {
                kill_process_group(id(&process.id().to_string()), Signal::KILL).ok();
            }
            Fault::KillGuard => {
                kill_process(id(guard), Signal::KILL).ok();
            }
            Fault::KillCommand => {
                kill_process(id(command), Signal::KILL).ok();
            }
            Fault::TerminateBoth => {
                kill_process(id(guard), Signal::TERM).ok();
                process.signal(Signal::TERM);
            }
            Fault::TerminateAndKill => {
                process.signal(Signal::TERM);
                process.signal(Signal::KILL);
            }
            Fault::Cut => proxy.as_ref().unwrap().drop_all(),
            Fault::CutReplies => proxy.as_ref().unwrap().drop_replies(),
        }
    }
}

//! Runs the model checker on all configurations or on the named ones, and prints one line for each.
//! With `--planted`, checks that each planted bug is found. Prints the steps that lead to a
//! violation.

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use paxos_core::RoleKind;
use paxos_model::{
    BugSearch, Configuration, DropBug, DropSearch, FormationBug, FormationSearch, LeaseLengths,
    LengthBug, NoBug, RejoinBug, RejoinSearch, Rule, Verdict, Violation, check,
};
// The allocator of the apps.
use paxos_tests as _;

const USAGE: &str = "usage: model [NAME... | --small | --large | --planted | --help]";

/// The default configurations with more than 400,000 states.
const LONG_SEARCHES: [&str; 9] = [
    "nacks",
    "crashes",
    "inside",
    "pages",
    "rounds",
    "evicted-pages",
    "drop-rounds",
    "drop-leave-3",
    "drop-join-2",
];

enum Width {
    Left(usize),
    Right(usize),
}

const COLUMNS: [(&str, Width); 14] = [
    ("configuration", Width::Left(17)),
    ("proposers", Width::Right(9)),
    ("rounds", Width::Right(6)),
    ("acceptors", Width::Right(9)),
    ("quorums", Width::Right(7)),
    ("slots", Width::Right(5)),
    ("commands", Width::Right(8)),
    ("crashes", Width::Left(7)),
    ("tail", Width::Right(4)),
    ("also", Width::Left(18)),
    ("states", Width::Right(9)),
    ("depth", Width::Right(5)),
    ("seconds", Width::Right(7)),
    ("verdict", Width::Left(7)),
];

const HELP: &str = "\
Check every possible history of a small cluster with the production roles, within these bounds:

proposers  competing proposers
rounds     campaigns of each proposer, including those after restarts
acceptors  nodes with an acceptor, before or after a membership change
quorums    size of a phase 1 quorum + size of a phase 2 quorum, before a membership change
slots      slots of the log; also the size of the window if there is no membership change
commands   client commands for each proposer
crashes    crashes of each acceptor's node, and of each proposer's node
tail       unsynced groups of log records, which a crash can lose, keep or tear
also       change: the membership changes through the log; shared: proposers and acceptors run on
           the same nodes; nacks: rejections are delivered; learners: learners count votes and
           announce chosen values; snapshots: replicas take, fetch and install snapshots, and logs
           are trimmed; removal: a member is removed, and its disk is wiped

The configurations lease-* change the length of leases. There, rounds are the lease requests of each
proposer, and crashes are those of all acceptors together.
In rejoin*, an acceptor loses its disk.
In drop-*, commands fail. There, rounds are the entries about drops, acceptors are the deciding
replicas, and commands are those of each slot. Crashes include shutdowns and power losses.
In form-*, two commands order waiting hosts to form a cluster. There, acceptors are the hosts.

Messages can be lost, duplicated and reordered without limit, between nodes and inside a node.
tests/search/docs/model-check.md describes what is checked and what is not.

Exit codes: 0 all passed, 1 a rule is violated or a planted bug is missed, 64 usage error.

Examples:
  model              check all configurations
  model nacks        check one configuration
  model --small      omit the configurations with more than 400,000 states
  model --large      check larger configurations, which takes a few minutes
  model --planted    check that each planted bug is found";

/// A configuration of one of the models.
#[derive(Clone, Copy)]
enum Search {
    Log(Configuration),
    Leases(LeaseLengths),
    Rejoin(RejoinSearch),
    Drops(DropSearch),
    Formation(FormationSearch),
}

impl Search {
    fn standard() -> Vec<Self> {
        let log = Configuration::standard().into_iter().map(Search::Log);
        let leases = LeaseLengths::standard().into_iter().map(Search::Leases);
        let rejoins = RejoinSearch::standard().into_iter().map(Search::Rejoin);
        let drops = DropSearch::standard().into_iter().map(Search::Drops);
        let formations = FormationSearch::standard().into_iter().map(Search::Formation);
        log.chain(leases).chain(rejoins).chain(drops).chain(formations).collect()
    }

    fn small() -> Vec<Self> {
        let mut searches = Self::standard();
        searches.retain(|search| !LONG_SEARCHES.contains(&search.name()));
        searches
    }

    fn large() -> Vec<Self> {
        let log = Configuration::large().into_iter().map(Search::Log);
        let leases = LeaseLengths::large().into_iter().map(Search::Leases);
        let rejoins = RejoinSearch::large().into_iter().map(Search::Rejoin);
        let formations = FormationSearch::large().into_iter().map(Search::Formation);
        log.chain(leases).chain(rejoins).chain(formations).collect()
    }

    fn name(&self) -> &'static str {
        match self {
            Search::Log(configuration) => configuration.name,
            Search::Leases(bounds) => bounds.name,
            Search::Rejoin(bounds) => bounds.name,
            Search::Drops(bounds) => bounds.name,
            Search::Formation(bounds) => bounds.name,
        }
    }

    fn run(&self, threads: usize) -> Verdict {
        match self {
            Search::Log(configuration) => {
                check(*configuration, Arc::new(NoBug), &Rule::ALL, threads)
            }
            Search::Leases(bounds) => bounds.search(None),
            Search::Rejoin(bounds) => bounds.search(None),
            Search::Drops(bounds) => bounds.search(None),
            Search::Formation(bounds) => bounds.search(None),
        }
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let passed = match arguments[..] {
        ["--help" | "-h"] => {
            print(format_args!("{HELP}\n\n{USAGE}"));
            true
        }
        ["--planted"] => planted(),
        ["--small"] => search(&Search::small()),
        ["--large"] => search(&Search::large()),
        _ => match select(&arguments) {
            Ok(configurations) => search(&configurations),
            Err(name) => {
                eprintln!("there is no configuration {name:?}\n{USAGE}");
                return ExitCode::from(64);
            }
        },
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The configurations with these names, or the default ones if there are no names. Returns an
/// unknown name as an error.
fn select<'a>(names: &[&'a str]) -> Result<Vec<Search>, &'a str> {
    let every = Search::standard();
    if names.is_empty() {
        return Ok(every);
    }
    let known: Vec<_> = every.into_iter().chain(Search::large()).collect();
    let find = |name: &&'a str| known.iter().find(|one| one.name() == *name).copied().ok_or(*name);
    names.iter().map(find).collect()
}

fn search(configurations: &[Search]) -> bool {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let start = Instant::now();
    let mut states = 0;
    let mut failed = 0;
    row(&COLUMNS.map(|(name, _)| name.to_owned()));
    for configuration in configurations {
        let verdict = configuration.run(threads);
        row(&cells(configuration, &verdict));
        states += verdict.states;
        if !verdict.passed() {
            failed += 1;
            explain(configuration, &verdict);
        }
    }
    print(format_args!("{states} states in {:.1} s", start.elapsed().as_secs_f64()));
    print(format_args!("{} passed, {failed} failed", configurations.len() - failed));
    failed == 0
}

fn cells(search: &Search, verdict: &Verdict) -> Vec<String> {
    let bounds = match search {
        Search::Log(configuration) => log_cells(configuration),
        Search::Leases(bounds) => lease_cells(bounds),
        Search::Rejoin(bounds) => rejoin_cells(bounds),
        Search::Drops(bounds) => drop_cells(bounds),
        Search::Formation(bounds) => formation_cells(bounds),
    };
    let results = [
        verdict.states.to_string(),
        verdict.depth.to_string(),
        format!("{:.1}", verdict.took.as_secs_f64()),
        if verdict.passed() { "passed" } else { "FAILED" }.to_owned(),
    ];
    bounds.into_iter().chain(results).collect()
}

fn lease_cells(bounds: &LeaseLengths) -> [String; 10] {
    let list = |numbers: &[u8]| numbers.iter().map(u8::to_string).collect::<Vec<_>>().join(",");
    [
        bounds.name.to_owned(),
        bounds.rounds.len().to_string(),
        list(bounds.rounds),
        bounds.acceptors().to_string(),
        format!("{} + {}", bounds.quorums.0, bounds.quorums.1),
        "-".to_owned(),
        "-".to_owned(),
        bounds.restarts.to_string(),
        "-".to_owned(),
        format!("lengths {}", list(bounds.lengths)),
    ]
}

fn rejoin_cells(bounds: &RejoinSearch) -> [String; 10] {
    [
        bounds.name.to_owned(),
        "2".to_owned(),
        "1".to_owned(),
        bounds.acceptors().to_string(),
        format!("{} + {}", bounds.quorums.0, bounds.quorums.1),
        bounds.slots().to_string(),
        "1".to_owned(),
        "-".to_owned(),
        "-".to_owned(),
        "lost disk".to_owned(),
    ]
}

fn drop_cells(bounds: &DropSearch) -> [String; 10] {
    [
        bounds.name.to_owned(),
        "-".to_owned(),
        bounds.entries.to_string(),
        bounds.deciders.to_string(),
        "-".to_owned(),
        bounds.batches.to_string(),
        bounds.commands.to_string(),
        bounds.faults.to_string(),
        "-".to_owned(),
        bounds.change.map_or("-".to_owned(), |change| format!("{change:?}").to_lowercase()),
    ]
}

fn formation_cells(bounds: &FormationSearch) -> [String; 10] {
    let mut cells = std::array::from_fn(|_| "-".to_owned());
    cells[0] = bounds.name.to_owned();
    cells[3] = bounds.hosts.to_string();
    cells[9] = match (bounds.has_damage, bounds.late_host) {
        (true, Some(_)) => "damage, late disk",
        (true, None) => "damage",
        (false, Some(_)) => "late disk",
        (false, None) => "-",
    }
    .to_owned();
    cells
}

fn log_cells(configuration: &Configuration) -> [String; 10] {
    [
        configuration.name.to_owned(),
        configuration.hosts_of(RoleKind::Proposer).count().to_string(),
        configuration.campaigns.to_string(),
        configuration.acceptors.to_string(),
        format!("{} + {}", configuration.phase1, configuration.phase2),
        configuration.slots.to_string(),
        configuration.commands.to_string(),
        configuration.crash_bounds(),
        configuration.unsynced.to_string(),
        configuration.features(),
    ]
}

/// Prints a table row: text is left-aligned, numbers are right-aligned.
fn row(cells: &[String]) {
    let aligned = cells.iter().zip(COLUMNS).map(|(cell, (_, width))| match width {
        Width::Left(width) => format!("{cell:<width$}"),
        Width::Right(width) => format!("{cell:>width$}"),
    });
    print(format_args!("{}", aligned.collect::<Vec<_>>().join("  ").trim_end()));
}

/// Prints a line. Ignores errors, because the reader may close the pipe.
fn print(line: fmt::Arguments<'_>) {
    writeln!(io::stdout(), "{line}").ok();
}

fn explain(configuration: &Search, verdict: &Verdict) {
    for goal in &verdict.unreached {
        print(format_args!("  never reached: {goal}"));
    }
    if verdict.violation.is_some() {
        // A single thread is slower, but finds a shortest trace.
        let again = configuration.run(1);
        print_trace(again.violation.as_ref().or(verdict.violation.as_ref()));
    }
}

fn print_trace(violation: Option<&Violation>) {
    let Some(violation) = violation else { return };
    print(format_args!("  \"{}\" is violated by these steps:", violation.rule));
    for (place, step) in violation.trace.iter().enumerate() {
        print(format_args!("  {:>3}. {step}", place + 1));
    }
}

fn planted() -> bool {
    let bugs = BugSearch::every();
    let log =
        bugs.iter().map(|bug| (format!("{} ({})", bug.name, bug.configuration.name), bug.search()));
    let leases =
        LengthBug::ALL.into_iter().map(|bug| (format!("{bug:?}"), bug.bounds().search(Some(bug))));
    let rejoins =
        RejoinBug::ALL.into_iter().map(|bug| (format!("{bug:?}"), bug.bounds().search(Some(bug))));
    let drops =
        DropBug::ALL.into_iter().map(|bug| (format!("{bug:?}"), bug.bounds().search(Some(bug))));
    let formations = FormationBug::ALL
        .into_iter()
        .map(|bug| (format!("{bug:?}"), bug.bounds().search(Some(bug))));
    let mut count = 0;
    let mut failed = 0;
    for (name, verdict) in log.chain(leases).chain(rejoins).chain(drops).chain(formations) {
        count += 1;
        let found = if verdict.violation.is_some() { "found" } else { "MISSED" };
        let took = verdict.took.as_secs_f64();
        print(format_args!("{name}: {found} after {} states in {took:.1} s", verdict.states));
        print_trace(verdict.violation.as_ref());
        failed += usize::from(verdict.violation.is_none());
    }
    print(format_args!("{} passed, {failed} failed", count - failed));
    failed == 0
}

//! A program with subcommands, options and tasks of its own.

use std::sync::atomic::{AtomicBool, Ordering};

use paxos_core::Context;
use serde::{Deserialize, Serialize};

use super::*;
use crate::cli::exit::Fault;

#[derive(Default, Serialize, Deserialize)]
struct Flock(u64);

impl StateMachine for Flock {
    const NAME: &'static str = "service";
    const ENCODING: paxos_actors::Encoding = paxos_actors::Encoding::Compact;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, sheep: u64) -> u64 {
        self.0 += sheep;
        self.0
    }

    fn query(&self, (): ()) {}
}

/// Counts sheep
#[derive(Subcommand)]
enum Own {
    Count,
    Drops,
    Query { flock: u8 },
}

fn selected(line: &str) -> Selected<Own> {
    let command = Program::<Flock>::new().command::<Own>();
    assert_eq!(command.get_about().unwrap().to_string(), "Counts sheep");
    command.clone().debug_assert();
    select::<Flock, _>(&command.try_get_matches_from(line.split(' ')).unwrap()).unwrap().1
}

#[test]
fn an_own_subcommand_replaces_a_built_in_one() {
    assert!(matches!(selected("x count"), Selected::Own(Own::Count)));
    assert!(matches!(selected("x query 7"), Selected::Own(Own::Query { flock: 7 })));
    assert!(matches!(selected("x drops"), Selected::Own(Own::Drops)));
    assert!(matches!(selected("x command -5"), Selected::BuiltIn(_)));
}

#[test]
fn help_lists_own_subcommands_first() {
    let help = Program::<Flock>::new().command::<Own>().render_help().to_string();
    let places = ["count", "query", "dev", "command", "init"]
        .map(|name| help.find(&format!("\n  {name} ")).unwrap());
    assert!(places.is_sorted(), "{help}");
}

#[test]
fn nodes_get_the_options_and_tasks_of_the_program_and_a_failed_task_ends_it() {
    static OBSERVED: AtomicBool = AtomicBool::new(false);
    let counted = Rc::new(tokio::sync::Notify::new());
    let awaited = counted.clone();
    let program = program::<Flock>()
        .node(|node| node.observer(|_| OBSERVED.store(true, Ordering::Relaxed)))
        .lead(async move |client, _| {
            while client.execute(&1).await.is_err() {}
            counted.notify_one();
        })
        .task(async move |_| {
            awaited.notified().await;
            Err(Fault::new(Exit::TryAgain, "a wolf").into())
        });
    let home = tempfile::tempdir().unwrap();
    let line = format!("x dev --port 0 --dir {}", home.path().display());
    let Selected::BuiltIn(dev) = selected(&line) else { panic!("dev is built in") };
    let quiet = Output { quiet: true, ..Output::default() };
    let error = program.run_built_in(&dev, &quiet, &|| Command::new("x")).unwrap_err();
    assert_eq!(Exit::of(&error), Exit::TryAgain, "{error:#}");
    assert!(OBSERVED.load(Ordering::Relaxed));
}

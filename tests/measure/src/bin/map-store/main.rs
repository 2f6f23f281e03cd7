//! The service of the README with the allocator of the system, for `tests/soak/state-memory`.
//! `map-store measure` runs its clients.

mod measure;

use std::collections::BTreeMap;
use std::env;
use std::process::ExitCode;

use clap::Parser;
use paxos_actors::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Store(BTreeMap<String, String>);

impl StateMachine for Store {
    const NAME: &'static str = "store";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = (String, String);
    type Reply = Option<String>;
    type Query = String;
    type Answer = Option<String>;

    fn apply(&mut self, _: &mut Context<'_>, (key, value): (String, String)) -> Option<String> {
        self.0.insert(key, value)
    }

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    if env::args().nth(1).as_deref() != Some("measure") {
        return Ok(paxos_app::main::<Store>());
    }
    println!("{}", measure::Measurement::parse_from(env::args().skip(1)).run()?);
    Ok(ExitCode::SUCCESS)
}

//! The command line of the counter.

mod commands;
mod request;
mod routes;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use paxos_actors::Preset;
use paxos_actors::http::Routes;
use paxos_app::commands::{ClusterCommand, ExtendedCommand};
use paxos_app::exit::Exit;
use paxos_app::options::declare_service;
use paxos_app::output::Output;
use paxos_app::versions::long_version;
use paxos_app::{app, logging};

use counter::Counters;
use load::bench::Bench;
use load::padded::{self, Padded};
use load::torture::Torture;

use crate::commands::demo::CounterDemo;
use crate::commands::get::Get;
use crate::commands::incr::Incr;
use crate::commands::list::ListCounters;
use crate::commands::set::Set;
use crate::commands::watch::WatchCounter;

const EXAMPLES: &str = "\
Examples:
  counter demo
  counter init --nodes 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403 --dir D
  counter incr hits --by 2 --cluster D/cluster.toml";

/// A replicated counter: each increment counts exactly once, even if nodes fail
#[derive(Parser)]
#[command(name = "counter", version, after_help = format!("{EXAMPLES}\n\n{}", Exit::table()))]
#[command(long_version = long_version::<Counters>(env!("CARGO_PKG_VERSION")))]
struct CommandLine {
    #[command(flatten)]
    output: Output,

    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Incr(Incr),
    Get(Get),
    Set(Set),
    List(ListCounters),
    Watch(WatchCounter),
    #[command(flatten)]
    Cluster(ClusterCommand),
    #[command(flatten)]
    Extended(ExtendedCommand),
    Bench(Bench),
    Torture(Torture),
    Demo(CounterDemo),
}

fn main() -> ExitCode {
    declare_service::<Counters>();
    app::run(|line: CommandLine| line.run())
}

impl CommandLine {
    fn run(&self) -> anyhow::Result<Exit> {
        let output = &self.output;
        let log_level = match &self.command {
            Command::Cluster(command) => command.log_level(),
            _ => "error",
        };
        logging::start(output, log_level);
        match &self.command {
            Command::Incr(incr) => incr.run(output),
            Command::Get(get) => get.run(output),
            Command::Set(set) => set.run(output),
            Command::List(list) => list.run(output),
            Command::Watch(watch) => watch.run(output),
            Command::Cluster(ClusterCommand::Serve(serve)) if padded::is_enabled() => {
                serve.run::<Padded<Counters>>(Routes::NONE)
            }
            Command::Cluster(command) => {
                command.run::<Counters, CommandLine>(Preset::default(), routes::ROUTES, output)
            }
            Command::Bench(bench) => bench.run::<Counters>(output),
            Command::Torture(torture) => torture.run::<Counters>(output),
            Command::Extended(command) => command.run::<Counters>(output),
            Command::Demo(demo) => demo.run(output),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_valid() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        for line in [
            "counter init --nodes 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403 --dir D",
            "counter serve --cluster D/cluster.toml --node 1",
            "counter serve --node 1 --until-stdin-closes",
            "counter incr hits --by 2 --cluster D/cluster.toml --via 127.0.0.1:7403",
            "counter incr --request-id 7:1",
            "counter get hits -o json",
            "counter set hits 5 --if-value 4 --timeout 250ms",
            "counter watch --count 3 -q",
            "counter torture --clients 8 --ops 10000 --kill-leader-every 2s --history h.jsonl",
            "counter torture --cluster D/cluster.toml --until-stdin-closes",
            "counter bench --clients 64 --connections 2 --duration 10s --payload 100 -o json",
            "counter status -o json",
            "counter members list --cluster D/cluster.toml -o json",
            "counter members add h4:7400 --role voter --identity D/admin",
            "counter members promote 4 --identity D/admin",
            "counter members demote 2 --identity D/admin",
            "counter members remove 3 --identity D/admin --timeout 1m",
            "counter members replace 3 h4:7400 --identity D/admin",
            "counter get hits --read stale --at-least 7",
            "counter list --read lease",
            "counter leader show -o json",
            "counter leader transfer 2 --identity D/admin --cluster D/cluster.toml",
            "counter snapshot now --node 2 --identity D/admin",
            "counter snapshot list --node 1 -o json",
            "counter snapshot verify --node 1 --identity D/node-1",
            "counter backup B --node 3 --cluster D/cluster.toml --identity D/admin",
            "counter restore B --nodes h1:1,h2:1 --dir new",
            "counter log verify --node 1 --cluster D/cluster.toml",
            "counter log dump --node 1 --identity D/node-1 --from 7 -o json",
            "counter demo",
        ] {
            let parsed = CommandLine::try_parse_from(line.split(' '));
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
        }
    }
}

//! The command line of the counter.

mod commands;
mod request;
mod routes;

use std::process::ExitCode;

use clap::Subcommand;
use paxos_app::Program;

use counter::CounterService;
use load::bench::Bench;
use load::padded::{self, Padded};
use load::torture::Torture;

use crate::commands::delete::DeleteCounter;
use crate::commands::demo::CounterDemo;
use crate::commands::get::Get;
use crate::commands::incr::Incr;
use crate::commands::list::ListCounters;
use crate::commands::set::Set;
use crate::commands::watch::WatchCounter;

/// glibc's allocator is slow when one thread frees memory that another one allocated. A node does
/// this with every command.
#[global_allocator]
static ALLOCATOR: paxos_allocator::MiMalloc = paxos_allocator::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  counter demo
  counter init    (with PAXOS_PEERS and PAXOS_SECRET, once all hosts run `serve`)
  counter incr hits --by 2";

/// A replicated counter: each increment counts exactly once, even if nodes fail
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
enum Command {
    Incr(Incr),
    Get(Get),
    Set(Set),
    Delete(DeleteCounter),
    List(ListCounters),
    Watch(WatchCounter),
    Bench(Bench),
    Torture(Torture),
    Demo(CounterDemo),
}

fn program() -> Program<CounterService> {
    Program::new().named("counter", env!("CARGO_PKG_VERSION")).routes(routes::ROUTES)
}

fn main() -> ExitCode {
    paxos_allocator::keep_freed_memory();
    let mut program = program();
    if padded::is_enabled() {
        program = program.serve_with(|serve| serve.run_plain::<Padded<CounterService>>());
    }
    program.run_with(|command, output| match command {
        Command::Incr(incr) => incr.run(output),
        Command::Get(get) => get.run(output),
        Command::Set(set) => set.run(output),
        Command::Delete(delete) => delete.run(output),
        Command::List(list) => list.run(output),
        Command::Watch(watch) => watch.run(output),
        Command::Bench(bench) => bench.run::<CounterService>(output),
        Command::Torture(torture) => torture.run::<CounterService>(output),
        Command::Demo(demo) => demo.run(output),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        program().command::<Command>().try_get_matches_from(line.split(' '))
    }

    #[test]
    fn the_command_line_is_valid() {
        program().command::<Command>().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        for line in [
            "counter init --nodes 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403 --dir my-cluster",
            "counter serve --cluster my-cluster/cluster.toml --node 1",
            "counter serve --node 1 --until-stdin-closes",
            "counter incr hits --by 2 --cluster my-cluster/cluster.toml --via 127.0.0.1:7403",
            "counter incr --request-id 7:1",
            "counter get hits -o json",
            "counter set hits 5 --if-value 4 --timeout 250ms",
            "counter watch --count 3 -q",
            "counter torture --clients 8 --ops 10000 --kill-leader-every 2s --history h.jsonl",
            "counter torture --cluster my-cluster/cluster.toml --until-stdin-closes",
            "counter bench --clients 64 --connections 2 --duration 10s --payload 100 -o json",
            "counter status -o json",
            "counter members list --cluster my-cluster/cluster.toml -o json",
            "counter members add h4:7400 --role voter --identity my-cluster/admin",
            "counter members promote 4 --identity my-cluster/admin",
            "counter members demote 2 --identity my-cluster/admin",
            "counter members remove 3 --identity my-cluster/admin --timeout 1m",
            "counter members replace 3 h4:7400 --identity my-cluster/admin",
            "counter get hits --read stale --at-least 7",
            "counter list --read lease",
            "counter leader show -o json",
            "counter leader transfer 2 --identity admin --cluster my-cluster/cluster.toml",
            "counter snapshot now --node 2 --identity my-cluster/admin",
            "counter snapshot list --node 1 -o json",
            "counter snapshot verify --node 1 --identity my-cluster/node-1",
            "counter backup my-backup --node 3 --cluster my-cluster/cluster.toml --identity admin",
            "counter restore my-backup --nodes h1:1,h2:1 --dir new",
            "counter log verify --node 1 --cluster my-cluster/cluster.toml",
            "counter log dump --node 1 --identity my-cluster/node-1 --from 7 -o json",
            "counter demo",
        ] {
            let parsed = parse(line);
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
        }
    }
}

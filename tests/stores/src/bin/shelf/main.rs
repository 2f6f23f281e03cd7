//! The nodes and the Rust callers of `tests/bench/interfaces/run`.
//!
//! The variable `STORE` chooses the state: `keys`, `sqlite`, or else memory.

mod actors;
mod load;

use std::env;
use std::process::ExitCode;

use clap::Subcommand;
use paxos_actors::{NodeOf, StateMachine};
use paxos_app::Program;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

use self::actors::{MAILS, in_memory, on_keys, on_sqlite};
use self::load::Plan;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Subcommand)]
enum Own {
    /// Run the callers of a plan, and print their rate
    Load {
        /// The plan as JSON
        plan: String,
        #[command(flatten)]
        cluster: Common,
    },
}

fn main() -> ExitCode {
    match env::var("STORE").as_deref() {
        Ok("keys") => run::<on_keys::Service>(),
        Ok("sqlite") => run::<on_sqlite::Service>(),
        _ => run::<in_memory::Shelf>(),
    }
}

fn run<S: StateMachine>() -> ExitCode {
    let program = Program::<S>::new().deliver(MAILS, async |_, _| Ok(())).task(run_embedded_loads);
    program.run_with(|Own::Load { plan, cluster }, _| {
        let plan: Plan = serde_json::from_str(&plan)?;
        println!("{}", cluster.with_typed_client(async |client| plan.rate(client).await)?);
        Ok(Exit::Done)
    })
}

/// Runs each plan that arrives on a socket beside the folder of the node, with the client of that
/// node.
async fn run_embedded_loads<S: StateMachine>(node: NodeOf<S>) -> anyhow::Result<()> {
    let path = format!("{}.{}.socket", env::var("PAXOS_DIR")?, std::process::id());
    let listener = UnixListener::bind(path)?;
    let client = (*node).client().typed()?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let mut plan = String::new();
        stream.read_to_string(&mut plan).await?;
        let rate = serde_json::from_str::<Plan>(&plan)?.rate(&client).await?;
        stream.write_all(rate.to_string().as_bytes()).await?;
    }
}

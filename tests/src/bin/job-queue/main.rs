//! A user's program for tests with real processes: a faulty job queue with the operator commands.
//! With `--corrected`, it is the next program of that user.

#[allow(dead_code, reason = "the tests of paxos-actors use the rest")]
#[path = "../../../../paxos-actors/tests/nodes/own_service/fixtures/jobs.rs"]
mod jobs;

use std::env;
use std::process::ExitCode;

use clap::Subcommand;
use paxos_actors::service::RestoreError;
use paxos_actors::{Context, Encoding, StateMachine};
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use crate::jobs::Jobs;

type Command = jobs::Command<Value>;

#[derive(Subcommand)]
enum Action {
    /// Run a command, and print its reply
    Run {
        /// The command as JSON
        #[arg(value_parser = |text: &str| serde_json::from_str::<Command>(text))]
        command: Command,

        #[command(flatten)]
        common: Common,
    },
}

/// The first program.
#[derive(Default, Serialize, Deserialize)]
struct Queue {
    jobs: Jobs<Value>,
}

/// The next program. It survives a division by zero, and counts those in a new field.
#[derive(Default, Serialize, Deserialize)]
struct CorrectedQueue {
    jobs: Jobs<Value>,
    #[serde(default)]
    refused: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<Note>,
}

/// Its decoder panics unless it can borrow the text. `untagged` hides it from the check of types.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Note {
    Text(#[serde(deserialize_with = "borrow_or_panic")] String),
}

#[expect(clippy::unnecessary_wraps, reason = "serde needs this signature")]
fn borrow_or_panic<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(<&str>::deserialize(from).expect("a note is a string").to_owned())
}

impl StateMachine for Queue {
    const NAME: &'static str = "job-queue";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> u64 {
        self.jobs.apply(context, command).number()
    }

    fn query(&self, (): ()) {}

    /// Checks two rules that `apply` does not enforce. The snapshot thread calls this.
    fn restore(snapshot: &[u8], _: u32) -> Result<Self, RestoreError> {
        let queue: Self =
            Encoding::decode(snapshot).map_err(|why| RestoreError(why.to_string()))?;
        assert!(!queue.jobs.stored.contains(&Value::Null), "a job is null");
        if queue.jobs.stored.contains(&Value::Bool(false)) {
            return Err(RestoreError("a job is false".to_owned()));
        }
        Ok(queue)
    }
}

impl StateMachine for CorrectedQueue {
    const NAME: &'static str = Queue::NAME;
    const ENCODING: Encoding = Queue::ENCODING;
    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> u64 {
        if matches!(command, Command::Share { workers: 0 }) {
            self.refused += 1;
            return self.refused;
        }
        if let Command::Store(job) = &command
            && let Some(text) = job["note"].as_str()
        {
            self.note = Some(Note::Text(text.to_owned()));
        }
        self.jobs.apply(context, command).number()
    }

    fn query(&self, (): ()) {}
}

fn main() -> ExitCode {
    let run = |Action::Run { command, common }, output: &Output| {
        common.with_client(async |client| {
            let reply = client.execute_as::<Queue>(&command).await?;
            output.result(reply, &json!({ "reply": reply }))?;
            Ok(Exit::Done)
        })
    };
    let mut words: Vec<_> = env::args_os().collect();
    if words.extract_if(.., |word| word == "--corrected").count() > 0 {
        paxos_app::program::<CorrectedQueue>().run_words(words, run)
    } else {
        paxos_app::program::<Queue>().run_with(run)
    }
}

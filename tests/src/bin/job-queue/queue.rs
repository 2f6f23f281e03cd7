//! The service, before and after its correction.

use std::time::SystemTime;
use std::{process, thread};

use paxos_actors::{Context, Encoding, RestoreError, StateMachine};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The first program.
#[derive(Default, Serialize, Deserialize)]
pub struct Queue {
    jobs: Vec<Value>,
}

/// The next program. It survives a division by zero, and counts those in a new field.
#[derive(Default, Serialize, Deserialize)]
pub struct CorrectedQueue {
    jobs: Vec<Value>,
    #[serde(default)]
    refused: u64,
}

/// The commands of both programs.
#[derive(Clone, Serialize, Deserialize)]
pub enum Command {
    /// Adds a job, and returns the number of jobs.
    Add(Value),
    /// Returns the share of each worker in percent.
    Share { workers: u64 },
    /// Returns the time of the machine in nanoseconds.
    Now,
    /// Never returns in the process with this id.
    Block(u32),
}

impl Command {
    fn run(self, jobs: &mut Vec<Value>) -> u64 {
        match self {
            Command::Add(job) => {
                jobs.push(job);
                jobs.len() as u64
            }
            Command::Share { workers } => 100 / workers,
            Command::Now => SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64,
            Command::Block(id) => {
                while id == process::id() {
                    thread::park();
                }
                0
            }
        }
    }
}

impl StateMachine for Queue {
    const NAME: &'static str = "job-queue";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<'_>, command: Command) -> u64 {
        command.run(&mut self.jobs)
    }

    fn query(&self, (): ()) {}

    /// Checks two rules that `apply` does not enforce. The snapshot thread calls this.
    fn restore(snapshot: &[u8], _: u32) -> Result<Self, RestoreError> {
        let queue: Self =
            Encoding::decode(snapshot).map_err(|why| RestoreError(why.to_string()))?;
        assert!(!queue.jobs.contains(&Value::Null), "a job is null");
        if queue.jobs.contains(&Value::Bool(false)) {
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

    fn apply(&mut self, _: &mut Context<'_>, command: Command) -> u64 {
        if matches!(command, Command::Share { workers: 0 }) {
            self.refused += 1;
            return self.refused;
        }
        command.run(&mut self.jobs)
    }

    fn query(&self, (): ()) {}
}

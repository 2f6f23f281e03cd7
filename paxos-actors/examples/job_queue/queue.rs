//! The replicated queue.
//!
//! It uses no timer. A job starts by a command, so the cluster can drop a start that panics, and
//! the other jobs continue. A panic in `on_timer` would stop them all.

use std::collections::{BTreeSet, VecDeque};

use paxos_actors::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

/// The topic of the event for a new job.
pub const ADDED: &str = "added";

/// Each job runs at most once. A job is interrupted if it has failed, or if its worker has failed
/// or was replaced: it may or may not have run.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Queue {
    pub waiting: VecDeque<Job>,
    pub running: Option<u64>,
    pub interrupted: BTreeSet<u64>,
    pub done: u64,
    pub last_id: u64,
    /// The highest fencing number in a `Claim`.
    pub fence: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub id: u64,
    pub text: String,
    /// Its earliest start, in seconds since 1970. Version 1 has no such field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Replies with the new job.
    Add(String),
    /// The workers of version 1 start the next job with this, so old logs contain it.
    Claim {
        fence: u64,
    },
    Finish {
        id: u64,
    },
    /// Like `Add`, for a job that starts at this date or later.
    AddAt {
        text: String,
        due: u64,
    },
    /// Replies with the job, if it waits and is due.
    Start {
        id: u64,
    },
    /// Counts an open job as interrupted.
    Abandon {
        id: u64,
    },
}

/// A query with this gets only a part of the queue.
#[derive(Serialize, Deserialize)]
pub enum Part {
    /// The running job, and the waiting one that is due first.
    Next,
}

impl StateMachine for Queue {
    const NAME: &'static str = "queue";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    const VERSION: u32 = 2;
    type Command = Command;
    type Reply = Option<Job>;
    type Query = Option<Part>;
    type Answer = Queue;

    fn introduced_in(command: &Command) -> u32 {
        match command {
            Command::Add(_) | Command::Claim { .. } | Command::Finish { .. } => 1,
            Command::AddAt { .. } | Command::Start { .. } | Command::Abandon { .. } => 2,
        }
    }

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Option<Job> {
        match command {
            Command::Add(text) => self.add(context, text, None),
            Command::AddAt { text, due } => self.add(context, text, Some(due)),
            // The date of the cluster decides, and not the clock of a worker.
            Command::Start { id } => {
                let now = context.date()?.as_secs();
                let is_wanted = |job: &Job| job.id == id && job.due <= Some(now);
                self.start(self.waiting.iter().position(is_wanted)?)
            }
            Command::Finish { id } => {
                let was_running = self.running.take_if(|running| *running == id).is_some();
                self.done += u64::from(was_running || self.interrupted.remove(&id));
                None
            }
            Command::Abandon { id } => {
                let place = self.waiting.iter().position(|job| job.id == id);
                self.interrupted.extend(place.and_then(|at| self.waiting.remove(at)).map(|_| id));
                self.interrupted.extend(self.running.take_if(|running| *running == id));
                None
            }
            Command::Claim { fence } if fence < self.fence => None,
            Command::Claim { fence } => {
                self.fence = fence;
                self.start(0)
            }
        }
    }

    fn query(&self, part: Option<Part>) -> Queue {
        let Some(Part::Next) = part else { return self.clone() };
        let next = self.waiting.iter().min_by_key(|job| job.due).cloned();
        Queue { waiting: next.into_iter().collect(), running: self.running, ..Queue::default() }
    }
}

impl Queue {
    fn add(&mut self, context: &mut Context<'_>, text: String, due: Option<u64>) -> Option<Job> {
        self.last_id = context.first_number().max(self.last_id + 1);
        self.waiting.push_back(Job { id: self.last_id, text, due });
        context.publish(ADDED, &self.last_id);
        self.waiting.back().cloned()
    }

    /// Starts the waiting job at this position.
    fn start(&mut self, position: usize) -> Option<Job> {
        self.interrupted.extend(self.running.take());
        self.waiting.remove(position).inspect(|job| self.running = Some(job.id))
    }
}

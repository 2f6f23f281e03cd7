//! The replicated queue, and the worker that only the leader runs.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use paxos_actors::{ClientOf, Context, Encoding, ReadLevel, StateMachine, TopicFilter};
use serde::{Deserialize, Serialize};

/// The topic of the event for a new job.
const ADDED: &str = "added";

/// Each job runs at most once. A job is interrupted if its worker has failed or was replaced: it
/// may or may not have run.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Queue {
    pub waiting: VecDeque<Job>,
    pub running: Option<u64>,
    pub interrupted: BTreeSet<u64>,
    pub done: u64,
    pub last_id: u64,
    /// The highest fencing number of a worker.
    pub fence: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    pub id: u64,
    pub text: String,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Replies with the new job.
    Add(String),
    /// Replies with the next job, if there is one and the worker is the newest.
    Claim {
        fence: u64,
    },
    Finish {
        id: u64,
    },
}

impl StateMachine for Queue {
    const NAME: &'static str = "queue";
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = Option<Job>;
    type Query = ();
    type Answer = Queue;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Option<Job> {
        match command {
            Command::Add(text) => {
                self.last_id = context.first_number().max(self.last_id + 1);
                self.waiting.push_back(Job { id: self.last_id, text });
                context.publish(ADDED, &self.last_id);
                self.waiting.back().cloned()
            }
            Command::Claim { fence } if fence < self.fence => None,
            Command::Claim { fence } => {
                self.fence = fence;
                self.interrupted.extend(self.running.take());
                self.waiting.pop_front().inspect(|job| self.running = Some(job.id))
            }
            Command::Finish { id } => {
                let was_running = self.running.take_if(|running| *running == id).is_some();
                self.done += u64::from(was_running || self.interrupted.remove(&id));
                None
            }
        }
    }

    fn query(&self, (): ()) -> Queue {
        self.clone()
    }
}

impl Queue {
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.running.is_none()
    }
}

/// Performs jobs until it is cancelled.
pub async fn work<F: Future<Output = ()>>(
    client: ClientOf<Queue>,
    fence: u64,
    perform: impl Fn(Job) -> F,
) {
    loop {
        if step(&client, fence, &perform).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn step<F: Future<Output = ()>>(
    client: &ClientOf<Queue>,
    fence: u64,
    perform: impl Fn(Job) -> F,
) -> anyhow::Result<()> {
    let read = client.read(&(), ReadLevel::Linearizable).await?;
    if read.answer.is_idle() {
        let topics = [TopicFilter::Exact(ADDED.to_owned())];
        client.watch::<u64>(topics, read.position()).next().await.transpose()?;
        return Ok(());
    }
    // The claim is in the log before the job runs, so no later leader runs the job again.
    if let Some(job) = client.execute(&Command::Claim { fence }).await? {
        let id = job.id;
        perform(job).await;
        client.execute(&Command::Finish { id }).await?;
    }
    Ok(())
}

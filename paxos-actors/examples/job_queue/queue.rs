//! The replicated queue. A job waits as a scheduled message, and then goes into an outbox.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_actors::{Context, Outbox, Scheduled, actor, data};

/// The jobs that are not due yet.
#[data]
#[derive(Default)]
pub struct Queue {
    pub waiting: BTreeMap<u64, WaitingJob>,
    pub started: u64,
    pub last_id: u64,
}

#[data]
pub struct WaitingJob {
    pub text: String,
    /// Its earliest start, in seconds since 1970.
    pub due: u64,
    start: Scheduled,
}

#[data]
pub struct Job {
    pub id: u64,
    pub text: String,
}

#[actor(name = "jobs")]
impl Queue {
    /// The jobs that are due. Each runs at least once.
    #[outbox]
    pub const DUE: Outbox<Job> = Outbox::new("jobs");

    /// Adds a job that starts at this date or later, and returns its id.
    #[command]
    fn add(&mut self, context: &mut Context, text: String, due: u64) -> u64 {
        // After a restore, the ids continue above all that the old cluster has used.
        let id = context.first_number().max(self.last_id + 1);
        let start = context.send_at(Duration::from_secs(due), calls::Start { id });
        self.waiting.insert(id, WaitingJob { text, due, start });
        self.last_id = id;
        id
    }

    /// Removes a job, and returns whether it was still waiting.
    #[command(adds_data = false)]
    fn cancel(&mut self, context: &mut Context, id: u64) -> bool {
        let Some(job) = self.waiting.remove(&id) else { return false };
        context.cancel(job.start);
        true
    }

    #[command(internal)]
    fn start(&mut self, context: &mut Context, id: u64) {
        if let Some(WaitingJob { text, .. }) = self.waiting.remove(&id) {
            Self::DUE.put(context, &Job { id, text });
            self.started += 1;
        }
    }

    #[query]
    fn list(&self) -> Queue {
        self.clone()
    }
}

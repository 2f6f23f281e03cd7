//! The worker that only the leader runs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use paxos_actors::ClientOf;
use paxos_actors::client::{ClientError, ReadLevel, TopicFilter};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::queue::{ADDED, Command, Job, Part, Queue};

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The clock of this host may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// Performs jobs until it is cancelled.
pub async fn work<F>(client: ClientOf<Queue>, perform: impl Fn(Job) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    loop {
        if let Err(error) = step(&client, &perform).await {
            tracing::warn!(%error, "the worker tries again");
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn step<F>(client: &ClientOf<Queue>, perform: impl Fn(Job) -> F) -> anyhow::Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let read = client.read(&Some(Part::Next), ReadLevel::Linearizable).await?;
    if let Some(id) = read.answer.running {
        // Its worker has gone. If that one still finishes the job, it counts as done.
        client.execute(&Command::Abandon { id }).await?;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let wait_of = |job: &Job| Duration::from_secs(job.due.unwrap_or(0)).saturating_sub(now);
    let next = read.answer.waiting.front();
    if let Some(job) = next.filter(|job| wait_of(job).is_zero()) {
        return run(client, job.id, perform).await;
    }
    let mut added = client.watch::<u64>([TopicFilter::Exact(ADDED.to_owned())], read.position());
    let wait = next.map_or(SLEEP_MAX, wait_of).min(SLEEP_MAX);
    timeout(wait, added.next()).await.unwrap_or(None).transpose()?;
    Ok(())
}

async fn run<F>(client: &ClientOf<Queue>, id: u64, perform: impl Fn(Job) -> F) -> anyhow::Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    // The start is in the log before the job runs, so no other worker runs the job again. It has
    // no fencing number: a drop ends this task, and its successor learns of the drop only if it
    // sends the same bytes.
    let outcome = match client.execute(&Command::Start { id }).await {
        // A task of its own contains a panic, and ends with this one.
        Ok(Some(job)) => match JoinSet::from_iter([perform(job)]).join_next().await {
            Some(Ok(())) => Command::Finish { id },
            _ => Command::Abandon { id },
        },
        Ok(None) => anyhow::bail!("job {id} has started elsewhere, or is not due for the cluster"),
        // Each further start would interrupt the cluster again.
        Err(ClientError::Dropped) => Command::Abandon { id },
        Err(error) => return Err(error.into()),
    };
    client.execute(&outcome).await?;
    Ok(())
}

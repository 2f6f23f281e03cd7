//! `backup --follow`: keeps a folder current with a base, the chosen log, and further bases.

mod bases;
mod monitor;
mod source;
mod writer;

use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use paxos_actors::log::Staging;
use paxos_core::{ClusterId, Slot};
use paxos_net::Client;
use serde_json::json;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::sleep;

use self::bases::{BaseJob, BaseSource};
use self::monitor::LagMonitor;
use self::source::LogSource;
use self::writer::FolderWriter;
use super::download::SnapshotDownload;
use super::files::{check_is_empty, claim_folder};
use super::folder::{BackupFolder, FolderLabel, LABEL};
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::signals::Signals;

/// The pause after a node has sent all that it has. A sync precedes each pause.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// After a failed base or a gap, the next base waits this long, or four times as long as it took.
const BASE_PAUSE: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(super) struct FollowOptions {
    /// With --follow: the time between two bases
    #[arg(long, value_name = "DURATION", default_value = "24h", requires = "follow")]
    #[arg(value_parser = paxos_core::parse_duration)]
    base_every: Duration,

    /// With --follow: how far back every moment can be restored
    #[arg(long, value_name = "DURATION", default_value = "7d", requires = "follow")]
    #[arg(value_parser = paxos_core::parse_duration)]
    keep: Duration,
}

struct Follower<'a> {
    options: &'a FollowOptions,
    monitor: &'a LagMonitor,
    output: &'a Output,
    bases: &'a BaseSource,
    source: LogSource<'a>,
    writer: FolderWriter,
    next_base: NextBase,
}

enum NextBase {
    /// It begins when it is due, and not before this moment. After a failure, it is due.
    Waiting {
        until: Instant,
        has_failed: bool,
    },
    Running {
        job: BaseJob,
        began: Instant,
    },
    /// It waits until the log has reached its end, or cannot reach it.
    Ready {
        end: Slot,
        pause: Duration,
    },
    /// It joins the folder unless it has another history.
    Comparing {
        job: BaseJob,
        end: Slot,
        pause: Duration,
    },
}

impl FollowOptions {
    /// Runs until a signal arrives, or an error that a repetition would not end.
    pub(super) fn run(
        &self,
        path: &Path,
        common: &Common,
        download: SnapshotDownload,
    ) -> anyhow::Result<Exit> {
        let (staging, folder) = claim(path, download.cluster)?;
        let file = staging.path().join("base");
        let bases = BaseSource { common: common.clone(), download, file };
        let (monitor, backup) = (LagMonitor::default(), folder.label.backup.into());
        let ended = common.with_client(async |client| {
            let (mut signals, mut follower) = (Signals::catch()?, None);
            let follow = async {
                let started = self.start(client, folder, &staging, &bases, &monitor).await?;
                follower.insert(started).run().await
            };
            let exit = tokio::select! {
                exit = signals.next() => exit,
                failed = follow => match failed? {},
                never = monitor.measure(client) => match never {},
                never = monitor.report(client, backup, &bases.download.output) => match never {},
            };
            follower.map_or(Ok(()), |mut it| it.writer.finish_file())?;
            Ok(exit)
        });
        ended.with_context(|| format!("the backup in {} has stopped", path.display()))
    }

    async fn start<'a>(
        &'a self,
        client: &'a Client,
        mut folder: BackupFolder,
        staging: &Staging,
        bases: &'a BaseSource,
        monitor: &'a LagMonitor,
    ) -> anyhow::Result<Follower<'a>> {
        let output = &bases.download.output;
        let is_new = folder.bases.is_empty() && folder.logs.is_empty();
        if is_new && let Some(end) = bases.start(None, Slot::FIRST)?.await?? {
            writer::rename(&bases.file, &folder.base_path(end))?;
            folder.bases.insert(end);
        }
        if let Some((&first, None)) = folder.logs.last_key_value()
            && let Some(problem) = folder.problem_of(first, &folder.read_log(first))
        {
            output.message(format_args!("warning: {problem}"));
        }
        let source = LogSource::new(client, folder.label.backup.into());
        let writer = FolderWriter::resume(folder, staging.path(), self.keep)?;
        let now = Instant::now();
        let next_base = match is_new {
            true => NextBase::Waiting { until: now, has_failed: false },
            false => NextBase::Running {
                job: bases.start(Some(writer.folder.clone()), writer.next)?,
                began: now,
            },
        };
        let follower =
            Follower { options: self, monitor, output, bases, source, writer, next_base };
        follower.report("following", follower.writer.next)?;
        Ok(follower)
    }
}

impl Follower<'_> {
    async fn run(&mut self) -> anyhow::Result<Infallible> {
        loop {
            let (next, last) = (self.writer.next, self.writer.last.as_ref());
            let (values, has_more) =
                self.source.read(next, last, self.monitor.confirmed.get()).await?;
            self.writer.append(values, has_more)?;
            self.monitor.stored.send_replace(self.writer.synced());
            self.advance_base()?;
            if !has_more {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn advance_base(&mut self) -> anyhow::Result<()> {
        let (now, next) = (Instant::now(), self.writer.next);
        let has_gap = self.source.has_lost(next);
        self.next_base = match self.next_base {
            NextBase::Waiting { until, has_failed }
                if now >= until && (has_failed || has_gap || self.is_base_due()) =>
            {
                NextBase::Running { job: self.bases.start(None, next)?, began: now }
            }
            NextBase::Running { ref mut job, began } => {
                let pause = BASE_PAUSE.max(4 * (now - began));
                let done = match job.try_recv() {
                    Err(TryRecvError::Empty) => return Ok(()),
                    done => done?,
                };
                let failed = &self.monitor.failed_bases;
                failed.set(if done.is_ok() { 0 } else { failed.get() + 1 });
                match done {
                    Ok(Some(end)) => NextBase::Ready { end, pause },
                    Ok(None) => NextBase::Waiting { until: now, has_failed: false },
                    Err(error) => {
                        self.output.message(format_args!("warning: no new base yet: {error:#}"));
                        NextBase::Waiting { until: now + pause, has_failed: true }
                    }
                }
            }
            NextBase::Ready { end, pause } if end <= next || has_gap => {
                let job = self.bases.compare(self.writer.folder.clone(), end, self.options.keep)?;
                NextBase::Comparing { job, end, pause }
            }
            NextBase::Comparing { ref mut job, end, pause } if end <= next || has_gap => {
                let oldest = match job.try_recv() {
                    Err(TryRecvError::Empty) => return Ok(()),
                    done => done??,
                };
                self.writer.add_base(&self.bases.file, end, oldest)?;
                if end > next {
                    let (first, last) = (next.0, end.0 - 1);
                    self.output.message(format_args!(
                        "warning: the backup has a gap: no node has slots {first} to {last}"
                    ));
                }
                self.report("base", end)?;
                NextBase::Waiting {
                    until: if has_gap { now + pause } else { now },
                    has_failed: false,
                }
            }
            _ => return Ok(()),
        };
        Ok(())
    }

    fn is_base_due(&self) -> bool {
        self.writer.folder.bases.last().is_none_or(|end| {
            let is_old = |age| age >= self.options.base_every && *end < self.writer.next;
            self.writer.folder.age_of(*end).is_none_or(is_old)
        })
    }

    fn report(&self, event: &str, end: Slot) -> std::io::Result<()> {
        self.monitor.stored.send_replace(self.writer.synced());
        self.monitor.gaps.set(self.writer.folder.gaps().len() as u64);
        let (folder, slot) = (self.writer.folder.path.display(), end.0.saturating_sub(1));
        let text = format!("{folder}: {event} after slot {slot}");
        self.output.result(text, &json!({"event": event, "slot": slot}))
    }
}

/// Opens or creates the folder for the backup of this cluster.
fn claim(path: &Path, cluster: ClusterId) -> anyhow::Result<(Staging, BackupFolder)> {
    if path.as_os_str() == "-" {
        return Err(Fault::usage("--follow needs a folder, and cannot write to stdout").into());
    }
    let staging = claim_folder(path, "backup")?;
    if !BackupFolder::is_at(path) {
        check_is_empty(path, &[])?;
        let backup = getrandom::u32().map_err(anyhow::Error::msg)?;
        let label = serde_json::to_vec_pretty(&FolderLabel::new(cluster, backup))?;
        writer::create(staging.path(), &path.join(LABEL), &label)?;
    }
    let folder = BackupFolder::open(path)?;
    if folder.label.cluster != cluster {
        let (path, other) = (path.display(), folder.label.cluster);
        let text = format!("{path} is the backup of another cluster, {other}: name a new folder");
        return Err(Fault::new(Exit::Configuration, text).into());
    }
    Ok((staging, folder))
}

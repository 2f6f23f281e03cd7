//! `backup --follow`: keeps a folder current with a base, the chosen log, and further bases.

mod bases;
mod monitor;
mod retention;
mod source;
#[cfg(test)]
mod tests;
mod writer;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use paxos_actors::internal::{SnapshotDownload, Staging, check_is_empty, claim_folder};
use paxos_core::Slot;
use paxos_core::internal::{ClusterEntry, ClusterId, ResultRecord};
use paxos_net::Client;
use paxos_net::internal::keep_out_of_git;
use serde_json::json;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::sleep;

use self::bases::{AcceptedBase, BaseJob, BaseSource, check_newest, spawn};
use self::monitor::LagMonitor;
pub(super) use self::monitor::forget_stopped;
use self::source::LogSource;
use self::writer::FolderWriter;
use super::folder::{BackupFolder, FolderLabel, LABEL};
use super::moment::host_clock;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::signals::Signals;

/// The pause after a node has sent all that it has. A sync precedes each pause.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// After a failed base or a gap, the next base waits this long, or four times as long as it took.
const BASE_PAUSE: Duration = Duration::from_secs(10);

/// How often the backup looks for files that another program has deleted.
const LISTING_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(super) struct FollowOptions {
    /// With --follow: the time between two bases
    #[arg(long, value_name = "DURATION", default_value = "24h", requires = "follow")]
    #[arg(value_parser = paxos_core::internal::parse_duration)]
    base_every: Duration,

    /// With --follow: how far back every moment can be restored
    ///
    /// Older files are removed at each start and after each new base, but two bases always stay.
    /// So if the disk is full, start the backup with a shorter time. An outage of the cluster does
    /// not count, so files can stay longer.
    #[arg(long, value_name = "DURATION", default_value = "7d", requires = "follow")]
    #[arg(value_parser = paxos_core::internal::parse_duration)]
    keep: Duration,
}

struct Follower<'a> {
    options: &'a FollowOptions,
    client: &'a Client,
    monitor: &'a LagMonitor,
    output: &'a Output,
    bases: &'a BaseSource,
    source: LogSource<'a>,
    writer: FolderWriter,
    next_base: NextBase,
    /// The age of the newest base at some moment.
    base_age: (Instant, Duration),
    /// When the folder was last listed, and the result of [`BackupFolder::whole_from`].
    listed: (Instant, Option<Slot>),
    /// The newest base to which the log does not lead.
    unreached: Option<Slot>,
    /// The last slot in which the nodes have compared their states. An operator may have replaced
    /// some of them, so the log before it may not lead to the state that serves.
    compared: Option<Slot>,
    /// The first slot without results in the folder, and the earliest time to ask for them.
    results: (Slot, Instant),
}

enum NextBase {
    /// It depends on the age of the newest one, and on whether that can be restored.
    Checking(BaseJob<Duration>),
    /// It begins when it is due, and not before this moment. After a failure, it is due.
    Waiting {
        until: Instant,
        has_failed: bool,
    },
    Running {
        job: BaseJob<Slot>,
        began: Instant,
    },
    /// It waits until the log has reached its end, or cannot reach it.
    Ready {
        end: Slot,
        pause: Duration,
    },
    /// It joins the folder unless it has another history.
    Comparing {
        job: BaseJob<AcceptedBase>,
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
        output: &Output,
    ) -> anyhow::Result<Exit> {
        // A base can end the process again and again, for example by a lack of memory.
        let has_died_in_base = path.join(format!("{}backup/base", Staging::PREFIX)).exists();
        let (staging, folder) = claim(path, download.cluster)?;
        let file = staging.path().join("base");
        let bases = BaseSource { common: common.clone(), download, output: output.clone(), file };
        let monitor = LagMonitor::new(&folder)?;
        monitor.failed_bases.set((has_died_in_base && !folder.bases.is_empty()).into());
        output.message(format_args!("the nodes know this backup as {}", monitor.backup));
        let ended = common.with_client(async |client| {
            let signals = Signals::catch()?;
            let mut follower = None;
            let follow = async {
                let started = self.start(client, folder, &staging, &bases, &monitor).await?;
                follower.insert(started).run().await
            };
            let exit = tokio::select! {
                exit = shutdown(signals, client, &monitor, output) => exit,
                failed = follow => match failed? {},
                never = monitor.measure(client) => match never {},
                never = monitor.report(client, output) => match never {},
            };
            if let Some(mut follower) = follower {
                follower.store_results().await?;
                follower.writer.finish_file()?;
            }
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
        let output = &bases.output;
        let is_new = folder.bases.is_empty() && folder.logs.is_empty();
        if is_new {
            let end = bases.start(client, Slot::FIRST)?.await??;
            writer::rename(&bases.file, &folder.base_path(end))?;
            folder.bases.insert(end);
        }
        if let Some((&first, None)) = folder.logs.last_key_value()
            && let Some(problem) = folder.problem_of(first, &folder.read_log(first))
        {
            output.message(format_args!("warning: {problem}"));
        }
        let source = LogSource::new(client, monitor.backup);
        let writer = self.resume(folder, staging.path().to_owned(), output.clone())?.await??;
        let now = Instant::now();
        let next_base = if is_new {
            NextBase::Waiting { until: now, has_failed: false }
        } else {
            let folder = writer.folder.clone();
            NextBase::Checking(spawn(move || check_newest(&folder))?)
        };
        let base_age = (now, Duration::ZERO);
        let follower = Follower {
            options: self,
            client,
            monitor,
            output,
            bases,
            source,
            results: (writer.next, now),
            writer,
            next_base,
            base_age,
            listed: (now, None),
            unreached: None,
            compared: None,
        };
        follower.report("following", follower.writer.next)?;
        Ok(follower)
    }

    /// This reads bases, so the reports to the nodes must not wait for it.
    fn resume(
        &self,
        folder: BackupFolder,
        scratch: PathBuf,
        output: Output,
    ) -> std::io::Result<BaseJob<FolderWriter>> {
        let keep = self.keep;
        spawn(move || {
            let oldest = retention::oldest_at_start(&folder, keep, host_clock());
            Ok(FolderWriter::resume(folder, &scratch, oldest, &output)?)
        })
    }
}

impl Follower<'_> {
    async fn run(&mut self) -> anyhow::Result<Infallible> {
        loop {
            let (values, has_more) =
                self.source.read(&self.writer, self.monitor.confirmed.get()).await?;
            let is_comparison = |value| ClusterEntry::of(value) == Some(ClusterEntry::Compare);
            if let Some(index) = values.iter().rposition(is_comparison) {
                self.compared = Some(self.writer.next.plus(index as u64));
            }
            self.writer.append(values, self.monitor.receipt(), has_more)?;
            self.monitor.stored.send_replace(self.writer.synced());
            if self.results.1 <= Instant::now() {
                self.store_results().await?;
            }
            if self.listed.0.elapsed() >= LISTING_INTERVAL {
                self.listed = (Instant::now(), self.writer.folder.whole_from()?);
                self.count_gaps();
            }
            self.advance_base()?;
            if !has_more {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn store_results(&mut self) -> std::io::Result<()> {
        let slots = self.results.0..self.writer.next;
        if slots.is_empty() {
            return Ok(());
        }
        let records = self.source.read_results(slots).await;
        let Some(ResultRecord::Point(last)) = records.last() else {
            self.results.1 = Instant::now() + POLL_INTERVAL;
            return Ok(());
        };
        self.results.0 = last.end();
        self.writer.append_results(records)
    }

    fn advance_base(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        let next = self.writer.next;
        let has_gap = self.source.has_lost(next);
        self.next_base = match self.next_base {
            NextBase::Checking(ref mut job) => {
                let checked = match job.try_recv() {
                    Err(TryRecvError::Empty) => return Ok(()),
                    done => done?,
                };
                match &checked {
                    Ok(age) => self.base_age = (now, *age),
                    Err(why) => {
                        self.output.message(format_args!("warning: taking a new base: {why}"))
                    }
                }
                let has_failed = checked.is_err() || self.monitor.failed_bases.get() > 0;
                NextBase::Waiting { until: now, has_failed }
            }
            NextBase::Waiting { until, has_failed }
                if now >= until && (has_failed || has_gap || self.is_base_due()) =>
            {
                NextBase::Running { job: self.bases.start(self.client, next)?, began: now }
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
                    Ok(end) => NextBase::Ready { end, pause },
                    Err(error) => {
                        self.output.message(format_args!("warning: no new base yet: {error:#}"));
                        NextBase::Waiting { until: now + pause, has_failed: true }
                    }
                }
            }
            NextBase::Ready { end, pause } if end <= next || has_gap => {
                let FolderWriter { folder, history, .. } = &self.writer;
                let job = self.bases.compare(folder.clone(), history.clone(), self.options.keep)?;
                NextBase::Comparing { job, end, pause }
            }
            NextBase::Comparing { ref mut job, end, pause } if end <= next || has_gap => {
                let AcceptedBase { cursor, oldest, is_reached } = match job.try_recv() {
                    Err(TryRecvError::Empty) => return Ok(()),
                    done => done??,
                };
                self.writer.add_base(&self.bases.file, cursor, oldest)?;
                self.base_age = (now, Duration::ZERO);
                self.listed = (now, self.writer.folder.whole_from()?);
                if !is_reached {
                    self.unreached = Some(end);
                }
                if end > next {
                    self.source.leave_node();
                    let first = next.0;
                    let last = end.0 - 1;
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
        let (at, age) = self.base_age;
        let is_old = age.saturating_add(at.elapsed()) >= self.options.base_every;
        let FolderWriter { folder, next, .. } = &self.writer;
        folder.bases.last().is_none_or(|end| {
            (is_old && end < next) || self.listed.1 > Some(*end) || self.compared >= Some(*end)
        })
    }

    /// Lost and damaged files count as a gap until they expire.
    fn count_gaps(&self) {
        let folder = &self.writer.folder;
        let has_bad_file = self.listed.1.max(self.unreached) > folder.bases.first().copied();
        self.monitor.gaps.set(folder.gaps().len().max(has_bad_file.into()) as u64);
    }

    fn report(&self, event: &str, end: Slot) -> std::io::Result<()> {
        self.monitor.stored.send_replace(self.writer.synced());
        self.count_gaps();
        let folder = self.writer.folder.path.display();
        let slot = end.0.saturating_sub(1);
        let text = format!("{folder}: {event} after slot {slot}");
        self.output.result(text, &json!({"event": event, "slot": slot}))
    }
}

/// Waits for a signal, and then for the commands that were acknowledged before it.
async fn shutdown(
    mut signals: Signals,
    client: &Client,
    monitor: &LagMonitor,
    output: &Output,
) -> Exit {
    let exit = signals.next().await;
    let is_current = tokio::select! {
        is_current = monitor.catch_up(client) => is_current,
        _ = signals.next() => false,
    };
    let last = monitor.stored.borrow().0.saturating_sub(1);
    if is_current {
        output.message(format_args!("the backup has all acknowledged commands, up to slot {last}"));
    } else {
        output.message(format_args!(
            "warning: commands acknowledged after slot {last} may be missing"
        ));
    }
    exit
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
        let path = path.display();
        let other = folder.label.cluster;
        let text = format!("{path} is the backup of another cluster, {other}: name a new folder");
        return Err(Fault::new(Exit::Configuration, text).into());
    }
    keep_out_of_git(path, &[&format!("/{LABEL}"), "/base-*.snap", "/log-*.open", "/log-*.slots"])?;
    Ok((staging, folder))
}

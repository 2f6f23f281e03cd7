//! The command `replay`.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use leadership_traces::{FILE_BYTES_MAX, PackedTrace};
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::parse_seconds;

use super::DetectorOption;
use crate::chart;
use crate::files::{self, OutputFolder};
use crate::parallel::Jobs;
use crate::replay::figure::draw_mistakes;
use crate::replay::sweep::Sweep;
use crate::replay::text::ReplayText;
use crate::setup::detector::Family;

/// A longer trace from a pipe is kept in a temporary file.
const PIPE_MEMORY_BYTES: usize = 1 << 20;

/// Each thread takes some of the 100 MiB that a replay may use beyond the size of its file.
const THREADS_MAX: usize = 32;

const FILES: [&str; 2] = ["sweep.csv", "mistakes.svg"];

const EXAMPLES: &str = "\
Examples:
  ping -D -i 0.05 -c 72000 db2 >ping.txt; leadership replay ping.txt
  leadership replay heartbeats.csv --mistakes-per-hour 0.1 --out sweep
  leadership replay round-trips.csv --interval 200ms";

/// Measure the detectors on a trace of your network
///
/// Prints detection time, rate and duration of mistakes, and query accuracy over the range of each
/// detector's parameter. It ends with lines for the cluster file, and with the limits of the trace.
///
/// The detection time lasts from a crash to the lasting suspicion. A mistake is the suspicion of a
/// working sender on one link; a change of leader is rarer, because it needs a quorum. The query
/// accuracy is the share of the time in which the detector is right. A gap of more than 60 s and
/// 100 intervals counts as a stop of the sender, and is left out.
///
/// The file can be the output of ping on Linux, macOS, BSD, BusyBox or Windows, in any language. A
/// ping crosses the link twice, so it shows about twice the loss of a heartbeat.
///
/// A CSV file needs a header with the column `rtt`, or with `received` and either `sequence` or
/// `sent`. The name of a time ends with its unit, as in `rtt_ms`. A column `status` can mark the
/// losses, and `from` and `to` can name the link. Without `rtt`, the detector `adaptive` is left
/// out. The output names each assumption that it makes about the file.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Replay {
    /// The output of ping, a trace of `record`, or a CSV file with a header such as
    /// sequence,sent_ms,rtt_ms; - is stdin
    file: PathBuf,
    /// The time between two heartbeats, if the file has no times
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    interval: Option<Duration>,
    /// The rate of false suspicions that the recommended setting may have
    #[arg(long, value_name = "RATE", default_value_t = 1.0, value_parser = parse_rate)]
    mistakes_per_hour: f64,
    /// Also write every point to sweep.csv, and mistakes.svg, in this folder
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    detectors: DetectorOption,
    #[command(flatten)]
    jobs: Jobs,
}

impl Replay {
    pub fn run(&self, families: &[Family]) -> anyhow::Result<Exit> {
        let families = self.detectors.select(families)?;
        let trace = self.read()?;
        let folder = self.out.as_ref().map(|out| OutputFolder::prepare(out, &FILES)).transpose()?;
        let sweep = Sweep::of(&families, &trace, self.jobs.at_most(THREADS_MAX), "replays");
        if sweep.curves.is_empty() {
            return Err(
                Fault::usage("none of --detectors works on a trace without round trips").into()
            );
        }
        if let Some(folder) = folder {
            let [points, figure] = FILES;
            folder.write_csv(points, sweep.lines())?;
            let title = "Mistakes against detection time";
            let svg = chart::panels(&[&sweep], |area, sweep| {
                draw_mistakes(area, title, sweep, &families)
            });
            folder.write(figure, svg?)?;
        }
        let text = ReplayText { trace: &trace, sweep: &sweep, per_hour: self.mistakes_per_hour };
        io::stdout().write_all(text.to_string().as_bytes())?;
        Ok(Exit::Done)
    }

    fn read(&self) -> Result<PackedTrace, Fault> {
        let path =
            if self.file.as_os_str() == "-" { "/dev/stdin".as_ref() } else { self.file.as_path() };
        read_trace(path, self.interval).map_err(|error| files::invalid(path, &format!("{error:#}")))
    }
}

fn read_trace(path: &Path, interval: Option<Duration>) -> anyhow::Result<PackedTrace> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    anyhow::ensure!(!metadata.is_dir(), "it is a directory");
    if metadata.is_file() {
        return Ok(PackedTrace::read(file, interval)?);
    }
    // The parser passes over its input several times.
    let mut copy = tempfile::spooled_tempfile(PIPE_MEMORY_BYTES);
    io::copy(&mut file.take(FILE_BYTES_MAX + 1), &mut copy)
        .context("cannot copy it to a temporary file in TMPDIR")?;
    Ok(PackedTrace::read(copy, interval)?)
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.001..=1e6).contains(rate));
    rate.ok_or_else(|| "expected a number from 0.001 to 1000000".to_owned())
}

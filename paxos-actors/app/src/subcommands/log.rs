//! `log`: verifies or prints the log of a stopped node.

use std::fmt;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use paxos_actors::config::StartError;
use paxos_actors::internal::{Inspection, LocatedRecord, LoggedCommand, SegmentReport};
use paxos_core::internal::{BatchContent, ClusterEntry, DropEntry, Record, Seed};
use paxos_core::{Slot, StateMachine, Value};
use serde::Serialize;

use crate::cli::exit::Exit;
use crate::cli::node_options::NodeOptions;
use crate::cli::output::Output;

const VERIFY_EXAMPLES: &str = "\
Examples:
  {app} log verify --node 1
  {app} log verify --node 2 --cluster my-cluster/cluster.toml
  {app} log verify --node 3 --identity /etc/node-3 -o json";

const DUMP_EXAMPLES: &str = "\
Examples:
  {app} log dump --node 1
  {app} log dump --node 2 --cluster my-cluster/cluster.toml --from 1000
  {app} log dump --node 3 -o json";

type CommandDecoder = fn(&Value) -> Vec<LoggedCommand>;

/// The arguments of `log`.
#[derive(Args, Debug)]
pub struct LogCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Read the whole log, as the node does when it starts, and check it for damage
    ///
    /// If the log is damaged, the message names file and offset, and the exit code is 74. A torn
    /// tail is not damage: it is an unfinished write from a crash, and no message that the node
    /// sent depends on it.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(NodeOptions),
    /// Print one record per line
    ///
    /// Each line has the segment and offset, the number of the group, and the record. A group is a
    /// group of records that were written and synced together. Commands follow as JSON.
    #[command(after_help = DUMP_EXAMPLES)]
    Dump(Dump),
}

#[derive(Args, Debug)]
struct Dump {
    #[command(flatten)]
    node: NodeOptions,

    /// Print only records of this slot and later ones; omits records that belong to no slot
    #[arg(long, value_name = "SLOT")]
    from: Option<u64>,
}

impl LogCommand {
    /// Runs the subcommand. It never writes to the node's folder. `dump` also prints the commands
    /// of the service `S`.
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let is_own = match &self.action {
            Action::Dump(dump) => {
                dump.node.config()?.cluster.with_default_service(S::NAME).service == S::NAME
            }
            Action::Verify(_) => false,
        };
        let decode: CommandDecoder =
            if is_own { LoggedCommand::all_in::<S> } else { |_| Vec::new() };
        match &self.action {
            Action::Verify(node) => verify(&mut inspect(node)?, output)?,
            Action::Dump(dump) => dump.run(output, decode)?,
        }
        Ok(Exit::Done)
    }
}

impl Dump {
    fn run(&self, output: &Output, decode: CommandDecoder) -> anyhow::Result<()> {
        let mut log = inspect(&self.node)?;
        loop {
            let read = log.next_segment();
            // Also print the records before the damage in a damaged segment.
            let report = read.as_ref().map_or(log.damaged(), Option::as_ref);
            if let Some(report) = report {
                let selected = report.found.iter().filter(|found| self.is_selected(&found.record));
                for LocatedRecord { offset, group, record } in selected {
                    let segment = report.number;
                    let offset = *offset;
                    let group = *group;
                    let value = match record {
                        Record::Accepted { value, .. }
                        | Record::Chosen { value: Some(value), .. } => Some(value),
                        _ => None,
                    };
                    let commands = value.map(decode).unwrap_or_default();
                    let drop_entry = value.and_then(drop_entry_in);
                    let record = &without_seed(record);
                    let line = Line { segment, offset, group, record, commands, drop_entry };
                    output.result(&line, &line)?;
                }
            }
            match read.map_err(StartError::from)? {
                Some(report) if report.torn => output.message(torn(&report)),
                Some(_) => {}
                None => return Ok(()),
            }
        }
    }

    fn is_selected(&self, record: &Record) -> bool {
        let Some(from) = self.from else { return true };
        match record {
            Record::Accepted { slot, .. } | Record::Chosen { slot, .. } => *slot >= Slot(from),
            _ => false,
        }
    }
}

/// A record, as printed.
#[derive(Serialize)]
struct Line<'a> {
    segment: u32,
    offset: u64,
    #[serde(rename = "drain")]
    group: u64,
    record: &'a Record,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<LoggedCommand>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drop_entry: Option<DropEntry>,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} {} {}", self.segment, self.offset, self.group, self.record)?;
        for command in &self.commands {
            write!(f, "; {command}")?;
        }
        match self.drop_entry {
            Some(DropEntry::Verdict { slot, round, drops: Some(index) }) => {
                write!(f, "; verdict {round} for slot {}: drop command {index}", slot.0)
            }
            Some(DropEntry::Verdict { slot, round, drops: None }) => {
                write!(f, "; verdict {round} for slot {}: try again", slot.0)
            }
            Some(DropEntry::Started { node, incarnation }) => {
                write!(f, "; node {} has started incarnation {incarnation}", node.0)
            }
            Some(DropEntry::Seal { end }) => write!(f, "; no further drops below slot {}", end.0),
            None => Ok(()),
        }
    }
}

/// A dump gets attached to reports, and a seed would reveal the tokens of the service.
fn without_seed(record: &Record) -> Record {
    let mut hidden = record.clone();
    if let Record::Accepted { value: Value::Commands(batch), .. }
    | Record::Chosen { value: Some(Value::Commands(batch)), .. } = &mut hidden
        && let Some(ClusterEntry::AnnounceWithSeed(announced, _)) =
            ClusterEntry::decode(&batch.bytes)
    {
        batch.bytes = ClusterEntry::AnnounceWithSeed(announced, Seed::default()).encode();
    }
    hidden
}

fn drop_entry_in(value: &Value) -> Option<DropEntry> {
    let Value::Commands(batch) = value else { return None };
    match batch.content() {
        BatchContent::Entry(ClusterEntry::Drops(entry)) => Some(entry),
        _ => None,
    }
}

fn inspect(node: &NodeOptions) -> anyhow::Result<Inspection> {
    let config = node.config()?;
    Ok(config.inspect_in(&node.data_dir(&config))?.without_recovered_values())
}

fn verify(log: &mut Inspection, output: &Output) -> anyhow::Result<()> {
    let mut sum = Summary::default();
    while let Some(report) = log.next_segment().map_err(StartError::from)? {
        sum.segments += 1;
        sum.frames += report.frames;
        sum.records += report.records;
        sum.bytes += report.bytes;
        sum.torn |= report.torn;
        let segment = Segment::of(&report);
        output.result(&segment, &segment)?;
        if report.torn {
            output.message(torn(&report));
        }
    }
    output.message(log.read_times());
    let recovered = log.recovered();
    sum.group = log.group();
    sum.marked = log.mark();
    sum.promised = recovered.promised.to_string();
    sum.trimmed = recovered.trimmed.0;
    sum.incarnation = recovered.incarnation;
    sum.sound = true;
    Ok(output.result(&sum, &sum)?)
}

/// A segment, as printed.
#[derive(Serialize)]
struct Segment {
    segment: u32,
    file: PathBuf,
    frames: u64,
    records: u64,
    /// The lowest and the highest slot in the segment.
    slots: Option<(u64, u64)>,
    bytes: u64,
    end: u64,
    sealed: bool,
    torn: bool,
}

impl Segment {
    fn of(report: &SegmentReport) -> Self {
        Segment {
            segment: report.number,
            file: report.path.clone(),
            frames: report.frames,
            records: report.records,
            slots: report.slots.map(|(low, high)| (low.0, high.0)),
            bytes: report.bytes,
            end: report.end,
            sealed: report.sealed,
            torn: report.torn,
        }
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Segment { frames, records, bytes, end, .. } = self;
        let name = self.file.file_name().unwrap_or_default().to_string_lossy();
        write!(f, "{name}  frames {frames}  records {records}  ")?;
        match self.slots {
            Some((low, high)) => write!(f, "slots {low}..{high}")?,
            None => f.write_str("no slots")?,
        }
        write!(f, "  ends at {end} of {bytes} bytes")?;
        f.write_str(if self.sealed { ", sealed" } else { "" })?;
        f.write_str(if self.torn { ", torn tail" } else { "" })
    }
}

/// The result for the whole log.
#[derive(Default, Serialize)]
struct Summary {
    sound: bool,
    segments: u32,
    frames: u64,
    records: u64,
    bytes: u64,
    torn: bool,
    /// The last group; `marked` is the last group that is known to be synced.
    #[serde(rename = "drain")]
    group: u64,
    marked: u64,
    promised: String,
    trimmed: u64,
    incarnation: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { segments, frames, records, bytes, group, marked, .. } = self;
        writeln!(f, "segments {segments}  frames {frames}  records {records}  bytes {bytes}")?;
        writeln!(f, "last group {group}  known to be synced up to {marked}")?;
        let Summary { promised, trimmed, incarnation, .. } = self;
        writeln!(f, "promised {promised}  trimmed below {trimmed}  incarnation {incarnation}")?;
        f.write_str("intact")
    }
}

fn torn(report: &SegmentReport) -> String {
    let path = report.path.display();
    let end = report.end;
    format!("{path}: a torn tail at offset {end}: no damage, the next start removes it")
}

//! The result of a replay as text.

use std::fmt::{self, Write};
use std::time::Duration;

use leadership_traces::{PackedTrace, TraceCounts};
use paxos_core::CampaignOrder;
use paxos_core::internal::format_duration;

use super::advice;
use super::quality::Quality;
use super::sweep::{Curve, Sweep, default_limit};
use super::synthetic;
use crate::statistics::{millis, rate, rounded};

/// The table shows at most this many points of a sweep, and its end.
const ROWS_MAX: usize = 8;

/// The description of a trace, its sweeps, the recommended lines, and the limits of the result.
pub struct ReplayText<'a> {
    pub trace: &'a PackedTrace,
    pub sweep: &'a Sweep,
    /// The tolerated mistakes per hour.
    pub per_hour: f64,
}

impl fmt::Display for ReplayText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_trace(f)?;
        writeln!(f, "\nEach detector, from its fastest setting to the first without a mistake:")?;
        write_table(f, self.sweep.curves.iter().flat_map(thinned))?;
        writeln!(f, "\nAt equal detection time, that of a limit of {}:", self.default_limit())?;
        write_table(f, self.sweep.curves.iter().map(|curve| &curve.matched))?;
        self.write_advice(f)?;
        writeln!(f, "\nWhat this trace cannot tell:")?;
        for limit in &self.limits() {
            writeln!(f, "- {}", wrapped(limit, "  "))?;
        }
        Ok(())
    }
}

impl ReplayText<'_> {
    fn default_limit(&self) -> String {
        format_duration(default_limit(self.trace.interval))
    }

    fn write_trace(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PackedTrace { counts, interval, round_trip, notes, .. } = self.trace;
        let TraceCounts { sent, lost, reordered, duplicates } = *counts;
        let length = length(self.trace.duration());
        let interval = format_duration(*interval);
        writeln!(
            f,
            "{sent} heartbeats in {} series, one every {interval}, {length} in all",
            self.trace.series().len()
        )?;
        let share = rounded(100.0 * lost as f64 / sent as f64);
        writeln!(f, "{lost} lost ({share} %), {reordered} reordered, {duplicates} duplicates")?;
        if let Some(round_trip) = round_trip {
            write!(f, "median round trip {} ms, ", rounded(millis(*round_trip)))?;
        }
        let longest = self.trace.silences().max().unwrap_or_default();
        writeln!(f, "longest silence {} ms", rounded(millis(longest)))?;
        for note in notes {
            writeln!(f, "{}", wrapped(note, ""))?;
        }
        Ok(())
    }

    fn write_advice(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_hour = self.per_hour;
        let (best, reason) = match advice::recommended(self.sweep, per_hour) {
            Some(best) if best.rate().high > per_hour => {
                (best, format!("The trace is too short to show {per_hour} per hour. It suggests"))
            }
            Some(best) => (best, format!("For at most {per_hour} mistakes per hour")),
            None => {
                let Some(first) = self.sweep.curves.first() else { return Ok(()) };
                let reason = format!(
                    "No setting of the sweep is shown to make at most {per_hour} mistakes per \
                     hour. If the peer was down in its longest silences, remove them from the \
                     file. Otherwise raise --mistakes-per-hour. The default"
                );
                (&first.matched, reason)
            }
        };
        let mut text = format!(
            "{reason}: {}. It detects a crash after {:.0} ms. Mistakes per hour: {}.",
            best.detector,
            best.detection_ms,
            best.rate().as_rate()
        );
        if self.trace.interval > synthetic::interval() {
            text.push_str(
                " These lines keep the interval of the trace, so they are slower than the \
                 defaults. For those, replay `ping -D -i 0.05` or `leadership record`.",
            );
        }
        let lines = advice::policy(best, CampaignOrder::Ranked).configuration();
        write!(f, "\n{}\n\n{lines}", wrapped(&text, ""))
    }

    fn limits(&self) -> Vec<String> {
        let PackedTrace { interval, round_trip, is_echo, .. } = *self.trace;
        let duration = self.trace.duration();
        let resolution = rate(0, duration.as_secs_f64() / 3600.0).high;
        let mut limits = vec![format!(
            "Rates below {} per hour: a trace of {} can miss them entirely, as it misses the load \
             of other hours and days.",
            rounded(resolution),
            length(duration)
        )];
        if resolution > self.per_hour {
            limits.push(format!(
                "Whether the target of {} per hour is met: that needs a trace of {:.1} h. So no \
                 limit below {} is recommended.",
                self.per_hour,
                rate(0, self.per_hour).high,
                self.default_limit()
            ));
        }
        limits.push(format!(
            "Delays and outages between two heartbeats. The results hold only for an interval of \
             {}.",
            format_duration(interval)
        ));
        if is_echo {
            let text = "The direction of a loss or delay. A ping crosses the link twice and a \
                        heartbeat once, so these rates err on the high side. A ping also misses \
                        pauses of the process, and the congestion control of QUIC.";
            limits.push(text.to_owned());
        }
        if round_trip.is_none() {
            let text = "The shortest delay, which adds to each detection time, and the quality of \
                        the adaptive detector: both need round trips.";
            limits.push(text.to_owned());
        }
        let text = "Whether the peer was really down in a long silence: each suspicion counts as a \
                    mistake. A change of leader is rarer, because it needs a quorum of nodes.";
        limits.push(text.to_owned());
        limits
    }
}

/// Some points with mistakes, evenly spaced, and the first point after the last mistake.
fn thinned(curve: &Curve) -> impl Iterator<Item = &Quality> {
    let end = curve.points.iter().rposition(|point| point.count() > 0).map_or(0, |last| last + 1);
    let end = end.min(curve.points.len() - 1);
    curve.points[..end].iter().step_by(end.div_ceil(ROWS_MAX).max(1)).chain([&curve.points[end]])
}

fn write_table<'a>(
    f: &mut fmt::Formatter<'_>,
    points: impl Iterator<Item = &'a Quality>,
) -> fmt::Result {
    let header =
        ["detector", "setting", "detection", "mistakes per hour [95 %]", "each lasts", "accuracy"];
    let rows = points.map(|point| {
        [
            point.detector.family.to_string(),
            point.detector.setting(),
            format!("{:.0} ms", point.detection_ms),
            point.rate().as_rate(),
            point.mistake_ms().map_or("-".to_owned(), |ms| format!("{} ms", rounded(ms))),
            format!("{:.6}", point.accuracy()),
        ]
    });
    let rows: Vec<_> = [header.map(str::to_owned)].into_iter().chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    for row in &rows {
        for (column, text) in row.iter().enumerate() {
            match column {
                0 | 1 => write!(f, "  {text:<0$}", width(column))?,
                _ => write!(f, "  {text:>0$}", width(column))?,
            }
        }
        f.write_char('\n')?;
    }
    Ok(())
}

fn length(duration: Duration) -> String {
    match duration.as_secs_f64() {
        seconds @ ..120.0 => format!("{} s", rounded(seconds)),
        seconds @ ..7200.0 => format!("{} min", rounded(seconds / 60.0)),
        seconds => format!("{} h", rounded(seconds / 3600.0)),
    }
}

/// The text in lines of less than 100 columns. Each further line begins with `indent`.
pub fn wrapped(text: &str, indent: &str) -> String {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if line.len() + word.len() < 96 => *line = format!("{line} {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{indent}"))
}

//! The four figures of the report.

use std::time::Duration;

use leadership_traces::{Arrival, Trace};
use paxos_core::{CampaignOrder, NodeId};
use paxos_virtual::{LinkProfile, Noise};
use plotters::prelude::*;

use super::results::{NetworkResults, PolicyResults};
use super::study::Study;
use crate::chart::{self, Area, Bar, Drawn, LABEL};
use crate::cluster::outcome::Outage;
use crate::replay::figure::draw_mistakes;
use crate::replay::quality::deadlines;
use crate::replay::synthetic;
use crate::setup::detector::{Family, Tuned};
use crate::setup::network::CLOUD_NOISE;

/// The seconds at which the link of [`suspicion`] becomes noisy, calms down, and at which the
/// figure ends.
pub const CHANGES: [u64; 3] = [10, 30, 40];

/// The mean stall of that link while it is noisy.
pub const STALL: Duration = Duration::from_millis(60);

/// The highest suspicion that the figure shows.
const SUSPICION_MAX: f64 = 2.0;

pub fn mistakes(study: &Study<'_>) -> anyhow::Result<String> {
    chart::panels(&study.networks, |area, results| {
        draw_mistakes(area, &results.network.name, &results.sweep, &study.plan.families)
    })
}

pub fn outage_parts(study: &Study<'_>) -> anyhow::Result<String> {
    chart::panels(&study.networks, |area, results| {
        let bar =
            |runs: &PolicyResults| Bar { title: runs.policy.to_string(), parts: runs.parts() };
        let bars: Vec<_> = results.policies.iter().map(bar).collect();
        chart::draw_bars(area, &results.network.name, Outage::PARTS, &bars)
    })
}

pub fn outage_distribution(study: &Study<'_>) -> anyhow::Result<String> {
    chart::panels(&study.networks, |area, results| {
        draw_distribution(area, results, &study.plan.families)
    })
}

/// The network with the detectors that [`suspicion`] shows.
pub fn suspicion_network<'a>(study: &'a Study<'_>) -> &'a NetworkResults<'a> {
    let is_noisy = |results: &&NetworkResults<'_>| {
        results.network.links.values().any(|link| link.noise.is_some())
    };
    study.networks.iter().find(is_noisy).unwrap_or(&study.networks[0])
}

/// One panel for each detector, on the same heartbeats.
pub fn suspicion(study: &Study<'_>) -> anyhow::Result<String> {
    let results = suspicion_network(study);
    let calm = LinkProfile { noise: None, ..results.network.link(NodeId(1), NodeId(2)) };
    let noise = Noise { share_ppm: 1_000_000, stall: STALL, ..CLOUD_NOISE };
    let noisy = LinkProfile { noise: Some(noise), ..calm };
    let [begin, end, last] = CHANGES.map(Duration::from_secs);
    let periods = [(calm, Duration::ZERO..begin), (noisy, begin..end), (calm, end..last)];
    let probes = periods.into_iter().flat_map(|(link, period)| synthetic::probes(link, 0, period));
    let trace = Trace::new(vec![probes.collect()], Some(synthetic::interval()))?;
    chart::panels(&results.sweep.curves, |area, curve| {
        let number = study.plan.families.iter().position(|family| family == curve.family());
        draw_suspicion(
            area,
            &curve.matched.detector,
            &trace.series[0],
            chart::color(number.unwrap_or(0)),
        )
    })
}

fn draw_distribution(area: &Area<'_>, results: &NetworkResults<'_>, families: &[Family]) -> Drawn {
    let longest = results.policies.iter().flat_map(PolicyResults::outages).fold(1.0, f64::max);
    let mut chart = chart::frame(area, &results.network.name)
        .build_cartesian_2d(0.0..longest * 1.4, 0.0..102.0)?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style(LABEL)
        .x_desc("outage, ms (solid: ranked, dashed: random)")
        .y_desc("% of the outages that have ended")
        .x_labels(7)
        .y_labels(6)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| format!("{y:.0}"))
        .draw()?;
    for results in &results.policies {
        let mut outages = results.outages();
        outages.sort_by(f64::total_cmp);
        let all = outages.len();
        outages.truncate(all - results.unfinished());
        let percent = |count: usize| 100.0 * count as f64 / all as f64;
        let steps = outages.iter().enumerate();
        let steps: Vec<_> =
            steps.flat_map(|(at, x)| [(*x, percent(at)), (*x, percent(at + 1))]).collect();
        let family = &results.policy.detector.family;
        let number = families.iter().position(|other| other == family).unwrap_or(0);
        let style = chart::color(number).stroke_width(if number == 0 { 5 } else { 2 });
        if results.policy.order == CampaignOrder::Random {
            chart.draw_series(DashedLineSeries::new(steps, 5, 4, style))?;
            continue;
        }
        chart
            .draw_series(LineSeries::new(steps, style))?
            .label(family.name())
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    chart::draw_legend(&mut chart)
}

/// Draws each silence as a share of the time that the detector would have tolerated.
fn draw_suspicion(area: &Area<'_>, tuned: &Tuned, series: &[Arrival], color: RGBColor) -> Drawn {
    let peaks = deadlines(tuned, series.iter().copied()).map(|(beat, deadline, next)| {
        let tolerated = deadline.since(beat.arrived).max(Duration::from_micros(1));
        let share = next.arrived.since(beat.arrived).div_duration_f64(tolerated);
        (next.arrived.since(series[0].arrived).as_secs_f64(), share.min(SUSPICION_MAX))
    });
    let peaks: Vec<_> = peaks.collect();
    let mistakes: Vec<_> = peaks.iter().copied().filter(|(_, share)| *share > 1.0).collect();
    let [begin, end, last] = CHANGES.map(|seconds| seconds as f64);
    let title =
        format!("{}: {} of {} silences too long", tuned.family, mistakes.len(), peaks.len());
    let mut chart = chart::frame(area, &title).build_cartesian_2d(0.0..last, 0.0..SUSPICION_MAX)?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style(LABEL)
        .x_desc("seconds (grey: the link is noisy)")
        .y_desc("suspicion: silence / limit")
        .y_labels(5)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .draw()?;
    chart.draw_series([Rectangle::new(
        [(begin, 0.0), (end, SUSPICION_MAX)],
        BLACK.mix(0.08).filled(),
    )])?;
    chart.draw_series(LineSeries::new(peaks, color))?;
    chart.draw_series(DashedLineSeries::new([(0.0, 1.0), (last, 1.0)], 4, 4, BLACK.into()))?;
    chart.draw_series(mistakes.into_iter().map(|peak| Circle::new(peak, 3, BLACK.filled())))?;
    Ok(())
}

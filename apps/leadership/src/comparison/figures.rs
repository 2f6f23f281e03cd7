//! The figures of the comparison, readable in black and white.

use paxos_core::ElectionPolicy;
use plotters::coord::ranged1d::Ranged;
use plotters::element::{DynElement, IntoDynElement};
use plotters::prelude::*;

use super::experiment::{SCENARIOS, short_name};
use super::policy::MATCHED;
use super::summary::CellSummary;
use crate::chart::{self, Area, Bar, Chart, Drawn, draw_legend};
use crate::cluster::outcome::Outage;
use crate::cluster::scenario::Scenario;
use crate::statistics::Estimate;

/// The size of a figure in pixels.
const SIZE: (u32, u32) = (960, 540);

/// The longest outage for each scenario and policy: the median with its 95 % interval, and the 95th
/// percentile.
pub fn outages(summaries: &[CellSummary]) -> anyhow::Result<String> {
    chart::svg(SIZE, |area| draw_outages(area, summaries))
}

/// The parts of the outages after the leader has failed: one bar per policy in each scenario.
pub fn outage_parts(summaries: &[CellSummary]) -> anyhow::Result<String> {
    let shown = |summary: &&CellSummary| {
        summary.scenario.has_faulty_leader() && summary.tuned.tolerates == MATCHED
    };
    let mut shown: Vec<_> = summaries.iter().filter(shown).collect();
    shown.sort_by_key(|summary| summary.scenario);
    let bar = |summary: &CellSummary| Bar {
        title: format!("{} {}", short_name(summary.scenario), summary.tuned.policy.full_name()),
        parts: summary.parts.map(|part| part.map_or(0.0, |part| part.value)),
    };
    let bars: Vec<_> = shown.into_iter().map(bar).collect();
    let title = "Parts of the outage after the leader has failed (means)";
    chart::svg(SIZE, |area| chart::draw_bars(area, title, Outage::PARTS, &bars))
}

/// False suspicions and false leader changes against the detection time, with one curve per policy.
pub fn false_changes(summaries: &[CellSummary]) -> anyhow::Result<String> {
    chart::svg(SIZE, |area| draw_false_changes(area, summaries))
}

fn draw_outages(area: &Area<'_>, summaries: &[CellSummary]) -> Drawn {
    let shown = || {
        summaries
            .iter()
            .filter(|summary| summary.tuned.tolerates == MATCHED && summary.has_outage())
    };
    let tops = shown().map(|summary| summary.p95.high);
    let bottoms = shown().map(|summary| summary.median.low.max(1.0));
    let low = bottoms.fold(f64::MAX, f64::min);
    let high = tops.fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(area)
        .caption("Longest outage: median with 95 % interval, and p95 (-)", ("sans-serif", 20))
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(70)
        .build_cartesian_2d(0.0..SCENARIOS.len() as f64, (low / 1.5..high * 1.5).log_scale())?;
    let title = |x: &f64| {
        if x.fract() != 0.5 {
            return String::new();
        }
        let scenario = SCENARIOS.get(*x as usize);
        scenario.map_or(String::new(), |(.., title)| (*title).to_owned())
    };
    chart
        .configure_mesh()
        .disable_x_mesh()
        .light_line_style(TRANSPARENT)
        .y_label_formatter(&|y| format!("{y:.0}"))
        .x_labels(2 * SCENARIOS.len() + 1)
        .x_label_formatter(&title)
        .y_desc("milliseconds, log scale")
        .draw()?;
    for (place, policy) in ElectionPolicy::ALL.into_iter().enumerate() {
        let points = SCENARIOS.iter().enumerate().filter_map(|(column, (scenario, ..))| {
            let matches = |summary: &&CellSummary| {
                summary.tuned.policy == policy && summary.scenario == *scenario
            };
            let x = column as f64 + 0.2 * (place as f64 + 1.0);
            shown().find(matches).map(|summary| (x, summary))
        });
        let points: Vec<_> = points.collect();
        chart.draw_series(points.iter().map(|(x, summary)| {
            let p95 = summary.p95.value;
            PathElement::new(vec![(x - 0.05, p95), (x + 0.05, p95)], BLACK.stroke_width(2))
        }))?;
        let medians: Vec<_> = points.iter().map(|(x, summary)| (*x, summary.median)).collect();
        draw_estimates(&mut chart, policy, &medians)?;
    }
    draw_legend(&mut chart)
}

fn draw_false_changes(area: &Area<'_>, summaries: &[CellSummary]) -> Drawn {
    let (left, right) = area.split_horizontally(SIZE.0 / 2);
    draw_curves(&left, summaries, "False suspicions of a leader", |summary| {
        summary.false_suspicions
    })?;
    draw_curves(&right, summaries, "False leader changes", |summary| summary.false_changes)
}

/// Draws a rate in scenario L3 (lost datagrams) against the mean detection time in scenario L1
/// (lost leader).
fn draw_curves(
    area: &Area<'_>,
    summaries: &[CellSummary],
    title: &str,
    rate: fn(&CellSummary) -> Estimate,
) -> Drawn {
    let points_of = |policy: ElectionPolicy| {
        let matches = move |summary: &&CellSummary, scenario: Scenario| {
            summary.tuned.policy == policy && summary.scenario == scenario
        };
        let lossy = summaries.iter().filter(move |summary| matches(summary, Scenario::Loss));
        let mut points: Vec<_> = lossy
            .filter_map(|lossy| {
                let mut killed =
                    summaries.iter().filter(|summary| matches(summary, Scenario::LeaderCrash));
                let killed = killed.find(|summary| summary.tuned == lossy.tuned)?;
                Some((killed.parts[0]?.value, rate(lossy)))
            })
            .collect();
        points.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        points
    };
    let all: Vec<_> = ElectionPolicy::ALL.into_iter().flat_map(points_of).collect();
    let right = all.iter().map(|(x, _)| *x).fold(1.0, f64::max);
    let top = all.iter().map(|(_, rate)| rate.high).fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(area)
        .caption(title, ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(40)
        .y_label_area_size(60)
        .build_cartesian_2d(-10.0..right * 1.1, 0.0..top * 1.35)?;
    chart
        .configure_mesh()
        .x_desc("detection time of a lost leader, ms (mean)")
        .y_desc("per hour, 10 % of datagrams lost")
        .x_labels(6)
        .light_line_style(TRANSPARENT)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| format!("{y:.0}"))
        .draw()?;
    for policy in ElectionPolicy::ALL {
        let points = points_of(policy);
        chart.draw_series(LineSeries::new(
            points.iter().map(|(x, rate)| (*x, rate.value)),
            BLACK.stroke_width(1),
        ))?;
        draw_estimates(&mut chart, policy, &points)?;
    }
    draw_legend(&mut chart)
}

/// Draws estimates of a policy with their intervals, and adds the policy to the legend.
fn draw_estimates<'a, 'b: 'a, X, Y>(
    chart: &mut Chart<'a, 'b, X, Y>,
    policy: ElectionPolicy,
    points: &[(f64, Estimate)],
) -> Drawn
where
    X: Ranged<ValueType = f64>,
    Y: Ranged<ValueType = f64>,
{
    let style = BLACK.stroke_width(1).filled();
    chart.draw_series(points.iter().map(|(x, Estimate { value, low, high })| {
        ErrorBar::new_vertical(*x, *low, *value, *high, style, 6)
    }))?;
    let marker = |(x, estimate): &(f64, Estimate)| {
        EmptyElement::at((*x, estimate.value)) + Marker(policy).element()
    };
    chart
        .draw_series(points.iter().map(marker))?
        .label(policy.full_name())
        .legend(move |(x, y)| EmptyElement::at((x + 10, y)) + Marker(policy).element());
    Ok(())
}

/// The marker of a policy. The markers remain distinguishable if they overlap.
struct Marker(ElectionPolicy);

impl Marker {
    fn element<'a>(self) -> DynElement<'static, SVGBackend<'a>, (i32, i32)> {
        let line = BLACK.stroke_width(2);
        match ElectionPolicy::ALL.iter().position(|policy| *policy == self.0) {
            Some(0) => Circle::new((0, 0), 3, BLACK.filled()).into_dyn(),
            Some(1) => PathElement::new(vec![(0, -9), (8, 6), (-8, 6), (0, -9)], line).into_dyn(),
            Some(2) => Rectangle::new([(-5, -5), (5, 5)], line).into_dyn(),
            _ => Cross::new((0, 0), 5, line).into_dyn(),
        }
    }
}

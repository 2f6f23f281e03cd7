//! The main figure: mistakes against detection time.

use plotters::prelude::*;

use super::quality::Quality;
use super::sweep::Sweep;
use crate::chart::{self, Area, Drawn, LABEL};
use crate::setup::detector::Family;
use crate::statistics::rounded;

/// Draws one curve for each detector. The colour follows its place in `families`.
pub fn draw_mistakes(area: &Area<'_>, title: &str, sweep: &Sweep, families: &[Family]) -> Drawn {
    let Some(first) = sweep.curves.first() else { return Ok(()) };
    // A curve ends on this line with its first point without a mistake: half a mistake in all.
    let floor = 0.5 / first.matched.hours();
    let rate = |point: &Quality| (point.count() as f64 / point.hours()).max(floor);
    let points = || sweep.curves.iter().flat_map(|curve| &curve.points);
    let top = points().map(rate).fold(20.0 * floor, f64::max);
    let slowest = points()
        .filter(|point| point.count() > 0)
        .map(|point| point.detection_ms)
        .fold(0.0, f64::max);
    let right = 1.5 * slowest.clamp(sweep.detection_ms, 4.0 * sweep.detection_ms).max(1.0);
    let bottom = floor / 2.0;
    let top = top * 2.0;
    let mut chart =
        chart::frame(area, title).build_cartesian_2d(0.0..right, (bottom..top).log_scale())?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style(LABEL)
        .x_desc("detection time, ms (mean)")
        .y_desc("mistakes per hour")
        .x_labels(7)
        .y_labels(7)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_label_formatter(&|y| format!("{}", (y * 1e4).round() / 1e4))
        .draw()?;
    let band = Rectangle::new([(0.0, bottom), (right, floor * 1.5)], BLACK.mix(0.08).filled());
    chart.draw_series([band])?;
    let note = format!("none: < {}", rounded(first.resolution()));
    chart.draw_series([Text::new(note, (right * 0.78, floor * 1.2), LABEL)])?;
    let default = [(sweep.detection_ms, bottom), (sweep.detection_ms, top)];
    chart.draw_series(DashedLineSeries::new(default, 4, 4, BLACK.into()))?;

    for (place, curve) in sweep.curves.iter().enumerate() {
        let number = families.iter().position(|family| family == curve.family());
        // Each line is thinner than the one below it, so that equal curves stay visible.
        let width = 7_u32.saturating_sub(2 * place as u32).max(2);
        let style = chart::color(number.unwrap_or(place)).stroke_width(width);
        let end = curve.points.iter().rposition(|point| point.count() > 0).map_or(1, |at| at + 2);
        let shown = curve.points.iter().take(end).filter(|point| point.detection_ms <= right);
        let shown: Vec<_> = shown.map(|point| (point.detection_ms, rate(point))).collect();
        let last = shown.last().filter(|(_, rate)| *rate <= floor);
        let last = last.map(|last| Circle::new(*last, width + 1, style.filled()));
        chart
            .draw_series(LineSeries::new(shown, style))?
            .label(curve.family().name())
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
        chart.draw_series(last)?;
    }
    chart::draw_legend(&mut chart)
}

//! What all figures share: their frame, colours, legends, and stacked bars.

use anyhow::anyhow;
use plotters::coord::Shift;
use plotters::coord::ranged1d::Ranged;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
pub type Chart<'a, 'b, X, Y> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<X, Y>>;
pub type Drawn = Result<(), DrawingAreaErrorKind<std::io::Error>>;

pub const TITLE: (&str, u32) = ("sans-serif", 20);
pub const LABEL: (&str, u32) = ("sans-serif", 15);

/// The size of one panel in pixels.
const PANEL: (u32, u32) = (520, 340);

/// The palette of Okabe and Ito, which suits colour-blind readers.
const COLORS: [RGBColor; 7] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(0, 0, 0),
    RGBColor(213, 94, 0),
    RGBColor(86, 180, 233),
];

/// The shade of each part of a bar.
const SHADES: [u8; 5] = [60, 120, 170, 215, 250];

/// A bar of five parts, in milliseconds.
pub struct Bar {
    pub title: String,
    pub parts: [f64; 5],
}

/// The text of a figure.
pub fn svg(size: (u32, u32), draw: impl FnOnce(&Area<'_>) -> Drawn) -> anyhow::Result<String> {
    let mut text = String::new();
    {
        let area = SVGBackend::with_string(&mut text, size).into_drawing_area();
        let drawn = area.fill(&WHITE).and_then(|()| draw(&area)).and_then(|()| area.present());
        drawn.map_err(|error| anyhow!("cannot draw a figure: {error}"))?;
    }
    Ok(text)
}

/// The text of a figure with one panel for each item, in two columns.
pub fn panels<T>(items: &[T], draw: impl Fn(&Area<'_>, &T) -> Drawn) -> anyhow::Result<String> {
    let rows = items.len().div_ceil(2);
    let columns = items.len().min(2);
    let (width, height) = if columns == 1 { (PANEL.0 * 3 / 2, PANEL.1 * 4 / 3) } else { PANEL };
    svg((width * columns as u32, height * rows as u32), |area| {
        let areas = area.split_evenly((rows, columns));
        for (area, item) in areas.iter().zip(items) {
            draw(area, item)?;
        }
        Ok(())
    })
}

/// The colour of the series with this number.
pub fn color(number: usize) -> RGBColor {
    COLORS[number % COLORS.len()]
}

/// The frame of a panel, with room for the labels of both axes.
pub fn frame<'a, 'b>(area: &'a Area<'b>, title: &str) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.caption(title, TITLE).margin(12).x_label_area_size(42).y_label_area_size(62);
    builder
}

pub fn draw_legend<'a, 'b: 'a, X, Y>(chart: &mut Chart<'a, 'b, X, Y>) -> Drawn
where
    X: Ranged<ValueType = f64>,
    Y: Ranged<ValueType = f64>,
{
    let mut labels = chart.configure_series_labels();
    labels.position(SeriesLabelPosition::UpperRight).label_font(LABEL).margin(4);
    labels.background_style(WHITE.mix(0.85)).draw()
}

/// Draws bars from top to bottom. `names` are those of their parts.
pub fn draw_bars(area: &Area<'_>, title: &str, names: [&str; 5], bars: &[Bar]) -> Drawn {
    let top = bars.iter().map(|bar| bar.parts.iter().sum()).fold(1.0, f64::max);
    let longest = bars.iter().map(|bar| bar.title.len()).max().unwrap_or(0) as u32;
    let mut chart = frame(area, title)
        .y_label_area_size(12 + 7 * longest)
        .build_cartesian_2d(0.0..top * 1.4, bars.len() as f64..0.0)?;
    chart
        .configure_mesh()
        .disable_y_mesh()
        .light_line_style(TRANSPARENT)
        .label_style(LABEL)
        .x_desc("milliseconds")
        .x_labels(6)
        .x_label_formatter(&|x| format!("{x:.0}"))
        .y_labels(0)
        .draw()?;
    let right = TextStyle::from(LABEL).pos(Pos::new(HPos::Right, VPos::Center));
    let (left, upper) = area.get_base_pixel();
    for (place, bar) in bars.iter().enumerate() {
        let (x, y) = chart.backend_coord(&(0.0, place as f64 + 0.5));
        area.draw_text(&bar.title, &right, (x - left - 6, y - upper))?;
    }
    for (part, name) in names.into_iter().enumerate() {
        let color = RGBColor(SHADES[part], SHADES[part], SHADES[part]);
        let rectangles = bars.iter().enumerate().flat_map(|(place, Bar { parts, .. })| {
            let left: f64 = parts[..part].iter().sum();
            let place = place as f64;
            let corners = [(left, place + 0.15), (left + parts[part], place + 0.85)];
            [Rectangle::new(corners, color.filled()), Rectangle::new(corners, BLACK)]
        });
        chart.draw_series(rectangles)?.label(name).legend(move |(x, y)| {
            EmptyElement::at((x, y))
                + Rectangle::new([(2, -5), (18, 5)], color.filled())
                + Rectangle::new([(2, -5), (18, 5)], BLACK)
        });
    }
    draw_legend(&mut chart)
}

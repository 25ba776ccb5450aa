//! Draws the samples of an endurance run: one chart for each measure with a line for each node, and for each node one
//! chart of its largest caches, histories and buffers. The last third, which decides, has a grey background.

use super::{samples::Measure, verdict::NodeSamples};
use crate::check::growth::Point;
use std::{fmt::Write as _, time::Duration};

const COLUMNS: usize = 2;
/// The width and the height of one chart with its labels, and of its plot.
const CELL: (f64, f64) = (720.0, 240.0);
const PLOT: (f64, f64) = (520.0, 180.0);
/// A chart has at most one line for each colour.
const COLOURS: [&str; 8] = [
    "#1f6fb2", "#5aa469", "#e0a800", "#c0392b", "#7d4fa8", "#17a2b8", "#8c564b", "#555555",
];

struct Chart {
    title: String,
    lines: Vec<(String, Vec<Point>)>,
}

pub fn draw(nodes: &[NodeSamples], span: Duration) -> String {
    let of_measures = Measure::ALL.into_iter().map(|measure| Chart {
        title: measure.name().to_owned(),
        lines: Vec::from_iter(
            nodes
                .iter()
                .map(|node| (node.name.clone(), node.points_of(measure))),
        ),
    });
    let charts = Vec::from_iter(of_measures.chain(nodes.iter().map(memory_parts)));
    let (width, height) = (
        CELL.0 * COLUMNS as f64,
        CELL.1 * charts.len().div_ceil(COLUMNS) as f64,
    );
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"11\">\n\
         <rect width=\"{width}\" height=\"{height}\" fill=\"white\"/>\n"
    );
    for (index, chart) in charts.iter().enumerate() {
        let (left, top) = (
            (index % COLUMNS) as f64 * CELL.0,
            (index / COLUMNS) as f64 * CELL.1,
        );
        // Writing to a string does not fail, so its result is ignored here and below.
        let _ = writeln!(svg, "<g transform=\"translate({} {})\">", left + 60.0, top + 30.0);
        chart.draw(&mut svg, span);
        svg.push_str("</g>\n");
    }
    svg + "</svg>\n"
}

fn memory_parts(node: &NodeSamples) -> Chart {
    let last = node
        .samples
        .iter()
        .rfind(|sample| !sample.memory_parts.is_empty());
    let mut parts = Vec::from_iter(last.into_iter().flat_map(|sample| &sample.memory_parts));
    parts.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    let line = |part: &String| {
        (
            part.clone(),
            node.points(|sample| sample.memory_parts.get(part).copied()),
        )
    };
    Chart {
        title: format!("the largest parts of the memory of {} (MiB)", node.name),
        lines: parts
            .iter()
            .take(COLOURS.len())
            .map(|(part, _)| line(part))
            .collect(),
    }
}

impl Chart {
    fn draw(&self, svg: &mut String, span: Duration) {
        let (width, height) = PLOT;
        let values = self
            .lines
            .iter()
            .flat_map(|(_, points)| points)
            .map(|(_, value)| *value);
        let top = values.fold(1.0, f64::max) * 1.05;
        let _ = writeln!(
            svg,
            "<text y=\"-8\" font-weight=\"bold\">{}</text>\n\
             <rect x=\"{:.1}\" width=\"{:.1}\" height=\"{height}\" fill=\"#f0f0f0\"/>",
            self.title,
            width * 2.0 / 3.0,
            width / 3.0
        );
        for share in (0..=6).map(|sixth| f64::from(sixth) / 6.0) {
            let (x, y) = (width * share, height * (1.0 - share));
            let _ = writeln!(
                svg,
                "<line x2=\"{width}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#cccccc\" stroke-width=\"0.5\"/>\
                 <text x=\"-6\" y=\"{:.1}\" text-anchor=\"end\">{:.1}</text>\
                 <text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{:.1} min</text>",
                y + 4.0,
                top * share,
                height + 16.0,
                span.as_secs_f64() / 60.0 * share
            );
        }
        for (row, ((name, points), colour)) in self.lines.iter().zip(COLOURS).enumerate() {
            let place =
                |(time, value): &Point| format!("{:.1},{:.1}", time * width, height * (1.0 - value / top));
            let _ = writeln!(
                svg,
                "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\"/>\
                 <text x=\"{}\" y=\"{}\" fill=\"{colour}\">{name}</text>",
                Vec::from_iter(points.iter().map(place)).join(" "),
                width + 10.0,
                10 + 14 * row
            );
        }
    }
}

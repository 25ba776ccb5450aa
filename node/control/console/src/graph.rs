//! Renders time series graphs as SVG, with axes and with markers for configuration revisions. The legend shows the
//! latest values, and the console's JavaScript shows the values under the pointer. Positions are percentages, so that a
//! graph fills any width while its text keeps its size.

use maud::{Html, html};
use troop_ledger::calendar::{DAY_S, Day};

const HEIGHT: f64 = 48.0;
const POINTS_PER_MEAN: usize = 6;
/// The minimum number of samples that a sparkline spans, which is three minutes. The sparkline of a newly started node
/// therefore fills up quickly.
const POINTS_MIN: usize = 18;
/// The candidate intervals, in seconds, between labels on the time axis. The first one that yields at most
/// [`TICKS_MAX`] labels is used.
const TICKS: [u64; 7] = [60, 300, 900, 3_600, 21_600, 2 * DAY_S, 7 * DAY_S];
const TICKS_MAX: u64 = 5;
/// The width that a revision's label needs, as a percentage of the graph's width.
const LABEL_WIDTH: f64 = 12.0;

pub(crate) struct Graph<'a> {
    pub(crate) title: &'a str,
    pub(crate) unit: &'a str,
    /// The minimum upper end of the y axis, so that noise does not look like a peak.
    pub(crate) top_min: f64,
    pub(crate) times: Times,
    pub(crate) lines: Vec<Line>,
    pub(crate) marks: &'a [Mark],
}

/// The sample times of a graph: `count` samples, `step` seconds apart, starting at the Unix time `first`.
#[derive(Clone, Copy)]
pub(crate) struct Times {
    pub(crate) first: u64,
    pub(crate) step: u64,
    pub(crate) count: usize,
}

pub(crate) struct Line {
    pub(crate) name: &'static str,
    /// The CSS class that sets the line's color.
    pub(crate) colour: &'static str,
    /// The samples, oldest first. `None` is a gap in the line.
    pub(crate) values: Vec<Option<f64>>,
}

pub(crate) struct Mark {
    pub(crate) at: f64,
    pub(crate) revision: u64,
    pub(crate) text: String,
}

impl Graph<'_> {
    pub(crate) fn shown(&self) -> Html {
        let all = self.lines.iter().flat_map(|line| line.values.iter().flatten());
        let highest = all.copied().fold(0.0, f64::max);
        let top = round_up(highest.max(self.top_min));
        let text = format!(
            "{}: at most {} {}. The arrow keys show single values.",
            self.title,
            number(highest),
            self.unit
        );
        html! {
            figure.graph data-first=(self.times.first) data-step=(self.times.step) data-unit=(self.unit) {
                figcaption { (self.title) " " small { (self.unit) } }
                div.plot tabindex="0" role="group" aria-label=(text) { svg {
                    @for (y, value) in [("0", top), ("50%", top / 2.0), ("100%", 0.0)] {
                        line.grid x2="100%" y1=(y) y2=(y) {}
                        text.value x="-8" y=(y) { (short(value)) }
                    }
                    (self.times.axis())
                    svg viewBox=(format!("0 0 {} {HEIGHT}", self.times.count.saturating_sub(1).max(1))) preserveAspectRatio="none" {
                        @for line in &self.lines { g class=(line.colour) { @for points in lines(&line.values, top, 0.0) {
                            polygon points=(area(&points)) {}
                            polyline points=(points) {}
                        } } }
                    }
                    (self.marks())
                } }
                ul.legend { @for line in &self.lines {
                    @let values: Vec<String> = line.values.iter().map(|value| value.map(number).unwrap_or_default()).collect();
                    li class=(line.colour) data-name=(line.name) data-values=(values.join(",")) {
                        (line.name) " " strong { @match values.last() { Some(last) if !last.is_empty() => (last), _ => "–" } }
                    }
                } }
            }
        }
    }

    /// Renders the revision markers. They are ordered newest first, so the newer marker keeps its label when two would
    /// overlap.
    fn marks(&self) -> Html {
        let mut labelled = f64::INFINITY;
        let placed = self
            .marks
            .iter()
            .map(|mark| (mark, self.times.percent(mark.at).min(100.0)));
        let placed = placed.filter(|(_, x)| *x >= 0.0).map(|(mark, x)| {
            let has_label = labelled - x >= LABEL_WIDTH;
            if has_label {
                labelled = x;
            }
            (mark, format!("{x:.1}%"), has_label)
        });
        let placed: Vec<_> = placed.collect();
        html! { @for (mark, x, has_label) in placed {
            a.mark href=(format!("/history/{}", mark.revision)) tabindex="-1" {
                title { "Revision " (mark.revision) ": " (mark.text) }
                line x1=(x) x2=(x) y1="-3" y2="100%" {}
                circle cx=(x) cy="-3" r="3" {}
                @if has_label { text x=(x) y="-10" { (mark.revision) } }
            }
        } }
    }
}

impl Times {
    fn span(self) -> u64 {
        (self.step * self.count.saturating_sub(1) as u64).max(1)
    }

    fn percent(self, at: f64) -> f64 {
        (at - self.first as f64) / self.span() as f64 * 100.0
    }

    /// Renders the labels of the time axis in UTC. The console's JavaScript converts them to local time.
    fn axis(self) -> Html {
        let tick = TICKS
            .into_iter()
            .find(|tick| self.span() / tick <= TICKS_MAX)
            .unwrap_or(u64::from(u32::MAX));
        let ticks = (self.first.next_multiple_of(tick)..=self.first + self.span()).step_by(tick as usize);
        html! { @for at in ticks {
            text.time x=(format!("{:.1}%", self.percent(at as f64))) y="100%" dy="17" data-clock=[(tick < DAY_S).then_some(at)] data-day=[(tick >= DAY_S).then_some(at)] {
                @if tick < DAY_S { (format!("{:02}:{:02}", at / 3_600 % 24, at / 60 % 60)) } @else { (Day::of(at).to_string()[5..]) }
            }
        } }
    }
}

/// Rounds up to a round number for the top of the y axis, chosen so that its half is also a round number.
fn round_up(value: f64) -> f64 {
    let power = 10f64.powf(value.max(0.001).log10().floor());
    let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].map(|step| step * power);
    steps
        .into_iter()
        .find(|step| *step >= value)
        .unwrap_or(10.0 * power)
}

/// Formats a number compactly for an axis label, as in `0.5`, `40` or `15k`.
fn short(value: f64) -> String {
    let (value, unit) = if value >= 1e3 {
        (value / 1e3, "k")
    } else {
        (value, "")
    };
    format!("{}{unit}", (value * 1e3).round() / 1e3)
}

/// Returns the SVG polygon points for the filled area below a line.
fn area(points: &str) -> String {
    let x = |point: Option<&str>| {
        point
            .and_then(|point| point.split(',').next())
            .unwrap_or("0")
            .to_owned()
    };
    let (first, last) = (x(points.split(' ').next()), x(points.split(' ').next_back()));
    format!("{first},{HEIGHT} {points} {last},{HEIGHT}")
}

/// Renders a small graph for a table row. Each of its points is the mean of six samples.
pub(crate) fn sparkline(title: &str, values: &[Option<f64>]) -> Html {
    let means: Vec<Option<f64>> = values
        .chunks(POINTS_PER_MEAN)
        .map(|part| {
            let known: Vec<f64> = part.iter().flatten().copied().collect();
            (!known.is_empty()).then(|| known.iter().sum::<f64>() / known.len() as f64)
        })
        .collect();
    let means = since_first(&means, POINTS_MIN / POINTS_PER_MEAN);
    let highest = means.iter().flatten().copied().fold(0.0, f64::max);
    let text = format!("{title}: at most {} /s in a minute", number(highest));
    html! {
        svg.sparkline viewBox=(view_box(means)) preserveAspectRatio="none" role="img" aria-label=(text) {
            @for line in lines(means, highest, 2.0) { polyline points=(line) {} }
        }
    }
}

/// Drops the gap before the first value, but always keeps at least the last `min` points.
fn since_first(values: &[Option<f64>], min: usize) -> &[Option<f64>] {
    let first = values.iter().position(Option::is_some).unwrap_or(values.len());
    &values[first.min(values.len().saturating_sub(min))..]
}

fn view_box(values: &[Option<f64>]) -> String {
    format!("0 0 {} {HEIGHT}", values.len().saturating_sub(1).max(1))
}

/// Returns the SVG points of one polyline for each run of values without a gap. `margin` is the space that is left
/// empty at the top and the bottom.
fn lines(values: &[Option<f64>], highest: f64, margin: f64) -> Vec<String> {
    let scale = if highest > 0.0 {
        (HEIGHT - 2.0 * margin) / highest
    } else {
        0.0
    };
    let numbered: Vec<(usize, Option<f64>)> = values.iter().copied().enumerate().collect();
    let parts = numbered.split(|(_, value)| value.is_none());
    let parts = parts.filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let points = part.iter().map(|(at, value)| {
                let y = HEIGHT - margin - value.unwrap_or_default() * scale;
                format!("{at},{y:.1}")
            });
            let points: Vec<String> = points.collect();
            match (part, points.as_slice()) {
                // A point without neighbours is a short line, since a dot would be hard to see.
                ([(at, _)], [only]) => {
                    let y = only.split_once(',').map_or("0", |(_, y)| y);
                    format!("{:.1},{y} {:.1},{y}", *at as f64 - 0.4, *at as f64 + 0.4)
                }
                _ => points.join(" "),
            }
        })
        .collect()
}

/// Formats a number with two decimals below 10, one decimal below 100, and none otherwise.
pub(crate) fn number(value: f64) -> String {
    match value {
        value if value >= 100.0 || value == 0.0 => format!("{value:.0}"),
        value if value >= 10.0 => format!("{value:.1}"),
        value if value < 0.005 => "< 0.01".to_owned(),
        value => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traffic::POINTS;

    #[test]
    fn a_gap_in_the_values_is_a_gap_in_the_line() {
        let values = [None, Some(1.0), Some(2.0), None, Some(2.0)];
        assert_eq!(lines(&values, 2.0, 2.0), ["1,24.0 2,2.0", "3.6,2.0 4.4,2.0"]);
    }

    #[test]
    fn a_sparkline_has_the_mean_of_each_minute() {
        let mut values = vec![None; POINTS];
        values[0..6].fill(Some(4.0));
        values[6..12].copy_from_slice(&[Some(1.0), Some(3.0), None, None, None, None]);
        let shown = sparkline("Requests", &values).into_string();
        assert!(
            shown.contains("points=\"0,2.0 1,24.0\"") && shown.contains("at most 4.00 /s"),
            "{shown}"
        );
    }

    #[test]
    fn a_graph_begins_with_its_first_value() {
        let mut values = vec![None; POINTS];
        assert_eq!(since_first(&values, 18).len(), 18);
        values[POINTS - 5] = Some(1.0);
        assert_eq!(since_first(&values, 18).len(), 18);
        values[POINTS - 50] = Some(1.0);
        assert_eq!(since_first(&values, 18).len(), 50);
        assert_eq!(view_box(since_first(&values, 18)), "0 0 49 48");
    }

    #[test]
    fn a_graph_has_axes_its_values_and_marks_for_revisions() {
        let mark = |at: f64, revision| Mark {
            at,
            revision,
            text: "changed".to_owned(),
        };
        let graph = Graph {
            title: "Requests",
            unit: "/s",
            top_min: 1.0,
            times: Times {
                first: 3_600,
                step: 60,
                count: 3,
            },
            lines: vec![Line {
                name: "all",
                colour: "all",
                values: vec![Some(120.0), None, Some(7.5)],
            }],
            marks: &[mark(3_660.0, 9), mark(3_659.0, 8), mark(10.0, 7)],
        };
        let shown = graph.shown().into_string();
        for part in [
            "y=\"0\">200</text>",
            "data-clock=\"3660\">01:01</text>",
            "data-values=\"120,,7.50\">all <strong>7.50",
            "<text x=\"50.0%\" y=\"-10\">9</text>",
            "href=\"/history/8\"",
        ] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(
            !shown.contains(">8</text>") && !shown.contains("/history/7"),
            "{shown}"
        );
    }
}

//! Small graphs of the last hour as SVG. The text for screen readers has the last and the highest value.

use maud::{Markup, html};

const HEIGHT: f64 = 48.0;
const POINTS_PER_MEAN: usize = 6;
/// Three minutes: a node that has just started fills its graphs soon.
const POINTS_MIN: usize = 18;

/// `values` are the oldest first, with gaps.
pub(crate) fn graph(title: &str, unit: &str, values: &[Option<f64>]) -> Markup {
    let values = since_first(values, POINTS_MIN);
    let highest = values.iter().flatten().copied().fold(0.0, f64::max);
    let last = values.last().copied().flatten();
    let text = match last {
        Some(last) => format!(
            "{title}: {} {unit} now, at most {} {unit} in the last hour",
            number(last),
            number(highest)
        ),
        None => format!("{title}: no data"),
    };
    html! {
        figure.graph {
            figcaption {
                span { (title) }
                strong { @if let Some(last) = last { (number(last)) } @else { "–" } " " small { (unit) } }
            }
            svg viewBox=(view_box(values)) preserveAspectRatio="none" role="img" aria-label=(text) {
                @for line in lines(values, highest) { polyline points=(line) {} }
            }
        }
    }
}

/// A graph in a row of a table. Each of its points is the mean of six.
pub(crate) fn sparkline(title: &str, values: &[Option<f64>]) -> Markup {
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
            @for line in lines(means, highest) { polyline points=(line) {} }
        }
    }
}

/// Without the time before the first value, but at least the last `min` points.
fn since_first(values: &[Option<f64>], min: usize) -> &[Option<f64>] {
    let first = values.iter().position(Option::is_some).unwrap_or(values.len());
    &values[first.min(values.len().saturating_sub(min))..]
}

fn view_box(values: &[Option<f64>]) -> String {
    format!("0 0 {} {HEIGHT}", values.len().saturating_sub(1).max(1))
}

/// One line for each part without a gap.
fn lines(values: &[Option<f64>], highest: f64) -> Vec<String> {
    let scale = if highest > 0.0 {
        (HEIGHT - 4.0) / highest
    } else {
        0.0
    };
    let numbered: Vec<(usize, Option<f64>)> = values.iter().copied().enumerate().collect();
    let parts = numbered.split(|(_, value)| value.is_none());
    let parts = parts.filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let points = part.iter().map(|(at, value)| {
                let y = HEIGHT - 2.0 - value.unwrap_or_default() * scale;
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

/// Three digits are enough to read.
pub(crate) fn number(value: f64) -> String {
    match value {
        value if value >= 100.0 || value == 0.0 => format!("{value:.0}"),
        value if value >= 10.0 => format!("{value:.1}"),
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
        assert_eq!(lines(&values, 2.0), ["1,24.0 2,2.0", "3.6,2.0 4.4,2.0"]);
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
    fn a_graph_tells_its_values_in_words() {
        let shown = graph("Requests", "/s", &[Some(120.0), Some(7.5)]).into_string();
        assert!(
            shown.contains("Requests: 7.50 /s now, at most 120 /s in the last hour"),
            "{shown}"
        );
    }
}

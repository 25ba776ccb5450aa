//! The second table of `troop top`. It shows either the cluster's services, routes or targets, sorted by their 5xx
//! responses, or the consumers or clients with the most requests.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use troop_api_types::traffic::{TrafficEntity, TrafficReport, TrafficRow, TrafficStats, WINDOW_MAX_S};

use super::figures::{fitting, rounded};
use super::timeline;
use crate::args::{Target, TopRows};
use crate::columns::{Column, described, render_within, second};
use crate::error::CommandError;

const FIGURES: [Column; 7] = [
    ("REQ/S", "rate"),
    ("4XX %", "4xx"),
    ("5XX %", "5xx"),
    ("LATE %", "late"),
    ("P50 MS", "p50"),
    ("P99 MS", "p99"),
    ("MOST ERRORS", "error"),
];

const CALLER_FIGURES: [Column; 6] = [
    ("REQ/S", "rate"),
    ("SHARE %", "share"),
    ("4XX %", "4xx"),
    ("5XX %", "5xx"),
    ("REFUSED %", "refused"),
    ("LAST REFUSAL", "refusal"),
];

#[derive(Clone)]
pub(crate) struct Selection {
    by: TopRows,
    route: Option<String>,
    service: Option<String>,
    window: Duration,
}

impl Selection {
    pub(crate) fn new(
        by: Option<TopRows>,
        route: Option<String>,
        service: Option<String>,
        window: Duration,
    ) -> Result<Self, CommandError> {
        let by = by.unwrap_or(if route.is_some() {
            TopRows::Routes
        } else {
            TopRows::Services
        });
        if route.is_some() && matches!(by, TopRows::Services | TopRows::Targets) {
            return Err(CommandError::Usage(
                "--route needs --by route, consumer or client".to_owned(),
            ));
        }
        let selection = Selection {
            by,
            route,
            service,
            window,
        };
        if selection.is_long() && by != TopRows::Services {
            return Err(CommandError::Usage(
                "a --window of more than 1h needs --by service; `troop usage` reports consumers".to_owned(),
            ));
        }
        Ok(selection)
    }

    pub(super) fn is_long(&self) -> bool {
        self.window.as_secs() > WINDOW_MAX_S
    }
}

#[derive(Clone)]
pub(super) struct Entities {
    by: TopRows,
    pub(super) report: TrafficReport,
    /// The lines that show the course of a long window.
    timeline: String,
}

impl Entities {
    /// Fetches the traffic report for the selection.
    pub(super) fn ask(selection: &Selection, target: &Target) -> Result<Self, CommandError> {
        let Selection {
            by,
            ref route,
            ref service,
            window,
        } = *selection;
        let mut path = format!("/troop/traffic/{}?window={}", layout(by).0, window.as_secs());
        let filters = [("route", route), ("service", service)].into_iter();
        let filters = Vec::from_iter(filters.filter_map(|(name, value)| Some((name, value.as_ref()?))));
        for (name, value) in &filters {
            path += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
        if !filters.is_empty() {
            path += "&consistency=local";
        }
        if selection.is_long() {
            let report =
                target.parse(&target.get(&format!("{path}&step={}", timeline::step_s(window.as_secs())))?)?;
            let timeline = timeline::text(&report, timeline::changes(window.as_secs(), target).as_deref());
            return Ok(Entities { by, report, timeline });
        }
        Ok(Entities {
            by,
            report: target.parse(&target.get(&path)?)?,
            timeline: String::new(),
        })
    }

    /// Renders the traffic table in at most `room` lines.
    pub(super) fn text(&self, width: Option<usize>, room: usize) -> String {
        let (report, (word, names)) = (&self.report, layout(self.by));
        let mut rows: Vec<Value> = report.rows.iter().map(|row| self.row(row)).collect();
        if report.unrouted.requests > 0 && self.by != TopRows::Targets {
            let mut unrouted = self.figures(&report.unrouted);
            unrouted[names[0].1] = json!("(no route)");
            rows.push(unrouted);
        }
        let span = match self.seconds() {
            seconds if self.timeline.is_empty() => format!("{seconds} s"),
            seconds @ ..7_200 => format!("{} minutes", seconds / 60),
            seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
            seconds => format!("{} days", seconds / 86_400),
        };
        let room = room.saturating_sub(self.timeline.lines().count());
        let heading = match rows.len() {
            0 => format!("\nno requests for {word} in the last {span}{}\n", self.gaps()),
            _ => format!("\n{word} in the last {span}{}\n", self.gaps()),
        };
        // The table needs at least four lines: an empty line, the heading, the column names and one row.
        if room < 4 || rows.is_empty() {
            return if room < 4 { String::new() } else { heading };
        }
        let all = rows.len().saturating_add(report.more as usize);
        let shown = fitting(all, room - 3).min(rows.len());
        let figures = if is_of_callers(self.by) {
            &CALLER_FIGURES[..]
        } else {
            &FIGURES
        };
        let text =
            heading + &self.timeline + &render_within(width, &[names, figures].concat(), &rows[..shown]);
        match all - shown {
            0 => text,
            more => format!("{text}… and {more} more {word}\n"),
        }
    }

    /// Returns the number of seconds that the report covers. This is less than the requested window if all nodes
    /// started during the window.
    fn seconds(&self) -> u64 {
        let report = &self.report;
        let counted_since = report.nodes.iter().map(|node| node.since).min();
        let from = report.from.max(counted_since.unwrap_or_default());
        report.until.saturating_sub(from).max(1)
    }

    /// Returns the text for the heading that says why the numbers are incomplete: missing nodes or undercounted rows.
    fn gaps(&self) -> String {
        let missing = match &self.report.missing[..] {
            [] => String::new(),
            [node] if node.until.is_none() => format!(", without {}", described(node)),
            [gap] => format!(", without some requests of {}", described(gap)),
            gaps @ [first, others @ ..] => match gaps.iter().map(|gap| gap.until).collect::<Option<Vec<_>>>()
            {
                Some(ends) => format!(
                    ", without some requests of {} and {} more nodes (from {} to {} UTC)",
                    first.name,
                    others.len(),
                    second(
                        gaps.iter()
                            .filter_map(|gap| gap.from)
                            .min()
                            .unwrap_or(self.report.from)
                    ),
                    second(ends.into_iter().max().unwrap_or_default())
                ),
                None => format!(", without {} and {} more nodes", first.name, others.len()),
            },
        };
        let trimmed = match self.report.undercount_max {
            Some(requests @ 1..) => format!("; each may have up to {requests} more requests than shown"),
            _ if self.report.is_trimmed => "; quiet ones may have more requests than shown".to_owned(),
            _ => String::new(),
        };
        format!("{}{trimmed}", troop_stdx::escaped(&missing))
    }

    fn row(&self, row: &TrafficRow) -> Value {
        let name = |entity: &TrafficEntity| entity.name.clone().unwrap_or_else(|| entity.id.to_string());
        let mut cells = self.figures(&row.stats);
        cells["service"] = json!(
            row.service
                .as_ref()
                .map_or_else(|| "(no service)".to_owned(), name)
        );
        cells["route"] = json!(row.route.as_ref().map(name));
        cells["address"] = json!(row.address);
        cells["consumer"] = json!(row.consumer.as_ref().map(name));
        cells["client"] = json!(row.client_text());
        cells["refusal"] = json!(row.last_refusal);
        cells
    }

    fn figures(&self, stats: &TrafficStats) -> Value {
        let percent = |count: u64| rounded(100.0 * count as f64 / stats.exchanges().max(count).max(1) as f64);
        json!({
            "rate": rounded(stats.exchanges() as f64 / self.seconds() as f64),
            "share": rounded(100.0 * stats.requests as f64 / self.report.total.requests.max(1) as f64),
            "refused": stats.refused.map(percent),
            "4xx": percent(stats.status_4xx),
            "5xx": percent(stats.status_5xx),
            "late": percent(stats.failed_late),
            "p50": stats.p50_ms.map(rounded),
            "p99": stats.p99_ms.map(rounded),
            "error": stats.all_errors().first().map(|(error, is_late)| match is_late {
                true => error.message.clone(),
                false => format!("{} {}", error.status, error.message),
            }),
        })
    }
}

/// Returns the last segment of the report's Admin API path, and the table columns that identify a row.
fn layout(by: TopRows) -> (&'static str, &'static [Column]) {
    match by {
        TopRows::Services => ("services", &[("SERVICE", "service")]),
        TopRows::Routes => ("routes", &[("ROUTE", "route"), ("SERVICE", "service")]),
        TopRows::Targets => ("targets", &[("ADDRESS", "address"), ("SERVICE", "service")]),
        TopRows::Consumers => ("consumers", &[("CONSUMER", "consumer")]),
        TopRows::Clients => ("clients", &[("CLIENT", "client")]),
    }
}

fn is_of_callers(by: TopRows) -> bool {
    matches!(by, TopRows::Consumers | TopRows::Clients)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_fits_its_room_and_says_what_it_lacks() {
        let row = json!({
            "service": {"name": "orders"}, "requests": 200, "status_5xx": 106, "p50_ms": 1.234,
            "errors": [{"status": 502, "message": "the target refuses connections"}],
        });
        let report = json!({
            "from": 90, "until": 100, "rows": vec![row; 5], "more": 2,
            "missing": [{"name": "node-3", "reason": "does not respond"}],
        });
        let entities = Entities {
            timeline: String::new(),
            by: TopRows::Services,
            report: serde_json::from_value(report).unwrap(),
        };
        for room in 0..12 {
            assert!(entities.text(None, room).lines().count() <= room, "{room}");
        }
        let text = entities.text(None, 5);
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let expected = [
            "",
            "services in the last 10 s, without node-3, which does not respond",
            "SERVICE REQ/S 4XX % 5XX % LATE % P50 MS P99 MS MOST ERRORS",
            "orders 20 0 53 0 1.23 - 502 the target refuses connections",
            "… and 6 more services",
        ];
        assert_eq!(text.lines().map(words).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_table_of_callers_has_their_refusals_and_the_error_of_its_counts() {
        let report = json!({
            "from": 90, "until": 100, "total": {"requests": 800}, "undercount_max": 3,
            "rows": [{
                "consumer": {"name": "a\u{1b}[2J"}, "requests": 200, "status_4xx": 100, "refused": 50,
                "last_refusal": "the credential has expired",
            }],
        });
        let entities = Entities {
            timeline: String::new(),
            by: TopRows::Consumers,
            report: serde_json::from_value(report).unwrap(),
        };
        let text = entities.text(None, 9);
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            words.contains("each may have up to 3 more requests than shown"),
            "{text}"
        );
        assert!(
            words.ends_with("[2J 20 25 50 0 25 the credential has expired"),
            "{text}"
        );
        assert!(!text.contains('\u{1b}'));
    }
}

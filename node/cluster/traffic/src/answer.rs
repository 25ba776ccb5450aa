//! One node's reply to a traffic query, and the merging of all replies into a report. A reply is sent as JSON, so
//! fields may be added but never renamed.

use crate::{
    callers::{self, CallerAnswer},
    counts::Counts,
    history::History,
    question::{Filter, Question},
    slice::Subject,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troop_api_types::traffic::{TrafficEntity, TrafficPoint, TrafficReport, TrafficRow, TrafficStats};
use uuid::Uuid;

/// The memory limit for the rows of one reply. As JSON they take less than twice as much, and nodes accept messages of
/// up to 4 MiB.
const ANSWER_MAX_BYTES: usize = 3 << 19;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    total: Counts,
    unrouted: Counts,
    rows: Vec<(Subject, Counts)>,
    series: Vec<Counts>,
    pub(crate) is_trimmed: bool,
    /// The result of a query about consumers or clients. If it is set, the other counts are empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    callers: Option<CallerAnswer>,
}

impl Answer {
    pub(crate) fn of_entities(question: &Question, history: &History) -> Answer {
        let mut answer = Answer {
            series: vec![Counts::default(); question.points().count()],
            ..Answer::default()
        };
        let (query, mut rows) = (&question.query, BTreeMap::<Subject, Counts>::new());
        let (services, routes) = (Filter::of(&query.services), Filter::of(&query.routes));
        let addresses = Filter::of(&query.addresses);
        for slice in history.slices().iter().filter(|slice| question.covers(slice)) {
            let mut sum = Counts::default();
            for (subject, counts) in slice.rows() {
                let is_selected = match subject {
                    Subject::Unrouted => {
                        answer.unrouted.add(counts);
                        false
                    }
                    _ if subject.group() != Some(query.group) => false,
                    Subject::Service(service) => services.has(service),
                    Subject::Route { service, route } => services.has(service) && routes.has(route),
                    Subject::Target { service, address } => services.has(service) && addresses.has(address),
                    Subject::Trimmed(_) => {
                        answer.is_trimmed = true;
                        if services.0.is_none() && routes.0.is_none() && addresses.0.is_none() {
                            sum.add(counts);
                        }
                        false
                    }
                };
                if is_selected {
                    sum.add(counts);
                    rows.entry(*subject).or_default().add(counts);
                }
            }
            answer.total.add(&sum);
            if let Some(point) = question
                .point_of(slice.start)
                .and_then(|point| answer.series.get_mut(point))
            {
                point.add(&sum);
            }
        }
        rows.retain(|_, counts| {
            query.with_signals || counts.requests + counts.sessions() > 0 || !counts.late.is_empty()
        });
        answer.set_rows(rows);
        answer
    }

    pub(crate) fn of_callers(callers: CallerAnswer) -> Self {
        Answer {
            is_trimmed: callers.is_trimmed,
            callers: Some(callers),
            ..Answer::default()
        }
    }

    fn set_rows(&mut self, rows: BTreeMap<Subject, Counts>) {
        self.rows = rows.into_iter().collect();
        self.rows.sort_by_cached_key(|(_, counts)| counts.rank());
        let mut bytes = 0;
        let first_beyond = self.rows.iter().position(|row| {
            bytes += size_of_val(row) + row.1.heap_bytes();
            bytes > ANSWER_MAX_BYTES
        });
        if let Some(len) = first_beyond {
            self.rows.truncate(len);
            self.is_trimmed = true;
        }
    }
}

/// Merges the nodes' replies into a report. The caller adds the entity names and the lists of nodes.
pub fn report(question: &Question, answers: &[Answer]) -> TrafficReport {
    let counted = match question.query.group.is_of_callers() {
        true => callers::report(question, answers.iter().flat_map(|answer| &answer.callers)),
        false => report_of_entities(question, answers),
    };
    TrafficReport {
        from: question.from,
        until: question.until,
        is_trimmed: answers.iter().any(|answer| answer.is_trimmed),
        ..counted
    }
}

fn report_of_entities(question: &Question, answers: &[Answer]) -> TrafficReport {
    let sum = |part: &dyn Fn(&Answer) -> Option<&Counts>| {
        let mut sum = Counts::default();
        answers.iter().filter_map(part).for_each(|counts| sum.add(counts));
        sum.shown()
    };
    let point = |(index, at): (usize, u64)| TrafficPoint {
        at,
        stats: TrafficStats {
            errors: Vec::new(),
            late_errors: Vec::new(),
            ..sum(&|answer| answer.series.get(index))
        },
    };
    TrafficReport {
        total: sum(&|answer| Some(&answer.total)),
        unrouted: sum(&|answer| Some(&answer.unrouted)),
        rows: rows(answers),
        series: question.points().enumerate().map(point).collect(),
        ..TrafficReport::default()
    }
}

/// Merges the rows of all replies. A route that has moved to another service becomes one row, as does an address that
/// several services share.
fn rows(answers: &[Answer]) -> Vec<TrafficRow> {
    let mut merged: BTreeMap<Subject, (Counts, BTreeMap<Uuid, u64>)> = BTreeMap::new();
    for (subject, counts) in answers.iter().flat_map(|answer| &answer.rows) {
        let mut key = *subject;
        if let Subject::Route { service, .. } | Subject::Target { service, .. } = &mut key {
            *service = Uuid::nil();
        }
        let (sum, by_service) = merged.entry(key).or_default();
        sum.add(counts);
        *by_service
            .entry(subject.service().unwrap_or_default())
            .or_default() += counts.requests;
    }
    let mut merged: Vec<_> = merged.into_iter().collect();
    merged.sort_by_cached_key(|(_, (counts, _))| counts.rank());
    let entity = |id: Uuid| (!id.is_nil()).then_some(TrafficEntity { id, name: None });
    let rows = merged.into_iter().map(|(subject, (counts, by_service))| {
        let service = by_service.into_iter().max_by_key(|(_, requests)| *requests);
        let mut row = TrafficRow {
            service: service.and_then(|(id, _)| entity(id)),
            stats: counts.shown(),
            ..TrafficRow::default()
        };
        match subject {
            Subject::Route { route, .. } => row.route = entity(route),
            Subject::Target { address, .. } => row.address = Some(address),
            Subject::Unrouted | Subject::Service(_) | Subject::Trimmed(_) => {}
        }
        row
    });
    rows.collect()
}

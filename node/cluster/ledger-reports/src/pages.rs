//! Reads reports from a book. A page of usage needs memory only for its own rows, because the days of a month are each
//! stored in the order of their subjects, and are read side by side.

use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    fmt, io,
    ops::Range,
};
use troop_api_types::{
    traffic::{TrafficEntity, TrafficPoint, TrafficQuery, TrafficReport, TrafficRow},
    usage::{LastUse, LastUseReport, UsageReport, UsageRow},
};
use troop_ledger::{
    book::Book,
    calendar::Day,
    key::{self, Kind},
    row::{Columns, Row},
    usage::{COST_SCALE, Column, Subject, TRAFFIC_KINDS, TRAFFIC_RESOLUTIONS_S},
};
use uuid::Uuid;

/// A page ends after this many stored rows even if a filter has left it short, so that it takes about a second at most.
const READ_ROWS_MAX: usize = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum By {
    Consumer,
    Service,
    Both,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UsageQuery {
    pub days: Range<Day>,
    pub is_by_month: bool,
    pub by: By,
    pub consumer: Option<Uuid>,
    /// `None` selects all services.
    pub services: Option<BTreeSet<Uuid>>,
    pub offset: Option<Offset>,
    pub size: usize,
}

impl UsageQuery {
    /// Returns the query for the first thousand rows of these days, with one row for each consumer and day.
    pub fn of_days(days: Range<Day>) -> Self {
        UsageQuery {
            days,
            is_by_month: false,
            by: By::Consumer,
            consumer: None,
            services: None,
            offset: None,
            size: 1_000,
        }
    }
}

/// The period, the consumer and the service with which a page begins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Offset(Day, Uuid, Uuid);

impl Offset {
    pub fn parse(text: &str) -> Option<Offset> {
        let mut parts = text.splitn(3, '.');
        Some(Offset(
            Day(parts.next()?.parse().ok()?),
            parts.next()?.parse().ok()?,
            parts.next()?.parse().ok()?,
        ))
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0.0, self.1.simple(), self.2.simple())
    }
}

/// Returns one page of usage, with the names that the book has.
pub fn usage(book: &Book, query: &UsageQuery) -> io::Result<UsageReport> {
    let mut report = UsageReport {
        kept_since: kept_since(book)?,
        ..UsageReport::default()
    };
    let Offset(day, consumer, service) =
        query
            .offset
            .unwrap_or(Offset(query.days.start, Uuid::nil(), Uuid::nil()));
    let (mut day, mut first, mut read) = (day.max(query.days.start), Subject { consumer, service }, 0);
    while let Some(day_s) =
        book.first_number(Kind::ServiceUsage.range(day.start_s()..query.days.end.start_s()))?
    {
        day = Day::of(day_s);
        let (period, end) = match query.is_by_month {
            true => (day.month_text(), day.month().end.min(query.days.end)),
            false => (day.to_string(), day.next()),
        };
        let (mut sums, mut group) = (Vec::<(Subject, Columns)>::new(), None);
        read_days(book, query, day..end, first, |mut subject, row| {
            let is_selected = query
                .services
                .as_ref()
                .is_none_or(|ids| ids.contains(&subject.service));
            if query.by == By::Consumer {
                subject.service = Uuid::nil();
            }
            let is_full = is_selected && report.data.len() + sums.len() >= query.size;
            let is_new = sums.last().is_none_or(|(last, _)| *last != subject);
            if (group.replace(subject) != Some(subject) && read >= READ_ROWS_MAX) || (is_new && is_full) {
                report.offset = Some(Offset(day, subject.consumer, subject.service).to_string());
                return false;
            }
            read += 1;
            sums.extend((is_selected && is_new).then(|| (subject, Columns::default())));
            if let Some((_, sum)) = sums.last_mut().filter(|_| is_selected) {
                row.add_total_to(sum);
            }
            true
        })?;
        for (subject, sum) in sums {
            report.data.push(UsageRow {
                period: period.clone(),
                consumer: entity(book, subject.consumer)?.filter(|_| query.by != By::Service),
                service: entity(book, subject.service)?,
                ..figures(&sum)
            });
        }
        if report.offset.is_some() {
            break;
        }
        (day, first) = (end, Subject::default());
    }
    Ok(report)
}

/// Calls `visit` with the rows of some days in the order of their subjects, from `first` on, until it returns false.
fn read_days(
    book: &Book,
    query: &UsageQuery,
    days: Range<Day>,
    first: Subject,
    mut visit: impl FnMut(Subject, Row) -> bool,
) -> io::Result<()> {
    let kind = if query.by == By::Service && query.consumer.is_none() {
        Kind::ServiceUsage
    } else {
        Kind::Usage
    };
    let bound = |id: Uuid| Subject {
        consumer: query.consumer.unwrap_or(id),
        service: id,
    };
    let (first, last) = (first.max(bound(Uuid::nil())), bound(Uuid::max()));
    let scan = |day| book.rows(first.key(kind, Day(day))..key::after(&last.key(kind, Day(day))));
    let mut scans: Vec<_> = (days.start.0..days.end.0)
        .map(|day| (scan(day), Row::default()))
        .collect();
    let (mut next, mut due) = (BinaryHeap::new(), 0..scans.len());
    loop {
        for at in due {
            if let Some((key, row)) = scans[at].0.next().transpose()? {
                next.push(Reverse((
                    key::id(&key, 0).as_u128(),
                    key::id(&key, 1).as_u128(),
                    at,
                )));
                scans[at].1 = row;
            }
        }
        let Some(Reverse((consumer, service, at))) = next.pop() else {
            return Ok(());
        };
        let subject = Subject {
            consumer: Uuid::from_u128(consumer),
            service: Uuid::from_u128(service),
        };
        if !visit(subject, std::mem::take(&mut scans[at].1)) {
            return Ok(());
        }
        due = at..at + 1;
    }
}

fn figures(sum: &Columns) -> UsageRow {
    let count = |column: Column| sum.get(column as u8);
    let [refused, client_errors, failed] = [Column::Refused, Column::ClientErrors, Column::Failed].map(count);
    UsageRow {
        requests: count(Column::Requests),
        succeeded: count(Column::Requests).saturating_sub(refused + client_errors + failed),
        refused,
        client_errors,
        failed,
        bytes_received: count(Column::BytesReceived),
        bytes_sent: count(Column::BytesSent),
        prompt_tokens: count(Column::PromptTokens),
        completion_tokens: count(Column::CompletionTokens),
        cost: count(Column::Cost) as f64 / COST_SCALE,
        ..UsageRow::default()
    }
}

/// Returns the ids of the services that have usage on some of these days.
pub(crate) fn services(book: &Book, days: &Range<Day>) -> io::Result<BTreeSet<Uuid>> {
    let mut services = BTreeSet::new();
    for pair in book.rows(Kind::ServiceUsage.range(days.start.start_s()..days.end.start_s())) {
        services.insert(key::id(&pair?.0, 1));
    }
    Ok(services)
}

pub(crate) fn last_uses(book: &Book, credentials: &[Uuid]) -> io::Result<LastUseReport> {
    let last_use = |&id: &Uuid| {
        let row = book.row(&Kind::LastUse.key(0, id.as_bytes()))?;
        Ok(LastUse {
            id,
            last_used_at: row.map(|row| row.note.at_ms / 1_000),
        })
    };
    Ok(LastUseReport {
        data: credentials.iter().map(last_use).collect::<io::Result<_>>()?,
        kept_since: kept_since(book)?,
        missing: Vec::new(),
    })
}

/// Returns the traffic by service. Of the query, only the window, the step and the services are used.
pub(crate) fn traffic(book: &Book, query: &TrafficQuery, now_s: u64) -> io::Result<TrafficReport> {
    let level = usize::from(query.window_s > TRAFFIC_RESOLUTIONS_S[0].0);
    let resolution_s = TRAFFIC_RESOLUTIONS_S[level].1;
    let from = now_s.saturating_sub(query.window_s) / resolution_s * resolution_s;
    let step_s = query.step_s.map(|step_s| step_s.max(resolution_s));
    let times = step_s
        .into_iter()
        .flat_map(|step_s| (from..=now_s).step_by(step_s as usize));
    let mut points: BTreeMap<u64, Columns> = times.map(|at| (at, Columns::default())).collect();
    let selected: Option<BTreeSet<&Uuid>> = query.services.as_ref().map(BTreeSet::from_iter);
    let mut services = BTreeMap::<Uuid, Columns>::new();
    for pair in book.rows(TRAFFIC_KINDS[level].range(from..now_s + 1)) {
        let (key, row) = pair?;
        let service = key::id(&key, 0);
        if selected.as_ref().is_none_or(|ids| ids.contains(&service)) {
            row.add_total_to(services.entry(service).or_default());
            if let Some((_, point)) = points.range_mut(..=key::number(&key)).next_back() {
                row.add_total_to(point);
            }
        }
    }
    let stats = |sum: &Columns| troop_traffic::columns::stats(|column| sum.get(column));
    let (mut total, mut rows) = (Columns::default(), Vec::new());
    for (service, sum) in services {
        total.add_all(&sum);
        rows.push(TrafficRow {
            service: entity(book, service)?,
            stats: stats(&sum),
            ..TrafficRow::default()
        });
    }
    rows.sort_by_key(|row| Reverse((row.stats.failed(), row.stats.requests)));
    Ok(TrafficReport {
        from,
        until: now_s,
        total: stats(&total),
        rows,
        series: points
            .iter()
            .map(|(&at, sum)| TrafficPoint {
                at,
                stats: stats(sum),
            })
            .collect(),
        ..TrafficReport::default()
    })
}

fn kept_since(book: &Book) -> io::Result<Option<String>> {
    Ok(book
        .first_number(Kind::ServiceUsage.all())?
        .map(|day_s| Day::of(day_s).to_string()))
}

fn entity(book: &Book, id: Uuid) -> io::Result<Option<TrafficEntity>> {
    if id.is_nil() {
        return Ok(None);
    }
    let row = book.row(&Kind::Name.key(0, id.as_bytes()))?;
    let name = row.map(|row| String::from_utf8_lossy(&row.note.bytes).into_owned());
    Ok(Some(TrafficEntity { id, name }))
}

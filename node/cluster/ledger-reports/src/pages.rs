//! Reads reports from a book. A page of usage needs memory only for its own rows, because the days of a month are each
//! stored in the order of their subjects, and are read side by side.

use crate::query::Ids;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    io,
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
    usage::{COST_SCALE, Column, Label, TRAFFIC_KINDS, TRAFFIC_RESOLUTIONS_S},
};
use uuid::Uuid;

pub use crate::query::{By, Offset, UsageQuery};

/// A page ends after this many stored rows even if a filter has left it short, so that it takes about a second at most.
const READ_ROWS_MAX: usize = 500_000;

/// Returns one page of usage, with the names that the book has.
pub fn usage(book: &Book, query: &UsageQuery) -> io::Result<UsageReport> {
    let mut report = UsageReport {
        kept_since: kept_since(book)?,
        ..UsageReport::default()
    };
    let (day, first) = query
        .offset
        .map_or((query.days.start, Ids::default()), Offset::parts);
    let (mut day, mut first, mut read) = (day.max(query.days.start), query.by.row_of(first), 0);
    while let Some(day_s) =
        book.first_number(Kind::ServiceUsage.range(day.start_s()..query.days.end.start_s()))?
    {
        day = Day::of(day_s);
        let (period, end) = match query.is_by_month {
            true => (day.month_text(), day.month().end.min(query.days.end)),
            false => (day.to_string(), day.next()),
        };
        let room = query.size - report.data.len();
        let mut sums = BTreeMap::<Ids, Columns>::new();
        let (mut current, mut unread) = (None, None);
        read_days(book, query, day..end, query.by.prefix_of(first), |ids, row| {
            // The sums are complete only where the prefix changes.
            let prefix = query.by.prefix_of(ids);
            let is_new = current.replace(prefix).is_some_and(|before| before != prefix);
            if is_new && (sums.len() > room || read >= READ_ROWS_MAX) {
                unread = Some(prefix);
                return false;
            }
            read += 1;
            let is_selected = query.services.as_ref().is_none_or(|set| set.contains(&ids[1]));
            if is_selected && query.by.row_of(ids) >= first {
                row.add_total_to(sums.entry(query.by.row_of(ids)).or_default());
            }
            true
        })?;
        for (&[consumer, service, route, model], sum) in sums.iter().take(room) {
            report.data.push(UsageRow {
                period: period.clone(),
                consumer: entity(book, consumer)?,
                custom_id: label(book, Label::CustomId, consumer)?,
                service: entity(book, service)?,
                route: entity(book, route)?,
                model: entity(book, model)?.map(|model| model.name.unwrap_or_else(|| model.id.to_string())),
                ..figures(sum)
            });
        }
        if let Some(next) = sums.into_keys().nth(room).or(unread) {
            report.offset = Some(Offset::new(day, next).to_string());
            break;
        }
        (day, first) = (end, Ids::default());
    }
    Ok(report)
}

/// Calls `visit` with the rows of some days in the order of their ids, from `first` on, until it returns false.
fn read_days(
    book: &Book,
    query: &UsageQuery,
    days: Range<Day>,
    mut first: Ids,
    mut visit: impl FnMut(Ids, Row) -> bool,
) -> io::Result<()> {
    let kind = match query.by.splits()[0] || query.consumer.is_some() {
        true => Kind::Usage,
        false => Kind::ServiceUsage,
    };
    first[0] = query.consumer.unwrap_or(first[0]);
    let mut last = [Uuid::max(); 4];
    last[0] = query.consumer.unwrap_or(last[0]);
    // A stored key may lack the last ids, and such a key is below the same key with nil ids.
    let length = first.iter().rposition(|id| !id.is_nil()).map_or(0, |at| at + 1);
    let (first, last) = (first.map(Uuid::into_bytes), last.map(Uuid::into_bytes));
    let scan = |day_s| {
        let end = key::after(&kind.key(day_s, last.as_flattened()));
        book.rows(kind.key(day_s, first[..length].as_flattened())..end)
    };
    let mut scans: Vec<_> = (days.start.0..days.end.0)
        .map(|day| (scan(Day(day).start_s()), Row::default()))
        .collect();
    let (mut next, mut due) = (BinaryHeap::new(), 0..scans.len());
    loop {
        for at in due {
            if let Some((key, row)) = scans[at].0.next().transpose()? {
                let ids: [u128; 4] = std::array::from_fn(|index| key::id(&key, index).as_u128());
                next.push(Reverse((ids, at)));
                scans[at].1 = row;
            }
        }
        let Some(Reverse((ids, at))) = next.pop() else {
            return Ok(());
        };
        if !visit(ids.map(Uuid::from_u128), std::mem::take(&mut scans[at].1)) {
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
        model_calls: count(Column::ModelCalls),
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
    let name = label(book, Label::Name, id)?;
    Ok((!id.is_nil()).then_some(TrafficEntity { id, name }))
}

fn label(book: &Book, label: Label, id: Uuid) -> io::Result<Option<String>> {
    if id.is_nil() {
        return Ok(None);
    }
    let row = book.row(&label.key(id))?;
    Ok(row.map(|row| String::from_utf8_lossy(&row.note.bytes).into_owned()))
}

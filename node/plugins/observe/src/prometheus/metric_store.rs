//! The metrics: a table per family, with a row of atomics for each set of labels.
//! Workers update existing rows without locks. A new row replaces the table by a copy that shares all other
//! rows.
//! Labels are entity names and statuses, so the configuration bounds the number of rows. Beyond [`ROWS_MAX`]
//! no rows are added, which is counted as an error. `cleanup.rs` removes the rows of deleted entities.

use arc_swap::ArcSwap;
use imbl::OrdMap;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{
            AtomicU64,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
};
use troop_telemetry::{
    Exposition, Kind,
    incident::{self, IncidentKind},
};
use uuid::Uuid;

/// The maximum number of rows per metric family. A row of a histogram is up to 20 time series.
const ROWS_MAX: usize = 50_000;

/// The rows that a scrape formats at a time. Those of a histogram make about 250 KiB of text.
const PAGE_ROWS: usize = 128;

/// Kong's histogram buckets, in milliseconds.
const GATEWAY_BUCKETS: &[u64] = &[
    1, 2, 5, 7, 10, 15, 20, 30, 50, 75, 100, 200, 500, 750, 1_000, 3_000, 6_000,
];
const UPSTREAM_BUCKETS: &[u64] = &[
    25, 50, 80, 100, 250, 400, 700, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000,
];

/// The value of the `workspace` label. Kong has workspaces, but troop has only a single default workspace.
const WORKSPACE: &str = "default";

/// The name and the help text of a metric family.
type Family = (&'static str, &'static str);

const REQUESTS: Family = ("kong_http_requests_total", "HTTP requests by status code");
const SESSIONS: Family = ("kong_stream_sessions_total", "TCP, TLS and UDP sessions");
const BYTES: Family = (
    "kong_bandwidth_bytes",
    "Bytes of requests, responses and sessions, including headers",
);

/// The rows (time series) of a metric family, keyed by their label values.
type Rows<T> = ArcSwap<OrdMap<Vec<String>, Row<T>>>;

struct Row<T> {
    entities: Entities,
    counted: Arc<T>,
}

impl<T> Clone for Row<T> {
    fn clone(&self) -> Self {
        Row {
            entities: self.entities,
            counted: Arc::clone(&self.counted),
        }
    }
}

/// The ids of the entities that a row's labels name. Service and route are always the first two labels, and the
/// consumer is the last label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Entities {
    pub service: Option<Uuid>,
    pub route: Option<Uuid>,
    pub consumer: Option<Uuid>,
}

/// An entity and the label value that names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LabelledEntity {
    pub schema: &'static str,
    pub id: Uuid,
    pub label: String,
}

impl Entities {
    fn without_consumer(self) -> Self {
        Entities {
            consumer: None,
            ..self
        }
    }

    fn labelled(self, labels: &[String]) -> impl Iterator<Item = LabelledEntity> {
        let all = [
            ("services", self.service, labels.first()),
            ("routes", self.route, labels.get(1)),
            ("consumers", self.consumer, labels.last()),
        ];
        all.into_iter().filter_map(|(schema, id, label)| {
            Some(LabelledEntity {
                schema,
                id: id?,
                label: label?.clone(),
            })
        })
    }
}

/// A latency histogram.
pub(super) struct Latency {
    /// One counter per bucket, plus a last counter for values above all buckets.
    counts: Vec<AtomicU64>,
    sum_ms: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    Gateway,
    Upstream,
    Request,
    Session,
}

#[derive(Default)]
pub(super) struct MetricStore {
    requests: Rows<AtomicU64>,
    bytes: Rows<AtomicU64>,
    sessions: Rows<AtomicU64>,
    session_bytes: Rows<AtomicU64>,
    latencies: [Rows<Latency>; 4],
    errors: AtomicU64,
    version: Version,
}

/// The version of a metric store. It comes from a global counter, so no two stores ever have the same version.
struct Version(AtomicU64);

static VERSIONS: AtomicU64 = AtomicU64::new(0);

impl Default for Version {
    fn default() -> Self {
        Version(AtomicU64::new(VERSIONS.fetch_add(1, Relaxed)))
    }
}

impl Version {
    fn change(&self) {
        self.0.store(VERSIONS.fetch_add(1, Relaxed), Release);
    }
}

impl Span {
    fn buckets(self) -> &'static [u64] {
        match self {
            Span::Gateway => GATEWAY_BUCKETS,
            Span::Upstream | Span::Request | Span::Session => UPSTREAM_BUCKETS,
        }
    }

    fn family(self) -> Family {
        match self {
            Span::Gateway => (
                "kong_kong_latency_ms",
                "Time spent in the gateway, in milliseconds",
            ),
            Span::Upstream => (
                "kong_upstream_latency_ms",
                "Time until the upstream responded, in milliseconds",
            ),
            Span::Request => (
                "kong_request_latency_ms",
                "Total time of a request, in milliseconds",
            ),
            Span::Session => (
                "kong_session_duration_ms",
                "Duration of TCP, TLS and UDP sessions, in milliseconds",
            ),
        }
    }
}

impl Latency {
    fn new(buckets: &[u64]) -> Self {
        Latency {
            counts: (0..=buckets.len()).map(|_| AtomicU64::new(0)).collect(),
            sum_ms: AtomicU64::new(0),
        }
    }

    /// Records a latency. `span` selects the buckets, and must be the kind of latency that this histogram was created
    /// for.
    pub fn count(&self, span: Span, ms: u64) {
        // A linear search is enough, because most latencies fall into the first buckets.
        let at = span.buckets().iter().take_while(|bucket| **bucket < ms).count();
        self.counts[at].fetch_add(1, Relaxed);
        if ms > 0 {
            self.sum_ms.fetch_add(ms, Relaxed);
        }
    }
}

impl MetricStore {
    /// Returns the store's version. A row returned by a `count_*` method may be cached and updated directly, as long as
    /// the version stays what it was before that call.
    pub fn version(&self) -> u64 {
        self.version.0.load(Acquire)
    }

    /// Counts a request and returns its row. `labels` holds the service, route, status code, source and consumer.
    pub fn count_request(&self, entities: Entities, labels: [&str; 5]) -> Option<Arc<AtomicU64>> {
        let row = self.row(&self.requests, entities, &labels, AtomicU64::default)?;
        row.fetch_add(1, Relaxed);
        Some(row)
    }

    /// Counts a TCP, TLS or UDP session. `labels` holds the service, route, status code and source.
    pub fn count_session(&self, entities: Entities, labels: [&str; 4]) {
        if let Some(row) = self.row(&self.sessions, entities, &labels, AtomicU64::default) {
            row.fetch_add(1, Relaxed);
        }
    }

    /// Counts the bytes of a session. `labels` holds the service, route and direction.
    pub fn count_session_bytes(&self, entities: Entities, labels: [&str; 3], bytes: u64) {
        if let Some(row) = self.row(&self.session_bytes, entities, &labels, AtomicU64::default) {
            row.fetch_add(bytes, Relaxed);
        }
    }

    /// Counts the bytes of a request or response and returns the row. `labels` holds the service, route, direction and
    /// consumer.
    pub fn count_bytes(&self, entities: Entities, labels: [&str; 4], bytes: u64) -> Option<Arc<AtomicU64>> {
        let row = self.row(&self.bytes, entities, &labels, AtomicU64::default)?;
        row.fetch_add(bytes, Relaxed);
        Some(row)
    }

    /// Records a latency and returns the histogram row. `labels` holds the service and route.
    pub fn count_latency(
        &self,
        span: Span,
        entities: Entities,
        labels: [&str; 2],
        ms: u64,
    ) -> Option<Arc<Latency>> {
        let make = || Latency::new(span.buckets());
        let rows = &self.latencies[span as usize];
        let row = self.row(rows, entities.without_consumer(), &labels, make)?;
        row.count(span, ms);
        Some(row)
    }

    fn row<T>(
        &self,
        rows: &Rows<T>,
        entities: Entities,
        labels: &[&str],
        make: impl Fn() -> T,
    ) -> Option<Arc<T>> {
        let key: Vec<String> = labels.iter().map(|label| (*label).to_owned()).collect();
        let current = rows.load();
        match current.get(&key) {
            Some(row) if row.entities == entities => return Some(Arc::clone(&row.counted)),
            None if current.len() >= ROWS_MAX => {
                self.errors.fetch_add(1, Relaxed);
                incident::report(IncidentKind::MetricsFull, "prometheus", || {
                    format!(
                        "a metric of the plugin prometheus has {ROWS_MAX} combinations of labels, and gets no further ones"
                    )
                });
                return None;
            }
            // Either the row is new, or its label now names a different entity, which takes over the row.
            _ => {}
        }
        let before = rows.rcu(|rows| {
            let mut more = OrdMap::clone(rows);
            // Another worker may have added the row in the meantime.
            let counted = match rows.get(&key) {
                Some(row) => Arc::clone(&row.counted),
                None => Arc::new(make()),
            };
            more.insert(key.clone(), Row { entities, counted });
            more
        });
        if before.get(&key).is_some_and(|row| row.entities != entities) {
            self.version.change();
        }
        rows.load().get(&key).map(|row| Arc::clone(&row.counted))
    }

    /// Returns all entities that appear in the labels of any row.
    pub fn entities(&self) -> BTreeSet<LabelledEntity> {
        let mut all = BTreeSet::new();
        for rows in [&self.requests, &self.bytes, &self.sessions, &self.session_bytes] {
            gather(rows, &mut all);
        }
        self.latencies.iter().for_each(|rows| gather(rows, &mut all));
        all
    }

    /// Removes the rows whose labels name one of these entities.
    pub fn remove(&self, gone: &BTreeSet<LabelledEntity>) {
        for rows in [&self.requests, &self.bytes, &self.sessions, &self.session_bytes] {
            remove_rows(rows, gone);
        }
        self.latencies.iter().for_each(|rows| remove_rows(rows, gone));
        self.version.change();
    }

    pub fn report(&self, out: &mut Exposition) {
        out.family(
            "kong_nginx_metric_errors_total",
            Kind::Counter,
            "Metrics that could not be recorded",
        );
        out.sample(&[], self.errors.load(Relaxed));
        let names = &["service", "route", "code", "source", "consumer"];
        write_rows(out, REQUESTS, names, &self.requests);
        // Kong: session metrics have no consumer label, not even an empty one.
        write_rows(out, SESSIONS, &names[..4], &self.sessions);
        let names = &["service", "route", "direction", "consumer"];
        write_rows(out, BYTES, names, &self.bytes);
        write_rows(out, BYTES, &names[..3], &self.session_bytes);
        for span in [Span::Gateway, Span::Upstream, Span::Request, Span::Session] {
            write_latencies(out, span, &self.latencies[span as usize]);
        }
    }
}

fn gather<T>(rows: &Rows<T>, all: &mut BTreeSet<LabelledEntity>) {
    for (labels, row) in rows.load().iter() {
        all.extend(row.entities.labelled(labels));
    }
}

fn remove_rows<T>(rows: &Rows<T>, gone: &BTreeSet<LabelledEntity>) {
    let stays =
        |labels: &[String], row: &Row<T>| !row.entities.labelled(labels).any(|one| gone.contains(&one));
    rows.rcu(|rows| {
        let mut fewer = OrdMap::clone(rows);
        for (labels, _) in rows.iter().filter(|(labels, row)| !stays(labels, row)) {
            fewer.remove(labels);
        }
        fewer
    });
}

/// Kong: the workspace label comes before the consumer.
fn labelled<'a>(names: &[&'a str], values: &'a [String]) -> Vec<(&'a str, &'a str)> {
    let mut labels: Vec<_> = names
        .iter()
        .copied()
        .zip(values.iter().map(String::as_str))
        .collect();
    let at = labels.iter().position(|(name, _)| *name == "consumer");
    labels.insert(at.unwrap_or(labels.len()), ("workspace", WORKSPACE));
    labels
}

/// Writes a family with the rows that it has now. They are formatted while the scrape is sent.
fn write_in_pages<T: Send + Sync + 'static>(
    out: &mut Exposition,
    ((name, help), kind): (Family, Kind),
    rows: &Rows<T>,
    write: impl Fn(&mut Exposition, &[String], &T) + Send + Sync + 'static,
) {
    let (rows, mut first) = (rows.load_full(), Vec::new());
    if rows.is_empty() {
        return;
    }
    out.family(name, kind, help);
    out.samples_in_pages(move |out| {
        let mut rest = rows.range(std::mem::take(&mut first)..);
        rest.by_ref()
            .take(PAGE_ROWS)
            .for_each(|(values, row)| write(out, values, &row.counted));
        rest.next()
            .inspect(|(values, _)| first.clone_from(values))
            .is_some()
    });
}

fn write_rows(out: &mut Exposition, family: Family, names: &'static [&'static str], rows: &Rows<AtomicU64>) {
    write_in_pages(out, (family, Kind::Counter), rows, move |out, values, count| {
        out.sample(&labelled(names, values), count.load(Relaxed));
    });
}

fn write_latencies(out: &mut Exposition, span: Span, rows: &Rows<Latency>) {
    write_in_pages(
        out,
        (span.family(), Kind::Histogram),
        rows,
        move |out, values, latency| {
            let labels = labelled(&["service", "route"], values);
            let mut below = 0;
            for (at, count) in latency.counts.iter().enumerate() {
                below += count.load(Relaxed);
                let bucket = span.buckets().get(at).map_or("+Inf".to_owned(), u64::to_string);
                let mut labels = labels.clone();
                labels.push(("le", &bucket));
                out.sample_of("_bucket", &labels, below);
            }
            out.sample_of("_count", &labels, below);
            out.sample_of("_sum", &labels, latency.sum_ms.load(Relaxed));
        },
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(metric_store: &MetricStore) -> String {
        let mut out = Exposition::default();
        metric_store.report(&mut out);
        out.finish()
    }

    #[test]
    fn a_scrape_has_every_row_once_and_holds_only_a_page_of_them() {
        let (store, mut out) = (MetricStore::default(), Exposition::default());
        for route in 0..1_000 {
            store.count_latency(
                Span::Gateway,
                Entities::default(),
                ["shop", &route.to_string()],
                3,
            );
        }
        store.report(&mut out);
        let pieces: Vec<String> = out.into_pieces().collect();
        assert!(pieces.iter().all(|piece| piece.len() < 300_000));
        let sums = || {
            pieces
                .iter()
                .flat_map(|piece| piece.lines())
                .filter(|line| line.starts_with("kong_kong_latency_ms_sum{"))
        };
        assert_eq!(
            (sums().count(), BTreeSet::from_iter(sums()).len()),
            (1_000, 1_000)
        );
    }

    #[test]
    fn rows_are_counted_under_their_labels() {
        let metric_store = MetricStore::default();
        assert!(!text(&metric_store).contains("kong_http_requests_total"));
        let entities = Entities::default();
        metric_store.count_request(entities, ["s", "r", "200", "service", ""]);
        metric_store.count_request(entities, ["s", "r", "200", "service", ""]);
        metric_store.count_bytes(entities, ["s", "r", "egress", "c"], 7);
        let text = text(&metric_store);
        for line in [
            "kong_http_requests_total{service=\"s\",route=\"r\",code=\"200\",source=\"service\",workspace=\"default\",consumer=\"\"} 2\n",
            "kong_bandwidth_bytes{service=\"s\",route=\"r\",direction=\"egress\",workspace=\"default\",consumer=\"c\"} 7\n",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn a_latency_counts_in_its_bucket_and_all_larger_ones() {
        let metric_store = MetricStore::default();
        for ms in [1, 2, 3, 10_000] {
            metric_store.count_latency(Span::Gateway, Entities::default(), ["s", "r"], ms);
        }
        let text = text(&metric_store);
        let row = |part: &str, le: &str| {
            format!("kong_kong_latency_ms{part}{{service=\"s\",route=\"r\",workspace=\"default\"{le}}}")
        };
        for (row, count) in [
            (row("_bucket", ",le=\"1\""), 1),
            (row("_bucket", ",le=\"2\""), 2),
            (row("_bucket", ",le=\"5\""), 3),
            (row("_bucket", ",le=\"6000\""), 3),
            (row("_bucket", ",le=\"+Inf\""), 4),
            (row("_count", ""), 4),
            (row("_sum", ""), 10_006),
        ] {
            assert!(text.contains(&format!("{row} {count}\n")), "{row} in {text}");
        }
    }
}

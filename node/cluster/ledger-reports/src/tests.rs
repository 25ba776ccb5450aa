//! Reports are compared with sums over the list of all requests.

use crate::{
    pages::{self, By, Offset, UsageQuery},
    questions::missing,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use troop_api_types::traffic::{LONG_RESOLUTIONS_S, TrafficQuery};
use troop_ledger::{
    Gap, GapKind,
    book::Book,
    calendar::Day,
    key::Kind,
    row::Row,
    storage::MemoryStorage,
    upkeep::Upkeep,
    usage::{Column, Counted, Intake, MODELS_MAX, OTHER_MODELS, Subject, TRAFFIC_RESOLUTIONS_S},
};
use troop_test_kit::seeds::seeds;
use troop_traffic::{Routing, Tally, latency};
use uuid::Uuid;

/// 2026-12-20, so that the tests pass the turn of a year.
const FIRST_DAY: Day = Day(20_807);

fn open() -> Book {
    Book::open(Arc::new(MemoryStorage::default()), 0).unwrap()
}

fn write(book: &Book, day: Day, mut counted: Counted) {
    let intake = Intake::new(10);
    intake.add(&mut counted, day.start_s() * 1_000);
    intake.take(0).write(book, day).unwrap();
}

#[test]
fn the_pages_of_any_report_have_each_selected_request_once() {
    let (book, mut random) = (open(), StdRng::seed_from_u64(1));
    let mut requests = Vec::new();
    for _ in 0..400 {
        let day = Day(FIRST_DAY.0 + random.random_range(0..25) * 2);
        let [consumer, service, route] =
            [5, 3, 3].map(|count| Uuid::from_u128(random.random_range(0..count)));
        let model = ["", "small", "large"][random.random_range(0..3)];
        let subject = Subject {
            consumer,
            service,
            route,
        };
        if route.is_nil() {
            write_as_0_5_0(&book, day, subject);
            requests.push((day, subject, ""));
        } else {
            write(&book, day, call(subject, model));
            requests.push((day, subject, model));
        }
    }
    for seed in seeds(150) {
        let mut random = StdRng::seed_from_u64(seed);
        let first = FIRST_DAY.0 - 5 + random.random_range(0..40);
        let words = ["consumer", "service", "route", "model"];
        let by = Vec::from_iter((0..random.random_range(1..4)).map(|_| words[random.random_range(0..4)]));
        let mut query = UsageQuery {
            days: Day(first)..Day(first + random.random_range(1..50)),
            is_by_month: random.random(),
            by: By::parse(&by.join(",")).unwrap(),
            consumer: random
                .random_ratio(1, 3)
                .then(|| Uuid::from_u128(random.random_range(1..6))),
            services: random
                .random_ratio(1, 2)
                .then(|| (0..3).filter(|_| random.random()).map(Uuid::from_u128).collect()),
            offset: None,
            size: random.random_range(1..9),
        };
        let mut expected = BTreeMap::new();
        for (day, subject, model) in &requests {
            let has_service = query
                .services
                .as_ref()
                .is_none_or(|ids| ids.contains(&subject.service));
            let has_consumer = query.consumer.is_none_or(|id| id == subject.consumer);
            if query.days.contains(day) && has_service && has_consumer {
                let period = day.to_string()[..if query.is_by_month { 7 } else { 10 }].to_owned();
                let has = |word| by.contains(&word);
                let ids = [
                    (has("consumer"), subject.consumer),
                    (has("service") || has("route"), subject.service),
                    (has("route"), subject.route),
                ];
                let ids = ids.map(|(is_split, id)| if is_split { id } else { Uuid::nil() });
                let model = if has("model") { model } else { "" };
                *expected.entry((period, ids, model.to_owned())).or_insert(0) += 1;
            }
        }
        let mut found = Vec::new();
        loop {
            let page = pages::usage(&book, &query).unwrap();
            assert!(page.data.len() <= query.size, "seed {seed}");
            for row in page.data {
                let ids = [row.consumer, row.service, row.route].map(|entity| entity.unwrap_or_default().id);
                found.push((
                    (row.period, ids, row.model.unwrap_or_default()),
                    row.prompt_tokens,
                ));
            }
            let Some(offset) = page.offset else { break };
            query.offset = Some(Offset::parse(&offset).unwrap());
        }
        assert!(found.is_sorted_by_key(|((period, ids, _), _)| (period, ids)));
        found.sort();
        assert_eq!(found, Vec::from_iter(expected), "seed {seed}: {query:?}");
    }
}

fn call(subject: Subject, model: &str) -> Counted {
    let mut counted = Counted::default();
    let usage = counted.models.entry((subject, model.to_owned())).or_default();
    usage.add(Column::PromptTokens, 1);
    counted
}

/// The keys of that release end after the service.
fn write_as_0_5_0(book: &Book, day: Day, subject: Subject) {
    for (kind, consumer) in [(Kind::Usage, subject.consumer), (Kind::ServiceUsage, Uuid::nil())] {
        let ids = [consumer.into_bytes(), subject.service.into_bytes()];
        let counts = [(Column::PromptTokens as u8, 1)].into_iter().collect();
        let add = |row: &mut Row| {
            row.add(day, 1, &counts);
            true
        };
        let key = kind.key(day.start_s(), ids.as_flattened());
        book.edit(|edit| edit.update(&key, add)).unwrap();
    }
}

#[test]
fn a_consumer_that_invents_models_gets_few_rows_and_takes_none_from_others() {
    let book = open();
    let subject = |consumer| Subject {
        consumer: Uuid::from_u128(consumer),
        ..Subject::default()
    };
    for number in (0..200).chain([0]) {
        write(&book, FIRST_DAY, call(subject(1), &format!("model-{number}")));
    }
    write(&book, FIRST_DAY, call(subject(2), "late"));
    let query = UsageQuery {
        by: By::parse("consumer,model").unwrap(),
        ..UsageQuery::of_days(FIRST_DAY..FIRST_DAY.next())
    };
    let rows = pages::usage(&book, &query).unwrap().data;
    let tokens = BTreeMap::from_iter(
        rows.iter()
            .map(|row| (row.model.as_deref().unwrap(), row.prompt_tokens)),
    );
    assert_eq!(rows.len(), MODELS_MAX + 2);
    assert_eq!(
        [tokens["model-0"], tokens["late"], tokens[OTHER_MODELS]],
        [2, 1, 136]
    );
    assert_eq!(book.rows(Kind::Name.all()).count(), MODELS_MAX + 2);
}

#[test]
fn a_query_that_0_5_0_can_answer_has_the_form_of_that_release() {
    let offset = Offset::parse(&format!("7.{0}.{0}", Uuid::max().simple())).unwrap();
    assert_eq!(json!(offset), json!([7, Uuid::max(), Uuid::max()]));
    let read: Offset = serde_json::from_value(json!(offset)).unwrap();
    assert_eq!(read.to_string(), offset.to_string());
    assert_eq!(json!(By::parse("service,consumer")), "Both");
}

#[test]
fn traffic_is_kept_for_thirty_days() {
    assert_eq!(
        TRAFFIC_RESOLUTIONS_S, LONG_RESOLUTIONS_S,
        "the Admin API offers what is stored"
    );
    let book = open();
    let mut tally = Tally::new(Routing::default(), None);
    tally.count_response(latency::class(20_000));
    for day in (FIRST_DAY.0..).map(Day).take(40) {
        let mut counted = Counted::default();
        counted
            .traffic
            .insert(Uuid::max(), troop_traffic::columns::of(&tally).collect());
        write(&book, day, counted);
        let upkeep = Upkeep {
            book: &book,
            now_s: day.start_s(),
            retention: None,
            has_heard_all: true,
            is_stopping: &|| false,
        };
        upkeep.expire().unwrap();
    }
    for days in [1, 7, 30] {
        let query = TrafficQuery {
            window_s: days * 86_400,
            step_s: Some(21_600),
            ..TrafficQuery::default()
        };
        let report = pages::traffic(&book, &query, Day(FIRST_DAY.0 + 39).start_s() + 7_200).unwrap();
        assert_eq!((report.total.requests, report.rows.len()), (days, 1));
        assert_eq!(
            report
                .series
                .iter()
                .filter(|point| point.stats.requests == 1)
                .count() as u64,
            days
        );
        assert!((16.0..25.0).contains(&report.total.p50_ms.unwrap()));
    }
    assert_eq!(book.rows(Kind::CoarseTraffic.all()).count(), 31);
}

#[test]
fn a_list_of_gaps_covers_all_their_times_and_says_how_many_it_leaves_out() {
    for seed in seeds(50) {
        let mut random = StdRng::seed_from_u64(seed);
        let count = [0, 100, 101, 150][random.random_range(0..4)];
        let gaps = Vec::from_iter((1..=count).map(|id| {
            let time_s = random.random_range(0..1_000_000);
            Gap {
                id,
                name: "edge".to_owned(),
                reason: "was killed".to_owned(),
                from_s: random.random_ratio(99, 100).then_some(time_s),
                until_s: random.random_ratio(99, 100).then_some(time_s + 2),
                kind: GapKind::Missing,
            }
        }));
        let listed = missing(gaps.clone());
        assert_eq!(listed.len() as u64, count.min(101), "seed {seed}");
        for gap in &gaps {
            let is_covered = listed.iter().any(|node| {
                [0, gap.id].contains(&node.id)
                    && node.from <= gap.from_s
                    && node.until.unwrap_or(u64::MAX) >= gap.until_s.unwrap_or(u64::MAX)
            });
            assert!(is_covered, "seed {seed}: {gap:?}");
        }
        if let Some(last) = listed.get(100) {
            assert!(
                last.reason
                    .contains(&format!("{} of the {count} gaps", count - 100))
            );
        }
    }
}

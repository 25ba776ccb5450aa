//! Reports are compared with sums over the list of all requests.

use crate::pages::{self, By, Offset, UsageQuery};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use troop_api_types::traffic::{LONG_RESOLUTIONS_S, TrafficEntity, TrafficQuery};
use troop_ledger::{
    book::Book,
    calendar::Day,
    key::Kind,
    storage::MemoryStorage,
    upkeep::Upkeep,
    usage::{Column, Counted, Intake, Subject, TRAFFIC_RESOLUTIONS_S},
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
    let mut request = |_| {
        (
            Day(FIRST_DAY.0 + random.random_range(0..25) * 2),
            Subject {
                consumer: Uuid::from_u128(random.random_range(0..5)),
                service: Uuid::from_u128(random.random_range(0..3)),
            },
        )
    };
    let requests = Vec::from_iter((0..300).map(&mut request));
    for &(day, subject) in &requests {
        let mut counted = Counted::default();
        counted.usage.entry(subject).or_default().add(Column::Requests, 1);
        write(&book, day, counted);
    }
    for seed in seeds(150) {
        let mut random = StdRng::seed_from_u64(seed);
        let first = FIRST_DAY.0 - 5 + random.random_range(0..40);
        let mut query = UsageQuery {
            days: Day(first)..Day(first + random.random_range(1..50)),
            is_by_month: random.random(),
            by: [By::Consumer, By::Service, By::Both][random.random_range(0..3)],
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
        for (day, Subject { consumer, service }) in &requests {
            let has_service = query.services.as_ref().is_none_or(|ids| ids.contains(service));
            if query.days.contains(day) && has_service && query.consumer.is_none_or(|id| id == *consumer) {
                let period = day.to_string()[..if query.is_by_month { 7 } else { 10 }].to_owned();
                let unless = |by: By, id: &Uuid| if query.by == by { Uuid::nil() } else { *id };
                *expected
                    .entry((
                        period,
                        unless(By::Service, consumer),
                        unless(By::Consumer, service),
                    ))
                    .or_insert(0) += 1;
            }
        }
        let (mut found, id) = (Vec::new(), |entity: Option<TrafficEntity>| {
            entity.unwrap_or_default().id
        });
        loop {
            let page = pages::usage(&book, &query).unwrap();
            assert!(page.data.len() <= query.size, "seed {seed}");
            found.extend(
                page.data
                    .into_iter()
                    .map(|row| ((row.period, id(row.consumer), id(row.service)), row.requests)),
            );
            let Some(offset) = page.offset else { break };
            query.offset = Some(Offset::parse(&offset).unwrap());
        }
        assert_eq!(found, Vec::from_iter(expected), "seed {seed}: {query:?}");
    }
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

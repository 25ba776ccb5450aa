//! Tests that the cluster stays within the documented rate limits of Let's Encrypt, whatever names clients request and
//! however often nodes restart. The mock store has a simulated clock, so that weeks pass instantly.

use super::super::{
    authority::{Failure, OrderError},
    backoff::Backoff,
    instance::Instance,
    on_demand::OnDemand,
    storage::Storage,
};
use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};
use std::{collections::HashMap, future::ready, sync::Mutex};
use troop_plugin_api::{RecordError, RecordFuture, Records};
use troop_plugins_testing::TestTasks;
use troop_schema::Record;
use uuid::Uuid;

const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;

#[derive(Default)]
struct ExpiringRecords(Mutex<State>);

#[derive(Default)]
struct State {
    now_s: u64,
    /// The stored entries by key, each with its expiry time.
    records: HashMap<String, (Record, u64)>,
}

impl ExpiringRecords {
    /// Advances the simulated clock, drops expired entries and returns the new time.
    fn advance(&self, seconds: u64) -> u64 {
        let mut state = self.0.lock().expect("records");
        let now_s = state.now_s + seconds;
        state.now_s = now_s;
        state.records.retain(|_, (_, end_s)| *end_s > now_s);
        now_s
    }

    fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State) -> Result<T, RecordError>,
    ) -> RecordFuture<T> {
        Box::pin(ready(work(&mut self.0.lock().expect("records"))))
    }
}

impl Records for ExpiringRecords {
    fn find(&self, _: &'static str, _: &'static str, key: &str) -> RecordFuture<Option<Record>> {
        self.with(|state| Ok(state.records.get(key).map(|(record, _)| record.clone())))
    }

    fn insert(&self, entity: &'static str, mut record: Record) -> RecordFuture<Record> {
        self.with(|state| {
            let key = record["key"].as_str().expect("a key").to_owned();
            if state.records.contains_key(&key) {
                let reason = "unique constraint violation".to_owned();
                return Err(RecordError { entity, reason });
            }
            let end_s = state.now_s + record["ttl"].as_u64().expect("every record here expires");
            record.insert(
                "id".to_owned(),
                Uuid::from_u128(rand::random()).to_string().into(),
            );
            state.records.insert(key, (record.clone(), end_s));
            Ok(record)
        })
    }

    fn update(&self, _: &'static str, id: Uuid, changes: Record) -> RecordFuture<Option<Record>> {
        self.with(|state| {
            let (id, now_s) = (id.to_string(), state.now_s);
            let found = state.records.values_mut().find(|(record, _)| record["id"] == id);
            Ok(found.map(|(record, end_s)| {
                *end_s = changes
                    .get("ttl")
                    .and_then(Value::as_u64)
                    .map_or(*end_s, |ttl| now_s + ttl);
                record.extend(changes);
                record.clone()
            }))
        })
    }

    fn delete(&self, _: &'static str, id: Uuid) -> RecordFuture<bool> {
        let id = id.to_string();
        self.with(|state| {
            Ok(state
                .records
                .extract_if(|_, (record, _)| record["id"] == id)
                .count()
                > 0)
        })
    }

    fn broadcast(&self, _: &'static str, _: Bytes) -> RecordFuture<()> {
        unreachable!("limits are records")
    }
}

/// A limit as Let's Encrypt computes it: a token bucket that refills completely within `period_s`.
struct Bucket {
    size: u64,
    period_s: u64,
    full_at_s: u64,
}

impl Bucket {
    fn new(size: u64, period_s: u64) -> Self {
        Bucket {
            size,
            period_s,
            full_at_s: 0,
        }
    }

    /// Takes tokens, and returns how many are left.
    #[track_caller]
    fn take(&mut self, tokens: u64, now_s: u64) -> u64 {
        let token_s = self.period_s / self.size;
        self.full_at_s = self.full_at_s.max(now_s) + tokens * token_s;
        let missing = (self.full_at_s - now_s).div_ceil(token_s);
        self.size
            .checked_sub(missing)
            .expect("the authority refuses the order")
    }
}

fn instance() -> Instance {
    let config = json!({"allow_any_domain": true, "tos_accepted": true});
    Instance::configure(config.as_object().expect("an object"), &TestTasks::shared()).expect("an instance")
}

#[tokio::test]
async fn names_that_clients_make_up_leave_more_than_half_of_each_limit() {
    const DOMAINS: [&str; 4] = ["shop.example", "shop.co.uk", "other.co.uk", "shop.com"];
    for seed in 0..4 {
        let (mut random, records, instance) = (
            StdRng::seed_from_u64(seed),
            ExpiringRecords::default(),
            instance(),
        );
        let storage = Storage(&records);
        let mut orders = Bucket::new(300, 3 * HOUR_S);
        let mut certificates = DOMAINS.map(|_| Bucket::new(50, 7 * DAY_S));
        let (mut issued, mut refused) = ([0; 4], 0);
        for number in 0..2_000 {
            // Simulate bursts of handshakes, with hours between the bursts.
            let now_s = records.advance(if number % 200 == 0 {
                random.random_range(0..6 * DAY_S)
            } else {
                1
            });
            let domain = random.random_range(0..=DOMAINS.len());
            let below = ["", "eu.", "a.b."][random.random_range(0..3)];
            let name = match DOMAINS.get(domain) {
                Some(domain) => format!("n{number}.{below}{domain}"),
                None => format!("n{number}.example"),
            };
            // Each order uses a fresh `OnDemand`, like a node that has just started.
            let Ok(slot) = OnDemand::default().take(&storage, &name, &instance).await else {
                refused += 1;
                continue;
            };
            assert!(orders.take(2, now_s) > 150, "seed {seed}");
            if domain == DOMAINS.len() || random.random_bool(0.2) {
                slot.free_early(&storage).await.expect("a store");
            } else {
                assert!(certificates[domain].take(1, now_s) > 25, "seed {seed}");
                issued[domain] += 1;
            }
        }
        // Slots become free again, and domains under the same public suffix have separate slots.
        assert!(
            issued.iter().all(|count| *count > 25) && refused > 1_000,
            "seed {seed}: {issued:?}, {refused}"
        );
    }
}

/// The minutes at which a name is ordered within a week, if a client asks for it every minute and every order fails.
async fn attempts(is_about_name: bool) -> Vec<u64> {
    let (records, instance) = (ExpiringRecords::default(), instance());
    let backoff = Backoff {
        storage: &Storage(&records),
        instance: &instance,
        name: "a.test",
        lock: "lock",
    };
    let mut minutes = Vec::new();
    for minute in 0..7 * 24 * 60 {
        if backoff.check(false).await.is_ok() {
            let failure = Failure {
                error: OrderError::Other("no"),
                pause: None,
                is_for_all: false,
                is_about_name,
                may_be_issued: false,
            };
            backoff.failed(&failure, None).await.expect("a store");
            minutes.push(minute);
        }
        records.advance(60);
    }
    minutes
}

#[tokio::test]
async fn a_name_that_keeps_failing_is_tried_once_a_day_and_never_too_often() {
    let minutes = attempts(true).await;
    let mut failures = Bucket::new(5, HOUR_S);
    for minute in &minutes {
        failures.take(2, minute * 60);
    }
    let pauses: Vec<u64> = minutes.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(pauses, [5, 20, 80, 320, 1_280, 1_440, 1_440, 1_440, 1_440, 1_440]);
}

#[tokio::test]
async fn an_outage_of_the_authority_does_not_lengthen_the_pause() {
    assert!(
        attempts(false)
            .await
            .windows(2)
            .all(|pair| pair[1] - pair[0] == 5)
    );
}

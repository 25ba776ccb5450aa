//! Tests with a Redis server that hangs, and with counter names that exceed the memory limit.

use super::*;
use crate::redis_client::{RedisClients, RedisServer};
use serde_json::json;
use tokio::time::Instant;
use troop_plugins_testing::TestTasks;
use troop_test_kit::redis::Redis;

fn count(by: u64) -> PendingCount {
    let key = Key {
        name: 7,
        window: 0,
        ends_s: now_s() + 3_600,
        unit: 0,
        tag: crate::limits::eviction::Tag::REMOTE,
    };
    PendingCount { key, by }
}

fn client(port: u16, timeout_ms: u64, tasks: &Arc<dyn BackgroundTasks>) -> Arc<RedisClient> {
    let config = json!({ "redis": { "host": "127.0.0.1", "port": port, "timeout": timeout_ms } });
    let server = RedisServer::configure(config.as_object().expect("an object")).expect("a server");
    RedisClients::default().client(server, tasks)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_piece_whose_reply_was_late_is_counted_once() {
    let redis = Redis::start(&[]);
    let tasks = Arc::new(TestTasks::default()) as Arc<dyn BackgroundTasks>;
    let client = client(redis.port, 300, &tasks);
    let counts = PendingCounts::start(&tasks, &client, "p:", Duration::from_millis(10), None);
    let value = || redis.command(&["GET", "p:a"]).trim_end().to_owned();
    let deadline = Instant::now() + Duration::from_secs(60);
    counts.add(b"p:a".to_vec(), count(5));
    while value() != "5" {
        assert!(Instant::now() < deadline);
        sleep(Duration::from_millis(10)).await;
    }
    redis.freeze();
    counts.add(b"p:a".to_vec(), count(1));
    while !client.is_down() {
        assert!(Instant::now() < deadline);
        sleep(Duration::from_millis(10)).await;
    }
    // When it resumes, Redis executes the commands that it received while frozen, and then the resent batch.
    redis.thaw();
    counts.add(b"p:b".to_vec(), count(1));
    while redis.command(&["GET", "p:b"]).trim_end() != "1" {
        assert!(Instant::now() < deadline);
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(value(), "6");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_keeps_keys_apart_gets_each_count_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let redis = Redis::start_cluster(directory.path());
    let tasks = Arc::new(TestTasks::default()) as Arc<dyn BackgroundTasks>;
    let client = client(redis.port, 10_000, &tasks);
    let counts = PendingCounts::start(&tasks, &client, "p:", Duration::from_millis(10), None);
    let deadline = Instant::now() + Duration::from_secs(60);
    for (a, b) in [("5", "1"), ("10", "2")] {
        counts.add(b"p:a".to_vec(), count(5));
        counts.add(b"p:b".to_vec(), count(1));
        while redis.command(&["GET", "p:a"]).trim_end() != a || redis.command(&["GET", "p:b"]).trim_end() != b
        {
            assert!(Instant::now() < deadline);
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[test]
fn long_names_take_no_more_memory_than_short_ones() {
    let mut waiting = Waiting::default();
    for n in 0..=u8::MAX {
        waiting.add((vec![n; 1 << 20], count(1)));
    }
    assert_eq!(waiting.counts.len(), max_bytes() >> 20);
    waiting.add((vec![0; 1 << 20], count(1)));
    assert_eq!(waiting.counts[&vec![0; 1 << 20]].by, 2);
}

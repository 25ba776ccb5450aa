//! Generates a line, the exchanges of one client on it, and the way in which its connections end.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{fmt, time::Duration};

/// This many consecutive seeds combine each version of HTTP with each ending twice.
pub const KINDS: u64 = 24;

/// How long the line needs for all bodies of a case. It is below `client_min_rate_grace`, so that no client is too slow.
const LINE_SECONDS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Stop,
    Requests,
    Idle,
    Listener,
}

pub struct Case {
    pub version: u64,
    pub rate: u64,
    pub delay_ms: u64,
    pub window: u64,
    pub ending: Ending,
    pub ends_after: Duration,
    pub requests_max: u64,
    pub exchanges: Vec<Value>,
}

fn pick<T: Copy>(values: &[T], random: &mut StdRng) -> T {
    *values.choose(random).expect("a value")
}

impl Case {
    pub fn generate(seed: u64, random: &mut StdRng) -> Case {
        let (version, rate) = (seed % 3 + 1, pick(&[16_000, 24_000, 120_000, 2_000_000], random));
        // Each request over HTTP/1.1 may need a handshake, which has to fit into the line too.
        let count = pick(&[1, 2, 12, 24, 127], random).min(if version == 1 { rate / 4_000 } else { 127 });
        let mut case = Case {
            version,
            rate,
            delay_ms: pick(&[0, 20, 150], random),
            window: pick(&[16 << 10, 64 << 10, 4 << 20], random),
            ending: [Ending::Stop, Ending::Requests, Ending::Idle, Ending::Listener][(seed / 3 % 4) as usize],
            ends_after: Duration::from_millis(random.random_range(0..LINE_SECONDS * 800)),
            requests_max: random.random_range(count / 2 + 2..=count + 2),
            exchanges: Vec::new(),
        };
        let bytes = (rate * LINE_SECONDS / count).min(case.bytes_max());
        if version == 1 && case.ending == Ending::Stop && (seed / 12).is_multiple_of(2) {
            let endless = |_| json!({"service": "plain", "kind": "endless", "meets_stop": true, "bytes": random.random_range(0..bytes / 2)});
            case.exchanges = (0..count).map(endless).collect();
        } else {
            case.exchanges = (0..count).map(|_| case.exchange(bytes, random)).collect();
            // The exchanges that the origin holds end only if this one gets past them.
            case.exchanges
                .push(json!({"service": "plain", "kind": "download", "start_ms": 500, "releases": true}));
        }
        case
    }

    /// Returns how much a stream can carry in the time of a case, with one window for each round trip.
    fn bytes_max(&self) -> u64 {
        self.window * LINE_SECONDS * 1_000 / (2 * self.delay_ms + 10)
    }

    fn exchange(&self, bytes: u64, random: &mut StdRng) -> Value {
        let kinds = ["download", "download", "upload", "upload", "events", "websocket"];
        let service = pick(&["plain", "plain", "unbuffered", "queued"], random);
        let kind = pick(
            &kinds[..if self.version == 1 && service != "queued" {
                6
            } else {
                5
            }],
            random,
        );
        let waits = if service == "queued" {
            [0; 3]
        } else {
            [0, 0, 1_500]
        };
        let bytes = pick(&[bytes, bytes, bytes / 3, bytes.min(15_000)], random);
        let start_ms = pick(&[0, 0, 0, random.random_range(0..LINE_SECONDS * 1_000)], random);
        let meets_stop = self.ending == Ending::Stop;
        // A node that stops waits for clients that read 16 KB/s.
        let read_ms = if meets_stop {
            (bytes / 16).min(4_000)
        } else {
            4_000
        };
        json!({
            "service": service,
            "kind": kind,
            "bytes": bytes,
            "meets_stop": meets_stop,
            "start_ms": start_ms,
            "wait_ms": pick(&waits, random),
            "pause_ms": pick(&[0, 0, 4_000], random),
            "read_ms": pick(&[0, 0, read_ms], random),
            "is_held": service != "plain" && kind != "websocket",
        })
    }

    pub fn is_endless(&self) -> bool {
        self.exchanges[0]["kind"] == "endless"
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Case {
            version,
            rate,
            delay_ms,
            window,
            ending,
            ends_after,
            requests_max,
            exchanges,
        } = self;
        write!(
            f,
            "{} exchanges over HTTP/{version} at {rate} B/s with {delay_ms} ms and a window of {window}; ",
            exchanges.len()
        )?;
        write!(f, "{ending:?} after {ends_after:?} or {requests_max} requests")
    }
}

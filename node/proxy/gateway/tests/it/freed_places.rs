//! A request has left every `max_concurrent_requests` before its client can see the end of the response.

use crate::{
    harness::{TestGateway, any_port, options},
    http2::Http2Client,
    http3,
    origin::Origin,
    raw_client::get,
};
use serde_json::json;
use std::{
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use troop_gateway::{GatewayOptions, ListenOptions};
use troop_plugin_api::{
    AccessResult, Exchange, Handler, LogRecord, Misconfigured, Phases, Plugin, Setup, shared::Place,
};
use troop_schema::PluginSchema;
use troop_test_kit::{ports, wire::Request};

/// The ends of these responses are written in different ways: with the head, from a buffer, by `splice`, or as a chunk.
const PATHS: [&str; 6] = ["/empty", "/small", "/some", "/big", "/chunks", "/trailers"];

/// A limit of one request, whose place takes long to free, as on a worker that the kernel has just preempted.
#[derive(Clone, Default)]
struct SlowLimit {
    is_taken: Arc<AtomicBool>,
}

impl Plugin for SlowLimit {
    fn name(&self) -> &'static str {
        "slow-limit"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("slow-limit", Vec::new())
    }

    fn configure(&self, _: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(self.clone()))
    }
}

impl Handler for SlowLimit {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::LOG
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.is_taken.store(true, SeqCst);
        exchange
            .shared
            .hold_place(SlowPlace(self.clone(), AtomicBool::new(true)));
        AccessResult::CONTINUE
    }

    fn log(&self, record: &LogRecord<'_>) {
        record.shared.place().expect("a place").give_back();
    }
}

/// The limit, and whether this request still holds its place.
struct SlowPlace(SlowLimit, AtomicBool);

impl Place for SlowPlace {
    fn give_back(&self) {
        if self.1.swap(false, SeqCst) {
            std::thread::sleep(Duration::from_millis(30));
            self.0.is_taken.store(false, SeqCst);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_place_is_free_when_the_response_has_ended_in_every_version_of_http() {
    let options = GatewayOptions {
        listeners: vec![
            ListenOptions {
                http2: true,
                ..ListenOptions::plain(any_port())
            },
            ListenOptions {
                quic: true,
                ..ListenOptions::tls(ports::free())
            },
        ],
        workers: NonZeroUsize::new(4).unwrap(),
        ..options()
    };
    let limit = SlowLimit::default();
    let harness = TestGateway::build(options, vec![Arc::new(limit.clone())]).await;
    let origin = Origin::start("a");
    harness
        .route_to("/", &origin, json!({"max_concurrent_requests": 1}))
        .await;
    harness.insert("plugins", json!({"name": "slow-limit"})).await;
    let over_http2 = Http2Client::connect(harness.address()).await;
    let over_http3 = http3::client(harness.gateway.addresses()[1].address.ip().unwrap()).await;
    for path in PATHS {
        for version in 1..=3 {
            let status = match version {
                1 => get(harness.address(), path, "").await.status,
                2 => over_http2.get(path).await.status,
                _ => http3::status(&over_http3, &Request::get(path)).await,
            };
            assert_eq!(
                (status, limit.is_taken.load(SeqCst)),
                (200, false),
                "{path} in HTTP/{version}"
            );
        }
    }
    harness.close().await;
}

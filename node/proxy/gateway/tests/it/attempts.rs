//! The backends see exactly the attempts that the manual describes, for generated policies and sequences of failures. So
//! a request that a backend may have processed is repeated only if its policy allows that.
//!
//! `TROOP_PROPERTY_SEED` names the first seed.

use crate::{
    harness::{TestGateway, options},
    raw_client::fetch,
};
use futures_util::future::{LocalBoxFuture, join_all, ready};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    env,
    io::Write as _,
    sync::{Arc, Mutex},
};
use troop_plugin_api::{
    AccessResult, Destination, Exchange, Handler, Misconfigured, Phases, Plugin, Setup, UpstreamFailure,
};
use troop_schema::PluginSchema;
use troop_test_kit::{listener::Listener, received::Requests};

const CASES: u64 = 300;
/// A case with a timeout takes so long. Such cases are few, and run at the same time.
const TIMEOUT_MS: u64 = 2_000;
/// This is more than the gateway keeps for a retry.
const LARGE_BYTES: usize = 2 << 20;
/// The body of a request after a failover, which the plugin has to supply.
const PLUGIN_BODY: &str = "again";
/// Each upstream with the number of its live targets. The one target of `dead` refuses connections.
const UPSTREAMS: [(&str, usize); 4] = [("one", 1), ("two", 2), ("three", 3), ("dead", 0)];

/// What a backend does after it has read a request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reaction {
    Status(u16),
    Close,
    Garbage,
    Hang,
}

#[derive(Debug)]
struct Case {
    seed: u64,
    method: &'static str,
    body_bytes: usize,
    service_retries: u32,
    /// The route's `retry.attempts` and `retry.statuses`.
    route_retry: Option<(u32, Vec<u16>)>,
    /// Whether a hanging attempt is ended by the route's `timeouts.attempt`, or else by the service's `read_timeout`.
    has_attempt_timeout: bool,
    /// The upstream of the service, and then those to which the plugin fails over.
    upstreams: Vec<(&'static str, usize)>,
    /// Whether the plugin also fails over after a request was sent and got no valid response.
    repeats_sent: bool,
    /// Attempts after the last of these get 200.
    reactions: Vec<Reaction>,
}

/// An attempt as a backend saw it: its upstream, and the length of its body.
type Attempt = (&'static str, usize);

#[derive(Default)]
struct Script {
    reactions: VecDeque<Reaction>,
    /// The attempts so far, each with the number of the target that got it.
    seen: Vec<(Attempt, usize)>,
}

/// The script of each case, by the path of its request.
type Scripts = Arc<Mutex<HashMap<String, Script>>>;

#[tokio::test(flavor = "multi_thread")]
async fn the_backends_see_the_attempts_that_the_policy_allows_and_no_others() {
    let (harness, scripts) = (
        TestGateway::build(options(), vec![Arc::new(Failover)]).await,
        Scripts::default(),
    );
    harness.insert("plugins", json!({"name": "failover"})).await;
    let mut backends = Vec::new();
    for (name, count) in UPSTREAMS {
        let upstream = json!({"id": harness.insert("upstreams", json!({"name": name})).await});
        let own: Vec<_> = (0..count).map(|number| backend(name, number, &scripts)).collect();
        let dead = (count == 0).then(troop_test_kit::ports::free);
        for address in own.iter().map(Listener::address).chain(dead) {
            let target = json!({"upstream": upstream, "target": address.to_string()});
            harness.insert("targets", target).await;
        }
        backends.extend(own);
    }
    let first = env::var("TROOP_PROPERTY_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let cases: Vec<_> = (first..first + CASES).map(Case::generate).collect();
    for case in &cases {
        case.configure(&harness).await;
    }
    for case in cases.iter().filter(|case| !case.hangs()) {
        case.check(&harness, &scripts).await;
    }
    let hanging = cases.iter().filter(|case| case.hangs());
    join_all(hanging.map(|case| case.check(&harness, &scripts))).await;

    let count = |is_counted: &dyn Fn(&Case, &[Attempt]) -> bool| {
        let counted = cases.iter().filter(|case| is_counted(case, &case.expected().0));
        counted.count()
    };
    assert!(count(&|case, seen| case.route_retry.is_none() && seen.len() > 2) >= 10);
    assert!(count(&|case, seen| case.route_retry.is_some() && seen.len() > 2) >= 10);
    assert!(count(&|_, seen| seen.iter().any(|(_, bytes)| *bytes == PLUGIN_BODY.len())) >= 30);
    assert!(count(&|case, seen| case.method == "POST" && seen.len() > 1) >= 10);
    harness.close().await;
}

impl Case {
    fn generate(seed: u64) -> Case {
        use Reaction::{Close, Garbage, Hang, Status};
        let random = &mut StdRng::seed_from_u64(seed);
        let any = [
            Close,
            Close,
            Close,
            Close,
            Garbage,
            Status(404),
            Status(500),
            Status(503),
            Status(503),
        ];
        let mut reactions: Vec<_> = (0..random.random_range(0..8))
            .map(|_| pick(random, &any))
            .collect();
        let hangs = reactions.len() > 1 && random.random_bool(0.1);
        if hangs {
            reactions[random.random_range(0..2)] = Hang;
        }
        let statuses = pick(random, &[vec![], vec![503], vec![500, 503]]);
        let is_large = !hangs && random.random_bool(0.1);
        let count = pick(random, &[1, 1, 2, 3]);
        Case {
            seed,
            method: pick(random, &["GET", "PUT", "DELETE", "POST", "POST", "PATCH", "LOCK"]),
            body_bytes: if is_large {
                LARGE_BYTES
            } else {
                pick(random, &[0, 3, 20_000])
            },
            service_retries: random.random_range(0..5),
            route_retry: random
                .random_bool(0.5)
                .then(|| (random.random_range(0..4), statuses)),
            has_attempt_timeout: random.random(),
            upstreams: UPSTREAMS.sample(random, count).copied().collect(),
            repeats_sent: random.random(),
            reactions,
        }
    }

    fn hangs(&self) -> bool {
        self.reactions.contains(&Reaction::Hang)
    }

    /// The model of the documented rules. It returns the attempts that reach a backend, and the client's status.
    fn expected(&self) -> (Vec<Attempt>, u16) {
        let (retries, statuses) = self
            .route_retry
            .clone()
            .unwrap_or((self.service_retries, Vec::new()));
        let is_idempotent = !["POST", "PATCH", "LOCK"].contains(&self.method);
        let (mut reactions, mut attempts) = (self.reactions.iter().copied(), Vec::new());
        let (mut body_bytes, mut status) = (self.body_bytes, 0);
        for (upstream, live_targets) in &self.upstreams {
            let mut last = None;
            for _ in (0..=retries).filter(|_| *live_targets > 0) {
                let reaction = *last.insert(reactions.next().unwrap_or(Reaction::Status(200)));
                attempts.push((*upstream, body_bytes));
                // Without the route's `retry`, its `timeouts.attempt` limits all attempts together.
                let has_time = self.route_retry.is_some() || !self.has_attempt_timeout;
                let is_retried = match reaction {
                    Reaction::Status(status) => statuses.contains(&status),
                    Reaction::Close => is_idempotent,
                    Reaction::Hang => is_idempotent && has_time,
                    Reaction::Garbage => false,
                };
                if !is_retried || body_bytes == LARGE_BYTES {
                    break;
                }
            }
            let fails_over;
            (status, fails_over) = match last {
                None => (502, true),
                Some(Reaction::Status(status)) => (status, status >= 500),
                Some(Reaction::Hang) => (504, self.repeats_sent),
                Some(Reaction::Close | Reaction::Garbage) => (502, self.repeats_sent),
            };
            if !fails_over {
                break;
            }
            body_bytes = PLUGIN_BODY.len();
        }
        (attempts, status)
    }

    async fn configure(&self, harness: &TestGateway) {
        let timeout = |applies: bool| {
            if applies && self.hangs() {
                TIMEOUT_MS
            } else {
                60_000
            }
        };
        let service = json!({
            "host": self.upstreams[0].0, "retries": self.service_retries,
            "read_timeout": timeout(!self.has_attempt_timeout),
        });
        let service = harness.insert("services", service).await;
        let retry = self.route_retry.as_ref();
        let route = json!({
            "strip_path": false, "request_buffering": self.body_bytes != LARGE_BYTES,
            "retry": retry.map(|(attempts, statuses)| json!({"attempts": attempts, "statuses": statuses, "backoff": 0})),
            "timeouts": self.has_attempt_timeout.then(|| json!({"attempt": timeout(true)})),
        });
        harness
            .route(&format!("/{}/", self.seed), Some(service), route)
            .await;
    }

    async fn check(&self, harness: &TestGateway, scripts: &Scripts) {
        let (path, all) = (format!("/{}/", self.seed), || scripts.lock().expect("no panic"));
        all().entry(path.clone()).or_default().reactions = self.reactions.clone().into();
        let others: Vec<_> = self.upstreams[1..].iter().map(|(name, _)| *name).collect();
        let request = format!(
            "{} {path} HTTP/1.1\r\nHost: a\r\nX-Others: {}\r\nX-Repeats-Sent: {}\r\nContent-Length: {}\r\n\r\n{}",
            self.method,
            others.join(" "),
            self.repeats_sent,
            self.body_bytes,
            "x".repeat(self.body_bytes),
        );
        let status = fetch(harness.address(), &request).await.status;
        let seen = all().remove(&path).expect("a script").seen;
        let attempts: Vec<_> = seen.iter().map(|(attempt, _)| *attempt).collect();
        let replay = format!("TROOP_PROPERTY_SEED={} replays {self:?}", self.seed);
        assert_eq!((attempts, status), self.expected(), "{replay}");
        for (upstream, live_targets) in &self.upstreams {
            let own = seen.iter().filter(|((name, _), _)| name == upstream);
            let first: Vec<_> = own.map(|(_, target)| target).take(*live_targets).collect();
            let is_each_new = BTreeSet::from_iter(&first).len() == first.len();
            assert!(
                is_each_new,
                "a retry passed over a target that had not failed: {replay}"
            );
        }
    }
}

fn pick<T: Clone>(random: &mut StdRng, values: &[T]) -> T {
    values.choose(random).expect("a value").clone()
}

/// A backend that serves one request on each connection, so that no attempt finds an idle connection.
fn backend(upstream: &'static str, number: usize, scripts: &Scripts) -> Listener {
    let scripts = Arc::clone(scripts);
    Listener::start(move |mut stream, _| {
        let mut requests = Requests::new(stream);
        let request = requests.read()?;
        let reaction = {
            let mut scripts = scripts.lock().expect("no panic");
            let script = scripts.entry(request.target).or_default();
            script.seen.push(((upstream, request.body.len()), number));
            script.reactions.pop_front()
        };
        match reaction.unwrap_or(Reaction::Status(200)) {
            Reaction::Status(status) => {
                let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
                stream.write_all(head.as_bytes())
            }
            Reaction::Close => Ok(()),
            Reaction::Garbage => stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n"),
            Reaction::Hang => requests.read().map(drop),
        }
    })
}

/// A plugin that sends a failed request to the next upstream that the header `X-Others` names.
struct Failover;

impl Plugin for Failover {
    fn name(&self) -> &'static str {
        "failover"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("failover", Vec::new())
    }

    fn configure(&self, _: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(Failover))
    }
}

impl Handler for Failover {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::FAIL_OVER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let names = String::from_utf8_lossy(exchange.request.first_header("x-others").unwrap_or_default());
        let names: Vec<_> = names.split_whitespace().rev().map(str::to_owned).collect();
        if !names.is_empty() {
            exchange.shared.put("others", names);
            exchange.request.edits_mut().upstream_mut();
        }
        AccessResult::CONTINUE
    }

    fn fail_over<'a>(
        &'a self,
        exchange: &'a mut Exchange<'_>,
        failure: UpstreamFailure,
    ) -> LocalBoxFuture<'a, bool> {
        let is_allowed = match failure {
            UpstreamFailure::Status(status) => status >= 500,
            UpstreamFailure::Error { was_sent: false } => true,
            _ => exchange.request.first_header("x-repeats-sent") == Some(b"true"),
        };
        let mut others: Vec<String> = exchange.shared.take("others").unwrap_or_default();
        let Some(next) = others.pop().filter(|_| is_allowed) else {
            return Box::pin(ready(false));
        };
        exchange.shared.put("others", others);
        exchange.request.edits_mut().upstream_mut().destination = Some(Destination::Upstream(next));
        exchange.request.body().replace(PLUGIN_BODY.into());
        Box::pin(ready(true))
    }
}

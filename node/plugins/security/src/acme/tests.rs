//! Tests that order certificates from a small mock CA over real sockets.

mod rate_limits;
mod test_authority;

use super::*;
use futures_util::future::BoxFuture;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use test_authority::TestAuthority;
use troop_plugin_api::{AdminRequest, BackgroundTasks, LookupError, RecordFuture, Records, Scope};
use troop_plugins_testing::{TestRecords, TestTasks};
use troop_schema::Record;
use troop_test_kit::http_server::{HttpServer, response};
use uuid::Uuid;

/// A mock cluster: a shared store, and nodes that all receive every broadcast.
#[derive(Clone)]
struct Cluster {
    records: TestRecords,
    nodes: Arc<Vec<Acme>>,
    tasks: TestTasks,
}

impl Records for Cluster {
    fn find(&self, entity: &'static str, field: &'static str, value: &str) -> RecordFuture<Option<Record>> {
        self.records.find(entity, field, value)
    }

    fn insert(&self, entity: &'static str, record: Record) -> RecordFuture<Record> {
        self.records.insert(entity, record)
    }

    fn update(&self, entity: &'static str, id: Uuid, changes: Record) -> RecordFuture<Option<Record>> {
        self.records.update(entity, id, changes)
    }

    fn delete(&self, entity: &'static str, id: Uuid) -> RecordFuture<bool> {
        self.records.delete(entity, id)
    }

    fn broadcast(&self, _plugin: &'static str, message: Bytes) -> RecordFuture<()> {
        self.nodes.iter().for_each(|node| node.receive(Some(&message)));
        Box::pin(async { Ok(()) })
    }
}

impl BackgroundTasks for Cluster {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.tasks.spawn(name, task);
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        self.tasks.closing()
    }

    fn record(
        &self,
        entity: &'static str,
        id: Uuid,
    ) -> BoxFuture<'static, Result<Option<Record>, LookupError>> {
        self.tasks.record(entity, id)
    }

    fn records(&self) -> Arc<dyn Records> {
        Arc::new(self.clone())
    }
}

impl Cluster {
    fn start(nodes: usize) -> Self {
        Cluster {
            records: TestRecords::default(),
            nodes: Arc::new((0..nodes).map(|_| Acme::default()).collect()),
            tasks: TestTasks::default(),
        }
    }

    fn configure(&self, authority: &TestAuthority, domains: Value) -> Vec<Arc<dyn Handler>> {
        self.configure_with(&authority.directory(), domains)
    }

    fn configure_with(&self, directory: &str, domains: Value) -> Vec<Arc<dyn Handler>> {
        let config = json!({
            "api_uri": directory, "account_email": "a@b.test", "tos_accepted": true, "cert_type": "ecc",
            "domains": domains, "allow_any_domain": false, "fail_backoff_minutes": 5, "renew_threshold_days": 14,
        });
        let tasks: Arc<dyn BackgroundTasks> = Arc::new(self.clone());
        let setup = Setup {
            id: Uuid::from_u128(1),
            scope: Scope::GLOBAL,
            config: config.as_object().expect("an object"),
            background_tasks: &tasks,
        };
        self.nodes
            .iter()
            .map(|node| node.configure(&setup).expect("an instance"))
            .collect()
    }

    /// Waits until the store has an entry with this key, or until the entry is gone if `is_there` is false.
    async fn wait_for_record(&self, key: &str, is_there: bool) {
        let until = Instant::now() + Duration::from_secs(60);
        while self.records.get("acme_storage", "key", key).is_some() != is_there {
            assert!(Instant::now() < until, "{key}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until all nodes have a certificate.
    async fn wait_for(&self, name: &str) {
        let until = Instant::now() + Duration::from_secs(60);
        while !self
            .nodes
            .iter()
            .all(|node| node.known.certificates.load().contains_key(name))
        {
            assert!(Instant::now() < until, "no certificate for {name}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
async fn one_node_orders_a_certificate_and_all_use_it() {
    let cluster = Cluster::start(3);
    let authority = TestAuthority::start(&cluster.nodes, "http-01").await;
    let _handlers = cluster.configure(&authority, json!(["a.test", "*.b.test"]));
    cluster.wait_for("a.test").await;
    assert_eq!(authority.orders(), 1);
    let source = cluster.nodes[2].certificate_source().expect("a source");
    assert!(source.certificate("a.test").is_some());
    // Under a wildcard domain, certificates are ordered on demand for the names that clients request.
    assert!(source.certificate("x.b.test").is_none() && source.certificate("c.test").is_none());
    cluster.wait_for("x.b.test").await;
    assert_eq!(authority.orders(), 2);
    // A new node loads the stored certificates instead of ordering them.
    let later = Cluster {
        nodes: Arc::new(vec![Acme::default()]),
        ..cluster.clone()
    };
    let _handlers = later.configure(&authority, json!(["a.test", "*.b.test"]));
    later.wait_for("x.b.test").await;
    assert_eq!(authority.orders(), 2);
}

#[tokio::test]
async fn an_order_goes_on_from_the_step_that_failed() {
    for (path, asks_for_a_pause, count, needs_next_try) in [
        ("/certificate", false, 2, false),
        ("/certificate", true, 2, false),
        ("/certificate", true, 3, true),
        ("/finalize", false, 1, true),
    ] {
        let cluster = Cluster::start(1);
        let authority = TestAuthority::start(&cluster.nodes, "http-01").await;
        authority.lose_responses(vec![(path, asks_for_a_pause); count]);
        let _handlers = cluster.configure(&authority, json!(["a.test"]));
        if needs_next_try {
            cluster
                .wait_for_record(&storage::failures_key("a.test", &authority.directory()), true)
                .await;
            storage::Storage(&cluster)
                .remove("troop:lock:a.test")
                .await
                .unwrap();
            cluster.nodes[0].known.enqueue(known::Command::Get(
                "a.test".to_owned(),
                known::Requester::Operator,
            ));
        }
        cluster.wait_for("a.test").await;
        assert_eq!(authority.orders(), 1, "{count} of {path}");
        cluster
            .wait_for_record(&storage::order_key("a.test", &authority.directory()), false)
            .await;
    }
}

#[tokio::test]
async fn without_port_80_the_name_is_proven_by_tls() {
    let cluster = Cluster::start(1);
    let authority = TestAuthority::start(&cluster.nodes, "tls-alpn-01").await;
    let _handlers = cluster.configure(&authority, json!(["a.test"]));
    cluster.wait_for("a.test").await;
    assert_eq!(authority.orders(), 2);
}

#[tokio::test]
async fn a_failed_order_is_not_repeated_at_once() {
    let cluster = Cluster::start(2);
    let authority = TestAuthority::start(&cluster.nodes, "none").await;
    let _handlers = cluster.configure(&authority, json!(["a.test"]));
    let until = Instant::now() + Duration::from_secs(60);
    while authority.orders() < 2 {
        assert!(Instant::now() < until, "no order");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for node in cluster.nodes.iter() {
        node.known.enqueue(known::Command::Get(
            "a.test".to_owned(),
            known::Requester::Schedule,
        ));
    }
    let has_failed = || {
        cluster
            .nodes
            .iter()
            .any(|node| node.known.failure("a.test").is_some())
    };
    while !has_failed() {
        assert!(Instant::now() < until, "nobody says why there is no certificate");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(authority.orders(), 2);
    assert!(
        cluster
            .records
            .get("acme_storage", "key", "troop:lock:a.test")
            .is_some()
    );
}

#[tokio::test]
async fn until_the_next_attempt_the_admin_api_says_why_the_last_one_failed() {
    let cluster = Cluster::start(1);
    let authority = TestAuthority::start(&cluster.nodes, "none").await;
    let _handlers = cluster.configure(&authority, json!(["a.test"]));
    let endpoints = cluster.nodes[0].admin_endpoints().expect("endpoints");
    let mut answers = Vec::new();
    for _ in 0..2 {
        let request = AdminRequest {
            method: http::Method::POST,
            target: "/acme".to_owned(),
            headers: http::HeaderMap::new(),
            body: Bytes::new(),
            fields: json!({"host": "a.test"}).as_object().cloned().expect("an object"),
            is_form: false,
            client: None,
        };
        let challenge_response =
            tokio::time::timeout(Duration::from_secs(60), endpoints.respond(request)).await;
        answers.push(challenge_response.expect("an answer in time").into_body());
    }
    let reasons = String::from_utf8_lossy(&answers[0]);
    assert!(
        reasons.starts_with("{\"message\":\"failed to update certificate"),
        "{reasons}"
    );
    for reason in ["no http-01 for you", "no tls-alpn-01 for you"] {
        assert!(reasons.contains(reason), "{reasons}");
    }
    assert_eq!(answers[0], answers[1]);
}

#[tokio::test]
async fn only_an_operator_ends_a_pause_early() {
    let cluster = Cluster::start(1);
    let authority = TestAuthority::start(&cluster.nodes, "none").await;
    let _handlers = cluster.configure(&authority, json!(["*.test"]));
    let node = &cluster.nodes[0];
    assert_eq!(call(node, http::Method::POST, "/acme").await.status(), 500);
    // Pretend that the minimum backoff has passed, while the lock is still held.
    let (storage, key) = (
        storage::Storage(&cluster.records),
        storage::failures_key("a.test", &authority.directory()),
    );
    let mut failures: Value = storage.get(&key).await.expect("a store").expect("a failure");
    failures["retry_from_s"] = 0.into();
    storage.replace(&key, &failures).await.expect("a store");
    for requester in [known::Requester::Client, known::Requester::Schedule] {
        node.known
            .enqueue(known::Command::Get("a.test".to_owned(), requester));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(authority.orders(), 2);
    assert_eq!(call(node, http::Method::POST, "/acme").await.status(), 500);
    assert_eq!(authority.orders(), 4);
}

#[tokio::test]
async fn all_orders_share_one_account_until_the_authority_does_not_know_it() {
    let cluster = Cluster::start(2);
    let authority = TestAuthority::start(&cluster.nodes, "http-01").await;
    let names = ["a.test", "b.test", "c.test", "d.test"];
    let _handlers = cluster.configure(
        &authority,
        json!([names[0], names[1], names[2], names[3], "*.e.test"]),
    );
    for name in names {
        cluster.wait_for(name).await;
    }
    assert_eq!(authority.accounts(), 1);
    authority.forget_accounts();
    cluster.nodes[0].known.enqueue(known::Command::Get(
        "x.e.test".to_owned(),
        known::Requester::Client,
    ));
    cluster.wait_for("x.e.test").await;
    assert_eq!(authority.accounts(), 2);
}

#[tokio::test]
async fn an_authority_that_does_not_respond_delays_no_certificate_that_is_there() {
    let cluster = Cluster::start(1);
    // This listener accepts connections but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let directory = format!("http://{}/directory", silent.local_addr().expect("an address"));
    let names: Vec<String> = (0..20).map(|number| format!("{number}.test")).collect();
    let _handlers = cluster.configure_with(&directory, json!(names));
    let until = Instant::now() + Duration::from_secs(60);
    while cluster.records.count("acme_storage") < 8 {
        assert!(Instant::now() < until, "no orders");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let parameters = CertificateParams::new(["other.test".to_owned()]).expect("parameters");
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let value = json!({"certificate": certificate.pem(), "key": key.serialize_pem()});
    let record = json!({"key": "troop:certificate:other.test", "value": value.to_string()});
    let record = record.as_object().cloned().expect("an object");
    let inserted = cluster.records.insert("acme_storage", record).await;
    inserted.expect("a record");
    let message = json!({"certificate": "other.test"});
    cluster.nodes[0].receive(Some(&message.to_string().into()));
    // The wait is shorter than the 30 seconds after which the stuck orders time out.
    let used = tokio::time::timeout(Duration::from_secs(20), cluster.wait_for("other.test"));
    used.await.expect("a certificate in use");
}

#[tokio::test]
async fn a_name_that_the_list_of_certificates_lacks_is_added_again() {
    let cluster = Cluster::start(1);
    let authority = TestAuthority::start(&cluster.nodes, "http-01").await;
    let _handlers = cluster.configure(&authority, json!(["a.test"]));
    cluster.wait_for_record("troop:names", true).await;
    // The order has ended once its lock is gone.
    cluster.wait_for_record("troop:lock:a.test", false).await;
    let list = cluster.records.get("acme_storage", "key", "troop:names");
    let list = list.expect("a list");
    let id: Uuid = list["id"].as_str().expect("an id").parse().expect("a UUID");
    let deleted = cluster.records.delete("acme_storage", id).await;
    assert!(deleted.expect("a store"));
    cluster.nodes[0].receive(None);
    cluster.wait_for_record("troop:names", true).await;
}

#[tokio::test]
async fn the_reason_of_a_failure_names_a_server_that_is_no_authority() {
    let cluster = Cluster::start(1);
    let server = HttpServer::start(|_| response(503, "<html>go away</html>"));
    let directory = format!("http://{}/directory", server.address());
    let _handlers = cluster.configure_with(&directory, json!(["a.test"]));
    let until = Instant::now() + Duration::from_secs(60);
    let reason = loop {
        if let Some(reason) = cluster.nodes[0].known.failure("a.test") {
            break reason;
        }
        assert!(Instant::now() < until, "no failure");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert!(reason.contains("/directory: status 503"), "{reason}");
}

#[test]
fn only_known_challenges_are_answered() {
    let config = json!({"api_uri": "http://127.0.0.1:9/", "allow_any_domain": false, "tos_accepted": true});
    let instance =
        instance::Instance::configure(config.as_object().expect("an object"), &TestTasks::shared());
    let acme = Acme::default();
    let handler = handler::Challenges {
        known: Arc::clone(&acme.known),
        _instance: Arc::new(instance.expect("an instance")),
    };
    let message = json!({"challenge": {"name": "a.test", "token": "t", "authorization": "t.x"}});
    acme.receive(Some(&message.to_string().into()));
    for (path, challenge_response) in [
        ("/.well-known/acme-challenge/t", Some((200, "t.x".to_owned()))),
        (
            "/.well-known/acme-challenge/x",
            Some((404, "Not found\n".to_owned())),
        ),
        ("/.well-known/acme-challenge/other", None),
        ("/", None),
    ] {
        assert_eq!(handler.challenge_response(path), challenge_response, "{path}");
    }
}

#[test]
fn the_key_of_an_external_account_is_read_in_both_alphabets() {
    for text in ["-_-_-w", "-_-_-w==", "+/+/+w", "+/+/+w==\n"] {
        let key = authority::external_key(text);
        assert_eq!(key.as_deref(), Some(&[0xfb, 0xff, 0xbf, 0xfb][..]), "{text}");
    }
    assert_eq!(authority::external_key("not a key"), None);
}

#[tokio::test]
async fn a_failed_order_is_in_the_verdict_until_its_plugin_is_removed() {
    let cluster = Cluster::start(1);
    let server = HttpServer::start(|_| response(503, "go away"));
    let directory = format!("http://{}/directory", server.address());
    let handlers = cluster.configure_with(&directory, json!(["verdict.test"]));
    let until = Instant::now() + Duration::from_secs(60);
    let wait_until_named = async |expected: bool| {
        let is_it = |line: &String| line.contains("for verdict.test: ") && line.contains("status 503");
        while troop_telemetry::background::current().iter().any(is_it) != expected {
            assert!(Instant::now() < until, "named: expected {expected}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    wait_until_named(true).await;
    drop(handlers);
    wait_until_named(false).await;
}

#[tokio::test]
async fn a_failed_first_order_of_a_configured_name_is_planned_again() {
    let cluster = Cluster::start(1);
    let server = HttpServer::start(|_| response(502, "bad gateway"));
    let directory = format!("http://{}/directory", server.address());
    let _handlers = cluster.configure_with(&directory, json!(["first.test", "*.demand.test"]));
    let worker = worker::Worker::new(&cluster.nodes[0].known, &cluster.records());
    let before_s = troop_stdx::clock::now_s();
    let next_s = worker.get("first.test", known::Requester::Schedule).await;
    let after_the_pause = before_s + 300..troop_stdx::clock::now_s() + 310;
    assert!(
        next_s.is_some_and(|next_s| after_the_pause.contains(&next_s)),
        "{next_s:?}"
    );
    assert_eq!(worker.get("a.demand.test", known::Requester::Client).await, None);
}

async fn call(node: &Acme, method: http::Method, target: &str) -> http::Response<Bytes> {
    let request = AdminRequest {
        method,
        target: target.to_owned(),
        headers: http::HeaderMap::new(),
        body: Bytes::new(),
        fields: json!({"host": "a.test"}).as_object().cloned().expect("an object"),
        is_form: false,
        client: None,
    };
    let endpoints = node.admin_endpoints().expect("endpoints");
    endpoints.respond(request).await
}

#[tokio::test]
async fn a_new_ca_gets_an_order_after_a_failure_and_after_a_certificate() {
    let (cluster, mut kept) = (Cluster::start(1), Vec::new());
    for (challenge, status) in [("none", 500), ("http-01", 201), ("http-01", 201)] {
        let authority = TestAuthority::start(&cluster.nodes, challenge).await;
        let handlers = cluster.configure(&authority, json!(["a.test"]));
        let response = call(&cluster.nodes[0], http::Method::POST, "/acme").await;
        assert_eq!(response.status().as_u16(), status, "{response:?}");
        assert!(authority.orders() > 0);
        kept.push((authority, handlers));
    }
}

//! The span of an attempt follows OpenTelemetry's conventions for HTTP clients, whether the node or the plugin exports
//! it. What a span says is compared with what the service has received.

use opentelemetry_proto::tonic::trace::v1::{Span, span::SpanKind, status::StatusCode};
use serde_json::{Value, json};
use std::net::TcpListener;
use troop_tests::{
    collector::{Collector, attribute},
    deadline::{DEADLINE, eventually},
    http_server::{HttpServer, response},
    node::Node,
    ports,
    wire::Request,
};

pub struct Traced {
    pub node: Node,
    pub collector: Collector,
}

/// Runs a check with the node as the exporter, and then with the plugin.
fn with_each_exporter(check: impl Fn(&Traced)) {
    with_each_exporter_of("balancer", check);
}

pub fn with_each_exporter_of(instrumentations: &str, check: impl Fn(&Traced)) {
    for with_plugin in [false, true] {
        let collector = Collector::start();
        let endpoint = collector.endpoint();
        let settings = [
            ("tracing_instrumentations", instrumentations),
            ("tracing_sampling_rate", "1"),
            ("tracing_endpoint", &endpoint),
        ];
        let node = Node::single(if with_plugin { &[] } else { &settings });
        if with_plugin {
            let plugin =
                json!({"name": "opentelemetry", "config": {"traces_endpoint": endpoint, "sampling_rate": 1}});
            node.admin().post("/plugins", &plugin).expecting(201);
        }
        check(&Traced { node, collector });
    }
}

impl Traced {
    /// Waits for the spans of so many requests.
    pub fn requests(&self, count: usize) -> Vec<Span> {
        eventually(DEADLINE, "the spans arrive", || {
            let mut spans = self.collector.spans();
            spans.retain(|span| span.kind() == SpanKind::Server && !span.name.starts_with("admin"));
            if spans.len() == count {
                Ok(spans)
            } else {
                Err(format!("{spans:?}"))
            }
        })
    }

    fn publish(&self, name: &str, service: &Value, mut route: Value) {
        let admin = self.node.admin();
        admin.put(&format!("/services/{name}"), service).expecting(200);
        route["paths"] = json!([format!("/{name}")]);
        admin
            .post(&format!("/services/{name}/routes"), &route)
            .expecting(201);
    }

    /// The client spans of the request with this number, in their order.
    fn attempts(&self, number: u8, count: usize) -> Vec<Span> {
        eventually(DEADLINE, "the spans arrive", || {
            let mut spans = self.collector.spans();
            spans.retain(|span| span.trace_id == [number; 16] && span.kind() == SpanKind::Client);
            spans.sort_by_key(|span| span.start_time_unix_nano);
            if spans.len() == count {
                Ok(spans)
            } else {
                Err(format!("{spans:?}"))
            }
        })
    }
}

fn request(number: u8, method: &str, target: &str) -> Request {
    let trace = format!("{number:02x}").repeat(16);
    Request::new(method, target).header("traceparent", &format!("00-{trace}-00f067aa0ba902b7-01"))
}

#[track_caller]
fn check_result(span: &Span, status: Option<&str>, error: Option<&str>) {
    assert_eq!(attribute(span, "http.response.status_code").as_deref(), status);
    assert!(attribute(span, "http.status_code").is_none_or(|own| Some(own.as_str()) == status));
    assert_eq!(attribute(span, "error.type").as_deref(), error);
    let has_failed = span
        .status
        .as_ref()
        .is_some_and(|own| own.code() == StatusCode::Error);
    assert_eq!(has_failed, error.is_some(), "{span:?}");
}

#[test]
fn a_span_has_the_request_that_the_service_got_and_the_status_that_it_sent() {
    with_each_exporter(|traced| {
        let server = HttpServer::start(|request| {
            let status = request
                .path()
                .rsplit('/')
                .next()
                .and_then(|last| last.parse().ok());
            response(status.expect("a status"), "")
        });
        let service = json!({"url": format!("http://{}/base", server.address())});
        traced.publish("plain", &service, json!({}));
        traced.publish("host", &service, json!({"preserve_host": true}));
        traced.publish("edited", &service, json!({"name": "edited"}));
        let plugin = json!({"name": "request-transformer", "config": {"http_method": "PUT"}});
        traced
            .node
            .admin()
            .post("/routes/edited/plugins", &plugin)
            .expecting(201);
        let mut cases = Vec::new();
        for route in ["plain", "host", "edited"] {
            for (method, status) in [("GET", 200), ("DELETE", 302), ("PROPFIND", 404), ("GET", 503)] {
                let number = u8::try_from(cases.len() + 1).expect("few cases");
                let target = format!("/{route}/{status}?apikey=hunter2");
                traced
                    .node
                    .proxy(&request(number, method, &target))
                    .expecting(status);
                cases.push((number, status));
            }
        }
        for ((number, status), received) in cases.into_iter().zip(server.requests()) {
            let span = &traced.attempts(number, 1)[0];
            let text = |name| attribute(span, name).unwrap_or_default();
            let host = received.header("host").expect("a host");
            assert_eq!(text("url.full"), format!("http://{host}{}", received.path()));
            let (address, port) = host.split_once(':').unwrap_or((host, "80"));
            assert_eq!([text("server.address"), text("server.port")], [address, port]);
            let peer = format!("{}:{}", text("network.peer.address"), text("network.peer.port"));
            assert_eq!(peer, server.address().to_string());
            let method = received.method.to_string();
            let expected = if method == "PROPFIND" {
                ["_OTHER", &method]
            } else {
                [&method, ""]
            };
            assert_eq!(
                [text("http.request.method"), text("http.request.method_original")],
                expected
            );
            let sent = status.to_string();
            check_result(span, Some(&sent), (status >= 400).then_some(&sent));
            assert!(!format!("{span:?}").contains("hunter2"));
        }
    });
}

#[test]
fn an_attempt_without_a_response_has_no_status_and_names_its_cause() {
    with_each_exporter(|traced| {
        // Clients can connect, and get no response.
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        let silent_url = format!("http://{}", silent.local_addr().expect("an address"));
        traced.publish(
            "closed",
            &json!({"url": format!("https://{}", ports::free()), "retries": 1}),
            json!({}),
        );
        traced.publish(
            "slow",
            &json!({"url": silent_url, "retries": 0, "read_timeout": 50}),
            json!({}),
        );
        traced.publish(
            "late",
            &json!({"url": silent_url}),
            json!({"timeouts": {"request": 200}}),
        );
        for (number, path, status, cause, scheme, count) in [
            (1, "/closed", 502, "connection_refused", "https:", 2),
            (2, "/slow", 504, "response_timeout", "http:", 1),
            (3, "/late", 504, "response_timeout", "http:", 1),
        ] {
            traced.node.proxy(&request(number, "GET", path)).expecting(status);
            for span in traced.attempts(number, count) {
                check_result(&span, None, Some(cause));
                assert!(attribute(&span, "url.full").is_some_and(|url| url.starts_with(scheme)));
            }
        }
    });
}

#[test]
fn an_attempt_whose_client_has_left_is_no_error() {
    with_each_exporter(|traced| {
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        silent.set_nonblocking(true).expect("a socket");
        let url = format!("http://{}", silent.local_addr().expect("an address"));
        traced.publish("left", &json!({ "url": url }), json!({}));
        let mut client = traced.node.connect();
        client
            .send(&request(1, "GET", "/left"))
            .expect("the request is sent");
        let _connection = eventually(DEADLINE, "the attempt has begun", || silent.accept());
        drop(client);
        check_result(&traced.attempts(1, 1)[0], None, None);
    });
}

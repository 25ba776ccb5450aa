//! What plugins see and change in the phases around the response, the TLS handshake, and the start of a worker.

use crate::{
    grpc::field,
    harness::{any_port, options},
    http2::Http2Client,
    origin::Origin,
    phased_plugin::PhasedPlugin,
    raw_client::{RawClient, fetch, get, until},
    stream_proxying::client_hello,
    tls_client::{TlsClientOptions, connect},
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use serde_json::json;
use std::{
    num::NonZeroUsize,
    sync::{Arc, Mutex, atomic::Ordering::SeqCst},
    time::Duration,
};
use troop_gateway::{GatewayOptions, Limits, ListenOptions, Tracing};
use troop_plugin_api::{Action, Exchange, PluginError, Reply, ReplyBody, RequestInfo, Response, Shared};
use troop_telemetry::trace::{Span, Spans};

const EARLY: HeaderName = HeaderName::from_static("x-early");
const SEEN: HeaderName = HeaderName::from_static("x-seen");

fn value(text: &str) -> HeaderValue {
    troop_stdx::header_value(text).expect("a value")
}

fn buffer(exchange: &mut Exchange<'_>) -> Action {
    exchange.request.edits_mut().upstream_mut().buffer_response = true;
    Action::Continue
}

/// Puts the body that the phase sees into a header.
fn show_body(_: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
    let seen = response.body().map(|body| body.len().to_string());
    response.set_header(SEEN, value(seen.as_deref().unwrap_or("none")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn response_headers_that_are_set_early_reach_the_client_with_every_response() {
    let plugin = PhasedPlugin::default().rewrite(|exchange| {
        let early = &mut exchange.response_headers;
        early.add(EARLY, value("1"));
        early.add(http::header::CONTENT_TYPE, value("text/early"));
        match exchange.request.raw_path() {
            "/refused" => Reply::empty(204).into(),
            _ => Action::Continue,
        }
    });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    for (path, status, kind) in [
        ("/x", 200, "text/early"),
        ("/x/plain", 200, "text/plain; charset=UTF-8"),
        ("/none", 404, "application/json; charset=utf-8"),
        ("/refused", 204, "text/early"),
    ] {
        let response = get(harness.address(), path, "").await;
        assert_eq!((response.status, response.header("x-early")), (status, Some("1")));
        assert_eq!(response.header("content-type"), Some(kind), "{path}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_that_responds_before_routing_shares_its_values_with_later_phases() {
    let plugin = PhasedPlugin::default()
        .rewrite(|exchange| {
            exchange.shared.put("note", "from rewrite");
            Reply::empty(418).into()
        })
        .header_filter(|shared, response| {
            let note = shared.get::<&str>("note").copied();
            response.set_header(SEEN, value(note.unwrap_or_default()));
            Ok(())
        });
    let (harness, _) = plugin.serve(options()).await;
    let response = get(harness.address(), "/", "").await;
    assert_eq!(
        (response.status, response.header("x-seen")),
        (418, Some("from rewrite"))
    );
    harness.close().await;
}

fn describe(info: &RequestInfo<'_>) -> String {
    let captures = (info.captures)();
    format!(
        "{} {} {} {:?} {:?} {} {} {} {}",
        info.host,
        info.port,
        info.client.address,
        info.route.map(|route| route.id),
        info.service.map(|service| service.id),
        (info.upstream_target)(),
        info.stripped_prefix,
        captures.last().map_or("", |capture| &capture.value),
        info.request_id,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn header_filters_know_the_request_as_access_does() {
    let plugin = PhasedPlugin::default()
        .access(|exchange| {
            let text = describe(&exchange.info);
            exchange.response_headers.add(EARLY, value(&text));
            Action::Continue
        })
        .header_filter(|_, response| {
            let mut text = String::new();
            response.read_info(&mut |info| text = describe(info));
            response.set_header(SEEN, value(&text));
            Ok(())
        });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    let service = harness.service(&origin, json!({"path": "/base"})).await;
    let route = harness
        .route("~/x/(?<name>[a-z]+)", Some(service), json!({}))
        .await;
    let response = get(harness.address(), "/x/abc/d?e", "").await;
    let seen = response.header("x-seen").expect("a text");
    assert_eq!(response.header("x-early"), Some(seen));
    assert!(
        seen.starts_with("gw.test ") && seen.contains(&route.to_string()),
        "{seen}"
    );
    assert!(seen.contains(" /base/d?e /x/abc abc "), "{seen}");
    let lost = get(harness.address(), "/none", "").await;
    let seen = lost.header("x-seen").expect("a text");
    assert!(
        seen.starts_with("gw.test ") && seen.contains(" 127.0.0.1 None None "),
        "{seen}"
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_buffered_response_is_shown_whole_and_sent_with_its_length() {
    let plugin = PhasedPlugin::default().access(buffer).header_filter(show_body);
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    for path in ["/x/chunks", "/x/until-close", "/x/big", "/x"] {
        let response = get(harness.address(), path, "").await;
        let length = response.body.len().to_string();
        assert!(response.body.len() > 50, "{path}");
        assert_eq!(response.header("x-seen"), Some(&*length), "{path}");
        assert_eq!(response.header("content-length"), Some(&*length), "{path}");
    }
    let trailers = get(harness.address(), "/x/trailers", "TE: trailers\r\n").await;
    assert_eq!(trailers.trailers, ["x-sum: 1", "x-sum: 2"]);
    let short = get(harness.address(), "/x/half", "").await;
    assert_eq!(short.status, 502, "the response ended early");
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"HEAD /x HTTP/1.1\r\nHost: gw.test\r\n\r\n").await;
    let head = client.read_head_response().await;
    assert_eq!(head.header("x-seen"), Some("0"));
    assert_ne!(head.header("content-length"), Some("0"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_is_too_large_for_plugins_passes_them_unread() {
    let plugin = PhasedPlugin::default().access(buffer).header_filter(show_body);
    let options = GatewayOptions {
        limits: Limits {
            plugin_response_max_bytes: 100_000,
            ..Limits::default()
        },
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let large = get(harness.address(), "/x/big", "").await;
    assert_eq!(
        (large.body.len(), large.header("x-seen")),
        (1 << 20, Some("none"))
    );
    let small = get(harness.address(), "/x/some", "").await;
    assert_eq!(
        (small.body.len(), small.header("x-seen")),
        (40 << 10, Some("40960"))
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_is_never_buffered() {
    let plugin = PhasedPlugin::default().access(buffer).header_filter(show_body);
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let upgrade = "GET /x/ws HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let response = fetch(harness.address(), upgrade).await;
    assert_eq!((response.status, response.header("x-seen")), (101, Some("none")));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_response_phase_can_replace_a_response_before_header_filters_see_it() {
    let plugin = PhasedPlugin::default()
        .access(buffer)
        .response(|shared, response| {
            let body = response.body().cloned().unwrap_or_default();
            if body.ends_with(b"\n") && response.status() == 418 {
                return Err(PluginError::new("by intent"));
            }
            shared.put("length", body.len());
            let reply = Reply::json(203, &json!({"length": body.len()}));
            response.respond(
                reply
                    .with_header(EARLY, value("a"))
                    .with_header(EARLY, value("b")),
            );
            Ok(())
        })
        .header_filter(|shared, response| {
            let length = shared.get::<usize>("length").map(usize::to_string);
            let seen = format!("{} {}", response.status(), length.unwrap_or_default());
            response.set_header(SEEN, value(&seen));
            Ok(())
        });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let response = get(harness.address(), "/x/big", "").await;
    assert_eq!(response.text(), r#"{"length":1048576}"#);
    assert_eq!(
        (response.status, response.header("x-seen")),
        (203, Some("203 1048576"))
    );
    let early = response.headers.iter().filter(|(name, _)| name == "x-early");
    assert_eq!(early.map(|(_, value)| &**value).collect::<Vec<_>>(), ["a", "b"]);
    let failed = get(harness.address(), "/x/status/418", "").await;
    assert_eq!(failed.status, 500);
    assert!(!failed.text().contains("intent"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_filter_can_send_another_response() {
    let plugin = PhasedPlugin::default().header_filter(|_, response| {
        response.set_header(SEEN, value("1"));
        match response.status() {
            200 => response.respond(Reply::error(451, "not here")),
            _ => response.respond(Reply::empty(404)),
        }
        Ok(())
    });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let replaced = get(harness.address(), "/x", "Accept: text/plain\r\n").await;
    assert_eq!((replaced.status, replaced.header("x-seen")), (451, Some("1")));
    assert!(
        replaced.text().starts_with("not here\nrequest_id: "),
        "{}",
        replaced.text()
    );
    assert_eq!(replaced.header("content-type"), Some("text/plain; charset=utf-8"));
    let emptied = get(harness.address(), "/x/status/418", "").await;
    assert_eq!((emptied.status, emptied.body.len()), (404, 0));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_to_head_has_the_length_that_the_plugin_states_or_that_of_its_body() {
    let plugin = PhasedPlugin::default().rewrite(|exchange| match exchange.request.raw_path() {
        "/stated" => Reply::empty(200)
            .with_header(http::header::CONTENT_LENGTH, value("7000"))
            .into(),
        _ => Reply::json(200, &json!({})).into(),
    });
    let (harness, _) = plugin.serve(options()).await;
    let mut client = RawClient::connect(harness.address()).await;
    for (path, length) in [("/stated", "7000"), ("/", "2")] {
        let request = format!("HEAD {path} HTTP/1.1\r\nHost: gw.test\r\n\r\n");
        client.send(request.as_bytes()).await;
        let response = client.read_head_response().await;
        assert_eq!(response.header("content-length"), Some(length), "{path}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_to_a_grpc_client_is_a_status_without_a_body() {
    let plugin = PhasedPlugin::default().rewrite(|_| {
        let reply = Reply {
            status: 403,
            headers: Vec::new(),
            body: ReplyBody::Exact {
                content_type: Some(value("application/grpc")),
                bytes: Bytes::new(),
            },
        };
        let reply = reply.with_header(HeaderName::from_static("grpc-status"), value("7"));
        reply
            .with_header(HeaderName::from_static("grpc-message"), value("no"))
            .into()
    });
    let options = GatewayOptions {
        listeners: vec![ListenOptions {
            http2: true,
            ..ListenOptions::plain(any_port())
        }],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    let client = Http2Client::connect(harness.address()).await;
    let response = client.fetch(crate::grpc::request("/a.A/Do"), "").await;
    let response = response.expect("a response");
    for (name, expected) in [
        ("grpc-status", "7"),
        ("grpc-message", "no"),
        ("content-type", "application/grpc"),
    ] {
        assert_eq!(field(&response.headers, name), Some(expected));
    }
    assert!(response.body.is_empty() && response.trailers.is_none());
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plugins_know_the_tls_connection_and_can_end_its_handshake() {
    static NAMES: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let plugin = PhasedPlugin::default()
        .certificate(|handshake| {
            let name = handshake.sni.unwrap_or_default().to_owned();
            NAMES.lock().expect("names").push(name.clone());
            match &*name {
                "refused.test" => Err(PluginError::new("by intent")),
                _ => Ok(()),
            }
        })
        .header_filter(|_, response| {
            let mut seen = String::new();
            response.read_info(&mut |info| {
                let tls = info.tls.expect("a TLS connection");
                seen = format!("{} {} {:?}", tls.protocol, tls.cipher, tls.sni);
            });
            response.set_header(SEEN, value(&seen));
            Ok(())
        });
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    let served = connect(harness.address(), "a.test", TlsClientOptions::default()).await;
    let mut client = RawClient {
        stream: served.stream,
        buffer: Vec::new(),
    };
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let response = client.read_response().await;
    let seen = response.header("x-seen").expect("a text");
    assert!(
        seen.starts_with("TLSv1.3 TLS_") && seen.ends_with(r#" Some("a.test")"#),
        "{seen}"
    );
    let client = TlsClientOptions::default();
    let refused = client.try_connect(harness.address(), "refused.test").await;
    assert!(refused.is_err());
    assert_eq!(*NAMES.lock().expect("names"), ["a.test", "refused.test"]);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_starts_before_the_first_request_and_ends_after_the_last_on_each_worker() {
    let plugin = PhasedPlugin::default();
    let options = GatewayOptions {
        workers: NonZeroUsize::new(3).expect("a number"),
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    assert_eq!(plugin.started.load(SeqCst), 3);
    assert_eq!(plugin.stopped.load(SeqCst), 0);
    harness.drain_and_close().await;
    assert_eq!(plugin.stopped.load(SeqCst), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_instance_is_released_without_another_request() {
    let plugin = PhasedPlugin::default().rewrite(|_| Reply::empty(204).into());
    let (harness, id) = plugin.serve(options()).await;
    assert_eq!(get(harness.address(), "/", "").await.status, 204);
    assert_eq!(plugin.dropped.load(SeqCst), 0);
    harness.delete("plugins", id).await;
    until("the instance gone", async || plugin.dropped.load(SeqCst) == 1).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_records_do_not_show_arguments_that_a_plugin_hides() {
    let targets = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&targets);
    let plugin = PhasedPlugin::default()
        .access(|exchange| {
            exchange.request.set_path("/a".to_owned());
            exchange.request.set_query("b=1&key=secret".to_owned());
            exchange.shared.hide("key");
            Action::Continue
        })
        .log(move |record| {
            let target = record.upstream_target.map(str::to_owned);
            seen.lock().expect("targets").push(target);
        });
    let (harness, _) = plugin.serve(options()).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let echo = get(harness.address(), "/x", "").await.text();
    assert!(echo.contains("target /a?b=1&key=secret\n"), "{echo}");
    until("a record", async || !targets.lock().expect("targets").is_empty()).await;
    let logged = Some("/a?b=1&key=***".to_owned());
    assert_eq!(*targets.lock().expect("targets"), [logged]);
    harness.close().await;
}

/// The trace ids of finished spans.
#[derive(Default)]
struct TraceIds(Mutex<Vec<u128>>);

impl Spans for TraceIds {
    fn take(&self, span: Span) {
        self.0.lock().expect("ids").push(span.trace_id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_moves_the_spans_of_the_node_to_another_trace() {
    let plugin = PhasedPlugin::default().access(|exchange| {
        exchange.trace.as_mut().expect("a trace").trace_id = 0xabc;
        Action::Continue
    });
    let ids = Arc::new(TraceIds::default());
    let options = GatewayOptions {
        tracing: Some(Tracing {
            request: true,
            balancer: false,
            sampling_rate: 1.0,
            spans: Some(Arc::clone(&ids) as Arc<dyn Spans>),
        }),
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    let origin = Origin::start("a");
    harness.route_to("/x", &origin, json!({})).await;
    let echo = get(harness.address(), "/x", "").await.text();
    assert!(echo.contains(&format!("00-{:032x}-", 0xabc)), "{echo}");
    until("a span", async || *ids.0.lock().expect("ids") == [0xabc]).await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_plugin_sees_a_server_name_that_arrives_in_pieces() {
    let names = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&names);
    let plugin = PhasedPlugin::default().certificate(move |handshake| {
        seen.lock().expect("names").push(handshake.sni.map(str::to_owned));
        Ok(())
    });
    let options = GatewayOptions {
        listeners: vec![ListenOptions::tls(any_port())],
        ..options()
    };
    let (harness, _) = plugin.serve(options).await;
    let hello = client_hello("a.test");
    let (front, rest) = hello.split_at(hello.len() - 1);
    let mut client = RawClient::connect(harness.address()).await;
    client.send(front).await;
    tokio::time::sleep(Duration::from_millis(30)).await;
    client.send(rest).await;
    until("the phase", async || !names.lock().expect("names").is_empty()).await;
    assert_eq!(*names.lock().expect("names"), [Some("a.test".to_owned())]);
    drop(client);
    harness.close().await;
}

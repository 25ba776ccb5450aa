//! Failures that no status shows, as an operator finds them with the commands and the console.

use crate::{
    blocks::{BEHIND_A_PROXY, from},
    verdict::wait_named,
};
use serde_json::{Value, json};
use std::{
    io::{self, Read as _, Write as _},
    net::TcpStream,
    thread,
};
use troop_tests::{
    background::while_repeating,
    deadline::{DEADLINE, eventually},
    listener::Listener,
    node::Node,
    origin::Origin,
    ports,
    received::Requests,
    wire::{self, Request},
};

/// Calls `send` until `troop tail` has printed a request with this status, and returns that line.
fn tailed(node: &Node, status: &str, send: impl Fn()) -> Value {
    thread::scope(|scope| {
        let command =
            scope.spawn(|| node.run_command(&["tail", "--status", status, "--count=1", "--output=json"]));
        eventually(DEADLINE, "a line of troop tail", || {
            send();
            command.is_finished().then_some(()).ok_or("none")
        });
        command.join().expect("the command").expecting(0).json()
    })
}

#[track_caller]
fn wait_top(node: &Node, by: &str, wanted: &str) -> String {
    eventually(DEADLINE, &format!("troop top shows {wanted}"), || {
        let text = node
            .run_command(&["top", "--by", by, "--once"])
            .expecting(0)
            .stdout;
        if text.contains(wanted) {
            Ok(text)
        } else {
            Err(text)
        }
    })
}

#[test]
fn a_server_that_dies_within_its_responses_shows_in_every_view() {
    let console = ports::free();
    let node = Node::single(&[("admin_gui_listen", &console.to_string())]);
    let server = Listener::start(|mut stream, _| {
        Requests::new(stream).read()?;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf")
    });
    node.admin().publish("files", server.address(), "/files");
    let send = || assert!(wire::send(node.addresses().proxy, &Request::get("/files")).is_err());
    let cause = "breaks off its responses";
    while_repeating([send], || {
        let verdict = wait_named(&node, "service_failing", None).to_string();
        assert!(
            verdict.contains("service files fails") && verdict.contains(cause),
            "{verdict}"
        );
        wait_top(&node, "service", cause);
        let page = wire::send(console, &Request::get("/traffic"))
            .expect("a page")
            .text();
        assert!(page.contains(cause), "{page}");
    });
    let line = tailed(&node, "5xx", send);
    assert_eq!(
        json!([line["status"], line["cause"], line["is_late"]]),
        json!([200, "response_broken", true])
    );
    assert!(node.log().contains("upstream response broke off"));
}

#[test]
fn the_console_has_one_banner_for_one_dead_target_and_shows_it_at_its_upstream() {
    let (console, dead) = (ports::free(), ports::free().to_string());
    let node = Node::single(&[("admin_gui_listen", &console.to_string())]);
    let (admin, checks) = (
        node.admin(),
        json!({"passive": {"unhealthy": {"tcp_failures": 1}}}),
    );
    admin.create("/upstreams", &json!({"name": "pool", "healthchecks": checks}));
    admin.create("/upstreams/pool/targets", &json!({"target": dead}));
    admin.create("/services", &json!({"name": "shop", "host": "pool"}));
    admin.create("/services/shop/routes", &json!({"paths": ["/"]}));
    let page = |path: &str| wire::send(console, &Request::get(path)).expect("a page").text();
    while_repeating([|| _ = node.fetch("/")], || {
        wait_named(&node, "service_failing", None);
        wait_named(&node, "target_down", None);
        let overview = page("/");
        let attention = overview
            .split("id=\"attention\"")
            .nth(1)
            .and_then(|rest| rest.split("</section>").next());
        let banners = attention.expect("a section").split("class=\"notice");
        let banners = Vec::from_iter(banners.filter(|text| text.contains(&dead) || text.contains("shop")));
        assert!(
            matches!(banners[..], [only] if only.contains(&dead) && only.contains("shop")),
            "{banners:#?}"
        );
    });
    let upstream = page("/entities/upstreams/pool").to_lowercase();
    let health = upstream.split("id=\"targets\"").nth(1).unwrap_or_default();
    assert!(
        health.contains(&dead) && health.contains("unhealthy"),
        "{upstream}"
    );
}

#[test]
fn a_roll_out_of_a_timeout_that_cuts_websockets_is_aborted() {
    let node = Node::single(&[]);
    let server = Listener::start(|mut stream, _| {
        Requests::new(stream).read()?;
        stream.write_all(b"HTTP/1.1 101 Any\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")?;
        io::copy(&mut stream, &mut io::sink()).map(drop)
    });
    node.admin().publish("chat", server.address(), "/chat");
    // A client is silent for a second, and then sends a close frame.
    let chat = || {
        let mut socket = TcpStream::connect(node.addresses().proxy).expect("a connection");
        let head = b"GET /chat HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        socket.write_all(head).expect("a request");
        socket
            .set_read_timeout(Some(std::time::Duration::from_secs(1)))
            .expect("a timeout");
        _ = socket.read_to_end(&mut Vec::new());
        _ = socket.write_all(b"\x88\x80\0\0\0\0");
    };
    let ended = while_repeating([chat; 30], || {
        wait_top(&node, "service", "chat");
        node.run_command(&["service", "set", "chat", "read_timeout=500", "--rollout", "5s"])
    });
    let ended = ended.expecting(10).stderr;
    assert!(
        ended.contains("that read_timeout cut") && ended.contains("services/chat (read_timeout)"),
        "{ended}"
    );
}

#[test]
fn an_expired_key_is_refused_with_its_consumer_also_after_a_restart() {
    let (mut node, origin) = (Node::single(&[]), Origin::start("origin"));
    let admin = node.admin();
    admin.publish("shop", origin.address(), "/shop");
    admin.create("/services/shop/plugins", &json!({"name": "key-auth"}));
    admin.create("/consumers", &json!({"username": "ada"}));
    admin.create(
        "/consumers/ada/key-auth",
        &json!({"key": "deleted", "ttl": 1_000}),
    );
    admin.delete("/consumers/ada/key-auth/deleted").expecting(204);
    admin.create("/consumers/ada/key-auth", &json!({"key": "old", "ttl": 1}));
    let revision = |node: &Node| node.admin().digest().expect("a digest")["revision"].clone();
    let created = revision(&node);
    eventually(DEADLINE, "the key is deleted", || {
        (revision(&node) != created).then_some(()).ok_or("it is stored")
    });
    let refusal = |node: &Node, key: &str| {
        let line = tailed(node, "401", || {
            _ = node.proxy(&Request::get("/shop").header("apikey", key))
        });
        json!([line["reason"], line["consumer"]["name"]])
    };
    assert_eq!(refusal(&node, "old"), json!(["expired", "ada"]));
    assert_eq!(refusal(&node, "deleted"), json!(["invalid_credential", null]));
    node.stop();
    node.start();
    node.wait_healthy();
    assert_eq!(refusal(&node, "old"), json!(["expired", "ada"]));
}

#[test]
fn an_ipv6_network_is_one_client_in_reports_and_for_limits() {
    let (node, origin) = (Node::single(&BEHIND_A_PROXY), Origin::start("origin"));
    troop_tests::deadline::wait_for_time_left(std::time::Duration::from_secs(3_600));
    for (name, plugin, config, served) in [
        (
            "each",
            "rate-limiting",
            json!({"hour": 3, "ipv6_prefix": 128}),
            20,
        ),
        ("basic", "rate-limiting", json!({"hour": 3}), 3),
        (
            "advanced",
            "rate-limiting-advanced",
            json!({"limit": [3], "window_size": [3_600]}),
            3,
        ),
    ] {
        node.admin().publish(name, origin.address(), &format!("/{name}"));
        node.admin().create(
            &format!("/services/{name}/plugins"),
            &json!({"name": plugin, "config": config}),
        );
        let is_served = |client: &str| node.proxy(&from(client, &format!("/{name}"))).status == 200;
        assert_eq!(
            (1..=20)
                .filter(|host| is_served(&format!("2001:db8:0:1::{host}")))
                .count(),
            served,
            "{name}"
        );
        assert!(
            (0..3).all(|_| is_served("2001:db8:0:2::1"))
                && (1..9).all(|host| is_served(&format!("192.0.2.{host}")))
        );
    }
    let text = wait_top(&node, "client", "192.0.2.8");
    let mut rows = text.lines().skip_while(|line| !line.starts_with("CLIENT"));
    assert!(
        rows.nth(1)
            .is_some_and(|row| row.starts_with("2001:db8:0:1::/64")),
        "{text}"
    );
}

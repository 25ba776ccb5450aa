//! `troop usage`, the last use of keys, and the long view of traffic.

use super::*;
use crate::ended_streams::{echoes, websocket};
use crate::models::{
    chat,
    provider::{Behaviour, CALL_TOKENS, Provider},
    route, served,
};
use std::io::{Read as _, Write as _};
use troop_tests::{
    cluster::{with_cluster, with_cluster_and},
    deadline::lines,
    listener::Listener,
    origin::Origin,
    received::Requests,
};

#[test]
fn usage_is_exact_after_graceful_stops_and_a_report_names_a_killed_node() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        shop(cluster.node(1), origin.address(), 1_000);
        let (edge, mut sent) = (cluster.join("edge"), 0);
        cluster.node_mut(edge).wait_healthy();
        wait_for(cluster.node(edge), "/troop/usage", "/missing", json!([]));
        for n in [edge, 1, 2, 3] {
            for status in [200, 200, 302, 404, 503] {
                let request = Request::new("POST", "/shop")
                    .header("apikey", "anna")
                    .body("12345");
                sent += cluster
                    .node(n)
                    .proxy(&request.header("X-Response-Status", &status.to_string()))
                    .expecting(status)
                    .body
                    .len();
            }
            cluster.node(n).proxy(&by("stranger")).expecting(401);
            cluster.node_mut(n).stop();
        }
        cluster.exclude(edge);
        cluster.start_stopped();
        for n in 1..=3 {
            let report = wait_for(cluster.node(n), "/troop/usage", "/missing", json!([]));
            let figures = |row: usize| {
                [
                    "requests",
                    "succeeded",
                    "refused",
                    "client_errors",
                    "failed",
                    "bytes_received",
                ]
                .map(|name| report["data"][row][name].clone())
            };
            assert_eq!(
                [figures(0), figures(1)],
                [[4, 0, 4, 0, 0, 0], [20, 12, 0, 4, 4, 100]],
                "{report}"
            );
            assert_eq!(report["data"][1]["bytes_sent"], sent);
        }
        let month = wait_for(
            cluster.node(1),
            "/troop/traffic/services?window=2592000",
            "/total/requests",
            24,
        );
        assert_eq!(month["rows"][0]["status_5xx"], 4);
        cluster.wait_writable(1, "again");
        let top = cluster
            .node(1)
            .run_command(&["top", "--window", "7d", "--interval", "100ms"])
            .expecting(0);
        for part in ["services in the last 7 days", "█", "| 24", "^", "shop"] {
            assert!(top.stdout.contains(part), "{top:?}");
        }

        cluster.node(2).proxy(&by("anna")).expecting(200);
        wait_for_usage(cluster.node(1), "anna", 13);
        cluster.node_mut(2).kill();
        wait_for(
            cluster.node(1),
            "/troop/usage",
            "/missing/0/reason",
            "does not respond",
        );
        cluster.start_stopped();
        let warning = format!(
            "may lack requests of {}, which had a process",
            cluster.node(2).name()
        );
        eventually(DEADLINE, "the report names the kill", || {
            let errors = cluster.node(1).run_command(&["usage"]).expecting(0).stderr;
            (errors.contains(&warning) && errors.matches("warning").count() == 1)
                .then_some(())
                .ok_or(errors)
        });
        wait_for(cluster.node(1), "/troop/usage?to=2020-01", "/missing", json!([]));
    });
}

#[test]
fn a_removed_node_hands_over_what_it_serves_while_it_drains() {
    let origin = Origin::start("origin");
    with_cluster_and(3, &[("drain_timeout", "5m")], |cluster| {
        shop(cluster.node(1), origin.address(), 1_000);
        let edge = cluster.join("edge");
        cluster.node_mut(edge).wait_healthy();
        let (mut requests, mut bytes) = (0, 0);
        for (leaving, asked) in [(edge, 1), (3, 3)] {
            let id = cluster.node(leaving).id().to_string();
            // The socket keeps the node from ending its drain.
            let mut socket = websocket(cluster.node(leaving), "/shop", "anna");
            requests += 1 + served(cluster.node(leaving), &by("anna"), 5);
            cluster
                .node(asked)
                .run_when_members_respond(&["node", "remove", &id])
                .expecting(0);
            for n in [1, 2] {
                cluster.wait_removed(n, id.parse().unwrap());
            }
            assert!((0..100).all(|_| echoes(&mut socket)));
            bytes += 700;
            drop(socket);
            cluster.wait_left(leaving);
            for n in [1, 2] {
                let report = wait_for(cluster.node(n), "/troop/usage", "/data/0/bytes_received", bytes);
                assert_eq!(report["data"][0]["requests"], requests);
                let report = wait_for(cluster.node(n), "/troop/usage", "/missing", json!([]));
                assert_eq!(report["stopped_edges"], Value::Null);
            }
        }
    });
}

#[test]
fn what_an_open_websocket_has_carried_outlives_a_kill_and_a_graceful_stop_is_no_failure() {
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[("drain_timeout", "1s")]));
    shop(&node, origin.address(), 100);
    for (round, is_killed) in [(1, true), (2, false)] {
        let mut socket = websocket(&node, "/shop", "anna");
        assert!((0..100).all(|_| echoes(&mut socket)));
        wait_for(&node, "/troop/usage", "/data/0/bytes_sent", round * 300);
        match is_killed {
            true => node.kill(),
            false => _ = node.stop(),
        }
        node.start();
        node.wait_healthy();
        let row = node.admin().get("/troop/usage").json()["data"][0].take();
        assert_eq!(
            [&row["succeeded"], &row["bytes_received"]],
            [round, round * 700],
            "{row}"
        );
    }
}

#[test]
fn an_upload_that_outlasts_the_response_head_is_counted_and_logged_whole() {
    const PART: usize = 100_000;
    let node = Node::single(&[]);
    let server = Listener::start(|mut stream, _| {
        let mut requests = Requests::new(stream);
        requests.read_head()?;
        requests.read_bytes(PART)?;
        stream.write_all(
            b"HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n",
        )?;
        requests.read_bytes(9 * PART)?;
        stream.write_all(b"0\r\n\r\n")
    });
    let admin = node.admin();
    let file = node.data_dir().join("records.log");
    admin.publish("upload", server.address(), "/upload");
    admin
        .patch("/routes/upload", &json!({"request_buffering": false}))
        .expecting(200);
    admin.create("/plugins", &json!({"name": "file-log", "config": {"path": file}}));

    let mut client = node.connect();
    let head = format!(
        "POST /upload HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n",
        10 * PART
    );
    client.write(head.as_bytes()).unwrap();
    client.write(&vec![b'x'; PART]).unwrap();
    client.receive_head().unwrap().expecting(200);
    client.write(&vec![b'x'; 9 * PART]).unwrap();
    while client.next_chunk().unwrap().is_some() {}

    wait_for(&node, "/troop/usage", "/data/0/bytes_received", 10 * PART);
    let record: Value = serde_json::from_str(&lines(&file, 1)[0]).unwrap();
    let logged = record["request"]["size"].as_u64().unwrap() as usize;
    assert!((10 * PART..10 * PART + 100).contains(&logged), "{record}");
}

#[test]
fn an_event_stream_that_troop_ends_has_succeeded() {
    let mut node = Node::single(&[("drain_timeout", "1s")]);
    let server = Listener::start(|mut stream, _| {
        Requests::new(stream).read()?;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")?;
        stream.read(&mut [0]).map(drop)
    });
    node.admin().publish("events", server.address(), "/events");
    let mut client = node.connect();
    client.send(&Request::get("/events")).unwrap();
    client.receive_head().unwrap().expecting(200);
    restart(&mut node);
    let row = node.admin().get("/troop/usage").json()["data"][0].take();
    assert_eq!([&row["succeeded"], &row["failed"]], [1, 0], "{row}");
}

#[test]
fn renamed_and_deleted_entities_keep_their_usage_and_names_stay_text() {
    let (origin, provider, node) = (
        Origin::start("origin"),
        Provider::start(Behaviour::Answers),
        Node::single(&[]),
    );
    shop(&node, origin.address(), 2);
    let (plugin, mut proxy) = provider.proxy();
    proxy["model"]["options"]["input_cost"] = json!(0.5);
    proxy["model"]["options"]["output_cost"] = json!(0.5);
    route(&node, "chat", &[(plugin, proxy)]);
    assert_eq!(served(&node, &by("anna"), 3), 2);
    for changes in [json!({}), json!({"stream": true})] {
        node.proxy(&chat("chat", changes).header("apikey", "ben"))
            .expecting(200);
    }
    let ben = wait_for(
        &node,
        "/troop/usage?consumer=ben",
        "/data/0/cost",
        CALL_TOKENS as f64 / 1e6,
    )["data"][0]
        .take();
    assert_eq!(
        ben["prompt_tokens"].as_u64().unwrap() + ben["completion_tokens"].as_u64().unwrap(),
        2 * CALL_TOKENS
    );
    wait_for(&node, "/troop/usage?consumer=anna", "/data/0/requests", 3);
    let admin = node.admin();
    admin
        .patch("/consumers/anna", &json!({"username": "=1+1"}))
        .expecting(200);
    ["/consumers/ben", "/routes/chat", "/services/chat"]
        .into_iter()
        .for_each(|path| _ = admin.delete(path).expecting(204));

    let csv = node
        .run_command(&["usage", "--by", "both", "--period", "day", "--output", "csv"])
        .expecting(0)
        .stdout;
    let mut rows = Vec::from_iter(csv.lines().map(|line| {
        [2, 4, 5, 7, 14]
            .map(|at| line.split(',').nth(at).unwrap())
            .join(" ")
    }));
    rows[1..].sort();
    assert_eq!(
        rows,
        [
            "consumer service requests refused cost",
            "'=1+1 shop 3 1 0",
            "ben chat 2 0 0.00003"
        ]
    );
    let deleted = [
        "usage",
        "--consumer",
        ben["consumer"]["id"].as_str().unwrap(),
        "--output",
        "json",
    ];
    assert_eq!(
        node.run_command(&deleted).expecting(0).json()["data"],
        json!([ben])
    );

    let first = admin.get("/troop/usage?by=service&size=1").expecting(200).json();
    let second = admin.get(first["next"].as_str().unwrap()).expecting(200).json();
    assert_eq!(
        [&first, &second]
            .map(|page| page["data"][0]["requests"].as_u64().unwrap())
            .iter()
            .sum::<u64>(),
        5
    );
    assert!(second["next"].is_null());
    for wrong in [
        "from=2027-02-30",
        "from=2027-02&to=2027-01",
        "by=target",
        "period=week",
        "offset=1",
        "size=0",
    ] {
        admin.get(&format!("/troop/usage?{wrong}")).expecting(400);
    }
}

#[test]
fn a_role_sees_only_the_usage_quotas_and_keys_of_its_own_entities() {
    let (origin, node) = (Origin::start("origin"), Node::single(&[]));
    let admin = node.admin();
    shop(&node, origin.address(), 10);
    admin.publish("ours", origin.address(), "/ours");
    ["/services/ours", "/consumers/anna"]
        .into_iter()
        .for_each(|path| _ = admin.patch(path, &json!({"tags": ["team"]})).expecting(200));
    node.run_command(&["key", "create", "anna"]).expecting(0);
    for (path, key) in [("/shop", "anna"), ("/ours", "anna"), ("/ours", "ben")] {
        node.proxy(&Request::get(path).header("apikey", key))
            .expecting(200);
    }
    wait_for_usage(&node, "anna", 2);
    wait_for(
        &node,
        "/troop/traffic/services?window=86400",
        "/total/requests",
        3,
    );
    let keys = node.run_command(&["key", "list", "anna"]).expecting(0).stdout;
    assert_eq!(
        (keys.matches("not since").count(), keys.matches(':').count()),
        (1, 1),
        "{keys}"
    );
    let id = |path: &str| admin.get(path).json()["id"].as_str().unwrap().to_owned();
    let (shop, anna_key, ben_key) = (id("/services/shop"), id("/key-auths/anna"), id("/key-auths/ben"));

    node.run_command(&["admin-role", "set", "team", "--tag", "team"])
        .expecting(0);
    let token = node
        .run_command(&["admin-token", "create", "team", "--role", "team"])
        .expecting(0)
        .stdout;
    let ask = |method: &str, path: &str| {
        admin.send(&Request::new(method, path).header("Kong-Admin-Token", token.trim()))
    };
    for path in [
        "/troop/usage?by=both",
        "/troop/usage?by=service",
        "/troop/traffic/services?window=86400",
    ] {
        let text = ask("GET", path).expecting(200).text();
        assert!(
            text.contains("ours") && !text.contains(&shop) && !text.contains("ben"),
            "{text}"
        );
    }
    assert_eq!(
        ask("GET", "/troop/usage?consumer=anna").json()["data"][0]["requests"],
        1
    );
    ask("GET", &format!("/troop/usage?service={shop}")).expecting(404);
    let uses = ask(
        "GET",
        &format!("/troop/usage/credentials?ids={anna_key},{ben_key}"),
    )
    .text();
    assert!(uses.contains(&anna_key) && !uses.contains(&ben_key), "{uses}");
    assert_eq!(
        ask("GET", "/troop/quotas?consumer=anna").json()["data"],
        json!([])
    );
    ask("DELETE", "/troop/quotas?consumer=anna").expecting(403);
}

#[test]
fn usage_can_be_turned_off_and_quotas_last_all_the_same() {
    let (origin, mut node) = (Origin::start("origin"), Node::single(&[("usage_retention", "0")]));
    shop(&node, origin.address(), 3);
    assert_eq!(served(&node, &by("anna"), 2), 2);
    let refused = node.run_command(&["usage"]).expecting(1);
    assert!(refused.stderr.contains("usage_retention is 0"), "{refused:?}");
    node.unset("usage_retention");
    restart(&mut node);
    let report = node.admin().get("/troop/usage").json();
    assert_eq!(report["data"], json!([]));
    assert_eq!(report["missing"][0]["reason"], "had usage_retention set to 0");
    assert_eq!(served(&node, &by("anna"), 2), 1);
}

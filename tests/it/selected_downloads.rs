//! A command with select tags prints the same whether the node selects the entities or sends all of them.

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    thread,
};
use troop_tests::{node::Node, program, seeds::seeds};

/// Starts a relay that turns the query for a selection into a request for all entities.
fn without_selection(admin: SocketAddr) -> SocketAddr {
    relay(admin, |line| {
        line.replace("POST /troop/records", "GET /troop/records")
    })
}

/// Starts a relay to an Admin API, which passes the first line of each connection through `edit`.
pub fn relay(admin: SocketAddr, edit: impl Fn(&str) -> String + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (node, mut request, mut line) = (
                TcpStream::connect(admin).expect("a connection"),
                BufReader::new(&client),
                String::new(),
            );
            request.read_line(&mut line).expect("a request");
            (&node).write_all(edit(&line).as_bytes()).expect("the node reads");
            thread::scope(|scope| {
                scope.spawn(|| io::copy(&mut request, &mut &node));
                drop((
                    io::copy(&mut &node, &mut &client),
                    client.shutdown(Shutdown::Both),
                ));
            });
        }
    });
    address
}

fn pick(random: &mut StdRng, choices: Value) -> Value {
    choices
        .as_array()
        .expect("a list")
        .choose(random)
        .expect("a choice")
        .clone()
}

/// Returns an entity with its type. Names are few, so that files and the cluster collide.
fn entity(random: &mut StdRng, kind: usize) -> (&'static str, Value) {
    let [n, m] = [0; 2].map(|_| random.random_range(0..4));
    let (service, consumer) = (
        json!({"name": format!("s{m}")}),
        json!({"username": format!("c{m}")}),
    );
    let paths = pick(random, json!([["/a"], ["/a/b"], ["/c"]]));
    match kind {
        0 => ("services", json!({"name": format!("s{n}"), "host": "a.test"})),
        1 => ("consumers", json!({"username": format!("c{n}")})),
        2 => (
            "routes",
            json!({"name": format!("r{}", random.random_range(0..12)), "paths": paths, "service": service}),
        ),
        3 => (
            "routes",
            json!({"name": format!("split{n}"), "paths": paths, "backends": [{"service": service["name"]}]}),
        ),
        4 => ("acls", json!({"group": "g", "consumer": consumer})),
        _ => {
            let anonymous = json!({"name": "key-auth", "config": {"anonymous": format!("c{n}")}});
            let mut plugin = pick(
                random,
                json!([anonymous, {"name": "acl", "config": {"allow": ["g"]}}, {"name": "correlation-id"}]),
            );
            let scope = pick(
                random,
                json!([["service", service], ["service", service], ["route", {"name": format!("r{n}")}], ["consumer", consumer], ["route", null]]),
            );
            plugin[scope[0].as_str().expect("a field")] = scope[1].clone();
            ("plugins", plugin)
        }
    }
}

/// Removes the ids and times that each run generates anew, and the address of the node.
fn comparable(text: &str, address: &str) -> String {
    let text = text.replace(address, "");
    Vec::from_iter(text.lines().filter(|line| !line.contains("_at"))).join("\n")
}

#[test]
fn a_selection_gives_the_same_result_as_all_entities() {
    let node = Node::single(&[]);
    let (admin, folder) = (node.admin(), tempfile::tempdir().unwrap());
    let addresses = [admin.address(), without_selection(admin.address())].map(|address| address.to_string());
    let (path, mut codes, mut warned) = (folder.path().join("file.json"), [0; 3], 0);
    let mut compare = |line: &str, seed: u64| {
        let [selected, all] = addresses.each_ref().map(|address| {
            let done = program::run(&Vec::from_iter(line.split(' ').chain([
                "--select-tag",
                "a",
                "--admin",
                address,
            ])));
            (done.code, comparable(&(done.stdout + &done.stderr), address))
        });
        assert_eq!(selected, all, "seed {seed}: {line}");
        codes[all.0.unwrap() as usize] += 1;
        warned += usize::from(all.1.contains("warning"));
    };
    for seed in seeds(6) {
        let random = &mut StdRng::seed_from_u64(seed);
        admin
            .post("/config", &json!({"_format_version": "3.0"}))
            .expecting(201);
        for kind in [0, 0, 0, 0, 0, 1, 1, 1, 1, 2, 2, 2, 3, 4, 4, 5, 5, 5, 5] {
            let (collection, mut body) = entity(random, kind);
            body["tags"] = if kind < 2 {
                pick(random, json!([["a"], ["b"], ["b"]]))
            } else {
                pick(random, json!([null, ["a"], ["a"], ["b"]]))
            };
            // Duplicates and entities without their parents are refused, which only makes the cluster smaller.
            assert!(admin.post(&format!("/{collection}"), &body).status < 500);
        }
        compare("config export", seed);
        compare("config export --minimal", seed);
        for flags in [
            "diff",
            "diff",
            "diff --skip-consumers",
            "apply --keep-others --dry-run",
            "apply --keep-others --dry-run",
        ] {
            let mut file = node
                .run_command(&["config", "export", "--select-tag", "a", "--format", "json"])
                .json();
            let kind = random.random_range(0..7);
            let (collection, mut body) = entity(random, kind);
            body["id"] = json!("00000000-0000-4000-8000-000000000001");
            file[collection] = json!([body]);
            fs::write(&path, file.to_string()).unwrap();
            compare(&format!("config {flags} {}", path.display()), seed);
        }
    }
    assert!(
        codes.iter().all(|count| *count >= 3) && warned >= 3,
        "{codes:?}, {warned}"
    );
}

#[test]
fn an_excerpt_from_a_selection_is_that_from_all_entities() {
    let node = Node::single(&[]);
    let admin = node.admin();
    let run = |line: &str| node.run_command(&Vec::from_iter(line.split(' '))).expecting(0);
    for line in [
        "route add shop --host shop.test --url http://127.0.0.1:1 --url http://127.0.0.1:2",
        "route add copy --host copy.test --url http://127.0.0.1:3 --url http://127.0.0.1:4",
        "route add apart --host apart.test --url http://127.0.0.1:5",
        "upstream add next.pool",
        "target add next.pool 127.0.0.1:6",
        "consumer add guest",
        "consumer add ann",
        "plugin enable key-auth --service shop anonymous=guest",
        "plugin enable rate-limiting --route shop --consumer ann minute=5",
        "plugin enable canary --service copy upstream_host=next.pool percentage=5",
        "plugin enable bot-detection --global",
    ] {
        run(line);
    }
    let split = json!({"name": "split", "hosts": ["split.test"], "backends": [{"service": "shop"}], "filters": {"mirrors": [{"service": "copy"}]}});
    admin.post("/routes", &split).expecting(201);
    let relay = without_selection(admin.address()).to_string();
    for (part, reached) in [
        ("--service shop", "127.0.0.1:6"),
        ("--route split", "127.0.0.1:6"),
        ("--route shop", "username: guest"),
        ("--service apart --url http://next.pool", "127.0.0.1:6"),
    ] {
        let selected = run(&format!("config export {part}"));
        let line = format!("config export {part} --admin {relay}");
        let all = program::run(&Vec::from_iter(line.split(' ')));
        assert!(selected.stdout.contains(reached), "{part}: {}", selected.stdout);
        assert_eq!(
            (selected.stdout, selected.stderr),
            (all.stdout, all.stderr),
            "{part}"
        );
    }
}

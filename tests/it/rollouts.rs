//! Roll-outs on three members and two edges under even load.
//!
//! A node that stalls aborts a roll-out, and a busy machine prolongs one. So each is repeated until it has run without
//! that. What must hold in spite of stalls is asserted every time.

use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs, io,
    ops::Range,
    path::Path,
    process::Stdio,
    sync::{Mutex, MutexGuard},
    thread,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports, program,
    wire::{self, Request},
};

const MEMBERS: usize = 3;
const HARM_MAX: Duration = Duration::from_secs(15);
/// For all repetitions of one roll-out.
const REPEATED_FOR: Duration = Duration::from_secs(600);
const REQUEST_PAUSE: Duration = Duration::from_millis(60);

const SCHEMA: &str = "return { name = 'NAME', fields = { { config = { type = 'record', fields = {} } } } }";
const CRASH: &str = "local ffi = require 'ffi' ffi.cdef 'void _exit(int);' ffi.C._exit(70)";

#[test]
fn a_bad_rollout_fails_requests_on_one_edge_for_at_most_15_seconds() {
    under_load(|fleet| {
        let (alive, dead) = (fleet.origin.address(), ports::free());
        let spin = json!({"name": "pre-function", "config": {"access": ["while true do end"]}});
        let file = fleet.dir.join("change.json").display().to_string();
        for (backend, plugins, crashes) in [
            (dead, json!([]), 0),
            (alive, json!([spin]), 0),
            (alive, json!([{"name": "crash"}]), 1),
        ] {
            let service = json!({"name": "orders", "url": format!("http://{backend}"), "plugins": plugins});
            let document = json!({"_format_version": "3.0", "services": [service]});
            fs::write(&file, document.to_string()).unwrap();
            eventually(REPEATED_FOR, &format!("{service} is contained"), || {
                fleet.contain(&["config", "apply", &file, "--keep-others"], crashes)
            });
        }
        let broken = write_plugin(fleet.dir, "stamp", "error('broken')");
        eventually(REPEATED_FOR, "a broken upload is contained", || {
            fleet.contain(&["plugin", "add", &broken], 0)
        });
        fleet.wait_version("1");
    });
}

#[test]
fn an_upload_is_rolled_out_to_all_nodes_though_the_command_and_the_leader_are_killed() {
    under_load(|fleet| {
        let plugin = write_plugin(fleet.dir, "stamp", &stamp("2"));
        let revision = eventually(REPEATED_FOR, "the roll-out passes", || {
            let leader = fleet.cluster.leader();
            let other = fleet.cluster.others(leader)[0];
            let revision = begin(fleet.cluster.node(leader), &["plugin", "add", &plugin], "5s");
            let guard = eventually(REPEATED_FOR, "the roll-out ends", || {
                let node = fleet.cluster.node(other);
                let (served, guard) = (version(node), guard_at(node, revision)?);
                if guard["state"] != "pending" {
                    return Ok(guard);
                }
                let may_serve = is_staged(node, &guard) || guard["rollout"]["committed_revision"].is_u64();
                assert!(served != Ok("2".to_owned()) || may_serve, "{guard}");
                if guard["rollout"]["stages"][0].is_object() {
                    fleet.cluster.node_mut(leader).kill();
                }
                Err(guard.to_string())
            });
            fleet.cluster.start_stopped();
            // The watch after the commit cannot pass if it misses the counts of the former leader.
            let has_passed = guard["rollout"]["committed_revision"].is_u64();
            fleet.wait_version(if has_passed { "2" } else { "1" });
            has_passed.then_some(revision).ok_or(guard)
        });
        let followed = follow(fleet.cluster.node(1), revision);
        assert!(
            followed.stderr.contains("stage 1: ") && followed.stdout.contains("was committed at revision"),
            "{followed:?}"
        );
    });
}

struct Fleet<'a> {
    cluster: &'a mut Cluster,
    origin: &'a Origin,
    dir: &'a Path,
    seen: &'a Mutex<Seen>,
}

/// What clients got, by the number of their node.
#[derive(Default)]
struct Seen {
    /// From the start of the first request that failed to the end of the last.
    failures: BTreeMap<usize, Range<Instant>>,
    /// When the last request that succeeded was sent.
    successes: BTreeMap<usize, Instant>,
}

/// Each node has a client of the route `orders`, which runs version 1 of the uploaded plugin `stamp`.
fn under_load(test: impl FnOnce(&mut Fleet<'_>)) {
    let (origin, dir) = (Origin::start("origin"), TempDir::new().expect("a directory"));
    write_plugin(&dir.path().join("kong/plugins"), "crash", CRASH);
    let files = dir.path().display().to_string();
    let settings = [
        ("plugins", "bundled,crash"),
        ("lua_package_path", files.as_str()),
        ("lua_unsafe_native_code", "on"),
    ];
    with_cluster_and(MEMBERS, &settings, |cluster| {
        cluster.join("edge");
        cluster.join("edge");
        let (node, plugin) = (cluster.node(1), write_plugin(dir.path(), "stamp", &stamp("1")));
        eventually(DEADLINE, "the plugin is uploaded", || {
            let added = node.run_command(&["plugin", "add", &plugin]);
            (added.code == Some(0)).then_some(()).ok_or(added.stderr)
        });
        node.admin().publish("orders", origin.address(), "/orders");
        node.admin()
            .create("/routes/orders/plugins", &json!({"name": "stamp"}));
        let seen = &Mutex::new(Seen::default());
        let mut fleet = Fleet {
            cluster,
            origin: &origin,
            dir: dir.path(),
            seen,
        };
        fleet.wait_version("1");
        let client = |n: usize| {
            let proxy = fleet.cluster.node(n).addresses().proxy;
            move || {
                let sent = Instant::now();
                if wire::send(proxy, &Request::get("/orders")).is_ok_and(|response| response.status == 200) {
                    lock(seen).successes.insert(n, sent);
                } else {
                    lock(seen).failures.entry(n).or_insert(sent..sent).end = Instant::now();
                }
                thread::sleep(REQUEST_PAUSE);
            }
        };
        let clients: Vec<_> = fleet.cluster.numbers().into_iter().map(client).collect();
        while_repeating(clients, || test(&mut fleet));
    });
}

impl Fleet<'_> {
    /// Rolls a bad change out. An error is what a stall can explain.
    #[allow(clippy::print_stdout, reason = "the time is a result of the test")]
    fn contain(&mut self, command: &[&str], crashes: usize) -> Result<(), String> {
        let (revision, mut restarts) = (begin(self.cluster.node(1), command, "30s"), 0);
        let guard = eventually(REPEATED_FOR, "the roll-out ends", || {
            restarts += self.supervise();
            let guard = guard_at(self.cluster.node(1), revision)?;
            if guard["state"] == "pending" {
                Err(guard.to_string())
            } else {
                Ok(guard)
            }
        });
        assert_eq!(guard["state"], "undone", "{guard}");
        // A node that serves a later route has seen the abort.
        let (later, admin) = (format!("/after-{revision}"), self.cluster.node(1).admin());
        admin.create("/services/orders/routes", &json!({"paths": [later]}));
        for n in self.cluster.numbers() {
            let mut since = None;
            eventually(DEADLINE, "the old configuration is served", || {
                restarts += self.supervise();
                let response = wire::send(self.cluster.node(n).addresses().proxy, &Request::get(&later));
                let is_served = response.is_ok_and(|response| response.status == 200)
                    && lock(self.seen).successes.get(&n).copied()
                        > Some(*since.get_or_insert_with(Instant::now));
                is_served.then_some(()).ok_or(n)
            });
        }
        let failures = std::mem::take(&mut lock(self.seen).failures);
        assert!(
            failures.len() <= 1 && restarts <= crashes,
            "{restarts} restarts, {failures:?}: {guard}"
        );
        let Some((&n, failed)) = failures.first_key_value() else {
            return Err(format!("no request failed: {guard}"));
        };
        assert!(is_staged(self.cluster.node(n), &guard), "node {n}: {guard}");
        let followed = follow(self.cluster.node(1), revision).expecting(10);
        assert!(followed.stderr.contains("was aborted"), "{followed:?}");
        let lasted = failed.end - failed.start;
        println!("requests failed for {lasted:?}: {}", guard["reason"]);
        if n <= MEMBERS || lasted > HARM_MAX || restarts < crashes {
            return Err(format!(
                "node {n} failed for {lasted:?}, with {restarts} restarts: {guard}"
            ));
        }
        Ok(())
    }

    /// Starts the nodes that have ended, as systemd would. Returns how many.
    fn supervise(&mut self) -> usize {
        let mut restarts = 0;
        for n in self.cluster.numbers() {
            let node = self.cluster.node_mut(n);
            if !node.is_running() {
                node.kill();
                node.start();
                node.wait_answering();
                restarts += 1;
            }
        }
        restarts
    }

    fn wait_version(&self, expected: &str) {
        for n in self.cluster.numbers() {
            eventually(DEADLINE, &format!("node {n} runs version {expected}"), || {
                let served = version(self.cluster.node(n))?;
                (served == expected).then_some(()).ok_or(served)
            });
        }
    }
}

/// Runs the command until its roll-out exists, and kills it. Returns the revision of the roll-out.
fn begin(node: &Node, arguments: &[&str], stage: &str) -> u64 {
    let newest = || node.admin().get("/troop/guards").expecting(200).json()["data"][0]["revision"].as_u64();
    let (before, admin) = (newest(), node.addresses().admin.to_string());
    eventually(DEADLINE, "a roll-out begins", || {
        let mut command = program::command();
        command
            .args(arguments)
            .args(["--rollout", stage, "--admin", &admin]);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        let begun = eventually(DEADLINE, "the command gets a response", || {
            let has_ended = !matches!(child.try_wait(), Ok(None));
            let begun = newest().filter(|revision| Some(*revision) > before);
            (has_ended || begun.is_some()).then_some(begun).ok_or("it runs")
        });
        program::end(&mut child);
        begun.ok_or_else(|| format!("{:?}", child.stderr.take().map(io::read_to_string)))
    })
}

fn guard_at(node: &Node, revision: u64) -> Result<Value, String> {
    match node
        .admin()
        .try_send(&Request::get(&format!("/troop/guards/{revision}")))
    {
        Ok(response) if response.status == 200 => Ok(response.json()),
        other => Err(format!("{other:?}")),
    }
}

fn follow(node: &Node, revision: u64) -> program::Finished {
    node.run_command(&["rollout", "follow", &revision.to_string(), "--timeout", "120s"])
}

fn is_staged(node: &Node, guard: &Value) -> bool {
    let stage = guard["rollout"]["stages"]
        .as_array()
        .and_then(|stages| stages.last());
    let (nodes, id) = (stage.and_then(|stage| stage["nodes"].as_array()), node.id());
    nodes.is_some_and(|nodes| nodes.iter().any(|staged| staged["id"] == id))
}

/// Returns its directory.
fn write_plugin(parent: &Path, name: &str, access: &str) -> String {
    let dir = parent.join(name);
    let handler = format!("return {{ PRIORITY = 1, VERSION = '1.0.0', access = function() {access} end }}");
    fs::create_dir_all(&dir).expect("a directory");
    fs::write(dir.join("handler.lua"), handler).expect("a file");
    fs::write(dir.join("schema.lua"), SCHEMA.replace("NAME", name)).expect("a file");
    dir.display().to_string()
}

fn stamp(version: &str) -> String {
    format!("kong.response.set_header('X-Version', '{version}')")
}

fn version(node: &Node) -> Result<String, String> {
    let response = wire::send(node.addresses().proxy, &Request::get("/orders"));
    let response = response.map_err(|error| error.to_string())?;
    response
        .header("X-Version")
        .map(str::to_owned)
        .ok_or_else(|| response.text())
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().expect("not poisoned")
}

//! `troop top`: once for scripts, and live on a terminal. `script` (of Debian's `bsdutils`) provides the terminal.

use serde_json::Value;
use std::{
    fs::{self, File},
    io::Write,
    process::{Command, Stdio},
    thread,
    time::Duration,
};
use troop_tests::{
    background::while_repeating,
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    program,
};

const ONCE: [&str; 6] = ["top", "--once", "--interval", "1s", "--output", "json"];

fn node<'a>(top: &'a Value, cluster: &Cluster, n: usize) -> &'a Value {
    let id = cluster.node(n).id();
    let mut nodes = top["nodes"].as_array().into_iter().flatten();
    nodes
        .find(|node| node["id"] == id)
        .unwrap_or_else(|| panic!("no node {id} in {top}"))
}

/// Whether only node 2 is busy, and one node leads.
fn shows_traffic(top: &Value, cluster: &Cluster) -> bool {
    let (busy, idle) = (node(top, cluster, 2), node(top, cluster, 3));
    let nodes = top["nodes"].as_array().into_iter().flatten();
    busy["requests_per_second"].as_f64() > Some(0.0)
        && busy["p50_ms"].as_f64() > Some(0.0)
        && busy["p50_ms"].as_f64() <= busy["p99_ms"].as_f64()
        && idle["requests_per_second"].as_f64() == Some(0.0)
        && idle["p50_ms"].is_null()
        && nodes.filter(|node| node["role"] == "leader").count() == 1
}

#[test]
fn top_shows_the_traffic_of_every_node_and_who_does_not_answer() {
    let origin = Origin::start("origin");
    with_cluster(3, |cluster| {
        cluster.node(1).admin().publish("echo", origin.address(), "/echo");
        cluster.wait_same_state();
        let request = || {
            cluster.node(2).fetch("/echo");
            thread::sleep(Duration::from_millis(2));
        };
        // A busy node may be late to report.
        eventually(DEADLINE, "the traffic of every node", || {
            let top = while_repeating([request], || cluster.node(1).run_command(&ONCE));
            let top = top.expecting(0).json();
            if shows_traffic(&top, cluster) {
                Ok(())
            } else {
                Err(top)
            }
        });

        cluster.node_mut(3).kill();
        let text = cluster
            .node(1)
            .run_command(&["top", "--once", "--interval", "100ms"]);
        let text = text.expecting(0).stdout;
        assert!(text.contains("! node-3 does not respond"), "{text}");
    });
}

#[test]
fn top_leaves_the_terminal_as_it_was() {
    let node = Node::single(&[]);
    for key in ["q", "\u{3}"] {
        let directory = tempfile::tempdir().expect("a directory");
        let shown = directory.path().join("shown");
        let command = format!(
            "stty rows 24 cols 80; {} top --interval 100ms --admin {}; echo ended $?; stty -a",
            program::program().display(),
            node.addresses().admin
        );
        let mut terminal = Command::new("script")
            .args(["--quiet", "--command", &command, "/dev/null"])
            .stdin(Stdio::piped())
            .stdout(File::create(&shown).expect("a file"))
            .spawn()
            .expect("the program `script`");
        let read = || String::from_utf8_lossy(&fs::read(&shown).unwrap_or_default()).into_owned();
        let wait = |part: &str| {
            eventually(DEADLINE, part, || {
                let text = read();
                if text.contains(part) { Ok(()) } else { Err(text) }
            });
        };
        wait("all nodes are well");
        let mut keys = terminal.stdin.take().expect("a pipe");
        keys.write_all(key.as_bytes()).expect("a terminal reads keys");
        wait("ended 0");
        wait(" echo ");
        drop(keys);
        terminal.wait().expect("it ends with its command");
        let text = read();
        // The first screen is back, and the cursor is visible.
        let after = text.rsplit("all nodes are well").next().unwrap_or_default();
        assert!(
            after.contains("\u{1b}[?1049l") && after.contains("\u{1b}[?25h"),
            "{after:?}"
        );
    }
}

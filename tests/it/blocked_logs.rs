//! A node whose logs take no lines.

use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    process::{Pid, Signal, kill_process},
};
use serde_json::json;
use std::{
    io::Write,
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Stdio},
};
use troop_tests::{
    deadline::{DEADLINE, eventually, lines},
    node::Node,
    origin::Origin,
    permits::ProcessPermits,
    program,
    wire::Request,
};

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            program::end(&mut self.0);
        }
    }
}

fn wait_until_named(node: &Node, log: &str) {
    eventually(DEADLINE, "the verdict names the log", || {
        let status = node.admin().status()?.to_string();
        let is_named = status.contains(&format!("{log} has been blocked"));
        is_named.then_some(()).ok_or(status)
    });
}

#[test]
fn a_node_whose_standard_error_is_not_read_serves_says_so_and_stops() {
    let _permits = ProcessPermits::take(1);
    let (_unread, mut full) = UnixStream::pair().expect("a pair of sockets");
    full.set_nonblocking(true).expect("a socket");
    while full.write_all(&[b'\n'; 1024]).is_ok() {}
    full.set_nonblocking(false).expect("a socket");
    let (origin, node) = (Origin::start("origin"), Node::new("node", &[("workers", "1")]));
    let mut command = node.command();
    command.stdout(Stdio::null()).stderr(OwnedFd::from(full));
    let mut process = Process(command.spawn().expect("the program can be run"));
    wait_until_named(&node, "standard error");
    let admin = node.admin();
    eventually(DEADLINE, "the node is healthy", || {
        let response = admin
            .try_send(&Request::get("/troop/health"))
            .map_err(|error| error.to_string())?;
        (response.status == 200).then_some(()).ok_or(response.text())
    });
    admin.publish("p", origin.address(), "/p");
    let plugin = json!({"name": "pre-function", "config": {"access": ["kong.log.err('a line')"]}});
    admin.post("/plugins?wait=all", &plugin).expecting(201);
    node.fetch("/p").expecting(200);
    kill_process(Pid::from_child(&process.0), Signal::TERM).expect("our own child");
    let ended = eventually(DEADLINE, "the node ends", || {
        process
            .0
            .try_wait()
            .expect("our own child")
            .ok_or_else(|| "it runs".to_owned())
    });
    assert!(ended.success(), "{ended}");
}

fn fifo(directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).expect("a FIFO");
    path
}

#[test]
fn fifos_that_nobody_opens_are_named_and_hold_up_neither_another_file_nor_the_stop() {
    let (origin, directory) = (Origin::start("origin"), tempfile::tempdir().expect("a directory"));
    let access = fifo(directory.path(), "access").display().to_string();
    let mut node = Node::single(&[("proxy_access_log", access.as_str())]);
    let (blocked, working) = (
        fifo(directory.path(), "blocked"),
        directory.path().join("working"),
    );
    for (name, path) in [("blocked", &blocked), ("working", &working)] {
        node.admin().publish(name, origin.address(), &format!("/{name}"));
        let plugin = json!({"name": "file-log", "config": {"path": path}});
        node.admin()
            .post(&format!("/services/{name}/plugins?wait=all"), &plugin)
            .expecting(201);
        node.fetch(&format!("/{name}")).expecting(200);
    }
    assert_eq!(lines(&working, 1).len(), 1);
    wait_until_named(&node, &format!("access log {access}"));
    wait_until_named(&node, &format!("file-log {}", blocked.display()));
    assert_eq!(node.stop(), Some(0));
    let log = node.log();
    assert!(log.contains("they could not be delivered"), "{log}");
}

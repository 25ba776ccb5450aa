//! The data directory of a leader that died while it was replaced by another node. It has the intent of that change, and
//! the mark by which a copy of the directory is recognised.

use super::data;
use crate::{
    cluster::token,
    deadline::{DEADLINE, eventually},
    link::Link,
    node::Node,
};
use rustix::process::Signal;
use serde_json::json;
use std::{fs, path::Path, thread};

/// The name of the recorded archive.
pub const FILE_NAME: &str = "voter-change.tar.gz";

/// The change takes several round trips to the new voter, so this leaves time to stop that node in the middle.
const ROUND_TRIP_MS: u32 = 150;

/// Lets a binary begin to replace its only voter, and archives the data directory of that voter.
pub fn record(binary: &Path, folder: &Path) {
    let [mut old, mut new] = ["old", "new"].map(|name| Node::new(name, &[]));
    old.set_program(Some(binary.to_owned()));
    old.start();
    old.wait_healthy();
    let service = json!({"name": "shop", "host": "shop.test"});
    old.admin().post("/services", &service).expecting(201);

    let link = Link::to(new.addresses().peer);
    new.set_program(Some(binary.to_owned()));
    new.set("advertise", &link.address().to_string());
    let learner = token(&old, &json!({"role": "learner"}));
    new.set_join(&old.addresses().peer.to_string(), &learner);
    new.start();
    new.wait_healthy();
    link.delay(ROUND_TRIP_MS);

    let (admin, ids) = (old.admin(), [old.id(), new.id()]);
    let revision = || admin.digest().expect("a digest")["revision"].take();
    let before = revision();
    thread::scope(|scope| {
        let [old_id, new_id] = ids.map(|id| id.to_string());
        let old = &old;
        scope.spawn(move || old.run_command(&["node", "replace", &old_id, &new_id]));
        eventually(DEADLINE, "the intent is stored", || {
            (revision() != before).then_some(()).ok_or("not yet")
        });
        new.pause();
        eventually(DEADLINE, "the joint membership is in the log", || {
            let member = old.member(ids[1])?;
            (member["role"] == "voter")
                .then_some(())
                .ok_or(member.to_string())
        });
        old.signal(Signal::KILL);
    });
    old.kill();
    data::pack(&old, &folder.join(FILE_NAME));
}

/// Panics unless this version understands the mark and the intent in the archive.
#[track_caller]
pub fn check(archive: &Path) {
    let mut node = Node::new("released", &[]);
    data::unpack(archive, &node);
    let wait_for_log = |node: &Node, words: &str| {
        eventually(DEADLINE, words, || {
            let log = node.log();
            log.contains(words).then_some(()).ok_or(log)
        });
    };
    // The mark has the time of its own creation, which some file systems do not keep.
    let mark = fs::metadata(node.data_dir().join("CREATED")).expect("a mark");
    if mark.created().is_ok() {
        node.start();
        wait_for_log(&node, "this node withholds its vote");
        node.kill();
    }
    node.recover().expecting(0);
    node.start();
    node.wait_healthy();
    wait_for_log(&node, "abandoned a change of the voters");
    node.admin().get("/services/shop").expecting(200);
}

//! Commands on an entity with a long list.

use serde_json::json;
use troop_tests::node::Node;

const ADDRESSES: u32 = 30_000;

#[test]
fn a_command_does_not_print_the_unchanged_part_of_a_list() {
    let node = Node::single(&[]);
    let addresses = Vec::from_iter((0..ADDRESSES).map(|n| format!("1.1.{}.{}", n / 256, n % 256)));
    node.admin()
        .post(
            "/plugins",
            &json!({"name": "ip-restriction", "config": {"deny": addresses}}),
        )
        .expecting(201);
    let moved = format!("deny+={}", addresses[0]);
    for edits in [
        &["deny+=2.2.2.2"][..],
        &["deny-=1.1.0.1"],
        &[&moved.replace('+', "-"), &moved],
    ] {
        let done = node
            .run_command(&[&["plugin", "set", "ip-restriction"], edits].concat())
            .expecting(0);
        assert!(
            done.stdout.contains("config.deny") && done.stdout.len() + done.stderr.len() < 1_000,
            "{edits:?}"
        );
    }
}

//! `troop target`.

use super::{done, refused, run};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
};

#[test]
fn a_server_is_replaced_without_a_failed_request() {
    let node = Node::single(&[]);
    let (first, second) = (Origin::start("first"), Origin::start("second"));
    let (old, new) = (first.address(), second.address());
    done(&node, &format!("route add a --path /a --url http://{old}"));
    refused(&node, "target list a", "has no upstream");
    refused(&node, &format!("target add a {old}"), "already has the target");
    refused(&node, &format!("target add a {new} weight=heavy"), "weight");
    node.admin().get("/upstreams/a.upstream").expecting(404);
    std::thread::scope(|scope| {
        done(&node, &format!("target add a {new} weight=0"));
        scope.spawn(|| node.fetch("/a/held").expecting(200));
        eventually(DEADLINE, "a request is open", || {
            (first.held_requests() == 1).then_some(()).ok_or("no request")
        });
        done(&node, &format!("target set a.upstream {new} weight=5"));
        let drained = run(&node, &format!("target drain a {old}")).expecting(0);
        assert!(
            drained.stdout.contains("weight=100") && !drained.stderr.contains("503"),
            "{drained:?}"
        );
        for _ in 0..10 {
            node.fetch("/a").expecting(200);
        }
        assert_eq!(second.hits(), 10);
        first.release();
    });
    for line in ["target list", "target list a", "upstream show a.upstream"] {
        let text = run(&node, line).expecting(0).stdout;
        assert!(
            text.lines()
                .any(|row| row.starts_with(&old.to_string()) && row.contains(" drained ")),
            "{text}"
        );
    }
    done(&node, &format!("target remove a {old}"));
    refused(&node, &format!("target drain a {old}"), "has no target");
    assert!(
        run(&node, &format!("target drain a {new}"))
            .expecting(0)
            .stderr
            .contains("503")
    );
    node.fetch("/a").expecting(503);
}

#[test]
fn a_guarded_change_of_a_target_can_be_undone() {
    let node = Node::single(&[]);
    done(&node, "upstream add u");
    done(&node, "target add u 127.0.0.1:1");
    for change in [
        "add u 127.0.0.1:2",
        "set u 127.0.0.1:1 weight=3",
        "drain u 127.0.0.1:1",
        "remove u 127.0.0.1:1",
    ] {
        let made = done(&node, &format!("target {change} --confirm-within 1h"));
        done(&node, &format!("rollout undo {}", made["guard"]["revision"]));
        let targets = node.admin().get("/upstreams/u/targets").json()["data"].take();
        assert!(
            targets[0]["weight"] == 100 && targets[1].is_null(),
            "{change}: {targets}"
        );
    }
}

#[test]
fn a_target_is_found_by_the_address_with_which_it_was_added() {
    let node = Node::single(&[]);
    done(&node, "upstream add u");
    for address in ["127.0.0.1", "[::1]:81", "::1", "echo.troop.internal"] {
        for verb in ["add", "drain", "remove"] {
            done(&node, &format!("target {verb} u {address}"));
        }
    }
    run(&node, "target add u http://127.0.0.1:1").expecting(2);
}

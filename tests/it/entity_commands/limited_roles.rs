//! The commands with a token whose role is limited to tags.

use super::{done, refused, run};
use serde_json::json;
use troop_tests::node::Node;

/// Returns the flag with which a command uses a token of a new role.
fn team(node: &Node, tags: &str) -> String {
    done(node, &format!("admin-role set team --write {tags}"));
    let token = run(node, "admin-token create ann --role team")
        .expecting(0)
        .stdout;
    format!("--admin-token {}", token.trim())
}

#[test]
fn a_team_publishes_balances_splits_and_watches_its_own_application() {
    let node = Node::single(&[]);
    done(&node, "route add other --path /other");
    let token = team(&node, "--tag shop");
    let as_team = |line: &str| done(&node, &format!("{line} {token}"));
    let added = as_team("route add a --path /a --url http://echo.troop.internal");
    assert_eq!(added["service"]["tags"], json!(["shop"]));
    as_team("target add a echo.troop.internal:81");
    as_team("route add b --path /b --url http://echo.troop.internal --url http://echo.troop.internal:81");
    assert_eq!(as_team("target list")["data"].as_array().map(Vec::len), Some(4));
    as_team("route split a b=50");
    as_team("consumer add anna");
    node.fetch("/a").expecting(200);
    node.fetch("/other").expecting(200);
    let top = run(&node, &format!("top --once --interval 1s --by route {token}"))
        .expecting(0)
        .stdout;
    assert!(
        top.contains("routes in the last") && !top.contains("other"),
        "{top}"
    );
    refused(
        &node,
        &format!("service set a tags=mine {token}"),
        "a tag of the role",
    );
    refused(
        &node,
        &format!("target add other 127.0.0.1:1 {token}"),
        "there is no upstream or service",
    );
    as_team("route remove a");
}

#[test]
fn a_role_with_several_tags_chooses_one_for_all_new_entities() {
    let node = Node::single(&[]);
    let token = team(&node, "--tag shop --tag blog");
    let add = format!("route add a --path /a --url http://echo.troop.internal {token}");
    refused(&node, &add, "tags=TAG");
    assert_eq!(
        done(&node, &format!("{add} tags=blog"))["service"]["tags"],
        json!(["blog"])
    );
    done(&node, &format!("target add a echo.troop.internal:81 {token}"));
    assert_eq!(
        node.admin().get("/upstreams/a.upstream").json()["tags"],
        json!(["blog"])
    );
}

#[test]
fn a_role_without_secrets_never_loses_a_secret_that_it_cannot_see() {
    let node = Node::single(&[]);
    let token = team(&node, "--tag shop");
    done(&node, &format!("route add a --path /a {token}"));
    done(
        &node,
        "plugin enable response-transformer --route a add.headers=Authorization:s3cret",
    );
    done(&node, "plugin enable session --route a secret=s3cret");
    let add = format!("plugin set response-transformer add.headers+=X-Team:blue {token}");
    done(&node, &add);
    assert!(
        node.admin()
            .get("/plugins")
            .text()
            .contains(r#"["Authorization:s3cret","X-Team:blue"]"#)
    );
    let renamed = format!("plugin set response-transformer add.headers=Other:****** {token}");
    refused(&node, &renamed, "stands for a secret");
    done(
        &node,
        &format!("plugin set response-transformer remove.headers+=Server {token}"),
    );
    let same = run(&node, &format!("plugin set session secret=****** {token}")).expecting(0);
    assert_eq!(same.stdout, "nothing to change\n");
    assert_eq!(node.admin().get("/plugins").text().matches("s3cret").count(), 2);
    let replaced = run(&node, &format!("plugin set session secret=other {token}")).expecting(0);
    assert!(
        replaced.stdout.contains("config.secret: changed, not shown"),
        "{replaced:?}"
    );
    assert_eq!(node.admin().get("/plugins").text().matches("s3cret").count(), 1);
}

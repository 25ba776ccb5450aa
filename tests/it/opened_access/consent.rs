//! Without a terminal, a file or a snapshot opens nothing and deletes not nearly everything, unless the user consents.

use super::{examples::run, revision, saved};
use serde_json::{Value, json};
use troop_tests::{node::Node, program::Finished};

const SHOP: &str = "_format_version: '3.0'
consumers:
- username: ann
  keyauth_credentials:
  - key: of-ann
services:
- name: shop
  url: http://echo.troop.internal
  routes:
  - name: shop
    paths: [/shop]
    plugins:
    - name: key-auth
";
const LOGIN: &str = "    plugins:\n    - name: key-auth\n";

fn apply(node: &Node, text: &str, flags: &str) -> Finished {
    let file = saved(node, "kong.yaml", text);
    run(node, format!("config apply {file} {flags}").trim_end())
}

fn node_with_a_shop() -> Node {
    let node = Node::single(&[]);
    apply(&node, SHOP, "").expecting(0);
    node
}

#[track_caller]
fn check_refused(node: &Node, reason: &str, command: impl FnOnce() -> Finished) {
    let before = revision(node);
    let refused = command().expecting(8);
    assert!(
        refused.stderr.contains(reason) && refused.stderr.contains("--yes"),
        "{refused:?}"
    );
    assert_eq!(revision(node), before);
}

#[test]
fn a_file_that_is_cut_after_any_line_lets_no_stranger_in_and_does_not_empty_the_cluster() {
    let node = node_with_a_shop();
    let lines = Vec::from_iter(SHOP.split_inclusive('\n'));
    let mut refused = 0;
    for count in 1..lines.len() {
        let applied = apply(&node, &lines[..count].concat(), "");
        refused += usize::from(applied.code == Some(8));
        assert_ne!(node.fetch("/shop").status, 200, "{count} lines: {applied:?}");
        node.admin().get("/key-auths/of-ann").expecting(200);
        apply(&node, SHOP, "").expecting(0);
    }
    assert!(refused >= 4, "{refused}");
}

#[test]
fn a_file_revives_a_key_only_with_yes() {
    let node = node_with_a_shop();
    node.admin().delete("/key-auths/of-ann").expecting(204);
    for flags in ["", "--keep-others", "--output json", "--rollout 5s", "--guard 5s"] {
        check_refused(&node, "ann would get back a revoked", || {
            apply(&node, SHOP, flags)
        });
    }
    node.fetch("/shop?apikey=of-ann").expecting(401);
    apply(&node, SHOP, "--yes").expecting(0);
    node.fetch("/shop?apikey=of-ann").expecting(200);
}

#[test]
fn a_file_drops_a_login_only_if_it_declares_the_route_public() {
    let node = node_with_a_shop();
    check_refused(&node, "troop-public", || {
        apply(&node, &SHOP.replace(LOGIN, ""), "")
    });
    apply(&node, &SHOP.replace(LOGIN, "    tags: [troop-public]\n"), "").expecting(0);
    node.fetch("/shop").expecting(200);
}

#[test]
fn a_public_catch_all_does_not_excuse_the_loss_of_a_protected_route() {
    let node = Node::single(&[]);
    let public = "  routes:\n  - {name: all, paths: [/], strip_path: false, tags: [troop-public]}\n";
    let whole = SHOP.replace("  routes:\n", public);
    apply(&node, &whole, "").expecting(0);
    let (cut, _) = whole.rsplit_once("  - name: shop").expect("the protected route");
    check_refused(&node, "key-auth", || apply(&node, cut, ""));
}

#[test]
fn a_script_is_edited_without_consent_but_not_removed() {
    let node = Node::single(&[]);
    let with_script = |code: &str| {
        SHOP.replace(
            "- name: key-auth",
            &format!("- {{name: pre-function, config: {{access: ['{code}']}}}}"),
        )
    };
    apply(&node, &with_script("kong.response.exit(403)"), "").expecting(0);
    apply(&node, &with_script("kong.response.exit(401)"), "").expecting(0);
    check_refused(&node, "pre-function", || {
        apply(&node, &SHOP.replace(LOGIN, ""), "")
    });
}

#[test]
fn a_cut_file_of_a_small_team_deletes_nothing() {
    let node = node_with_a_shop();
    let team = "_format_version: '3.0'\nservices:\n- {name: team, host: team.test}\n";
    apply(&node, team, "--select-tag team").expecting(0);
    check_refused(&node, "deletes 1 entity", || {
        apply(&node, "_format_version: '3.0'\n", "--select-tag team")
    });
}

#[test]
fn a_snapshot_and_a_rollback_revive_a_key_only_with_yes() {
    let node = node_with_a_shop();
    let (snapshot, earlier) = (node.data_dir().with_file_name("old.snapshot"), revision(&node));
    run(&node, &format!("snapshot save {}", snapshot.display())).expecting(0);
    node.admin().delete("/key-auths/of-ann").expecting(204);
    let line = format!("snapshot apply {} --with-usage", snapshot.display());
    check_refused(&node, "ann would get back a revoked", || {
        let refused = run(&node, &line);
        assert!(!refused.stderr.contains("were merged"), "{refused:?}");
        refused
    });
    run(&node, &format!("config rollback --to {earlier}")).expecting(1);
    node.fetch("/shop?apikey=of-ann").expecting(401);
    run(&node, &format!("{line} --yes")).expecting(0);
    node.fetch("/shop?apikey=of-ann").expecting(200);
}

/// Each of the two deletions is harmless while the other instance exists.
#[test]
fn a_change_that_a_concurrent_write_has_made_harmful_is_not_committed() {
    let node = node_with_a_shop();
    let admin = node.admin();
    let id = |plugin: &Value| plugin["id"].as_str().expect("an id").to_owned();
    let of_route = id(&admin.get("/plugins").json()["data"][0]);
    let global = id(&admin
        .post("/plugins", &json!({"name": "key-auth"}))
        .expecting(201)
        .json());
    let opening =
        json!({"revision": revision(&node), "selection": {"keep_others": true}, "without_consent": true});
    let path = format!(
        "/troop/changes/{}",
        id(&admin.post("/troop/changes", &opening).expecting(201).json())
    );
    let changes = json!({"changes": [{"entity": "plugins", "id": of_route, "after": null}]});
    assert_eq!(
        admin.post("/troop/impact", &changes).json()["impact"]["needs_consent"],
        false
    );
    admin.post(&path, &changes).expecting(200);
    admin.delete(&format!("/plugins/{global}")).expecting(204);
    admin.post(&format!("{path}/commit"), &json!({})).expecting(409);

    let operations = json!([{"op": "delete", "entity": "plugins", "key": of_route}]);
    admin
        .post(
            "/troop/batch",
            &json!({"operations": operations, "without_consent": true}),
        )
        .expecting(409);
    node.fetch("/shop").expecting(401);
}

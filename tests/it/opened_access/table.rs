//! `troop access` and the console's page say who can reach each route.

use super::saved;
use serde_json::Value;
use troop_tests::{node::Node, program};

const FILE: &str = "_format_version: '3.0'
consumers:
- {username: ann, keyauth_credentials: [{key: a}], acls: [{group: staff}]}
- {username: bob, keyauth_credentials: [{key: b}]}
- {username: guest}
services:
- name: shop
  url: http://echo.troop.internal
  routes:
  - {name: closed, paths: [/closed], plugins: [{name: request-termination}]}
  - {name: fallback, paths: [/fallback], plugins: [{name: key-auth, config: {anonymous: guest}}]}
  - {name: keys, paths: [/keys], plugins: [{name: key-auth}]}
  - {name: office, paths: [/office], plugins: [{name: ip-restriction, config: {allow: [10.0.0.0/8]}}]}
  - {name: public, paths: [/public]}
  - {name: script, paths: [/script], plugins: [{name: key-auth}, {name: pre-function, config: {access: [return]}}]}
  - name: staff
    paths: [/staff]
    plugins: [{name: key-auth, config: {anonymous: guest}}, {name: acl, config: {allow: [staff]}}]
";

fn audiences(document: &Value) -> String {
    let rows = document["data"].as_array().expect("rows").iter();
    Vec::from_iter(rows.map(|row| format!("{}:{}", row["route"]["name"], row["audience"]).replace('"', "")))
        .join(" ")
}

#[test]
fn a_cluster_and_its_file_have_the_same_table() {
    let node = Node::single(&[]);
    let file = saved(&node, "kong.yaml", FILE);
    node.run_command(&["config", "apply", &file]).expecting(0);
    let open = "office:restricted public:everybody script:unknown";
    for (flags, expected) in [
        (
            &[][..],
            format!("closed:nobody fallback:everybody keys:authenticated {open} staff:authenticated"),
        ),
        (&["--open"], format!("fallback:everybody {open}")),
        (
            &["--consumer", "ann"],
            format!("fallback:everybody keys:authenticated {open} staff:authenticated"),
        ),
        (
            &["--consumer", "bob"],
            format!("fallback:everybody keys:authenticated {open}"),
        ),
        (&["--consumer", "guest"], format!("fallback:everybody {open}")),
    ] {
        let of_cluster = node.run_command(&[&["access", "--output", "json"], flags].concat());
        let of_file = program::run(&[&["access", &file, "--output", "json"], flags].concat());
        for finished in [of_cluster, of_file] {
            assert_eq!(audiences(&finished.expecting(0).json()), expected, "{flags:?}");
        }
    }
    let text = node.run_command(&["access"]).expecting(0).stdout;
    assert!(text.contains("acl of the route (allow: staff)"), "{text}");
    let page = node.admin().get("/troop/access?size=4").json();
    let rest = node
        .admin()
        .get(&format!(
            "/troop/access?offset={}",
            page["offset"].as_str().expect("an offset")
        ))
        .json();
    assert_eq!(
        [&page, &rest].map(|page| page["data"].as_array().map(Vec::len)),
        [Some(4), Some(3)]
    );
}

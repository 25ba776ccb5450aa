//! Roles, files and exports agree on whose an entity is. The oracle is what the role of a team can see.

use super::{clear, saved};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_tests::{node::Node, program::Finished, response::Response, seeds::seeds, wire::Request};

struct Team<'a> {
    node: &'a Node,
    token: String,
}

impl<'a> Team<'a> {
    fn of(node: &'a Node) -> Self {
        node.run_command(&["admin-role", "set", "a", "--write", "--tag", "team-a"])
            .expecting(0);
        let created = node
            .run_command(&["admin-token", "create", "a", "--role", "a"])
            .expecting(0);
        Team {
            node,
            token: created.stdout.trim().to_owned(),
        }
    }

    fn get(&self, path: &str) -> Response {
        self.node
            .admin()
            .send(&Request::get(path).header("Kong-Admin-Token", &self.token))
    }

    fn run(&self, line: &str) -> Finished {
        run(
            self.node,
            &format!("{line} --token-file {}", saved(self.node, "token", &self.token)),
        )
    }
}

fn run(node: &Node, line: &str) -> Finished {
    node.run_command(&Vec::from_iter(line.split(' ')))
}

fn by_id(records: &Response) -> BTreeMap<String, Value> {
    let text = records.text();
    let lines = text
        .lines()
        .skip(1)
        .map(|line| serde_json::from_str::<Value>(line).expect("an entity"));
    lines
        .map(|line| (line[1]["id"].as_str().expect("an id").to_owned(), line[1].clone()))
        .collect()
}

/// Creates services, consumers and upstreams of the team and of the platform, each with children that mostly have no tags.
fn populate(node: &Node, random: &mut StdRng) {
    let post = |path: &str, body: Value| node.admin().post(path, &body).expecting(201);
    for at in 0..4 {
        let owner = json!([vec!["team-a"], vec!["team-a", "v2"], vec![]].choose(random));
        let mut tags = || {
            if random.random_bool(0.7) {
                Value::Null
            } else {
                [&owner, &json!(["v2"])]
                    .choose(random)
                    .copied()
                    .cloned()
                    .expect("tags")
            }
        };
        post(
            "/services",
            json!({"name": format!("s{at}"), "host": "a.test", "tags": owner}),
        );
        post("/consumers", json!({"username": format!("c{at}"), "tags": owner}));
        post("/upstreams", json!({"name": format!("u{at}"), "tags": owner}));
        post(
            &format!("/upstreams/u{at}/targets"),
            json!({"target": "127.0.0.1:1", "tags": tags()}),
        );
        post(&format!("/consumers/c{at}/key-auth"), json!({"tags": tags()}));
        post(
            &format!("/consumers/c{at}/acls"),
            json!({"group": "a", "tags": tags()}),
        );
        post(
            &format!("/services/s{at}/routes"),
            json!({"name": format!("r{at}"), "paths": [format!("/{at}")], "tags": tags()}),
        );
        post(
            "/routes",
            json!({"name": format!("split{at}"), "paths": [format!("/split{at}")], "backends": [{"service": format!("s{at}")}]}),
        );
        for parent in [
            format!("routes/r{at}"),
            format!("routes/split{at}"),
            format!("services/s{at}"),
        ]
        .iter()
        .skip(at % 2)
        {
            post(
                &format!("/{parent}/plugins"),
                json!({"name": "key-auth", "tags": tags()}),
            );
        }
        post(
            &format!("/routes/r{at}/plugins"),
            json!({"name": "ip-restriction", "consumer": {"username": format!("c{at}")}, "config": {"deny": ["10.0.0.1"]}}),
        );
    }
}

/// Returns the `key-auth` that applies to a route, which is its own or else that of its service.
fn login_of<'r>(route: &Value, records: &'r BTreeMap<String, Value>) -> Option<&'r Value> {
    let of = |field: &str, id: &Value| {
        records
            .values()
            .find(|one| one["name"] == "key-auth" && !id.is_null() && one[field]["id"] == *id)
    };
    of("route", &route["id"]).or_else(|| of("service", &route["service"]["id"]))
}

#[test]
fn files_and_exports_give_a_team_what_its_role_sees() {
    let node = Node::single(&[]);
    let (team, all, mut inherited) = (Team::of(&node), || by_id(&node.admin().get("/troop/records")), 0);
    for seed in seeds(6) {
        clear(&node);
        populate(&node, &mut StdRng::seed_from_u64(seed));
        let (before, theirs) = (all(), by_id(&team.get("/troop/records")));
        let has_tag = |record: &Value| {
            record["tags"]
                .as_array()
                .is_some_and(|tags| tags.contains(&json!("team-a")))
        };
        inherited += theirs.values().filter(|record| !has_tag(record)).count();

        let export = run(&node, "config export --select-tag team-a").expecting(0);
        for (id, record) in &before {
            let is_exported = export.stdout.contains(&format!("id: {id}"))
                || export.stdout.contains(&format!("id: \"{id}"));
            assert!(
                !is_exported || theirs.contains_key(id),
                "seed {seed}: {record} is not the team's"
            );
            let protects = before.iter().any(|(route, one)| {
                one["paths"].is_array()
                    && export.stdout.contains(route)
                    && login_of(one, &before) == Some(record)
            });
            assert!(
                !protects || is_exported || export.stderr.contains(id),
                "seed {seed}: {record} is lost"
            );
        }
        let file = saved(&node, "team.yaml", &export.stdout);
        assert_eq!(
            run(&node, &format!("config apply {file}")).expecting(0).stdout,
            "nothing to change\n",
            "seed {seed}"
        );

        let empty = saved(&node, "empty.yaml", "_format_version: '3.0'\n");
        let planned = run(
            &node,
            &format!("config diff {empty} --select-tag team-a --output json"),
        )
        .stdout;
        let deleted = before.iter().filter(|(id, _)| planned.contains(id.as_str()));
        assert!(
            deleted.into_iter().all(|(_, record)| has_tag(record)),
            "seed {seed}: {planned}"
        );

        let platform = saved(
            &node,
            "platform.yaml",
            "_format_version: '3.0'\n_info: {ignore_tags: [team-*]}\n",
        );
        run(&node, &format!("config apply {platform} --yes")).expecting(0);
        let kept = before.into_iter().filter(|(id, _)| theirs.contains_key(id));
        assert_eq!(all(), BTreeMap::from_iter(kept), "seed {seed}");
    }
    assert!(
        inherited >= 50,
        "only {inherited} entities had no tag of their own"
    );
}

#[test]
fn a_file_cannot_take_a_route_of_an_ignored_team_by_its_name() {
    let node = Node::single(&[]);
    node.admin()
        .post(
            "/services",
            &json!({"name": "a", "host": "a.test", "tags": ["team-a"]}),
        )
        .expecting(201);
    run(&node, "route add r --path /a --service a").expecting(0);
    let head = "_format_version: '3.0'\n_info: {ignore_tags: [team-*]}\n";
    let taking = saved(
        &node,
        "taking.yaml",
        &format!("{head}services: [{{name: b, host: b.test, routes: [{{name: r, paths: [/b]}}]}}]"),
    );
    let refused = run(&node, &format!("config apply {taking}")).expecting(1);
    assert!(
        refused.stderr.contains("a tag that the file ignores"),
        "{refused:?}"
    );
    let adding = saved(
        &node,
        "adding.yaml",
        &format!("{head}plugins: [{{name: key-auth, route: r}}]"),
    );
    run(&node, &format!("config apply {adding}")).expecting(0);
    assert_eq!(
        run(&node, &format!("config apply {adding}")).expecting(0).stdout,
        "nothing to change\n"
    );
}

#[test]
fn a_team_keeps_the_route_that_an_administrator_splits() {
    let node = Node::single(&[]);
    let team = Team::of(&node);
    for (name, tags) in [
        ("old", json!(["team-a"])),
        ("new", json!(["team-a"])),
        ("foreign", Value::Null),
    ] {
        node.admin()
            .post(
                "/services",
                &json!({"name": name, "host": "a.test", "tags": tags}),
            )
            .expecting(201);
    }
    for (route, other) in [("own", "new"), ("mixed", "foreign")] {
        team.run(&format!("route add {route} --path /{route} --service old"))
            .expecting(0);
        run(&node, &format!("route split {route} {other}=10")).expecting(0);
        team.run(&format!("route set {route} strip_path=false"))
            .expecting(0);
    }
    let shared = json!({"name": "shared", "paths": ["/shared"], "backends": [{"service": "old"}, {"service": "foreign"}]});
    node.admin().post("/routes", &shared).expecting(201);
    team.get("/routes/shared").expecting(404);
    let listed = team.run("access").expecting(0).stdout;
    assert!(listed.contains("/own") && !listed.contains("shared"), "{listed}");
}

#[test]
fn a_team_lifts_its_own_blocks_but_not_those_of_an_administrator() {
    let node = Node::single(&[]);
    let team = Team::of(&node);
    team.run("consumer add ann").expecting(0);
    for line in [
        "block add --consumer ann",
        "block add --consumer ann --for 1h",
        "block lift --consumer ann",
        "block add --consumer ann --for 1h",
    ] {
        team.run(line).expecting(0);
    }
    run(&node, "block add --consumer ann").expecting(0);
    for line in [
        "block lift --consumer ann",
        "block add --consumer ann --for 1s",
        "consumer remove ann --yes",
    ] {
        let refused = team.run(line).expecting(1);
        assert!(
            refused.stderr.contains("an administrator has made"),
            "{refused:?}"
        );
    }
    run(&node, "block lift --consumer ann").expecting(0);
}

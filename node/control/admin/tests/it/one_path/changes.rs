//! Generated roles and changes, and the ways to send a change. There are few names, hosts and tags, so that they collide.

use super::cluster::{Cluster, Reply};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

pub const TEAMS: [&str; 2] = ["a", "b"];
const HOSTS: [&str; 3] = ["one.test", "two.test", "three.test"];
/// Parents come before their children.
pub const ENTITIES: [&str; 4] = ["services", "consumers", "routes", "plugins"];

/// A record as it is to be. `None` deletes it.
#[derive(Clone, Debug)]
pub struct Edit {
    pub entity: &'static str,
    pub id: String,
    pub after: Option<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    Endpoint,
    Batch,
    Document,
    ChangeSet,
    /// To the state of some revisions ago. Only `admin` may do that.
    Rollback,
}

/// A change, ready to be sent as often as a test likes.
#[derive(Clone, Debug)]
pub struct Change {
    pub role: &'static str,
    pub way: Way,
    /// A method and a path, with a query that may be empty.
    pub request: String,
    pub body: Value,
}

pub fn pick<T: Copy>(random: &mut StdRng, values: &[T]) -> T {
    *values.choose(random).unwrap()
}

pub fn id(entity: &str, number: usize) -> String {
    let kind = ENTITIES.iter().position(|own| *own == entity).unwrap();
    format!("{kind:08}-0000-4000-8000-{number:012}")
}

/// The teams with generated roles, and some entities.
pub async fn populated(random: &mut StdRng, level: u32) -> Cluster {
    let cluster = Cluster::new(level);
    for team in TEAMS {
        let role = json!({"write": true, "tags": [team], "plugins": ["cors", "rate-limiting"]});
        cluster
            .must("admin", &format!("PUT /troop/admin-roles/{team}"), role)
            .await;
    }
    for (number, team) in ["a", "a", "b"].into_iter().enumerate() {
        let service = json!({"name": format!("s{number}"), "host": "origin.test", "tags": [team]});
        let request = format!("PUT /services/{}", id("services", number));
        cluster.must("admin", &request, service).await;
    }
    for _ in 0..6 {
        let (request, body) = edit(random, None).request();
        cluster.send("admin", &request, &body).await;
    }
    cluster
}

/// A request that gives a team other rights.
pub fn new_role(random: &mut StdRng) -> (String, Value) {
    let team = pick(random, &TEAMS);
    let role = json!({
        "write": random.random_ratio(9, 10),
        "secrets": random.random_bool(0.5),
        "tags": pick::<&[&str]>(random, &[&[team], &[team], &TEAMS, &["c"]]),
        "plugins": pick::<Option<&[&str]>>(random, &[None, Some(&["cors"]), Some(&["cors", "rate-limiting"])]),
        "hosts": HOSTS.sample(random, 1).filter(|_| team == "b").collect::<Vec<_>>(),
    });
    (format!("PUT /troop/admin-roles/{team}"), role)
}

/// An edit that a team can often make, or without a team any edit.
pub fn edit(random: &mut StdRng, team: Option<&str>) -> Edit {
    let entity = pick(
        random,
        &[
            "services",
            "routes",
            "routes",
            "routes",
            "plugins",
            "plugins",
            "consumers",
        ],
    );
    let number = random.random_range(0..3);
    let tag = team
        .filter(|_| random.random_ratio(9, 10))
        .unwrap_or(pick(random, &TEAMS));
    let service = json!({"id": id("services", pick(random, &[0, 0, 1, 1, 2]))});
    let name = if random.random_ratio(9, 10) { number } else { 0 };
    let mut after = match entity {
        "services" => {
            json!({"name": format!("s{name}"), "host": "origin.test", "retries": random.random_range(0..3)})
        }
        "consumers" => json!({"username": format!("c{name}"), "custom_id": pick(random, &[None, Some("x")])}),
        "routes" => json!({
            "name": format!("r{name}"),
            "service": service,
            "hosts": [pick(random, &HOSTS)],
            "paths": [pick(random, &["/", "/x", "/x/*"])],
        }),
        _ => {
            let (name, config) = match random.random_range(0..if team.is_some() { 4 } else { 8 }) {
                0 | 1 => (
                    "cors",
                    json!({"origins": ["*"], "credentials": random.random_bool(0.5)}),
                ),
                2 => ("rate-limiting", json!({"minute": random.random_range(1..3)})),
                _ => (
                    "key-auth",
                    json!({"anonymous": pick(random, &[None, None, Some("c0")])}),
                ),
            };
            match random.random_range(0..8) {
                0 => json!({"name": name, "config": config}),
                1 => json!({"name": name, "config": config, "route": {"id": id("routes", number)}}),
                _ => json!({"name": name, "config": config, "service": service}),
            }
        }
    };
    if entity == "routes" && random.random_ratio(1, 4) {
        // This field needs the newest feature level.
        after["allow_ambiguous_paths"] = json!(true);
    }
    let id = id(entity, number);
    (after["id"], after["tags"]) = (json!(id), json!([tag]));
    let after = random.random_ratio(5, 6).then_some(after);
    Edit { entity, id, after }
}

/// A change of a role in any way that is open to it.
pub async fn change(cluster: &Cluster, random: &mut StdRng, role: &'static str, query: &str) -> Change {
    let ways = [
        Way::Endpoint,
        Way::Endpoint,
        Way::Batch,
        Way::Document,
        Way::ChangeSet,
        Way::Rollback,
    ];
    let way = pick(random, &ways[..ways.len() - usize::from(role != "admin")]);
    let team = Some(role).filter(|role| *role != "admin");
    let edits: Vec<Edit> = (0..random.random_range(1..3))
        .map(|_| edit(random, team))
        .collect();
    let mut change = Change::of(cluster, role, way, &edits, query).await;
    if way == Way::Rollback {
        change.body = json!({"to": cluster.revision().saturating_sub(random.random_range(1..4))});
    }
    change
}

impl Edit {
    pub fn request(&self) -> (String, Value) {
        let method = if self.after.is_some() { "PUT" } else { "DELETE" };
        let body = self.after.clone().unwrap_or_default();
        (format!("{method} /{}/{}", self.entity, self.id), body)
    }

    /// With all fields, as the tools that send change sets have them.
    async fn completed(&self, cluster: &Cluster) -> Option<Value> {
        let Some(after) = &self.after else {
            return Some(json!({"entity": self.entity, "id": self.id, "after": null}));
        };
        let request = format!("PUT /{}/{}?dry_run=1", self.entity, self.id);
        let reply = cluster.send("admin", &request, after).await;
        (reply.status == 200).then(|| json!({"entity": self.entity, "id": self.id, "after": reply.body}))
    }
}

impl Change {
    /// An endpoint takes only the first edit, and a rollback none.
    pub async fn of(cluster: &Cluster, role: &'static str, way: Way, edits: &[Edit], query: &str) -> Change {
        let (request, body) = match way {
            Way::Endpoint => edits[0].request(),
            Way::Batch => {
                let operation = |edit: &Edit| {
                    let (request, body) = edit.request();
                    let (method, path) = request.split_once(' ').unwrap();
                    json!({"method": method, "path": path, "body": body})
                };
                let operations: Vec<Value> = edits.iter().map(operation).collect();
                (
                    "POST /troop/batch".to_owned(),
                    json!({ "operations": operations }),
                )
            }
            Way::Document => {
                let mut records = cluster.records(role).await;
                for edit in edits {
                    records.insert((edit.entity.to_owned(), edit.id.clone()), edit.after.clone());
                }
                let mut document = json!({"_format_version": "3.0"});
                for entity in ENTITIES {
                    let own = records.iter().filter(|((own, _), _)| own == entity);
                    document[entity] = own.filter_map(|(_, record)| record.clone()).collect();
                }
                ("POST /config".to_owned(), document)
            }
            Way::ChangeSet => {
                let mut changes = Vec::new();
                for edit in edits {
                    changes.extend(edit.completed(cluster).await);
                }
                let body = json!({"revision": cluster.revision(), "changes": changes});
                ("POST /troop/changes".to_owned(), body)
            }
            Way::Rollback => ("POST /troop/history/rollback".to_owned(), Value::Null),
        };
        let request = if query.is_empty() {
            request
        } else {
            format!("{request}?{query}")
        };
        Change {
            role,
            way,
            request,
            body,
        }
    }

    pub async fn send(&self, cluster: &Cluster) -> Reply {
        self.send_as(cluster, false, None).await
    }

    /// Returns the last response.
    pub async fn send_as(&self, cluster: &Cluster, is_dry_run: bool, key: Option<&str>) -> Reply {
        let dry = |request: &str| match (is_dry_run, request.contains('?')) {
            (false, _) => request.to_owned(),
            (true, false) => format!("{request}?dry_run=1"),
            (true, true) => format!("{request}&dry_run=1"),
        };
        let first = cluster
            .send_with_key(self.role, &dry(&self.request), &self.body, key)
            .await;
        if self.way != Way::ChangeSet || first.status != 201 {
            return first;
        }
        let path = format!("/troop/changes/{}", first.body["id"].as_str().unwrap());
        let added = cluster
            .send(self.role, &dry(&format!("POST {path}")), &self.body)
            .await;
        if added.status != 200 {
            cluster
                .send(self.role, &dry(&format!("DELETE {path}")), &Value::Null)
                .await;
            return added;
        }
        cluster
            .send(self.role, &dry(&format!("POST {path}/commit")), &json!({}))
            .await
    }
}

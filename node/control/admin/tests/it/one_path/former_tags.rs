//! Property: whichever release wrote an entity and whichever nodes are in the cluster, readers see the field and the user's own
//! tags, and the store holds nothing that a node of feature level 9 would overlook while the cluster is at that level.

use super::{cluster::Cluster, for_seeds};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use troop_store::{Key, feature_level::read_level, read};
use uuid::Uuid;

const ADMIN: &str = "admin";
const ID: &str = "00000001-1111-4111-8111-111111111111";

struct Subject {
    entity: &'static str,
    path: &'static str,
    field: &'static str,
    tag: &'static str,
    body: fn() -> Value,
}

const SUBJECTS: [Subject; 4] = [
    Subject {
        entity: "keyauth_credentials",
        path: "/consumers/ann/key-auth",
        field: "is_replaced",
        tag: "troop-replaced",
        body: || json!({"key": "k"}),
    },
    Subject {
        entity: "plugins",
        path: "/plugins",
        field: "external_only",
        tag: "k8s-external-only",
        body: || json!({"name": "request-termination"}),
    },
    Subject {
        entity: "targets",
        path: "/upstreams/u/targets",
        field: "external_only",
        tag: "k8s-external-only",
        body: || json!({"target": "a.test:80"}),
    },
    Subject {
        entity: "routes",
        path: "/routes",
        field: "ingress_nginx",
        tag: "k8s-dialect:ingress-nginx",
        body: || json!({"paths": ["/a"]}),
    },
];

/// What the user has written.
struct Expected {
    is_set: bool,
    tags: Value,
}

fn level(cluster: &Cluster) -> u32 {
    read(&*cluster.store, read_level).unwrap().level
}

fn stored(cluster: &Cluster, subject: &Subject) -> Option<Value> {
    let key = Key::record(subject.entity, Uuid::parse_str(ID).unwrap().as_bytes());
    let row = read(&*cluster.store, |view| view.get(&key)).unwrap()?;
    Some(serde_json::from_slice(&row.value).unwrap())
}

fn has_tag(record: &Value, tag: &str) -> bool {
    record["tags"]
        .as_array()
        .is_some_and(|tags| tags.contains(&json!(tag)))
}

async fn write(
    cluster: &Cluster,
    subject: &Subject,
    before: Option<Expected>,
    random: &mut StdRng,
) -> Option<Expected> {
    let path = format!("{}/{ID}", subject.path);
    let tags = [Value::Null, json!(["a"]), json!(["a", "b"])]
        .choose(random)
        .unwrap()
        .clone();
    let is_set = random.random_bool(0.7);
    let mut body = (subject.body)();
    body["id"] = json!(ID);
    let request = match before {
        Some(_) => format!("PUT {path}"),
        None => format!("POST {}", subject.path),
    };
    match (before, random.random_range(0..5)) {
        (Some(before), 0 | 1) => {
            cluster
                .must(ADMIN, &format!("PATCH {path}"), json!({"tags": tags}))
                .await;
            return Some(Expected { tags, ..before });
        }
        (Some(_), 2) => {
            cluster.must(ADMIN, &format!("DELETE {path}"), Value::Null).await;
            return None;
        }
        // An export of release 0.6.0 has the tag.
        (_, 3) if is_set => {
            let own = tags.as_array().into_iter().flatten().cloned();
            body["tags"] = own.chain([json!(subject.tag)]).collect();
        }
        _ => {
            body["tags"] = tags.clone();
            body[subject.field] = json!(is_set);
        }
    }
    cluster.must(ADMIN, &request, body).await;
    Some(Expected { is_set, tags })
}

/// Returns whether the entity is stored with the tag, and whether with the field.
async fn check(cluster: &Cluster, subject: &Subject, expected: Option<&Expected>) -> (bool, bool) {
    let stored = stored(cluster, subject).unwrap_or_default();
    let forms = (has_tag(&stored, subject.tag), stored.get(subject.field).is_some());
    let is_set = expected.is_some_and(|expected| expected.is_set);
    assert_eq!(
        u8::from(forms.0) + u8::from(forms.1),
        u8::from(is_set),
        "{stored}"
    );
    assert!(!forms.1 || level(cluster) == 10, "{stored}");
    let index = Key::index(subject.entity, "tag", subject.tag.as_bytes());
    let indexed = read(&*cluster.store, |view| view.scan(&index, None, 2)).unwrap();
    assert_eq!(indexed.len(), usize::from(forms.0), "{stored}");
    if let Some(expected) = expected {
        let found = cluster
            .must(ADMIN, &format!("GET {}/{ID}", subject.path), Value::Null)
            .await
            .body;
        let exported = cluster.records(ADMIN).await[&(subject.entity.to_owned(), ID.to_owned())].clone();
        for shown in [found, exported.unwrap()] {
            assert_eq!(
                (shown[subject.field] == true, &shown["tags"]),
                (is_set, &expected.tags),
                "{shown}"
            );
        }
    }
    forms
}

#[tokio::test]
async fn state_is_a_field_for_readers_and_a_tag_for_nodes_of_level_9() {
    let (mut as_tag, mut as_field, mut converted_back) = (0, 0, 0);
    for_seeds(40, async |random| {
        let subject = SUBJECTS.choose(random).unwrap();
        let mut cluster = Cluster::new(9);
        cluster
            .must(ADMIN, "POST /consumers", json!({"username": "ann"}))
            .await;
        cluster.must(ADMIN, "POST /upstreams", json!({"name": "u"})).await;
        let (mut expected, mut had_field) = (None, false);
        for _ in 0..12 {
            match random.random_range(0..6) {
                0 | 1 => cluster = cluster.beside_a_node_of(10),
                2 => {
                    cluster
                        .must(ADMIN, "POST /troop/downgrade", json!({"level": 9}))
                        .await;
                    assert_eq!(level(&cluster), 9);
                    cluster = cluster.beside_a_node_of(9);
                    converted_back += usize::from(had_field);
                }
                _ => expected = write(&cluster, subject, expected, random).await,
            }
            let (has_tag, has_field) = check(&cluster, subject, expected.as_ref()).await;
            as_tag += usize::from(has_tag);
            as_field += usize::from(has_field);
            had_field = has_field;
        }
    })
    .await;
    assert!(
        as_tag >= 30 && as_field >= 30 && converted_back >= 5,
        "{as_tag} {as_field} {converted_back}"
    );
}

#[tokio::test]
async fn a_change_in_many_chunks_fits_the_level_of_the_cluster() {
    let route = |at: usize| json!({"name": format!("r{at}"), "paths": [format!("/{at}/{}", "a".repeat(2_000))], "ingress_nginx": true});
    let file = json!({"_format_version": "3.0", "routes": Vec::from_iter((0..700).map(route))});
    for known in [9, 10] {
        let cluster = Cluster::new(known);
        cluster.must(ADMIN, "POST /config", file.clone()).await;
        assert!(cluster.log_len() > 2);
        assert_eq!(level(&cluster), known);
        let written = cluster.written_after(0).into_values().flatten();
        let routes = written.filter_map(|((entity, _), record)| record.filter(|_| entity == "routes"));
        let in_form = routes.filter(|route| has_tag(route, SUBJECTS[3].tag) == (known == 9));
        assert_eq!(in_form.count(), 700);
    }
}

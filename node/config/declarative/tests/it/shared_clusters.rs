//! The file of a platform and the files of teams in one cluster.

use crate::fixture::{NOW_MS, document, load_text, one, registry, with_context};
use serde_json::{Value, json};
use troop_declarative::{Dialect, Loader, Outside, Records};

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Plain,
    Adopt,
    KeepOthers,
}

/// Applies a file as `troop config apply` does. Returns how many records it creates, updates and deletes.
fn apply(cluster: &mut Records, file: &Value, mode: Mode) -> Result<(usize, usize, usize), String> {
    let (registry, keeps_others) = (registry(), mode == Mode::KeepOthers);
    let outside = Outside::Cluster {
        records: cluster,
        keeps_others,
    };
    let loader = Loader::new(&registry).dialect(Dialect::Deck).outside(outside);
    let changes = with_context(NOW_MS, |context| {
        let loaded = loader.load_value(document(file.clone()), context).unwrap();
        loaded
            .adopting(mode == Mode::Adopt)
            .changes(&registry, cluster, context)
    });
    let changes = changes.map_err(|error| error.to_string())?;
    let changes = if keeps_others {
        changes.without_deletions()
    } else {
        changes
    };
    changes.apply(cluster);
    Ok(changes.counts())
}

fn platform(info: Value) -> Value {
    let unnamed = json!({"paths": ["/orders"]});
    json!({
        "_info": info,
        "services": [{"name": "orders", "host": "h", "routes": [unnamed], "plugins": [{"name": "key-auth"}]}],
        "consumer_groups": [{"name": "gold"}],
    })
}

fn team() -> Value {
    json!({
        "_info": {"select_tags": ["team-a"]},
        "routes": [{"name": "returns", "service": {"name": "orders"}, "paths": ["/returns"]}],
        "plugins": [{"name": "cors", "service": "orders"}],
        "consumers": [{"username": "shop", "groups": [{"name": "gold"}], "keyauth_credentials": [{"key": "s3cret"}]}],
    })
}

/// The two ways in which the platform's file leaves the entities of teams alone.
fn selections() -> [Value; 2] {
    [
        json!({"ignore_tags": ["team-*"]}),
        json!({"select_tags": ["platform"]}),
    ]
}

fn shared(info: &Value) -> Records {
    let mut cluster = Records::new();
    assert_eq!(
        apply(&mut cluster, &platform(info.clone()), Mode::Plain),
        Ok((4, 0, 0))
    );
    assert_eq!(apply(&mut cluster, &team(), Mode::Plain), Ok((5, 0, 0)));
    cluster
}

#[test]
fn neither_file_changes_the_entities_of_the_other() {
    for info in selections() {
        let mut cluster = shared(&info);
        let mut file = platform(info);
        assert_eq!(apply(&mut cluster, &file, Mode::Plain), Ok((0, 0, 0)));
        // The platform can protect a route of a team, and still deletes what it no longer lists.
        file["services"][0]["routes"] = json!([]);
        file["plugins"] = json!([{"name": "key-auth", "route": "returns"}]);
        assert_eq!(apply(&mut cluster, &file, Mode::Plain), Ok((1, 0, 1)));
        assert_eq!(apply(&mut cluster, &team(), Mode::Plain), Ok((0, 0, 0)));
    }
}

#[test]
fn a_service_with_entities_of_a_team_is_not_deleted() {
    for info in selections() {
        let mut cluster = shared(&info);
        let mut file = platform(info);
        file["services"] = json!([]);
        let error = apply(&mut cluster, &file, Mode::Plain).unwrap_err();
        assert!(error.starts_with("services orders ("), "{error}");
        assert!(
            error.contains("cannot be deleted, because routes returns ("),
            "{error}"
        );
        assert!(error.contains("team-a"), "{error}");
        assert_eq!(apply(&mut cluster, &file, Mode::KeepOthers), Ok((0, 0, 0)));
    }
}

#[test]
fn a_file_adopts_its_entities_with_their_ids_and_no_others() {
    let mut cluster = shared(&json!({}));
    let id = one(&cluster, "services", "name", "orders")["id"].clone();
    let file = platform(json!({"select_tags": ["platform"]}));
    let error = apply(&mut cluster, &file, Mode::Plain).unwrap_err();
    assert!(error.contains("is managed elsewhere: it has no tags"), "{error}");
    assert_eq!(apply(&mut cluster, &file, Mode::Adopt), Ok((0, 4, 0)));
    let service = one(&cluster, "services", "name", "orders");
    assert_eq!((&service["id"], &service["tags"]), (&id, &json!(["platform"])));
    for file in [file, team()] {
        assert_eq!(apply(&mut cluster, &file, Mode::Plain), Ok((0, 0, 0)));
    }
}

#[test]
fn an_entity_with_an_ignored_tag_is_neither_written_nor_taken_unasked() {
    let [info, _] = selections();
    let mut cluster = shared(&info);
    let mut file = platform(info);
    file["routes"] = json!([{"name": "new", "paths": ["/new"], "tags": ["team-b"]}]);
    let error = apply(&mut cluster, &file, Mode::Plain).unwrap_err();
    assert!(
        error.starts_with("routes new (") && error.contains("has the tag team-b"),
        "{error}"
    );
    file["routes"] = json!([{"name": "returns", "paths": ["/returns"]}]);
    let error = apply(&mut cluster, &file, Mode::Plain).unwrap_err();
    assert!(
        error.contains("elsewhere: it has the tag team-a, which the file ignores"),
        "{error}"
    );
    assert_eq!(apply(&mut cluster, &file, Mode::Adopt), Ok((0, 1, 0)));
}

#[test]
fn a_credential_of_others_is_named_by_its_consumer_and_not_by_its_secret() {
    let [_, info] = selections();
    let mut cluster = shared(&info);
    let mut file = platform(info);
    file["consumers"] = json!([{"username": "other", "keyauth_credentials": [{"key": "s3cret"}]}]);
    let error = apply(&mut cluster, &file, Mode::Plain).unwrap_err();
    assert!(
        error.contains(" of consumers shop is managed elsewhere"),
        "{error}"
    );
    assert!(!error.contains("s3cret"), "{error}");
}

#[test]
fn a_node_does_not_load_a_file_whose_ignored_entities_it_would_delete() {
    let text = document(json!({"_info": {"ignore_tags": ["team-*"]}})).to_string();
    assert!(load_text(&text, Dialect::Deck).is_ok());
    let error = load_text(&text, Dialect::Detected)
        .unwrap_err()
        .lines()
        .join("\n");
    assert!(
        error.contains("ignore_tags") && error.contains("troop config"),
        "{error}"
    );
}

//! What a limited role may do with the `match`, `backends` and `filters` of its routes.

use crate::teams::Teams;
use serde_json::{Value, json};

async fn service_id(teams: &Teams, name: &str) -> Value {
    let request = format!("GET /services/{name}");
    teams
        .check(&teams.guarded.local, &request, Value::Null, 200, "")
        .await["id"]
        .take()
}

fn route(mut fields: Value) -> Value {
    (fields["tags"], fields["hosts"]) = (json!(["a"]), json!(["a.test"]));
    fields
}

#[tokio::test]
async fn a_team_sends_requests_and_copies_only_to_its_own_services() {
    let teams = Teams::new().await;
    let (own, other) = (service_id(&teams, "a").await, service_id(&teams, "b").await);
    let missing = json!("0855b320-0dd2-547d-891d-601e9b38647f");
    for (service, status, part) in [
        (own, 201, ""),
        (other, 403, "use this service"),
        (missing, 403, "does not exist"),
        (json!("a"), 403, "by its id"),
    ] {
        let mirrors = json!({"mirrors": [{"service": service}]});
        for fields in [
            json!({"backends": [{"service": service}]}),
            json!({"filters": mirrors}),
            json!({"backends": [{"status": 503, "filters": mirrors}]}),
        ] {
            teams
                .check(&teams.a, "POST /routes", route(fields), status, part)
                .await;
        }
    }
}

#[tokio::test]
async fn backends_and_filters_are_no_way_around_plugins() {
    let teams = Teams::new().await;
    let own = service_id(&teams, "a").await;
    let open = json!({"host": "open.internal", "tags": ["a"]});
    let open = teams.check(&teams.a, "POST /services", open, 201, "").await["id"].take();
    let plugin = json!({"name": "file-log", "config": {"path": "/dev/null"}});
    teams.guarded.prepare("POST", "/services/a/plugins", plugin).await;
    let created = route(json!({"name": "r", "service": {"id": own}}));
    teams.check(&teams.a, "POST /routes", created, 201, "").await;
    let split = json!({"service": null, "backends": [{"service": own}]});
    teams.check(&teams.a, "PATCH /routes/r", split, 200, "").await;
    for change in [
        json!({"backends": [{"service": own}, {"service": open}]}),
        json!({"backends": null, "service": {"id": open}}),
    ] {
        teams
            .check(&teams.a, "PATCH /routes/r", change, 403, "the plugin 'file-log'")
            .await;
    }
    teams.set_role("a", json!({"plugins": ["cors"]})).await;
    let filters = json!({"filters": {"redirect": {"host": "b.test"}}});
    teams
        .check(&teams.a, "PATCH /routes/r", filters, 403, "list of plugins")
        .await;
}

#[tokio::test]
async fn a_rule_cannot_take_the_paths_of_another_team() {
    let teams = Teams::new().await;
    teams.set_role("b", json!({"paths": ["/b"]})).await;
    let rules = |path: Value| json!({"match": {"rules": [{"path": {"exact": "/a"}}, {"path": path}]}});
    let mut created = rules(json!({"prefix": "/c/"}));
    created["name"] = json!("r");
    teams
        .check(&teams.a, "POST /services/a/routes", created, 201, "")
        .await;
    for path in [
        json!({"prefix": "/b/"}),
        json!({"exact": "/%62"}),
        json!({"regex": "/c|(?i)/B"}),
        Value::Null,
    ] {
        teams
            .check(
                &teams.a,
                "PATCH /routes/r",
                rules(path),
                403,
                "belongs to the role 'b'",
            )
            .await;
    }
}

//! A plugin with an entity of its own, with routes in the Admin API, a cache and events.

use super::{EMPTY_SCHEMA, PLUGIN_FILES, add_plugin, handler, with_plugins};
use serde_json::{Value, json};
use troop_tests::{
    cluster::{Cluster, with_cluster},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::{Origin, echoed},
    response::Response,
    wire::Request,
};

#[test]
fn a_plugin_with_an_entity_of_its_own_is_served_by_every_node() {
    with_plugins(&["tenants"], |cluster| every_node_serves_tenants(cluster));
}

#[test]
fn an_uploaded_plugin_has_entities_and_endpoints_too() {
    with_cluster(3, |cluster| {
        let directory = PLUGIN_FILES.replace("?.lua", "kong/plugins/tenants");
        cluster
            .node(1)
            .run_command(&["plugin", "add", &directory])
            .expecting(0);
        every_node_serves_tenants(cluster);

        let third = cluster.node_mut(3);
        assert_eq!(third.stop(), Some(0));
        third.start();
        third.wait_healthy();
        third
            .admin()
            .post("/tenants/acme/suspend", &json!({}))
            .expecting(200);
    });
}

/// A plugin with the entity `notes`, which has these fields beside its id.
fn notes(fields: &str) -> Value {
    let daos = format!(
        "return {{ {{ name = 'notes', primary_key = {{ 'id' }}, ttl = true, fields = {{
           {{ id = require('kong.db.schema.typedefs').uuid }}, {fields} }} }} }}"
    );
    let api =
        "local gone = { DELETE = function() return kong.response.exit(418) end } return { ['/*'] = gone }";
    json!({"files": {"handler.lua": handler("", ""), "schema.lua": EMPTY_SCHEMA, "daos.lua": daos, "api.lua": api}})
}

#[test]
fn stored_entities_must_fit_a_new_version_and_keep_their_plugin() {
    const PATH: &str = "/troop/plugins/notes";
    let node = Node::single(&[]);
    let admin = node.admin();
    let (text, unique) = (
        "{ text = { type = 'string' } }",
        "{ text = { type = 'string', unique = true } }",
    );
    admin.put(PATH, &notes(text)).expecting(201);
    let add = |text: &str| admin.post("/notes", &json!({"text": text}));
    let [first, second] = ["a", "a"].map(|text| add(text).expecting(201).json()["id"].clone());
    let path = |id: &Value| format!("/notes/{}", id.as_str().expect("an id"));

    let refused = |fields: &str, status: u16, reason: &str| {
        let response = admin.put(PATH, &notes(fields)).expecting(status);
        assert!(response.text().contains(reason), "{response:?}");
    };
    refused("{ text = { type = 'integer' } }", 409, "expected an integer");
    refused(unique, 409, "another one has the same text");
    refused(
        "{ other = { type = 'foreign', reference = 'tenants' } }",
        400,
        "to built-in ones",
    );
    admin.patch(&path(&second), &json!({"text": "b"})).expecting(200);
    let fields = format!("{unique}, {{ rank = {{ type = 'integer', default = 5 }} }}");
    admin.put(PATH, &notes(&fields)).expecting(200);
    assert_eq!(admin.get(&path(&first)).expecting(200).json()["rank"], 5);
    add("b").expecting(409);

    // The plugin answers every DELETE but those of troop's own endpoints.
    admin.delete(&path(&first)).expecting(418);
    let kept = admin.delete(PATH).expecting(409);
    assert!(kept.text().contains("delete all notes first"), "{kept:?}");
    for id in [&first, &second] {
        admin.patch(&path(id), &json!({"ttl": 1})).expecting(200);
    }
    eventually(DEADLINE, "the expired notes are removed", || {
        let response = admin.delete(PATH);
        if response.status == 204 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    admin.get("/notes").expecting(404);
    admin.delete("/consumers/nobody").expecting(204);
}

fn every_node_serves_tenants(cluster: &Cluster) {
    let origin = Origin::start("origin");
    cluster
        .node(1)
        .admin()
        .publish("tenants", origin.address(), "/tenants");
    add_plugin(cluster.node(1), "tenants", "tenants", json!({}));
    records_are_managed_like_those_of_other_entities(cluster);
    a_new_record_replaces_a_cached_miss(cluster);
    a_route_in_lua_changes_a_record_on_all_nodes(cluster);
    the_configuration_as_a_file_has_the_records(cluster);
    a_deleted_consumer_takes_the_records_along(cluster);
}

fn records_are_managed_like_those_of_other_entities(cluster: &Cluster) {
    let (first, second) = (cluster.node(1).admin(), cluster.node(2).admin());
    first
        .post("/consumers", &json!({"username": "anna"}))
        .expecting(201);
    let form = Request::new("POST", "/consumers/anna/tenants");
    let form = form
        .header("Content-Type", "application/x-www-form-urlencoded")
        .body("name=umbrella&plan=team&seats=3&hosts[]=a.test");
    let created = first.send(&form).expecting(201).json();
    assert_eq!(
        (&created["seats"], &created["hosts"]),
        (&json!(3), &json!(["a.test"]))
    );

    assert_eq!(second.get("/tenants/umbrella").expecting(200).json(), created);
    let page = second.get("/consumers/anna/tenants").expecting(200).json();
    assert_eq!(page["data"], json!([created]));
    let invalid = second.post("/tenants", &json!({"name": "x", "seats": 2}));
    let invalid = invalid.expecting(400).json();
    assert_eq!(
        invalid["fields"]["@entity"],
        json!(["the free plan has one seat"])
    );
    let twin = second.post("/tenants", &json!({"name": "umbrella"}));
    assert_eq!(twin.expecting(409).json()["name"], "unique constraint violation");
    let schema = second.get("/schemas/tenants").expecting(200).json();
    assert!(schema["fields"].to_string().contains("suspended"), "{schema}");
    let paths = second.get("/openapi.json").expecting(200).json();
    assert!(paths["paths"]["/tenants/{tenants}"].is_object());

    // The plugin refuses what the Admin API would do by itself.
    let refused = first.delete("/tenants/umbrella").expecting(409).json();
    assert_eq!(refused["message"], "Suspend the tenant first");
}

fn as_tenant(cluster: &Cluster, n: usize, token: &str) -> Response {
    let request = Request::get("/tenants").header("X-Tenant-Token", token);
    cluster.node(n).proxy(&request)
}

fn a_new_record_replaces_a_cached_miss(cluster: &Cluster) {
    for n in cluster.numbers() {
        as_tenant(cluster, n, "t1").expecting(403);
    }
    let tenant = json!({"name": "acme", "token": "t1", "plan": "team"});
    let admin = cluster.node(1).admin();
    admin.post("/tenants?wait=all", &tenant).expecting(201);
    for n in cluster.numbers() {
        let seen = as_tenant(cluster, n, "t1").expecting(200).json();
        assert_eq!(
            (echoed(&seen, "X-Tenant"), echoed(&seen, "X-Plan")),
            (vec!["acme"], vec!["team"])
        );
    }
    let loads = || as_tenant(cluster, 2, "t1").expecting(200);
    let before = loads().required_header("X-Tenants-Loads").to_owned();
    assert_eq!(loads().required_header("X-Tenants-Loads"), before);
}

fn a_route_in_lua_changes_a_record_on_all_nodes(cluster: &Cluster) {
    let admin = cluster.node(2).admin();
    let suspended = admin.post("/tenants/acme/suspend", &json!({})).expecting(200);
    assert_eq!(suspended.json()["plan"], "suspended");
    as_tenant(cluster, 2, "t1").expecting(403);
    admin.get("/tenants/acme/suspend").expecting(405);

    for n in cluster.numbers() {
        // The sender of an event does not get it.
        let events = if n == 2 { "0" } else { "1" };
        eventually(DEADLINE, "the callbacks have run", || {
            let response = as_tenant(cluster, n, "t1");
            let seen = ["X-Tenants-Last", "X-Tenants-Moved", "X-Tenants-Suspended"]
                .map(|name| response.header(name).unwrap_or_default().to_owned());
            let expected = ["update acme tenants", "team>suspended", events];
            if response.status == 403 && seen == expected {
                Ok(())
            } else {
                Err(format!("{response:?}"))
            }
        });
    }

    let event = admin.post("/events/tenants:suspended", &json!({"data": "acme"}));
    assert_eq!(event.expecting(201).json()["channel"], "tenants:suspended");
    for n in cluster.numbers() {
        let events = if n == 2 { "1" } else { "2" };
        eventually(DEADLINE, "everybody gets the event", || {
            let response = as_tenant(cluster, n, "t1");
            match response.header("X-Tenants-Suspended") {
                Some(seen) if seen == events => Ok(()),
                seen => Err(format!("{seen:?}")),
            }
        });
    }
}

fn the_configuration_as_a_file_has_the_records(cluster: &Cluster) {
    let node = cluster.node(3);
    let exported = node.run_command(&["config", "export", "--format", "json"]);
    assert_eq!(exported.code, Some(0), "{exported:?}");
    let mut document: Value = serde_json::from_str(&exported.stdout).expect("an export is JSON");
    let tenants = document["tenants"].as_array_mut().expect("a list of tenants");
    assert_eq!(tenants.len(), 2, "{tenants:?}");
    let acme = tenants.iter_mut().find(|tenant| tenant["name"] == "acme");
    acme.expect("the tenant acme")["plan"] = json!("free");
    node.admin().post("/config", &document).expecting(201);
    let tenant = cluster.node(1).admin().get("/tenants/acme").expecting(200).json();
    assert_eq!(tenant["plan"], "free");
}

fn a_deleted_consumer_takes_the_records_along(cluster: &Cluster) {
    let admin = cluster.node(3).admin();
    let names = admin.get("/consumers/anna/tenant-names").expecting(200).json();
    assert_eq!(names["names"], json!(["umbrella"]));
    admin.delete("/consumers/anna").expecting(204);
    admin.get("/tenants/umbrella").expecting(404);
}

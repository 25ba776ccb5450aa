//! Consumer groups: their endpoints, and which plugins run for their members.

mod files;
mod roles;

use serde_json::{Value, json};
use troop_tests::{
    node::Node,
    origin::{Origin, echoed},
    response::Response,
    wire::Request,
};

/// A node with the route `r` of the service `r`, which needs an API key; the consumers `ann` and `bob`, whose keys are
/// their names; and the empty groups `gold` and `silver`.
struct Gateway {
    node: Node,
    _origin: Origin,
}

impl Gateway {
    fn start() -> Self {
        let (node, origin) = (Node::single(&[]), Origin::start("origin"));
        node.admin().publish("r", origin.address(), "/r");
        let gateway = Gateway {
            node,
            _origin: origin,
        };
        gateway.create("/routes/r/plugins", json!({"name": "key-auth"}));
        for name in ["ann", "bob"] {
            gateway.create("/consumers", json!({"username": name}));
            gateway.create(&format!("/consumers/{name}/key-auth"), json!({"key": name}));
        }
        for name in ["silver", "gold"] {
            gateway.create("/consumer_groups", json!({"name": name}));
        }
        gateway
    }

    #[track_caller]
    fn create(&self, path: &str, entity: Value) -> Value {
        self.node.admin().post(path, &entity).expecting(201).json()
    }

    #[track_caller]
    fn join(&self, consumer: &str, group: &str) {
        self.create(
            &format!("/consumer_groups/{group}/consumers"),
            json!({"consumer": consumer}),
        );
    }

    /// A `request-transformer` that tells the service this name. Returns its path.
    #[track_caller]
    fn label(&self, name: &str, mut scope: Value) -> String {
        scope["name"] = "request-transformer".into();
        scope["config"] = json!({"add": {"headers": [format!("x-instance:{name}")]}});
        let id = &self.create("/plugins", scope)["id"];
        format!("/plugins/{}", id.as_str().expect("an id"))
    }

    fn get(&self, key: &str) -> Response {
        get(&self.node, key)
    }

    #[track_caller]
    fn instance(&self, key: &str) -> String {
        instance(&self.node, key)
    }

    /// The values of a field in a list.
    #[track_caller]
    fn listed(&self, path: &str, field: &str) -> Vec<String> {
        let page = self.node.admin().get(path).expecting(200).json();
        let rows = page["data"].as_array().expect("a list").iter();
        let mut values: Vec<_> = rows
            .map(|row| row[field].as_str().expect("a text").to_owned())
            .collect();
        values.sort();
        values
    }
}

fn get(node: &Node, key: &str) -> Response {
    node.proxy(&Request::new("GET", "/r").header("apikey", key))
}

/// The name that the service is told for a request with this key.
#[track_caller]
fn instance(node: &Node, key: &str) -> String {
    echoed(&get(node, key).expecting(200).json(), "x-instance").join(",")
}

#[test]
fn members_are_added_listed_and_removed_from_both_ends() {
    let gateway = Gateway::start();
    let admin = gateway.node.admin();
    let added = gateway.create(
        "/consumer_groups/gold/consumers",
        json!({"consumer": ["ann", "bob", "ann"]}),
    );
    assert_eq!(added["consumer_group"]["name"], "gold");
    assert_eq!(added["consumers"].as_array().map(Vec::len), Some(2));
    let added = gateway.create("/consumers/ann/consumer_groups", json!({"group": "silver"}));
    assert_eq!(added["consumer"]["username"], "ann");
    assert_eq!(added["consumer_groups"][0]["name"], "silver");
    assert_eq!(
        gateway.listed("/consumers/ann/consumer_groups", "name"),
        ["gold", "silver"]
    );
    assert_eq!(
        gateway.listed("/default/consumer_groups/gold/consumers", "username"),
        ["ann", "bob"]
    );

    let first = admin
        .get("/consumer_groups/gold/consumers?size=1")
        .expecting(200)
        .json();
    let second = admin
        .get(first["next"].as_str().expect("a link"))
        .expecting(200)
        .json();
    assert_ne!(first["data"][0]["id"], second["data"][0]["id"]);
    let silver = admin.get("/consumer_groups/silver").expecting(200).json();
    assert_eq!(silver["consumer_group"]["name"], "silver");
    assert_eq!(silver["consumers"][0]["username"], "ann");
    let alone = admin
        .get("/consumer_groups/silver?list_consumers=false")
        .expecting(200)
        .json();
    assert_eq!(alone, json!({"consumer_group": silver["consumer_group"]}));

    for (body, status) in [
        (json!({"consumer": "ann"}), 409),
        (json!({"consumer": ["bob", "nobody"]}), 404),
        (json!({"consumer": []}), 400),
        (json!({"consumer": 5}), 400),
        (json!({}), 400),
    ] {
        admin
            .post("/consumer_groups/silver/consumers", &body)
            .expecting(status);
    }
    assert_eq!(
        gateway.listed("/consumer_groups/silver/consumers", "username"),
        ["ann"]
    );
    admin.get("/consumer_groups/lead/consumers").expecting(404);

    admin
        .delete("/consumers/ann/consumer_groups/silver")
        .expecting(204);
    admin
        .delete("/consumer_groups/silver/consumers/ann")
        .expecting(404);
    admin.delete("/consumers/bob").expecting(204);
    assert_eq!(
        gateway.listed("/consumer_groups/gold/consumers", "username"),
        ["ann"]
    );
    admin.delete("/consumer_groups/gold/consumers").expecting(204);
    assert!(gateway.listed("/consumer_group_consumers", "id").is_empty());
}

#[test]
fn the_most_specific_instance_runs_and_a_group_comes_after_the_consumer() {
    let gateway = Gateway::start();
    gateway.join("ann", "gold");
    let order = [
        "rsc", "rsg", "rc", "sc", "rg", "sg", "rs", "c", "g", "r", "s", "all",
    ];
    let paths = order.map(|name| {
        let scopes = [
            ('r', "route", json!({"name": "r"})),
            ('s', "service", json!({"name": "r"})),
            ('c', "consumer", json!({"username": "ann"})),
            ('g', "consumer_group", json!({"name": "gold"})),
        ];
        let own = scopes.into_iter().filter(|(letter, ..)| name.contains(*letter));
        gateway.label(
            name,
            Value::Object(own.map(|(_, field, value)| (field.to_owned(), value)).collect()),
        )
    });
    assert_eq!(gateway.instance("bob"), "rs");
    for (name, path) in order.iter().zip(paths) {
        assert_eq!(gateway.instance("ann"), *name);
        gateway.node.admin().delete(&path).expecting(204);
    }
}

#[test]
fn the_next_request_follows_a_change_of_members_or_names() {
    let gateway = Gateway::start();
    let admin = gateway.node.admin();
    gateway.label("all", json!({}));
    for group in ["gold", "silver"] {
        gateway.label(group, json!({"consumer_group": {"name": group}}));
    }
    assert_eq!(gateway.instance("ann"), "all");
    gateway.join("ann", "silver");
    assert_eq!(gateway.instance("ann"), "silver");
    gateway.join("ann", "gold");
    assert_eq!(gateway.instance("ann"), "gold");
    admin
        .patch("/consumer_groups/gold", &json!({"name": "tin"}))
        .expecting(200);
    assert_eq!(gateway.instance("ann"), "silver");
    admin.delete("/consumer_groups/silver").expecting(204);
    assert_eq!(gateway.instance("ann"), "gold");
    admin.delete("/consumers/ann/consumer_groups").expecting(204);
    assert_eq!(gateway.instance("ann"), "all");
    assert_eq!(
        gateway.listed("/plugins", "name"),
        ["key-auth", "request-transformer", "request-transformer"]
    );
}

#[test]
fn a_group_has_one_instance_of_a_plugin_and_only_of_plugins_for_consumers() {
    let gateway = Gateway::start();
    let admin = gateway.node.admin();
    let plugin = json!({"name": "request-termination"});
    let global = gateway.create("/plugins", plugin.clone());
    assert!(global.get("consumer_group").is_none(), "{global}");
    let own = gateway.create("/consumer_groups/gold/plugins", plugin.clone());
    admin
        .post("/consumer_groups/gold/plugins", &plugin)
        .expecting(409);
    let path = format!("/plugins/{}", own["id"].as_str().expect("an id"));
    admin
        .patch(&path, &json!({"consumer_group": null}))
        .expecting(409);
    admin
        .patch(&path, &json!({"consumer": {"username": "ann"}}))
        .expecting(400);
    admin
        .post("/consumer_groups/gold/plugins", &json!({"name": "key-auth"}))
        .expecting(400);
    for schema in [
        "plugins",
        "plugins/key-auth",
        "plugins/acl",
        "plugins/rate-limiting",
    ] {
        let text = admin.get(&format!("/schemas/{schema}")).expecting(200).text();
        assert!(
            !text.contains("consumer_group") && !text.contains("consumer-group"),
            "{text}"
        );
    }
}

#[test]
fn members_have_a_limit_each_or_one_together() {
    let gateway = Gateway::start();
    let limit = |by: &str| json!({"name": "rate-limiting", "config": {"year": 2, "limit_by": by}});
    let statuses = |keys: [&str; 4]| keys.map(|key| gateway.get(key).status);
    gateway
        .node
        .admin()
        .post("/plugins", &limit("consumer-group"))
        .expecting(400);
    gateway.create("/consumer_groups/silver/plugins", limit("consumer"));
    gateway.create("/consumer_groups/gold/plugins", limit("consumer-group"));
    gateway.create(
        "/consumer_groups/silver/consumers",
        json!({"consumer": ["ann", "bob"]}),
    );
    assert_eq!(statuses(["ann", "ann", "ann", "bob"]), [200, 200, 429, 200]);
    gateway.create(
        "/consumer_groups/gold/consumers",
        json!({"consumer": ["ann", "bob"]}),
    );
    assert_eq!(statuses(["ann", "bob", "ann", "bob"]), [200, 200, 429, 429]);
}

#[test]
fn acl_counts_consumer_groups_only_if_it_is_told_to() {
    let gateway = Gateway::start();
    gateway.join("ann", "gold");
    gateway.create("/consumers/ann/acls", json!({"group": "readers"}));
    let acl = gateway.create(
        "/routes/r/plugins",
        json!({"name": "acl", "config": {"allow": ["gold"]}}),
    );
    let statuses_with = |config: Value| {
        let path = format!("/plugins/{}", acl["id"].as_str().expect("an id"));
        gateway
            .node
            .admin()
            .patch(&path, &json!({"config": config}))
            .expecting(200);
        ["ann", "bob"].map(|key| gateway.get(key).status)
    };
    assert_eq!(statuses_with(json!({})), [403, 403]);
    assert_eq!(
        statuses_with(json!({"include_consumer_groups": true})),
        [200, 403]
    );
    assert_eq!(
        echoed(&gateway.get("ann").json(), "x-consumer-groups"),
        ["readers, gold"]
    );
    assert_eq!(
        statuses_with(json!({"allow": null, "deny": ["gold"]})),
        [403, 200]
    );
    assert_eq!(
        statuses_with(json!({"include_consumer_groups": false})),
        [200, 200]
    );
}

#[test]
fn scripts_read_the_groups_in_every_phase_and_choose_them_for_later_plugins() {
    let gateway = Gateway::start();
    gateway.join("ann", "silver");
    gateway.label("gold", json!({"consumer_group": {"name": "gold"}}));
    let names = "local names = {}
        for i, group in ipairs(kong.client.get_consumer_groups() or {}) do names[i] = group.name end
        names = '[' .. table.concat(names, ' ') .. ']'";
    let report = json!({
        "access": [format!("{names} kong.service.request.set_header('x-groups', names)")],
        "header_filter": [format!("{names} kong.response.set_header('x-groups', names)")],
    });
    gateway.create("/plugins", json!({"name": "post-function", "config": report}));
    let check = |key: &str, expected: &str| {
        let response = gateway.get(key).expecting(200);
        assert_eq!(echoed(&response.json(), "x-groups"), [expected]);
        assert_eq!(response.header("x-groups"), Some(expected));
    };
    check("ann", "[silver]");
    check("bob", "[]");
    let choose =
        "kong.client.set_authenticated_consumer_groups({kong.db.consumer_groups:select_by_name('gold')})
        kong.client.set_authenticated_consumer_groups({{id = 'x', name = 'extra'}}, {mode = 'append'})";
    gateway.create(
        "/plugins",
        json!({"name": "pre-function", "config": {"access": [choose]}}),
    );
    check("bob", "[extra gold]");
    assert_eq!(gateway.instance("bob"), "gold");
}

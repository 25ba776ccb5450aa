//! The web console, as a browser without scripts uses it.

use serde_json::{Value, json};
use std::{collections::BTreeSet, net::SocketAddr};
use troop_tests::{
    cluster::with_cluster_and,
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
    response::Response,
    wire::{self, Request},
};

pub struct Console {
    pub node: Node,
    address: SocketAddr,
}

impl Console {
    pub fn start(settings: &[(&str, &str)]) -> Self {
        let address = ports::free();
        let listen = address.to_string();
        let all: Vec<_> = settings
            .iter()
            .copied()
            .chain([("admin_gui_listen", listen.as_str())])
            .collect();
        Console {
            node: Node::single(&all),
            address,
        }
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        wire::send(self.address, &Request::get(path)).expect("the console answers")
    }

    /// Sends a form of its own page.
    #[track_caller]
    fn post(&self, path: &str, form: &str) -> Response {
        self.post_from(&format!("http://{}", self.address), path, form)
    }

    #[track_caller]
    fn post_from(&self, page: &str, path: &str, form: &str) -> Response {
        let request = Request::new("POST", path)
            .header("Host", &self.address.to_string())
            .header("Origin", page)
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(form);
        wire::send(self.address, &request).expect("the console answers")
    }
}

pub fn links(page: &str) -> impl Iterator<Item = String> {
    let links = page
        .split("href=\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next());
    links
        .filter(|link| link.starts_with('/'))
        .map(|link| link.split('#').next().unwrap_or_default().replace("&amp;", "&"))
}

#[test]
fn a_list_is_sorted_by_names_and_by_what_stands_for_a_missing_name() {
    let console = Console::start(&[]);
    for name in [json!("route-10"), json!("Route-9"), Value::Null, json!("z-route")] {
        let route = json!({"name": name, "hosts": [if name.is_null() { "unnamed.test" } else { "a.test" }]});
        console
            .node
            .admin()
            .post("/routes?wait=all", &route)
            .expecting(201);
    }
    let page = console.get("/entities/routes").expecting(200).text();
    let places =
        [">Route-9<", ">route-10<", ">unnamed.test", ">z-route<"].map(|name| page.find(name).expect(name));
    assert!(places.is_sorted() && page.contains("4 in all"), "{page}");
}

#[test]
fn the_page_of_an_entity_has_its_last_change_and_a_link_to_all() {
    let console = Console::start(&[]);
    for line in [
        "service add shop host=a.test --comment first-comment",
        "service set shop retries=1 --comment second-comment",
        "service add blog host=a.test --comment third-comment",
    ] {
        console
            .node
            .run_command(&Vec::from_iter(line.split(' ')))
            .expecting(0);
    }
    let comments =
        |page: &str| ["first", "second", "third"].map(|which| page.contains(&format!("{which}-comment")));
    let page = console.get("/entities/services/shop").expecting(200).text();
    // The graphs above that section mark the changes of all entities.
    let (_, section) = page.split_once("id=\"record-changes\"").expect("a section");
    assert_eq!(comments(section), [false, true, false], "{section}");
    let all = links(section)
        .find(|link| link.starts_with("/history?entity="))
        .expect("a link");
    assert_eq!(comments(&console.get(&all).text()), [true, true, false]);
}

#[test]
fn the_access_page_says_who_can_reach_each_route() {
    let console = Console::start(&[]);
    for line in [
        "route add public --path /a",
        "route add private --path /b",
        "plugin enable key-auth --route private",
    ] {
        console
            .node
            .run_command(&Vec::from_iter(line.split(' ')))
            .expecting(0);
    }
    let all = console.get("/access").expecting(200).text();
    assert!(
        all.contains("key-auth of the route") && all.contains(">everybody<"),
        "{all}"
    );
    let open = console.get("/access?open=1&consumer=").expecting(200).text();
    assert!(open.contains(">public<") && !open.contains(">private<"), "{open}");
    let unknown = console.get("/access?consumer=nobody").expecting(200).text();
    assert!(unknown.contains("no such consumer"), "{unknown}");
}

#[test]
fn a_service_made_in_the_console_is_served_and_can_be_undone() {
    let console = Console::start(&[]);
    let status = format!("http://{}/status/live", console.node.addresses().status)
        .replace(':', "%3A")
        .replace('/', "%2F");
    let made = console
        .post("/start", &format!("path=%2Ffirst&url={status}"))
        .expecting(303);
    let record = made.required_header("location").to_owned();
    assert_eq!(console.node.fetch("/first").status, 200);
    let page = console.get(&record).expecting(200).text();
    assert!(page.contains("/first"), "{page}");

    let history = console.get("/history").expecting(200).text();
    let change = links(&history).find(|link| {
        link.strip_prefix("/history/")
            .is_some_and(|rest| rest.parse::<u64>().is_ok())
    });
    let undo = format!("{}/undo", change.expect("the history has the change"));
    let preview = console.get(&undo).expecting(200).text();
    assert!(
        preview.contains("This changes 2 entities at once: 2 deleted."),
        "{preview}"
    );
    let seen = preview
        .split("name=\"if_revision\" value=\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    let form = format!(
        "if_revision={}&change:comment=a+mistake",
        seen.expect("the form names the revision")
    );
    console.post(&undo, &form).expecting(303);
    assert_eq!(console.node.fetch("/first").status, 404);
    assert!(console.get("/history").text().contains("a mistake"));
}

#[test]
fn the_form_for_a_new_node_says_that_an_edge_stores_credentials() {
    let page = Console::start(&[]).get("/cluster").expecting(200).text();
    assert!(
        page.contains("including an edge, stores the whole configuration with its credentials"),
        "{page}"
    );
    assert!(!page.contains("only forwards"), "{page}");
}

#[test]
fn the_link_under_the_count_of_404s_explains_a_request_that_matched_no_route() {
    let console = Console::start(&[]);
    let route = json!({"name": "shop", "hosts": ["shop.test"], "paths": ["/cart"]});
    console
        .node
        .admin()
        .post("/routes?wait=all", &route)
        .expecting(201);
    let page = eventually(DEADLINE, "the linked page has the request", || {
        console.node.fetch("/cart/%3Cb%3E?key=s3cret").expecting(404);
        let overview = console.get("/").text();
        let (before, _) = overview
            .split_once("Find out why")
            .ok_or("the overview has no link")?;
        let page = console
            .get(&links(before).last().expect("a link"))
            .expecting(200)
            .text();
        if page.contains("/cart/%3Cb%3E") {
            Ok(page)
        } else {
            Err(page)
        }
    });
    assert!(
        page.contains("the route wants shop.test") && !page.contains("s3cret"),
        "{page}"
    );
    let link = links(&page)
        .find(|link| link.contains("&url="))
        .expect("a link to the request");
    let selected = console.get(&link).expecting(200).text();
    assert!(selected.contains("the route wants shop.test"), "{selected}");
}

#[test]
fn a_test_request_shows_edits_and_the_request_to_the_service_as_text() {
    let console = Console::start(&[]);
    let origin = troop_tests::origin::Origin::start("origin");
    console.node.admin().publish("r", origin.address(), "/");
    let config = json!({"add": {"headers": ["x-tier:<gold>", "x-token:s3cret"]}});
    crate::one_route::add_plugin(&console.node, "request-transformer", config);
    let page = console
        .post("/routing", "url=http://a.test/cart")
        .expecting(200)
        .text();
    assert!(page.contains("set request header x-tier: &lt;gold&gt;"), "{page}");
    assert!(page.contains("GET /cart HTTP/1.1"), "{page}");
    assert!(!page.contains("<gold>") && !page.contains("s3cret"), "{page}");
}

#[test]
fn every_page_that_a_link_leads_to_exists() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    let service = admin
        .post("/services", &json!({"name": "shop", "host": "a.test"}))
        .json();
    let id = json!({ "id": service["id"] });
    admin.post(
        "/routes",
        &json!({"name": "cart", "paths": ["/cart"], "service": id}),
    );
    admin.post("/plugins", &json!({"name": "key-auth", "service": id}));
    admin.post("/consumers", &json!({"username": "alice"}));
    admin
        .post("/consumers/alice/key-auth", &json!({"key": "the-secret-key"}))
        .expecting(201);
    admin.post("/upstreams", &json!({"name": "backends"}));
    // More than the page of the upstream shows.
    for port in 1..=11 {
        let target = json!({"target": format!("127.0.0.1:{port}")});
        admin.post("/upstreams/backends/targets", &target).expecting(201);
    }
    let mut seen = BTreeSet::new();
    let mut open = vec!["/".to_owned()];
    while let Some(path) = open.pop() {
        // One form for a plugin is like the others.
        let is_repeated = path.contains("plugin=") && !path.contains("plugin=rate-limiting");
        if is_repeated || path == "/cluster/snapshot" || !seen.insert(path.clone()) {
            continue;
        }
        let response = console.get(&path);
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        let page = response.text();
        let is_small = page.len() < 100_000 || path.starts_with("/manual/reference/");
        assert!(is_small, "{path} has {} bytes", page.len());
        if !path.contains("secrets=1") {
            assert!(!page.contains("the-secret-key"), "{path} shows a secret");
        }
        open.extend(links(&page));
    }
    assert!(seen.len() > 40, "{seen:?}");
}

#[test]
fn a_form_of_another_web_page_changes_nothing() {
    let console = Console::start(&[]);
    let form = "path=%2Fx&url=http%3A%2F%2Fa.test";
    let refused = console.post_from("http://evil.test", "/start", form);
    assert_eq!(refused.status, 403, "{}", refused.text());
    assert_eq!(console.node.admin().get("/routes").json()["data"], json!([]));
}

#[test]
fn a_refused_form_keeps_what_was_typed_and_names_the_field() {
    let console = Console::start(&[]);
    let refused = console.post("/entities/services/new", "name=shop&host=a.test&port=99999");
    let page = refused.expecting(200).text();
    assert!(
        page.contains("value=\"99999\"") && page.contains("field-error"),
        "{page}"
    );
}

#[test]
fn a_file_is_applied_after_a_look_at_what_it_changes() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin.post("/services", &json!({"name": "old", "host": "a.test"}));
    let file =
        "config=_format_version%3A+%223.0%22%0Aservices%3A%0A-+name%3A+new%0A++url%3A+http%3A%2F%2Fa.test";
    let preview = console.post("/start/file", file).expecting(200).text();
    assert!(
        preview.contains("This changes 2 entities at once: 1 created, 1 deleted."),
        "{preview}"
    );
    assert_eq!(admin.get("/services/old").status, 200);
    let applied = console
        .post("/start/file", &format!("{file}&apply=1"))
        .expecting(303);
    assert!(applied.required_header("location").starts_with("/?changed="));
    assert_eq!(
        (
            admin.get("/services/old").status,
            admin.get("/services/new").status
        ),
        (404, 200)
    );
    let refused = console
        .post("/start/file", "config=services%3A+7")
        .expecting(200)
        .text();
    assert!(
        refused.contains("field-error") && refused.contains("services: 7"),
        "{refused}"
    );
}

#[test]
fn with_admin_auth_the_console_needs_a_login() {
    let console = Console::start(&[("admin_auth", "on")]);
    let away = console.get("/cluster").expecting(303);
    assert_eq!(away.required_header("location"), "/login?next=%2Fcluster");
    let wrong = console.post("/login?next=%2Fcluster", "token=nonsense");
    assert_eq!(wrong.status, 401, "{}", wrong.text());

    let token = std::fs::read_to_string(console.node.data_dir().join("admin-token"))
        .expect("the node writes its token");
    let opened = console
        .post("/login?next=%2Fcluster", &format!("token={}", token.trim()))
        .expecting(303);
    assert_eq!(opened.required_header("location"), "/cluster");
    let cookie = opened.required_header("set-cookie").to_owned();
    assert!(
        cookie.contains("HttpOnly") && cookie.contains("SameSite=Lax") && !cookie.contains(token.trim()),
        "{cookie}"
    );
    let cookie = cookie.split(';').next().unwrap_or_default();
    let request = Request::get("/cluster")
        .header("Host", &console.address.to_string())
        .header("Cookie", cookie);
    let page = wire::send(console.address, &request).expect("the console answers");
    assert_eq!(page.status, 200, "{}", page.text());
}

#[test]
fn a_role_for_some_entities_may_use_the_console() {
    let console = Console::start(&[("admin_auth", "on")]);
    let token = std::fs::read_to_string(console.node.data_dir().join("admin-token"))
        .expect("the node writes its token");
    let send = |method: &str, path: &str, body: Value| {
        let request = Request::new(method, path)
            .header("Kong-Admin-Token", token.trim())
            .json(&body);
        wire::send(console.node.addresses().admin, &request).expect("the node answers")
    };
    let role = json!({"tags": ["team-shop"], "write": true});
    send("PUT", "/troop/admin-roles/shop-team", role).expecting(200);
    let shop = json!({"name": "shop", "host": "a.test", "tags": ["team-shop"]});
    send("POST", "/services", shop).expecting(201);
    send("POST", "/services", json!({"name": "billing", "host": "a.test"})).expecting(201);
    let ann = json!({"name": "ann", "role": "shop-team"});
    let ann = send("POST", "/troop/admin-tokens", ann).expecting(201).json();
    let ann = ann["token"].as_str().expect("a token");

    let opened = console.post("/login", &format!("token={ann}")).expecting(303);
    let cookie = opened.required_header("set-cookie").split(';').next();
    let cookie = cookie.expect("a cookie has a value").to_owned();
    let get = |path: &str| {
        let request = Request::get(path)
            .header("Host", &console.address.to_string())
            .header("Cookie", &cookie);
        wire::send(console.address, &request).expect("the console answers")
    };
    for path in ["/", "/entities/upstreams", "/routing", "/entities/services/shop"] {
        get(path).expecting(200);
    }
    let services = get("/entities/services").expecting(200).text();
    assert!(
        services.contains("shop") && !services.contains("billing"),
        "{services}"
    );
    get("/cluster").expecting(403);
    for path in [
        "/",
        "/routing",
        "/traffic",
        "/entities/services/shop",
        "/entities/plugins/new",
        "/entities/plugins/new?plugin=cors",
    ] {
        let page = get(path).expecting(200).text();
        for refused in [
            "\"/cluster",
            "\"/history",
            "Send it",
            "plugin=pre-function",
            "value=\"global\"",
        ] {
            assert!(!page.contains(refused), "{path} offers {refused}: {page}");
        }
    }
}

#[test]
fn without_a_quorum_the_console_shows_what_its_node_has() {
    let address = ports::free();
    // The others find the address in use, and start without a console.
    let listen = address.to_string();
    with_cluster_and(3, &[("admin_gui_listen", &listen)], |cluster| {
        let shop = json!({"name": "shop", "host": "a.test"});
        cluster.node(1).admin().post("/services", &shop).expecting(201);
        cluster.node_mut(2).kill();
        cluster.node_mut(3).kill();
        for (path, part) in [("/", "<h1>Overview</h1>"), ("/entities/services", "shop")] {
            let response = wire::send(address, &Request::get(path)).expect("the console answers");
            let page = response.expecting(200).text();
            assert!(
                page.contains("The cluster has no quorum now") && page.contains(part),
                "{page}"
            );
        }
    });
}

#[test]
fn a_form_that_is_refused_twice_overwrites_nothing_of_others() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin.post("/services", &json!({"name": "shop", "host": "a.test"}));
    let form = "/entities/services/shop/edit";
    let opened = console.get(form).expecting(200).text();
    let revision = opened.split("name=\"revision\" value=\"").nth(1);
    let revision = revision.and_then(|rest| rest.split('"').next());
    let revision = revision.expect("the form has its revision").to_owned();
    admin.patch("/services/shop", &json!({"host": "theirs.test"}));
    // The first input is invalid, the second is not.
    for port in ["99999", "8080"] {
        let input = format!("revision={revision}&host=mine.test&port={port}");
        let page = console.post(form, &input).expecting(200).text();
        let is_stale = page.contains("Somebody changed this entity");
        assert!(
            is_stale || page.contains(&format!("name=\"revision\" value=\"{revision}\"")),
            "{page}"
        );
    }
    assert_eq!(admin.get("/services/shop").json()["host"], "theirs.test");
}

#[test]
fn a_role_gets_its_hosts_in_a_form() {
    let console = Console::start(&[]);
    let route = json!({"name": "early", "hosts": ["b.test"]});
    console.node.admin().post("/routes", &route).expecting(201);
    let saved = console.post(
        "/cluster/role",
        "name=b&tags=b&write=true&hosts=b.test&paths=&upstreams=b-*",
    );
    let page = saved.expecting(200).text();
    for part in ["owns host b.test, upstream b-*", "routes/early"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let page = console.post("/cluster/role", "name=a&tags=a&hosts=*.test").text();
    assert!(page.contains("belongs to the role"), "{page}");
}

#[test]
fn a_tried_request_shows_which_plugin_responded() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    let service = format!("http://{}/status/live", console.node.addresses().status);
    admin
        .post("/services", &json!({"name": "shop", "url": service}))
        .expecting(201);
    admin
        .post(
            "/services/shop/routes",
            &json!({"name": "cart", "paths": ["/cart"]}),
        )
        .expecting(201);
    admin
        .post("/routes/cart/plugins", &json!({"name": "key-auth"}))
        .expecting(201);
    admin
        .post("/consumers", &json!({"username": "anna"}))
        .expecting(201);
    admin
        .post("/consumers/anna/key-auth", &json!({"key": "the-key"}))
        .expecting(201);
    let form = "method=GET&url=http%3A%2F%2Fexample.com%2Fcart";
    let refused = console.post("/routing", form).expecting(200).text();
    assert!(
        refused.contains("Response 401 Unauthorized") && refused.contains("<strong>key-auth</strong>"),
        "{refused}"
    );
    let with_key = format!("{form}&headers=apikey%3A+the-key");
    let passed = console.post("/routing", &with_key).expecting(200).text();
    assert!(
        passed.contains("Response 200 OK")
            && passed.contains("<strong>the service at ")
            && passed.contains("anna"),
        "{passed}"
    );
}

#[test]
fn the_configuration_of_a_kong_is_copied_after_a_look_at_it() {
    let console = Console::start(&[]);
    // Kong's Admin API asks nobody for a token. By default, troop's does if the caller is a node.
    let kong = Node::single(&[("admin_auth", "off")]);
    kong.admin()
        .post("/services", &json!({"name": "shop", "host": "a.test"}))
        .expecting(201);
    let address = kong.addresses().admin.to_string().replace(':', "%3A");
    let planned = console
        .post("/start/import", &format!("url={address}"))
        .expecting(200)
        .text();
    assert!(planned.contains("This would be copied"), "{planned}");
    assert_eq!(console.node.admin().get("/services/shop").status, 404);
    let copied = console
        .post("/start/import", &format!("url={address}&copy=1"))
        .expecting(200)
        .text();
    assert!(copied.contains("Copied from Kong"), "{copied}");
    assert_eq!(
        console.node.admin().get("/services/shop").json()["host"],
        "a.test"
    );
    // Nothing listens on this port.
    let unreachable = console
        .post("/start/import", "url=127.0.0.1%3A1")
        .expecting(200)
        .text();
    assert!(
        unreachable.contains("no Kong answers at 127.0.0.1:1"),
        "{unreachable}"
    );
}

#[test]
fn a_service_is_deleted_with_the_routes_that_were_shown() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin.post("/services", &json!({"name": "shop", "host": "a.test"}));
    let route = admin
        .post(
            "/services/shop/routes",
            &json!({"name": "cart", "paths": ["/cart"]}),
        )
        .json();
    let page = console
        .get("/entities/services/shop/delete")
        .expecting(200)
        .text();
    let with = format!("/routes/{}", route["id"].as_str().expect("an id"));
    assert!(
        page.contains(&format!("name=\"with\" value=\"{with}\"")),
        "{page}"
    );
    // One that was not shown prevents it.
    admin.post(
        "/services/shop/routes",
        &json!({"name": "late", "paths": ["/late"]}),
    );
    let form = format!("with={}", with.replace('/', "%2F"));
    let refused = console
        .post("/entities/services/shop/delete", &form)
        .expecting(200)
        .text();
    assert!(refused.contains("Nothing was deleted"), "{refused}");
    assert_eq!(admin.get("/routes/cart").status, 200);
    admin.delete("/routes/late").expecting(204);
    console
        .post("/entities/services/shop/delete", &form)
        .expecting(303);
    assert_eq!(admin.get("/services").json()["data"], json!([]));
}

#[test]
fn a_private_key_is_typed_with_its_lines_and_a_made_key_is_shown_once_to_be_copied() {
    let console = Console::start(&[]);
    let form = console.get("/entities/certificates/new").expecting(200).text();
    assert!(form.contains("<textarea id=\"key\""), "{form}");
    let admin = console.node.admin();
    let consumer = admin.post("/consumers", &json!({"username": "anna"})).json();
    let id = consumer["id"].as_str().expect("an id");
    let made = console
        .post(&format!("/entities/key-auths/new?consumer={id}"), "key=&tags=")
        .expecting(303);
    let page = console
        .get(made.required_header("location"))
        .expecting(200)
        .text();
    let keys = admin.get("/consumers/anna/key-auth").json();
    let key = keys["data"][0]["key"].as_str().expect("a key");
    assert!(page.contains(key), "{page}");
}

#[test]
fn a_vault_has_the_settings_of_its_type() {
    let console = Console::start(&[]);
    let form = "prefix=secrets&config.prefix=APP_&description=&tags=";
    let made = console.post("/entities/vaults/new", form).expecting(303);
    let page = console
        .get(made.required_header("location"))
        .expecting(200)
        .text();
    assert!(
        page.contains("<h1>secrets</h1>") && page.contains("APP_"),
        "{page}"
    );
    let vault = console.node.admin().get("/vaults/secrets").json();
    assert_eq!(
        (&vault["name"], &vault["config"]["prefix"]),
        (&json!("env"), &json!("APP_"))
    );
}

#[test]
fn an_untouched_form_does_not_make_a_global_plugin() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin.post("/routes", &json!({"paths": ["/"]})).expecting(201);
    let form = "/entities/plugins/new?plugin=request-termination";
    for untouched in ["service=&route=&consumer=", "scope=limited&service="] {
        let page = console.post(form, untouched).expecting(200).text();
        assert!(page.contains("choose where the plugin applies"), "{page}");
    }
    let page = console.post(form, "scope=global").expecting(200).text();
    assert!(
        page.contains("impact bad") && page.contains("Save anyway"),
        "{page}"
    );
    assert_eq!(admin.get("/plugins").json()["data"], json!([]));
}

#[test]
fn switching_off_a_protection_asks_first() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin
        .post("/routes", &json!({"name": "billing", "paths": ["/"]}))
        .expecting(201);
    admin
        .post(
            "/routes/billing/plugins",
            &json!({"name": "key-auth", "instance_name": "keys"}),
        )
        .expecting(201);
    let path = "/entities/plugins/keys/enabled";
    let page = console.post(path, "enabled=false").expecting(200).text();
    assert!(
        page.contains("billing") && page.contains("Do it anyway"),
        "{page}"
    );
    assert_eq!(console.node.fetch("/").status, 401);
    let (_, seen) = page
        .split_once("name=\"change:seen\" value=\"")
        .expect("the page names the change");
    console
        .post(path, &format!("enabled=false&change:seen={}", &seen[..16]))
        .expecting(303);
    assert_eq!(admin.get("/plugins/keys").json()["enabled"], false);
}

#[test]
fn a_setting_that_kongs_tools_do_not_know_is_typed_and_its_secret_is_hidden() {
    let console = Console::start(&[]);
    let form = "scope=global&instance_name=limit&config.minute=5&config.redis.sentinel_password=the-secret";
    console
        .post("/entities/plugins/new?plugin=rate-limiting", form)
        .expecting(303);
    let plugin = console.node.admin().get("/plugins/limit").json();
    assert_eq!(plugin["config"]["redis"]["sentinel_password"], "the-secret");
    for path in ["/entities/plugins/limit", "/entities/plugins/limit/edit"] {
        let page = console.get(path).expecting(200).text();
        assert!(
            page.contains("sentinel_password") && !page.contains("the-secret"),
            "{page}"
        );
    }
}

#[test]
fn a_consumer_group_gets_members_and_a_plugin_that_routes_show_as_conditional() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin
        .post("/consumers", &json!({"username": "ann"}))
        .expecting(201);
    admin
        .post("/routes", &json!({"name": "cart", "paths": ["/"]}))
        .expecting(201);
    // Without it, a plugin of a group is saved with a warning.
    admin
        .post("/plugins", &json!({"name": "key-auth"}))
        .expecting(201);
    console
        .post("/entities/consumer_groups/new", "name=gold")
        .expecting(303);
    let group = "/entities/consumer_groups/gold";
    console
        .post(&format!("{group}/memberships"), "add=ann")
        .expecting(303);
    let refused = console.post(&format!("{group}/memberships"), "add=bob");
    assert!(refused.expecting(404).text().contains("bob"));
    let form = "/entities/plugins/new?plugin=rate-limiting";
    console
        .post(&format!("{form}&consumer_group=gold"), "config.minute=5")
        .expecting(303);
    console
        .post(
            form,
            "scope=limited&consumer_group=gold&route=cart&config.minute=9",
        )
        .expecting(303);
    for (path, parts) in [
        (group, ["<h1>gold</h1>", "Remove ann", "rate-limiting"]),
        (
            "/entities/consumers/ann",
            ["Remove gold", "Consumer groups", "/entities/consumer_groups"],
        ),
        (
            "/entities/routes/cart",
            [
                "some clients",
                ">consumer group gold<",
                "route cart and consumer group gold",
            ],
        ),
    ] {
        let page = console.get(path).expecting(200).text();
        assert!(parts.iter().all(|part| page.contains(part)), "{path}: {page}");
    }
    let page = console.get(&format!("{group}/delete")).expecting(200).text();
    assert!(
        page.contains("Its consumers stay") && !page.contains(">ann<"),
        "{page}"
    );
    console
        .post("/entities/consumers/ann/memberships", "remove=gold")
        .expecting(303);
    assert_eq!(
        admin.get("/consumer_groups/gold/consumers").json()["data"],
        json!([])
    );
}

#[test]
fn a_tried_request_names_the_cause_of_a_plugins_error() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    admin.post("/routes", &json!({"paths": ["/"]})).expecting(201);
    let config =
        json!({"issuer": format!("http://{}", ports::free()), "client_id": ["a"], "client_secret": ["b"]});
    admin
        .post("/plugins", &json!({"name": "openid-connect", "config": config}))
        .expecting(201);
    let page = console
        .post("/routing", "method=GET&url=a.test")
        .expecting(200)
        .text();
    for part in [
        "result bad",
        "<strong>openid-connect</strong>",
        "discovery document",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[test]
fn a_target_is_marked_as_unhealthy() {
    let console = Console::start(&[]);
    let admin = console.node.admin();
    let checks = json!({"passive": {"unhealthy": {"tcp_failures": 2}}});
    admin
        .post("/upstreams", &json!({"name": "backends", "healthchecks": checks}))
        .expecting(201);
    admin
        .post("/upstreams/backends/targets", &json!({"target": "127.0.0.1:81"}))
        .expecting(201);
    console
        .post("/targets/backends/127.0.0.1:81/unhealthy", "")
        .expecting(303);
    eventually(DEADLINE, "the page shows it", || {
        let page = console.get("/entities/upstreams/backends").text();
        page.contains("Mark healthy").then_some(()).ok_or(page)
    });
}

/// The paths of the fields that people fill in, such as `config.redis.host`.
fn field_paths(schema: &Value, above: &str, paths: &mut Vec<String>) {
    let fields = schema["fields"].as_array().into_iter().flatten();
    for (name, field) in fields.filter_map(Value::as_object).flatten() {
        let is_made = field["auto"] == true && (field["uuid"] == true || field["timestamp"] == true);
        if field["type"] == "record" {
            field_paths(field, &format!("{above}{name}."), paths);
        } else if !is_made && field.get("eq") != Some(&Value::Null) {
            paths.push(format!("{above}{name}"));
        }
    }
}

#[test]
fn the_form_of_every_plugin_and_vault_has_every_field() {
    let console = Console::start(&[]);
    let (admin, mut count) = (console.node.admin(), 0);
    for (entity, argument) in [("plugins", "plugin"), ("vaults", "type")] {
        let all = format!("/schemas/{entity}?unlisted=1");
        for name in admin.get(&all).json()["subschemas"]["names"]
            .as_array()
            .expect("a list")
        {
            let (name, mut paths) = (name.as_str().expect("a name"), Vec::new());
            field_paths(
                &admin.get(&format!("{all}&subschema={name}")).json(),
                "",
                &mut paths,
            );
            let form = console.get(&format!("/entities/{entity}/new?{argument}={name}"));
            let form = form.expecting(200).text();
            for path in paths.iter().filter(|path| *path != "name") {
                assert!(form.contains(&format!(" name=\"{path}\"")), "{name} lacks {path}");
                count += 1;
            }
        }
    }
    assert!(count > 1_000, "{count}");
}

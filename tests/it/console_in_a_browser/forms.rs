//! Lists of records and maps in forms: a form changes what was edited, and nothing else.

use super::{value_of, with_node};
use serde_json::{Value, json};
use troop_tests::{node::Node, ports};

const SAVE: &str = ".save button";

fn input(name: &str) -> String {
    format!("[name='{name}']")
}

/// `service:weight` for each backend of the route `orders`.
fn shares(node: &Node) -> Vec<String> {
    let route = node.admin().get("/routes/orders").json();
    let share = |backend: &Value| {
        format!(
            "{}:{}",
            backend["service"].as_str().unwrap_or("none"),
            backend["weight"]
        )
    };
    route["backends"]
        .as_array()
        .expect("a list")
        .iter()
        .map(share)
        .collect()
}

fn add_canary(node: &Node) {
    for name in ["old", "new", "third", "fourth"] {
        node.admin()
            .post("/services", &json!({"name": name, "host": "a.test"}))
            .expecting(201);
    }
    let filters = json!({"request_headers": {"set": [{"name": "x-canary", "value": ""}]}});
    let backends =
        json!([{"service": "old", "weight": 9}, {"service": "new", "weight": 1, "filters": filters}]);
    let route = json!({"name": "orders", "paths": ["/orders"], "backends": backends});
    node.admin().post("/routes", &route).expecting(201);
}

#[test]
#[ignore = "needs Chromium"]
fn backends_are_changed_added_moved_and_removed_in_rows() {
    with_node(|node, console| {
        let browser = &console.browser;
        add_canary(node);
        // WebDriver does not scroll to a row that is behind the bar with the buttons.
        browser.emulate(1280, 3000);
        let mut expected = node.admin().get("/routes/orders").json()["backends"].take();
        console.open("/entities/routes/orders/edit");
        assert_eq!(value_of(browser, &input("backends.1.service")), "new");
        browser.fill(&input("backends.0.weight"), "5");
        // Enter saves, although the rows come before the button.
        browser.fill(&input("backends.1.weight"), "5\u{E007}");
        browser.wait_text("#saved", "Saved");
        for at in [0, 1] {
            expected[at]["weight"] = json!(5);
        }
        assert_eq!(node.admin().get("/routes/orders").json()["backends"], expected);

        console.open("/entities/routes/orders/edit");
        browser.click(&input("removed:backends.0"));
        for (number, field, text) in [(2, "service", "third"), (3, "weight", "7")] {
            browser.click(&format!("[data-rows=backends][data-number='{number}'] > summary"));
            browser.fill(&input(&format!("backends.{number}.{field}")), text);
        }
        browser.click(SAVE);
        browser.wait_text("[id='backends.3.service-error']", "required field missing");
        assert_eq!(shares(node), ["old:5", "new:5"]);
        browser.fill(&input("backends.3.service"), "fourth");
        browser.fill(&input("position:backends.3"), "1");
        browser.click(SAVE);
        browser.wait_text("#saved", "Saved");
        assert_eq!(shares(node), ["fourth:7", "new:5", "third:1"]);
        assert_eq!(
            node.admin().get("/routes/orders").json()["backends"][1],
            expected[1]
        );
    });
}

#[test]
#[ignore = "needs Chromium"]
fn a_concurrent_change_of_the_same_lists_survives() {
    with_node(|node, console| {
        let browser = &console.browser;
        add_canary(node);
        console.open("/entities/routes/orders/edit");
        browser.fill(&input("backends.1.weight"), "5");
        browser.enter("#paths", "\n/mine");
        let backends = json!([{"service": "third"}, {"service": "old", "weight": 8}, {"service": "new"}]);
        let theirs = json!({"paths": ["/orders", "/theirs"], "backends": backends});
        node.admin().patch("/routes/orders", &theirs).expecting(200);
        browser.click(SAVE);
        browser.wait_text("main .error", "Somebody changed this entity");
        assert_eq!(shares(node), ["third:1", "old:8", "new:1"]);
        browser.click(SAVE);
        browser.wait_text("#saved", "Saved");
        assert_eq!(shares(node), ["third:1", "old:8", "new:5"]);
        assert_eq!(
            node.admin().get("/routes/orders").json()["paths"],
            json!(["/orders", "/mine", "/theirs"])
        );
    });
}

#[test]
#[ignore = "needs Chromium"]
fn an_edit_of_one_entry_keeps_the_other_entries_and_their_secrets() {
    with_node(|node, console| {
        let (admin, browser) = (node.admin(), &console.browser);
        let headers = json!({"Authorization": "Bearer 1", "X-Team": "red"});
        let log = json!({"http_endpoint": format!("http://{}", ports::free()), "headers": headers});
        let auth = json!({"header_name": "Authorization", "header_value": "the-hidden-key"});
        let target =
            json!({"route_type": "llm/v1/chat", "auth": auth, "model": {"provider": "openai", "name": "m"}});
        for (name, config, edited, pointer) in [
            ("http-log", log, "config.headers.1.value", "/headers/X-Team"),
            (
                "ai-proxy-advanced",
                json!({"targets": [target]}),
                "config.targets.0.model.name",
                "/targets/0/model/name",
            ),
        ] {
            let plugin = json!({"name": name, "instance_name": name, "config": config});
            let mut expected = admin.post("/plugins", &plugin).expecting(201).json()["config"].take();
            console.open(&format!("/entities/plugins/{name}/edit"));
            assert!(!browser.source().contains("the-hidden-key"));
            browser.fill(&input(edited), "<blue>");
            browser.click(SAVE);
            browser.wait_text("#saved", "Saved");
            assert!(!browser.source().contains("the-hidden-key"));
            *expected.pointer_mut(pointer).expect("the edited value") = json!("<blue>");
            assert_eq!(admin.get(&format!("/plugins/{name}")).json()["config"], expected);
        }
    });
}

#[test]
#[ignore = "needs Chromium"]
fn a_preview_has_the_difference_that_the_history_has_afterwards() {
    with_node(|node, console| {
        let browser = &console.browser;
        let config = json!({"secret_v1": "old-secret"});
        let plugin = json!({"name": "standard-webhooks", "instance_name": "hooks", "config": config});
        node.admin().post("/plugins", &plugin).expecting(201);
        console.open("/entities/plugins/hooks/edit");
        browser.fill(&input("config.secret_v1"), "bmV3{vault://env/hooks}");
        browser.fill(&input("config.tolerance_second"), "77");
        browser.click(".save button[name]");
        browser.wait_text("#difference", "a secret was changed");
        let previewed = browser.text("#difference table");
        assert!(
            previewed.contains("300") && previewed.contains("77"),
            "{previewed}"
        );
        assert!(!browser.source().contains("old-secret") && !browser.text("main").contains("bmV3"));
        assert_eq!(
            node.admin().get("/plugins/hooks").json()["config"]["tolerance_second"],
            300
        );
        browser.click(SAVE);
        browser.wait_text("main .warn", "[literal-reference]");
        browser.click("main a.button");
        browser.click("#saved span a");
        browser.wait_text("main table", &previewed);
    });
}

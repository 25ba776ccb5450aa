//! Usage, quotas, budgets and a month of traffic in the console.

use super::with_console;
use crate::{
    ledger::{by, shop},
    models::{
        budgets::budget,
        chat,
        provider::{Behaviour, Provider},
        route, served,
    },
};
use serde_json::json;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    origin::Origin,
};

const NAME: &str = "<img src=x>anna";

#[test]
#[ignore = "needs Chromium"]
fn a_consumer_has_its_usage_quota_and_budget_and_a_service_its_month() {
    let (origin, provider) = (Origin::start("origin"), Provider::start(Behaviour::Answers));
    with_console(|cluster, console| {
        let (browser, node) = (&console.browser, cluster.node(2));
        shop(node, origin.address(), 7);
        route(
            node,
            "chat",
            &[provider.proxy(), budget("monthly", 1_000, json!({}))],
        );
        node.run_command(&["key", "create", "anna"]).expecting(0);
        node.admin()
            .patch("/consumers/anna?wait=all", &json!({"username": NAME}))
            .expecting(200);
        assert_eq!(served(node, &by("anna"), 122), 7);
        node.proxy(&chat("chat", json!({})).header("apikey", "anna"))
            .expecting(200);
        cluster.node_mut(2).stop();
        cluster.start_stopped();
        eventually(DEADLINE, "the console's node has the traffic", || {
            let report = cluster
                .node(1)
                .admin()
                .get("/troop/traffic/services?window=86400")
                .json();
            (report["total"]["requests"] == 123).then_some(()).ok_or(report)
        });

        console.open("/usage");
        browser.wait_text("#usage tbody", NAME);
        browser.wait_text("#usage td[data-label='Requests']", "123");
        browser.wait_text("#usage td[data-label='Tokens out']", "0");
        browser.click("#usage tbody a");
        browser.wait_text("#quotas", "7 of 7");
        browser.wait_text("#usage", "shop");
        browser.wait_text("#budgets", "30 of 1000");
        assert_eq!(browser.text("#keys").matches("not since").count(), 1);
        assert_eq!(
            browser.run("return document.querySelectorAll('main img').length", &json!([])),
            Ok(json!(0))
        );
        browser.click("#quotas button");
        browser.confirm();
        browser.wait_text("#quotas", "0 of 7");

        for (path, requests) in [("/traffic/services", "123"), ("/entities/services/shop", "122")] {
            console.open(path);
            for (window, title) in [("1d", "24 hours"), ("7d", "7 days"), ("30d", "30 days")] {
                browser.click(&format!(".switch a[href$='window={window}']"));
                browser.wait_text(".switch [aria-current]", title);
                browser.wait_text("#traffic .totals dd", requests);
                assert_eq!(
                    browser.run("return document.querySelectorAll('.mark').length > 0", &json!([])),
                    Ok(json!(true))
                );
            }
        }
    });
}

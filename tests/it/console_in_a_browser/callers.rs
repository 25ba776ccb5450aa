//! An incident in the console: the heaviest callers, their live requests, and the buttons that block and rotate. What callers
//! choose stays text.

use super::with_console;
use serde_json::json;
use troop_tests::{background::while_repeating, origin::Origin, wire::Request};

const NAME: &str = "<img src=x onerror=\"window.broken=1\">'anna";
const PATH: &str = "/shop/<script>window.broken=1</script>";

#[test]
#[ignore = "needs Chromium"]
fn a_caller_is_found_watched_blocked_and_given_a_new_key_and_its_texts_stay_text() {
    let origin = Origin::start("origin");
    with_console(|cluster, console| {
        let (browser, admin) = (&console.browser, cluster.node(1).admin());
        admin.publish("shop", origin.address(), "/shop");
        let consumer = admin
            .post("/consumers", &json!({"username": NAME}))
            .expecting(201)
            .json();
        let id = consumer["id"].as_str().unwrap();
        admin
            .post(&format!("/consumers/{id}/key-auth"), &json!({"key": "old"}))
            .expecting(201);
        admin
            .post("/routes/shop/plugins?wait=all", &json!({"name": "key-auth"}))
            .expecting(201);
        let node = cluster.node(2);
        let status = |key: &str| node.proxy(&Request::get(PATH).header("apikey", key)).status;
        let check_texts = || {
            let script =
                "return [window.broken ?? 0, document.querySelectorAll('main img, main script').length]";
            assert_eq!(browser.run(script, &json!([])), Ok(json!([0, 0])));
        };
        while_repeating([|| _ = status("old")], || {
            console.open("/traffic/clients");
            browser.wait_text("#callers", "127.0.0.1");
            console.open("/traffic/consumers?route=shop");
            browser.wait_text("#callers", NAME);
            check_texts();
            browser.click("#callers a[href^='/traffic/live']");
            browser.wait_text("#requests", PATH);
            browser.wait_text("#requests", NAME);
            check_texts();

            console.open(&format!("/entities/consumers/{id}"));
            browser.wait_text("#keys", "never");
            browser.click("#block button");
            browser.confirm();
            browser.wait_text("#block", "is blocked on all routes");
            check_texts();
            console.open("/traffic/live?status=403");
            browser.wait_text("#requests", "the caller is blocked");
            console.open("/entities/caller-blocks");
            browser.wait_text("#records", NAME);
            check_texts();
        });
        console.open(&format!("/entities/consumers/{id}"));
        browser.click("#block button");
        browser.wait_text("#block", "for 1 hour");
        browser.click("#keys button");
        browser.confirm();
        browser.wait_text("h1", "The new key");
        let request = Request::get("/shop").header("apikey", &browser.text("#new-key"));
        assert_eq!(cluster.node(1).proxy(&request).status, 200);
        console.open(&format!("/entities/consumers/{id}"));
        browser.wait_text("#keys", "in 23 hours");
    });
}

//! The banner of a finished roll-out.

use super::with_node;
use serde_json::json;
use troop_tests::deadline::{DEADLINE, eventually};

const IS_ABOVE: &str =
    "const [one, other] = [...arguments].map((own) => document.querySelector(own).getBoundingClientRect());
    return one.bottom <= other.top";

#[test]
#[ignore = "needs Chromium"]
fn the_banner_of_a_finished_rollout_stands_below_alerts_and_stays_closed() {
    with_node(|node, console| {
        let (admin, browser) = (node.admin(), &console.browser);
        let is_above =
            |one: &str, other: &str| browser.run(IS_ABOVE, &json!([one, other])) == Ok(json!(true));
        admin
            .post("/services", &json!({"name": "shop", "host": "a.test"}))
            .expecting(201);
        // The overview has a warning about this path.
        admin
            .post("/services/shop/routes", &json!({"paths": ["/shop/*"]}))
            .expecting(201);
        let started = admin
            .patch("/services/shop?rollout=10m", &json!({"retries": 1}))
            .expecting(202);
        let revision = started.header("x-troop-guard").expect("a revision");
        admin
            .post(&format!("/troop/guards/{revision}/undo"), &json!({}))
            .expecting(200);

        console.open("/");
        browser.wait_text("#guards", "was aborted");
        browser.wait_text("#attention", "literal-path");
        assert!(is_above("#attention", "#guards .notice") && is_above("#guards .notice", "#traffic"));
        console.open("/entities/services/shop/edit");
        assert!(is_above("#guards .notice", "h1"));
        browser.fill("#name", "not a name");
        browser.click(".save button");
        browser.wait_text("main .error", "Not saved");
        assert!(is_above("main .error", "#guards .notice"));

        browser.click("#guards button[aria-label^=Close]");
        eventually(DEADLINE, "the banner is closed", || {
            match browser.text("#guards") {
                text if text.is_empty() => Ok(()),
                text => Err(text),
            }
        });
        assert_eq!(super::value_of(browser, "#name"), "not a name");
        console.open("/");
        assert_eq!(browser.text("#guards"), "");
        console.open("/guards");
        browser.wait_text("#guarded", "was aborted");
    });
}

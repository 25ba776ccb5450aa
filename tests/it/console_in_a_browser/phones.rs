//! The console at 390 pixels, while several changes have banners.

use super::{shop, with_node};
use serde_json::json;
use troop_tests::origin::Origin;

/// The short words of tabs, buttons and headings that are broken over two lines.
const BROKEN_WORDS: &str = r"const broken = [];
    for (const part of document.querySelectorAll('.tabs, button, .button, h1, h2, thead, dt')) {
        for (const texts = document.createTreeWalker(part, NodeFilter.SHOW_TEXT); texts.nextNode();) {
            for (const word of texts.currentNode.data.matchAll(/\b[A-Za-z]{2,14}\b/g)) {
                const range = new Range();
                range.setStart(texts.currentNode, word.index);
                range.setEnd(texts.currentNode, word.index + word[0].length);
                if (new Set([...range.getClientRects()].map((line) => line.top)).size > 1) broken.push(word[0]);
            }
        }
    }
    return [broken, document.querySelector('h1').getBoundingClientRect().top < 300];";

#[test]
#[ignore = "needs Chromium"]
fn words_stay_whole_pages_begin_on_the_first_screen_and_a_warning_takes_the_focus() {
    with_node(|node, console| {
        let (origin, admin, browser) = (Origin::start("service"), node.admin(), &console.browser);
        shop::load(node, &origin, &origin);
        let plugin = admin
            .post(
                "/routes/orders-v2/plugins",
                &json!({"name": "ip-restriction", "config": {"allow": ["10.0.0.1"]}}),
            )
            .expecting(201)
            .json();
        for retries in 1..4 {
            let started = admin
                .patch("/services/orders?rollout=10m", &json!({"retries": retries}))
                .expecting(202);
            let revision = started.header("x-troop-guard").unwrap();
            admin
                .post(&format!("/troop/guards/{revision}/undo"), &json!({}))
                .expecting(200);
        }
        browser.emulate(390, 800);
        for path in "/ /traffic /traffic/routes /entities /entities/routes /entities/services/orders /routing /targets /history /cluster /guards".split(' ') {
            console.open(path);
            assert_eq!(browser.run(BROKEN_WORDS, &json!([])), Ok(json!([[], true])), "{path}");
        }
        console.open(&format!(
            "/entities/plugins/{}/delete",
            plugin["id"].as_str().unwrap()
        ));
        browser.wait_text("#impact:focus", "harmful");
    });
}

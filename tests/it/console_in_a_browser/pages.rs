//! Pages and forms of a node with 40 services and 120 routes, also on a narrow screen.

use super::{Console, shop, with_node};
use serde_json::json;
use troop_tests::{origin::Origin, wire::Request};

/// What reaches beyond the screen, or has to be scrolled sideways. Names that are cut on purpose do neither.
const OVERFLOWING: &str = "const width = document.documentElement.clientWidth;
    document.querySelectorAll('details').forEach((details) => { details.open = true; });
    const overflows = (part) => part.getBoundingClientRect().right > width + 1 ||
        part.matches('.scroll, .card, .stage, .notice') && part.scrollWidth > part.clientWidth + 1;
    const found = [...document.querySelectorAll('body *')].filter(overflows);
    return [width, document.documentElement.scrollWidth, found.slice(0, 3).map((part) => part.outerHTML.slice(0, 150))];";

#[test]
#[ignore = "needs Chromium"]
fn nothing_overflows_at_390_pixels_or_with_a_name_of_600_characters() {
    with_node(|node, console| {
        let (origin, admin, long) = (Origin::start("service"), node.admin(), "a".repeat(600));
        shop::load(node, &origin, &origin);
        let url = format!("http://{}/{long}", origin.address());
        let (service, route) = (format!("/services/{long}"), format!("/routes/{long}"));
        for (path, body) in [
            (
                "/services".to_owned(),
                json!({"name": long, "url": url, "tags": [long]}),
            ),
            (
                format!("{service}/routes"),
                json!({"name": long, "paths": [format!("/{long}")]}),
            ),
            (
                "/consumers".to_owned(),
                json!({"username": long, "custom_id": long}),
            ),
            (
                format!("{route}/plugins"),
                json!({"name": "correlation-id", "instance_name": long, "consumer": {"username": long}}),
            ),
        ] {
            admin.post(&path, &body).expecting(201);
        }
        assert_eq!(node.fetch(&format!("/{long}")).status, 200);
        node.proxy(&Request::get("/v2/orders").header("Host", shop::HOST));
        let renamed = admin.patch(&route, &json!({"tags": [long]}));
        renamed.expecting(200);
        let revision = &admin.get("/troop/history?size=1").json()["data"][0]["revision"];
        let paths = "/ /traffic /traffic/routes /traffic/targets /entities /entities/services /entities/routes /entities/plugins \
            /entities/consumers /entities/upstreams /entities/services/LONG /entities/services/LONG/edit /entities/services/LONG/delete \
            /entities/services/LONG/routes /entities/routes/LONG /entities/routes/orders-v2 /entities/plugins/LONG /entities/plugins/LONG/edit \
            /entities/consumers/LONG /entities/plugins/new /entities/plugins/new?plugin=openid-connect /routing?url=localhost/LONG /targets \
            /history /history/REVISION /history/REVISION/undo /cluster /search?q=aaa /start /guards /manual/guides/routing";
        for width in [390, 1280] {
            console.browser.emulate(width, 800);
            for path in paths.split_whitespace() {
                console.open(
                    &path
                        .replace("LONG", &long)
                        .replace("REVISION", &revision.to_string()),
                );
                assert_eq!(console.browser.text(".content > .error"), "", "{path}");
                let found = console.browser.run(OVERFLOWING, &json!([]));
                assert_eq!(found, Ok(json!([width, width, []])), "{path}");
            }
        }
        console.browser.emulate(390, 800);
        console.browser.click("button.menu");
        console.browser.click("#sections a[href='/entities/routes']");
        console.browser.wait_text("h1", "Routes");
    });
}

#[test]
#[ignore = "needs Chromium"]
fn lists_are_counted_and_sorted_beyond_100_rows_and_a_route_shows_the_plugins_in_effect() {
    with_node(|node, console| {
        let (origin, browser) = (Origin::start("service"), &console.browser);
        shop::load(node, &origin, &origin);
        browser.emulate(1280, 800);
        console.open("/entities/routes");
        browser.wait_text("#sections [aria-current] small", "120");
        browser.wait_text("#records tbody th", "accounts-admin");
        let scroll = "document.querySelector('a[data-more]').scrollIntoView()";
        browser.run(scroll, &json!([])).expect("there are more");
        browser.wait_text("#records tbody tr:nth-child(120)", "wishlists-v2");
        browser.run("scrollTo(0, 0)", &json!([])).expect("a page");
        browser.click("th[aria-sort] a");
        browser.wait_text("#records tbody th", "wishlists-v2");
        node.admin().delete("/routes/cart-v1").expecting(204);
        browser.wait_text("#sections [aria-current] small", "119");

        console.open("/entities/routes/orders-v2");
        let plugins = "return [...document.querySelectorAll('.plugins li')].map((row) => row.innerText.replace(/\\s+/g, ' '))";
        let expected = [
            "correlation-id global",
            "cors global",
            "key-auth off service orders",
            "rate-limiting some clients consumer partner",
            "rate-limiting service orders",
        ];
        let shown = browser.run(plugins, &json!([]));
        assert_eq!(shown, Ok(json!(expected)));
        browser.click(".plugins .idle a");
        browser.wait_text("#state", "switched off");
        browser.wait_text("#record-changes", "Undo");
        browser.click("#actions a.manual");
        browser.wait_text("article h1", "key-auth");
    });
}

#[test]
#[ignore = "needs Chromium"]
fn the_form_of_a_plugin_begins_with_its_scope_and_essentials_and_has_every_field() {
    with_node(|node, console| {
        let (admin, browser) = (node.admin(), &console.browser);
        admin
            .post("/services", &json!({"name": "shop", "host": "a.test"}))
            .expecting(201);
        // ChromeDriver scrolls what it clicks to the edge of the page, behind the bar with the button.
        browser.emulate(1280, 2400);
        console.open("/entities/plugins/new?plugin=openid-connect");
        assert_eq!(
            visible_settings(console)[..3],
            ["config.issuer", "config.client_id", "config.client_secret"]
        );
        assert!(visible_settings(console).len() <= 8);
        browser.click("#other-settings > summary");
        browser.enter("input[data-find]", "sentinel_mas");
        assert_eq!(
            visible_settings(console).last().map(String::as_str),
            Some("config.redis.sentinel_master")
        );

        console.open("/entities/plugins/new?plugin=cors");
        browser.click(".save button");
        assert_eq!(
            browser.run(
                "return document.querySelector('main form').checkValidity()",
                &json!([])
            ),
            Ok(json!(false))
        );
        browser.click("input[value=limited]");
        browser.fill("#service", "shop");
        browser.click("input[name='config.methods'][value=TRACE]");
        browser.click("[id='config.credentials']");
        browser.fill("[id='config.origins']", "*");
        browser.fill("#comment", "for the app");
        browser.click(".save button");
        browser.wait_text("main", "any-origin");
        browser.click("main a.button");
        browser.wait_text("#record-changes", "for the app");
        let said = browser
            .text("#record-changes")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        assert!(said.contains("plugin cors on service shop"), "{said}");
        let plugins = admin.get("/services/shop/plugins").json();
        let config = &plugins["data"][0]["config"];
        assert_eq!(config["credentials"], true);
        assert!(
            config["methods"].to_string().contains("GET") && !config["methods"].to_string().contains("TRACE")
        );
    });
}

fn visible_settings(console: &Console) -> Vec<String> {
    let script = "const settings = document.querySelectorAll('.field [id^=\"config.\"]:is(input, select, textarea, fieldset)');
        return [...settings].filter((setting) => setting.checkVisibility()).map((setting) => setting.id)";
    let found = console.browser.run(script, &json!([])).expect("a form");
    serde_json::from_value(found).expect("a list of ids")
}

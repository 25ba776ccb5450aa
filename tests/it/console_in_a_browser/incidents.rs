//! Three nodes under traffic: an incident is seen, and a harmful change is shown before it is saved or undone after.
//! The tests print how long that took. With `TROOP_TIMED=1`, for an idle machine, they also fail if it took too long.

use super::{
    Console,
    shop::{self, Clients, HOST},
    with_console,
};
use serde_json::{Value, json};
use std::{
    env, thread,
    time::{Duration, Instant},
};
use troop_tests::{
    cluster::Cluster,
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
    wire::Request,
};

const PATHS: &[&str] = &[
    "/v2/orders",
    "/v2/catalog",
    "/v2/orders",
    "/v2/cart",
    "/v2/catalog",
    "/v1/search",
    "/v2/cart",
    "/v2/billing",
    "/v2/orders",
    "/v1/accounts",
];

/// The test gets the backend of the service `orders`.
fn under_traffic(test: impl FnOnce(&mut Cluster, &Console, Origin)) {
    with_console(|cluster, console| {
        let (orders, others) = (Origin::start("orders"), Origin::start("others"));
        shop::load(cluster.node(1), &orders, &others);
        let _clients = Clients::start(cluster, PATHS);
        eventually(DEADLINE, "requests arrive", || {
            if orders.hits() >= 100 {
                Ok(())
            } else {
                Err(orders.hits())
            }
        });
        test(cluster, console, orders);
    });
}

fn status(node: &Node, path: &str) -> u16 {
    node.proxy(&Request::get(path).header("Host", HOST)).status
}

#[track_caller]
#[allow(clippy::print_stdout, reason = "the time is a result of the test")]
fn took(what: &str, since: Instant, limit: Duration) {
    let time = since.elapsed();
    println!("{what} after {time:.1?}");
    assert!(
        time <= limit || env::var_os("TROOP_TIMED").is_none(),
        "the limit is {limit:?}"
    );
}

#[test]
#[ignore = "needs Chromium"]
fn when_a_backend_dies_the_open_first_page_names_service_and_cause() {
    under_traffic(|cluster, console, orders| {
        let browser = &console.browser;
        // So that the graphs show something.
        let wait_for_pictures =
            |seconds| env::var_os("TROOP_PICTURES").map(|_| thread::sleep(Duration::from_secs(seconds)));
        wait_for_pictures(150);
        let changed = cluster
            .node(2)
            .admin()
            .patch("/services/orders", &json!({"retries": 2}));
        changed.expecting(200);
        wait_for_pictures(70);
        console.open("/");
        browser.wait_text("#attention", "Everything is in order");
        browser.wait_text("#traffic table", "orders");

        orders.close_connections();
        drop(orders);
        let died = Instant::now();
        browser.wait_text("#attention", "Service orders");
        browser.wait_text("#attention", "refuses connections");
        took(
            "the first page names service and cause",
            died,
            Duration::from_secs(10),
        );
        assert!(!browser.text("#attention").contains("in order"));
        browser.wait_text("#traffic tbody tr", "502");
        browser.wait_text("#attention", "Look at the upstreams");
        wait_for_pictures(50);
        console.picture("overview");

        browser.click("#attention a[href^='/entities/services/']");
        browser.wait_text("h1", "orders");
        browser.wait_text("#flow .stage:last-child", "refuses connections");
        browser.wait_text("#causes", "upstream");
        browser.enter(".plot", "\u{E012}");
        browser.wait_text(".plot .tip", "failed");
        assert_eq!(
            browser.run(
                "return document.querySelectorAll('.mark').length >= 3",
                &json!([])
            ),
            Ok(json!(true))
        );
        console.open("/entities/routes/orders-v2");
        browser.wait_text("#flow", "refuses connections");
        console.picture("routing");
    });
}

#[test]
#[ignore = "needs Chromium"]
fn a_change_that_would_cause_404_is_shown_so_before_it_is_saved() {
    under_traffic(|cluster, console, _orders| {
        let browser = &console.browser;
        console.open("/entities/routes/orders-v2/delete");
        browser.wait_text("#impact.bad", "404");

        console.open("/entities/routes/orders-v2/edit");
        browser.fill("#paths", "/v3/orders");
        browser.fill("#comment", "the new version");
        browser.click(".save button");
        browser.wait_text("#impact.bad", "404");
        browser.wait_text("#impact.bad", "GET api.shop.test/v2/orders");
        assert_eq!(status(cluster.node(1), "/v2/orders"), 200);
        browser.click(".save button.danger");
        browser.wait_text("#record-changes", "the new version");
        assert_eq!(status(cluster.node(1), "/v2/orders"), 404);

        console.open("/routing?url=localhost/v3/orders");
        browser.wait_text("#found li", "orders-v2");
        browser.wait_text("#found li", HOST);
        browser.click("#sections a[href='/history']");
        browser.click("#revisions a[href$='/undo']");
        browser.wait_text("#impact", "recent requests");
        browser.click(".save button");
        browser.wait_text("main", "Undo this change");
        assert_eq!(status(cluster.node(1), "/v2/orders"), 200);
    });
}

/// Fills in one field of the service `cart`, and chooses one of the periods.
fn change_cart(console: &Console, (field, value): (&str, &str), (period, time): (&str, &str)) {
    let browser = &console.browser;
    console.open(&format!("/entities/services/cart/edit{field}"));
    browser.fill(field, value);
    browser.click(&format!("#{period} option[value='{time}']"));
    browser.click(".save button");
    browser.wait_text("#actions", "Edit");
}

#[test]
#[ignore = "needs Chromium"]
fn a_guarded_change_to_a_dead_port_is_undone_although_the_leader_dies() {
    under_traffic(|cluster, console, _orders| {
        cluster.make_leader(2);
        let port = |cluster: &Cluster| {
            cluster
                .node(3)
                .admin()
                .get("/services/cart?consistency=local")
                .json()["port"]
                .clone()
        };
        let before = port(cluster);
        let started = Instant::now();
        change_cart(
            console,
            ("#url", &format!("http://{}", ports::free())),
            ("guard", "2m"),
        );
        cluster.node_mut(2).kill();
        console.browser.wait_text("#guards", "was undone");
        took("the change is undone", started, Duration::from_secs(15));
        eventually(DEADLINE, "the service answers on every node", || {
            let statuses = [1, 3].map(|number| status(cluster.node(number), "/v2/cart"));
            if statuses == [200, 200] {
                Ok(())
            } else {
                Err(format!("{statuses:?}"))
            }
        });
        assert_eq!(port(cluster), before);
        console
            .browser
            .wait_text("#record-changes", "by troop: undo revision");
    });
}

#[test]
#[ignore = "needs Chromium"]
fn a_pending_change_is_confirmed_or_undone_on_any_page() {
    under_traffic(|cluster, console, _orders| {
        let browser = &console.browser;
        for (retries, button, end) in [("1", "Confirm", "was confirmed"), ("2", "Undo now", "was undone")] {
            change_cart(console, ("#retries", retries), ("confirm_within", "5m"));
            console.open("/entities/consumers");
            browser.wait_text("#guards", "is guarded");
            browser.click(&format!("#guards button[aria-label^='{button}']"));
            browser.wait_text("#guarded .notice", end);
            assert_eq!(cluster.node(2).admin().get("/services/cart").json()["retries"], 1);
        }
    });
}

#[test]
#[ignore = "needs Chromium"]
fn a_harmless_guarded_change_stays_100_times_of_100() {
    under_traffic(|cluster, console, _orders| {
        let admin = cluster.node(2).admin();
        let mut revisions = Vec::new();
        // Loading the form and the page after it a hundred times would take minutes.
        let send = "const form = new FormData(document.querySelector('main form'));
            form.delete('revision');
            form.set('read_timeout', arguments[0]);
            const request = { method: 'POST', body: new URLSearchParams(form), redirect: 'manual' };
            return fetch(location.href, request).then((response) => response.type);";
        console.open("/entities/services/cart/edit");
        console.browser.click("#guard option[value='30s']");
        for timeout in 60_001..=60_100 {
            assert_eq!(
                console.browser.run(send, &json!([timeout])),
                Ok(json!("opaqueredirect"))
            );
            let history = admin.get("/troop/history?size=1").json();
            revisions.push(history["data"][0]["revision"].clone());
        }
        let end = |revision: &Value| {
            eventually(2 * DEADLINE, "the guard ends", || {
                let guard = admin
                    .get(&format!("/troop/guards/{revision}"))
                    .expecting(200)
                    .json();
                if guard["state"] == "pending" {
                    Err(guard)
                } else {
                    Ok(guard)
                }
            })
        };
        for guard in revisions.iter().map(end) {
            assert_eq!(guard["state"], "passed", "{guard}");
        }
        assert_eq!(admin.get("/services/cart").json()["read_timeout"], 60_100);
        console.open("/guards");
        console.browser.wait_text("#guarded", "passed its guard");
    });
}

//! The console in Chromium, with three nodes, one of which dies.
//! `TROOP_PICTURES=1` makes the pictures of the documentation.

mod banners;
mod callers;
mod forms;
mod incidents;
mod pages;
mod phones;
mod shop;
mod usage;

use serde_json::json;
use std::{
    env,
    io::Write as _,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
};
use troop_tests::{
    browser::Browser,
    cluster::{Cluster, with_cluster_and},
    deadline::{DEADLINE, eventually},
    node::Node,
    origin::Origin,
    ports,
};

struct Console {
    browser: Browser,
    address: SocketAddr,
}

impl Console {
    #[track_caller]
    fn open(&self, path: &str) {
        self.browser.open(&format!("http://{}{path}", self.address));
    }

    /// For the documentation, if that is wanted.
    #[track_caller]
    fn picture(&self, name: &str) {
        if env::var_os("TROOP_PICTURES").is_none() {
            return;
        }
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/src/images");
        std::fs::create_dir_all(&directory).expect("a directory");
        let file = std::fs::File::create(directory.join(format!("console-{name}.png"))).expect("a file");
        let mut decode = Command::new("base64");
        decode.arg("--decode").stdin(Stdio::piped()).stdout(file);
        let mut decoding = decode.spawn().expect("base64 can be started");
        let mut input = decoding.stdin.take().expect("it is piped");
        input
            .write_all(self.browser.picture().as_bytes())
            .expect("it reads the picture");
        drop(input);
        assert!(decoding.wait().expect("it ends").success());
    }
}

/// The console is that of the first node.
fn with_console(test: impl FnOnce(&mut Cluster, &Console)) {
    let browser = Browser::start();
    browser.emulate(1280, 800);
    let address = ports::free();
    let listen = address.to_string();
    // The others find the address in use, and start without a console.
    with_cluster_and(3, &[("admin_gui_listen", &listen)], |cluster| {
        test(cluster, &Console { browser, address });
    });
}

/// The console of a node without others.
fn with_node(test: impl FnOnce(&mut Node, &Console)) {
    let browser = Browser::start();
    let address = ports::free();
    let listen = address.to_string();
    let mut node = Node::single(&[("admin_gui_listen", &listen)]);
    test(&mut node, &Console { browser, address });
}

#[test]
#[ignore = "needs Chromium"]
fn an_open_page_goes_on_after_a_restart_of_its_node_and_tells_when_its_record_is_gone() {
    with_node(|node, console| {
        let browser = &console.browser;
        let shop = json!({"name": "shop", "host": "a.test"});
        node.admin().post("/services", &shop).expecting(201);
        console.open("/entities/services/shop");
        let wait_for_warning = |expected: bool| {
            let script = "return !document.getElementById('connection').hidden";
            eventually(
                DEADLINE,
                "the page knows whether its node answers",
                || match browser.run(script, &json!([])) {
                    Ok(is_shown) if is_shown == expected => Ok(()),
                    other => Err(format!("{other:?}")),
                },
            );
        };
        node.kill();
        wait_for_warning(true);
        node.start();
        node.wait_healthy();
        wait_for_warning(false);
        let off = json!({"enabled": false});
        node.admin().patch("/services/shop", &off).expecting(200);
        browser.wait_text("#actions", "Switch on");
        node.admin().delete("/services/shop").expecting(204);
        browser.wait_text("#connection", "This was deleted");
    });
}

#[test]
#[ignore = "needs Chromium"]
fn a_second_click_sends_nothing_and_the_focus_stays_on_its_row() {
    with_node(|node, console| {
        let (admin, browser) = (node.admin(), &console.browser);
        console.open("/entities/consumers/new");
        browser.fill("#username", "ann");
        let click_twice = "let sent = 0;
            document.addEventListener('submit', (event) => {
                if (!event.defaultPrevented) sent += 1;
                event.preventDefault();
            });
            const button = document.querySelector('main form button');
            button.click();
            button.click();
            return sent;";
        assert_eq!(browser.run(click_twice, &json!([])), Ok(json!(1)));

        let backends = json!({"name": "backends"});
        admin.post("/upstreams", &backends).expecting(201);
        let targets = ["127.0.0.1:81", "127.0.0.1:82"].map(|target| {
            let made = admin.post("/upstreams/backends/targets", &json!({ "target": target }));
            made.expecting(201).json()["id"].clone()
        });
        console.open("/entities/upstreams/backends");
        let focus = "document.querySelector(\"button[aria-label='Remove 127.0.0.1:82']\").focus()";
        browser.run(focus, &json!([])).expect("the target has a button");
        let first = targets[0].as_str().expect("an id");
        admin
            .delete(&format!("/upstreams/backends/targets/{first}"))
            .expecting(204);
        eventually(DEADLINE, "the page has one target", || {
            let text = browser.text("#targets");
            if text.contains("127.0.0.1:82") && !text.contains("127.0.0.1:81") {
                Ok(())
            } else {
                Err(text)
            }
        });
        let focused = "return document.activeElement.getAttribute('aria-label')";
        assert_eq!(browser.run(focused, &json!([])), Ok(json!("Remove 127.0.0.1:82")));
    });
}

#[test]
#[ignore = "needs Chromium"]
fn the_first_route_is_made_used_and_undone() {
    with_console(|cluster, console| {
        let (service, browser) = (Origin::start("service"), &console.browser);
        cluster.node_mut(3).kill();
        console.open("/");
        browser.wait_text("#first-steps", "This cluster has no routes yet");
        browser.click("#first-steps a");
        browser.fill("#url", "ftp://files.test");
        browser.fill("#path", "shop");
        browser.click("form[action='/start'] button");
        browser.wait_text("form .field-error", "expected one of");
        browser.fill("#url", &service.address().to_string());
        browser.click("form[action='/start'] button");
        browser.wait_text("#arrived", "Waiting for the first request");
        assert_eq!(cluster.node(2).fetch("/shop").status, 200);
        browser.wait_text("#arrived", "1 request arrived");

        browser.click("form[action='/routing'] button");
        browser.wait_text("#found", "It finds the route shop");
        browser.wait_text("#sent", "Response 200 OK");
        browser.wait_text("#sent", "the service at");
        assert_eq!(service.hits(), 2);
        browser.wait_text("#ways", &service.address().to_string());

        console.open("/history");
        browser.click("#revisions li a[href$='/undo']");
        browser.wait_text("main form", "2 deleted");
        browser.fill("#comment", "only a test");
        browser.click("main form button");
        browser.wait_text("main", "only a test");
        assert_eq!(cluster.node(1).fetch("/shop").status, 404);
    });
}

#[test]
#[ignore = "needs Chromium"]
fn changes_and_dead_nodes_appear_on_open_pages_and_a_new_node_takes_the_place() {
    with_console(|cluster, console| {
        let browser = &console.browser;
        console.open("/");
        browser.wait_text("#attention", "Everything is in order");
        let service = Origin::start("service");
        let url = format!("http://{}", service.address());
        cluster
            .node(2)
            .admin()
            .post("/services", &json!({"name": "shop", "url": url}));
        cluster.node(2).admin().post(
            "/services/shop/routes",
            &json!({"name": "cart", "paths": ["/cart"]}),
        );
        browser.wait_text("#changes li", "cart");

        cluster.node_mut(3).kill();
        browser.wait_text("#attention", "node-3 does not respond");
        browser.wait_text("#nodes", "no answer");
        browser.click("#attention a[href='/cluster']");

        let follower = if cluster.leader() == 1 { 2 } else { 1 };
        browser.click(&format!("button[aria-label='Make leader: node-{follower}']"));
        eventually(DEADLINE, "the leader has changed", || {
            let leader = cluster.leader();
            if leader == follower { Ok(()) } else { Err(leader) }
        });
        browser.click("button[aria-label='Remove: node-3']");
        browser.confirm();
        eventually(DEADLINE, "the page has no node-3", || {
            let members = browser.text("#members");
            if members.contains("node-1") && !members.contains("node-3") {
                Ok(())
            } else {
                Err(members)
            }
        });
        cluster.exclude(3);

        browser.click("form[action='/cluster/join-token'] button");
        browser.wait_text("#join-command", "--token");
        let command = browser.text("#join-command");
        let value = |flag| command.split_whitespace().skip_while(|word| *word != flag).nth(1);
        let mut node = Node::new("newcomer", &[]);
        node.set_join(
            value("--join").expect("an address"),
            value("--token").expect("a token"),
        );
        node.start();
        browser.wait_text("#members", "newcomer");
        node.wait_healthy();
    });
}

#[test]
#[ignore = "needs Chromium"]
fn records_are_made_found_and_changed_while_a_node_is_dead() {
    with_console(|cluster, console| {
        let (service, browser) = (Origin::start("service"), &console.browser);
        cluster.node_mut(3).kill();
        console.open("/entities/upstreams/new");
        browser.fill("#name", "backends");
        browser.click("main form > details > summary");
        browser.fill("#slots", "5");
        browser.click("main form button");
        browser.wait_text("main .field-error", "value should be between 10 and 65536");
        assert_eq!(value_of(browser, "#name"), "backends");
        browser.fill("#slots", "100");
        browser.click("main form button");
        browser.wait_text("#saved", "Undo");

        console.open("/entities/upstreams/backends");
        browser.fill("input[name=target]", &service.address().to_string());
        browser.fill("form.add input[name=weight]", "30");
        browser.click("form.add button");
        browser.wait_text("#targets table", "node-3 no answer");
        browser.click(&format!("button[aria-label='Drain {}']", service.address()));
        browser.wait_text("#targets table", "drained");
        let targets = cluster.node(2).admin().get("/upstreams/backends/targets").json();
        assert_eq!(targets["data"][0]["weight"], 0);
        browser.click(&format!("button[aria-label='Use {}']", service.address()));
        eventually(DEADLINE, "the target is used again", || {
            let text = browser.text("#targets table");
            if text.is_empty() || text.contains("drained") {
                Err(text)
            } else {
                Ok(())
            }
        });
        let target = &cluster.node(2).admin().get("/upstreams/backends/targets").json()["data"][0];
        assert_eq!((&target["weight"], &target["tags"]), (&json!(30), &json!(null)));

        console.open("/entities/services/new");
        browser.fill("#name", "shop");
        browser.fill("#url", "http://backends");
        browser.click("main form button");
        browser.wait_text("h1", "shop");
        console.open("/entities/routes/new");
        browser.wait_text("main", "paths");
        let names = browser.run(
            "return document.getElementById('names-of-services').innerHTML",
            &json!([]),
        );
        assert!(names.expect("a list").to_string().contains("shop"));
        browser.fill("#name", "cart");
        browser.fill("#paths", "/cart");
        browser.fill("#service", "shop");
        browser.click("main form button");
        browser.wait_text("#record", "/cart");
        assert_eq!(cluster.node(1).fetch("/cart").status, 200);
        for plugin in [
            json!({"name": "cors"}),
            json!({"name": "rate-limiting", "config": {"minute": 100}}),
        ] {
            let made = cluster.node(1).admin().post("/services/shop/plugins", &plugin);
            made.expecting(201);
        }
        console.open("/routing");
        browser.wait_text("#ways", &service.address().to_string());
        browser.fill("#url", "http://example.com/cart");
        browser.click("main form button");
        browser.wait_text("#found", "It finds the route cart");
        browser.wait_text("#sent", "rate-limiting");

        console.open("/search");
        browser.enter("#q", "sho");
        browser.wait_text("#results", "shop");
        browser.click("#results a");
        browser.wait_text("#used-by", "cart");
        browser.click("a[href$='/delete']");
        browser.wait_text("main", "cannot be deleted");
    });
}

fn value_of(browser: &Browser, field: &str) -> String {
    let value = browser.run(
        "return document.querySelector(arguments[0]).value",
        &json!([field]),
    );
    value.expect("a field").as_str().expect("a text").to_owned()
}

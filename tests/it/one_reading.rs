//! A request has one reading: if a real server takes two spellings for the same host and path, both meet the same protections,
//! or the odd one is refused.
//!
//! Each page of the servers holds its own plain host and path. So whenever a spelling gets a page, the test knows which plain
//! request the server took it for, and asks troop for that one too.

mod examples;
mod servers;
mod spellings;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use servers::{HOSTS, PATHS, Server, Servers};
use std::collections::BTreeMap;
use troop_tests::{node::Node, seeds::seeds, wire::Request};

const ROUNDS: u64 = 20;
const REQUESTS_PER_ROUND: usize = 100;

#[test]
#[ignore = "needs nginx, Go, Node.js and Python"]
fn no_spelling_gets_a_page_that_its_plain_request_is_refused() {
    let servers = Servers::start();
    let node = Node::single(&[]);
    let mut served = BTreeMap::<&str, usize>::new();
    let mut stopped = BTreeMap::<&str, usize>::new();
    for seed in seeds(ROUNDS) {
        let random = &mut StdRng::seed_from_u64(seed);
        let server = &servers.all[seed as usize % servers.all.len()];
        let document = configuration(random, server);
        node.admin().post("/config", &document).expecting(201);
        let is_open = |page: &str| {
            let (host, path) = page.split_once(' ').expect("a page");
            page_at(&node, host, path).as_deref() == Some(page)
        };
        for _ in 0..REQUESTS_PER_ROUND {
            let (host, path) = spellings::any(random);
            let is_odd = !HOSTS.contains(&host.as_str()) || !PATHS.contains(&path.as_str());
            if let Some(page) = page_at(&node, &host, &path) {
                assert!(
                    is_open(&page),
                    "TROOP_PROPERTY_SEED={seed}: {} takes {host} {path} for the protected page {page}\n{document:#}",
                    server.name
                );
                *served.entry(server.name).or_default() += usize::from(is_odd);
            } else if server.page(&host, &path).is_some_and(|page| !is_open(&page)) {
                *stopped.entry(server.name).or_default() += usize::from(is_odd);
            }
        }
    }
    println!("odd spellings of open pages: {served:?}, and of protected pages: {stopped:?}");
    for server in &servers.all {
        let least = served[server.name].min(stopped[server.name]);
        assert!(least >= 5, "{}: {served:?} {stopped:?}", server.name);
    }
}

fn page_at(node: &Node, host: &str, path: &str) -> Option<String> {
    let response = node.proxy(&Request::get(path).header("Host", host));
    (response.status == 200)
        .then(|| response.text().to_string())
        .filter(|text| servers::is_page(text))
}

/// Returns a site in which either a few parts are protected, or only one part is open.
fn configuration(random: &mut StdRng, server: &Server) -> Value {
    let protections = [
        json!({"name": "key-auth"}),
        json!({"name": "ip-restriction", "config": {"allow": ["192.0.2.1"]}}),
        json!({"name": "request-termination", "config": {"status_code": 403}}),
    ];
    let plugins = json!([protections.choose(random)]);
    let admin_path = *["/admin", "/admin/", "~/admin/[a-z]+$"].choose(random).unwrap();
    let public_path = *["/public", "/public/", "~/public/[^/]+$"].choose(random).unwrap();
    let public = json!({"paths": [public_path]});
    let mut routes = match random.random_range(0..4) {
        0 => vec![json!({"paths": ["/"], "plugins": plugins}), public],
        1 => Vec::new(),
        _ => vec![
            json!({"paths": ["/"]}),
            public,
            json!({"paths": [admin_path, "~/report$", "/a:b"], "plugins": plugins}),
            json!({"hosts": ["admin.shop.test"], "plugins": plugins}),
        ],
    };
    let preserve_path = random.random_bool(0.4);
    for route in &mut routes {
        route["strip_path"] = json!(false);
        route["preserve_host"] = json!(true);
        route["preserve_path"] = json!(preserve_path);
    }
    let mut services =
        vec![json!({"name": "site", "url": format!("http://{}", server.address), "routes": routes})];
    if routes.is_empty() {
        // Only the service's path confines this route.
        let route = json!({"paths": ["/public"], "preserve_host": true, "preserve_path": preserve_path});
        services.push(
            json!({"name": "part", "url": format!("http://{}/public", server.address), "routes": [route]}),
        );
    }
    json!({"_format_version": "3.0", "services": services})
}

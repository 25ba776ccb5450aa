//! A configuration of 40 services and 120 routes, and clients that send requests to it.

use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use troop_tests::{
    cluster::Cluster,
    node::Node,
    origin::Origin,
    wire::{self, Request},
};

pub const HOST: &str = "api.shop.test";
const SERVICES: &str = "orders catalog cart search billing accounts addresses analytics audit banners checkout coupons \
    currency delivery email exports feeds fraud gifts images inventory invoices loyalty media messages payments pricing \
    profiles ratings refunds reports returns reviews sessions shipping stores support taxes warehouse wishlists";
/// Between two requests to a node.
const PAUSE: Duration = Duration::from_millis(25);

/// `orders` has a backend of its own, `catalog` an upstream, and the others share one backend.
pub fn load(node: &Node, orders: &Origin, others: &Origin) {
    let services: Vec<Value> = SERVICES
        .split_whitespace()
        .map(|name| service(name, others))
        .collect();
    let upstream = |name: &str, origin: &Origin| json!({"name": name, "targets": [{"target": origin.address().to_string(), "weight": 30}]});
    let config = json!({
        "_format_version": "3.0",
        "services": services,
        "upstreams": [upstream("orders.internal", orders), upstream("catalog.internal", others)],
        "consumers": [{"username": "partner", "plugins": [{"name": "rate-limiting", "config": {"minute": 600}}]}],
        "plugins": [{"name": "correlation-id"}, {"name": "cors"}],
    });
    let loaded = node
        .admin()
        .post("/config?wait=all", &json!({"config": config.to_string()}));
    loaded.expecting(201);
}

fn service(name: &str, origin: &Origin) -> Value {
    let route =
        |end: &str, path: String| json!({"name": format!("{name}-{end}"), "hosts": [HOST], "paths": [path]});
    let routes = [
        route("v1", format!("/v1/{name}")),
        route("v2", format!("/v2/{name}")),
        route("admin", format!("/admin/{name}")),
    ];
    let url = match name {
        "orders" | "catalog" => format!("http://{name}.internal"),
        _ => format!("http://{}", origin.address()),
    };
    let plugins = match name {
        "orders" => {
            json!([{"name": "key-auth", "enabled": false}, {"name": "rate-limiting", "config": {"minute": 100_000}}])
        }
        // Without it, the limit of the consumer would never apply, which the overview warns of.
        "wishlists" => json!([{"name": "basic-auth"}]),
        _ => json!([]),
    };
    json!({"name": name, "url": url, "routes": routes, "plugins": plugins})
}

/// Send requests to every node until they are dropped.
pub struct Clients {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Clients {
    /// The paths are requested in turn.
    pub fn start(cluster: &Cluster, paths: &'static [&'static str]) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let client = |number| {
            let (proxy, is_over) = (cluster.node(number).addresses().proxy, Arc::clone(&is_over));
            thread::spawn(move || send(proxy, paths, &is_over))
        };
        let threads = cluster.numbers().into_iter().map(client).collect();
        Clients { is_over, threads }
    }
}

fn send(proxy: SocketAddr, paths: &[&str], is_over: &AtomicBool) {
    for path in paths
        .iter()
        .cycle()
        .take_while(|_| !is_over.load(Ordering::Relaxed))
    {
        // Tests kill nodes.
        _ = wire::send(proxy, &Request::get(path).header("Host", HOST));
        thread::sleep(PAUSE);
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            _ = thread.join();
        }
    }
}

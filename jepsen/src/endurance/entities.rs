//! The configuration of an endurance run, as operations of a batch. One part of it stays for the whole run. The rest
//! consists of tenants, each with its own names, key and certificate, of which the oldest is replaced again and again.

use super::servers::Servers;
use serde_json::{Value, json};
use troop_test_kit::tls_files::TlsFiles;
use uuid::Uuid;

/// The plugin that roll-outs change.
pub const ROLLED_OUT_PLUGIN: &str = "/plugins/00000000-0000-4000-8000-000000000001";

/// The script makes garbage from the request, and tells the backend that it has run.
const SCRIPT: &str = r#"
local parts = {}
for part in kong.request.get_path():gmatch("[^/]+") do parts[#parts + 1] = part end
kong.ctx.shared.parts = parts
kong.service.request.set_header("x-lua", "lua-" .. parts[2])
"#;

fn post(path: impl Into<String>, body: Value) -> Value {
    json!({"method": "POST", "path": path.into(), "body": body})
}

fn plugin(route: &str, name: &str, config: Value) -> Value {
    post(
        format!("/routes/{route}/plugins"),
        json!({"name": name, "config": config}),
    )
}

/// Each route has the path `/NAME/`, where `NAME` is the route's name.
pub fn permanent(servers: &Servers) -> Vec<Value> {
    let (backend, refusing) = (servers.backend, servers.refusing);
    let mut operations = Vec::new();
    let services: [(_, _, _, &[&str]); 3] = [
        (
            "working",
            backend,
            60_000,
            &[
                "plain",
                "keys",
                "limited",
                "cached",
                "lua",
                "named",
                "logged",
                "upload",
                "buffered",
                "events",
                "websocket",
            ],
        ),
        ("failing", backend, 200, &["silent", "broken"]),
        ("refusing", refusing, 200, &["refused"]),
    ];
    for (service, address, timeout_ms, routes) in services {
        let url = format!("http://{address}");
        let fields = json!({"name": service, "url": url, "read_timeout": timeout_ms, "retries": 1});
        operations.push(post("/services", fields));
        operations.extend(routes.iter().map(|name| {
            let fields = json!({
                "name": name, "paths": [format!("/{name}/")], "strip_path": false,
                "request_buffering": *name != "upload",
            });
            post(format!("/services/{service}/routes"), fields)
        }));
    }
    let set_target = format!(
        "kong.service.set_target(kong.request.get_host(), {})",
        backend.port()
    );
    let queue = json!({"max_batch_size": 20, "max_entries": 200, "max_retry_time": 2});
    let metrics = json!({
        "per_consumer": true, "status_code_metrics": true, "latency_metrics": true, "bandwidth_metrics": true,
        "upstream_health_metrics": true,
    });
    let rolled_out =
        json!({"name": "response-transformer", "route": {"name": "plain"}, "config": rollout_config(0)});
    operations.extend([
        post("/plugins", json!({"name": "prometheus", "config": metrics})),
        json!({"method": "PUT", "path": ROLLED_OUT_PLUGIN, "body": rolled_out}),
        plugin("keys", "key-auth", json!({})),
        plugin(
            "limited",
            "rate-limiting",
            json!({"minute": 1, "limit_by": "ip", "policy": "cluster"}),
        ),
        plugin(
            "cached",
            "proxy-cache",
            json!({"strategy": "memory", "content_type": ["text/plain", "text/plain; charset=UTF-8"]}),
        ),
        plugin("lua", "pre-function", json!({"access": [SCRIPT]})),
        plugin("named", "pre-function", json!({"access": [set_target]})),
        plugin(
            "buffered",
            "pre-function",
            json!({"access": ["kong.request.get_raw_body()"]}),
        ),
        plugin(
            "logged",
            "http-log",
            json!({"http_endpoint": format!("http://{refusing}/"), "queue": queue}),
        ),
    ]);
    operations
}

pub fn rollout_config(number: u64) -> Value {
    json!({"add": {"headers": [format!("x-rollout:{number}")]}})
}

/// A service with a route, an upstream, a consumer and a certificate, all named after one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenant(pub u64);

impl Tenant {
    pub fn name(self) -> String {
        format!("tenant-{}", self.0)
    }

    pub fn host(self) -> String {
        format!("{}.endurance.test", self.name())
    }

    pub fn key(self) -> String {
        format!("key-of-{}", self.name())
    }

    fn certificate_path(self) -> String {
        format!(
            "/certificates/{}",
            Uuid::new_v5(&Uuid::NAMESPACE_DNS, self.host().as_bytes())
        )
    }

    /// One of the upstream's two targets refuses connections, so that retries and health checks have work.
    pub fn creation(self, servers: &Servers, authority: &TlsFiles) -> Vec<Value> {
        let (name, host, certificate) = (self.name(), self.host(), self.certificate_path());
        authority.add("tenant", &host);
        let pair = json!({"cert": authority.read("tenant.pem"), "key": authority.read("tenant.key")});
        let checks = json!({
            "active": {"healthy": {"interval": 10, "successes": 1}, "unhealthy": {"interval": 10}},
            "passive": {"unhealthy": {"tcp_failures": 2}},
        });
        let target = |address: String, weight: u32| {
            post(
                format!("/upstreams/{name}/targets"),
                json!({"target": address, "weight": weight}),
            )
        };
        vec![
            post("/upstreams", json!({"name": name, "healthchecks": checks})),
            target(format!("backend.{host}:{}", servers.backend.port()), 100),
            target(servers.refusing.to_string(), 10),
            post("/services", json!({"name": name, "host": name})),
            post(
                format!("/services/{name}/routes"),
                json!({"name": name, "hosts": [host]}),
            ),
            plugin(&name, "key-auth", json!({})),
            plugin(
                &name,
                "rate-limiting",
                json!({"month": 1_000_000, "policy": "cluster"}),
            ),
            post("/consumers", json!({"username": name})),
            post(format!("/consumers/{name}/key-auth"), json!({"key": self.key()})),
            json!({"method": "PUT", "path": certificate, "body": pair}),
            post(format!("{certificate}/snis"), json!({"name": host})),
        ]
    }

    /// The tenant's other entities are deleted with these.
    pub fn deletion(self) -> Vec<Value> {
        let named =
            ["routes", "services", "upstreams", "consumers"].map(|kind| format!("/{kind}/{}", self.name()));
        let paths = named
            .into_iter()
            .chain([format!("/snis/{}", self.host()), self.certificate_path()]);
        paths
            .map(|path| json!({"method": "DELETE", "path": path}))
            .collect()
    }
}

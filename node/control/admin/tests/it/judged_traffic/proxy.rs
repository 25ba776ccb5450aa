//! A slow and obvious gateway with its backends. It reads a document, and says how a request ends. It knows nothing of the
//! judge, and gives the truth about a change: the same requests go through the old document and the new one.

use serde_json::Value;
use std::collections::HashMap;
use troop_traffic::{Cause, ErrorKind};
use uuid::Uuid;

#[derive(Clone, Debug)]
pub struct Request {
    pub node: usize,
    pub path: &'static str,
    pub key: &'static str,
    pub wants_upgrade: bool,
    /// The service needs the header `X-Tenant` for this client.
    pub has_tenant: bool,
    /// How long the service holds it before it responds.
    pub holds_s: u64,
    /// From 0 to 1, the same under both documents: for faults that hit a share of the requests, and for incidents.
    pub luck: [f64; 2],
}

#[derive(Clone, Debug, PartialEq)]
pub enum End {
    Status(u16),
    Error(ErrorKind),
    BrokenBody,
}

#[derive(Clone, Debug)]
pub struct Response {
    /// Nil without a route.
    pub route: Uuid,
    pub service: Uuid,
    pub end: End,
    pub after_s: u64,
}

/// What holds for all requests of one second.
#[derive(Default)]
pub struct Second {
    /// The service that fails at all its addresses, and for which share of the requests.
    pub incident: Option<(&'static str, f64)>,
    /// The requests that each service has had.
    load: HashMap<usize, u64>,
}

impl Second {
    pub fn with(incident: Option<(&'static str, f64)>) -> Self {
        Second {
            incident,
            ..Second::default()
        }
    }
}

pub struct Proxy {
    /// The longest path comes first.
    routes: Vec<Route>,
    services: Vec<Service>,
    keys: Vec<String>,
}

struct Route {
    id: Uuid,
    path: String,
    service: usize,
    is_terminated: bool,
}

struct Service {
    /// The first label of its host says which application this is, the second how the server behaves, and the port how
    /// much: in percent, or in requests per second.
    application: String,
    server: String,
    amount: u64,
    path: String,
    read_timeout_s: u64,
    needs_key: bool,
    limit: Option<u64>,
    removes_tenant: bool,
}

impl Proxy {
    pub fn of(document: &Value) -> Proxy {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (mut routes, mut services) = (Vec::new(), Vec::new());
        for service in items(&document["services"]) {
            for route in items(&service["routes"]) {
                routes.extend(items(&route["paths"]).iter().map(|path| Route {
                    id: text(&route["id"]).parse().unwrap(),
                    path: text(path),
                    service: services.len(),
                    is_terminated: plugin(route, "request-termination").is_some(),
                }));
            }
            let host = text(&service["host"]);
            let (application, server) = host.split_once('.').unwrap();
            services.push(Service {
                application: application.to_owned(),
                server: server.to_owned(),
                amount: service["port"].as_u64().unwrap_or(0),
                path: text(&service["path"]),
                read_timeout_s: service["read_timeout"].as_u64().unwrap_or(60_000) / 1_000,
                needs_key: plugin(service, "key-auth").is_some(),
                limit: plugin(service, "rate-limiting").and_then(|config| config["second"].as_u64()),
                removes_tenant: plugin(service, "request-transformer")
                    .is_some_and(|config| config["remove"].is_object()),
            });
        }
        routes.sort_by_key(|route| std::cmp::Reverse(route.path.len()));
        let consumers = items(&document["consumers"]).iter();
        let credentials = consumers.flat_map(|consumer| items(&consumer["keyauth_credentials"]));
        Proxy {
            routes,
            services,
            keys: credentials.map(|credential| text(&credential["key"])).collect(),
        }
    }

    pub fn respond(&self, request: &Request, second: &mut Second) -> Response {
        let Some(route) = self
            .routes
            .iter()
            .find(|route| request.path.starts_with(&route.path))
        else {
            return Response {
                route: Uuid::nil(),
                service: Uuid::nil(),
                end: error(404, Cause::NoRoute),
                after_s: 0,
            };
        };
        let service = &self.services[route.service];
        let refusal = |status, plugin| {
            (
                End::Error(ErrorKind::plugin_response(
                    status,
                    troop_traffic::Decider {
                        plugin,
                        instance: None,
                    },
                    None,
                )),
                0,
            )
        };
        let (end, after_s) = if service.needs_key && !self.keys.iter().any(|key| key == request.key) {
            refusal(401, "key-auth")
        } else if route.is_terminated {
            refusal(403, "request-termination")
        } else {
            let load = second.load.entry(route.service).or_default();
            *load += 1;
            match *load {
                load if service.limit.is_some_and(|limit| load > limit) => refusal(429, "rate-limiting"),
                load => service.respond(request, load, second.incident),
            }
        };
        Response {
            route: route.id,
            service: Uuid::from_u128(route.service as u128 + 1),
            end,
            after_s,
        }
    }
}

impl Service {
    fn respond(&self, request: &Request, load: u64, incident: Option<(&str, f64)>) -> (End, u64) {
        let is_hit = request.luck[0] * 100.0 < self.amount as f64;
        let status = |status| (error(status, Cause::UpstreamStatus), 0);
        let timeout = (error(504, Cause::ResponseTimeout), self.read_timeout_s);
        let is_known = request.path[1..].starts_with(&self.application) && !request.path.ends_with(".php");
        let is_at_path = self.path.is_empty() || (self.path == "/v2" && request.luck[0] > 0.6);
        match self.server.as_str() {
            "dead" if is_hit => (error(502, Cause::ConnectionRefused), 0),
            "failing" if is_hit => status(500),
            "hanging" if is_hit => timeout,
            "redirecting" if is_hit => (End::Status(301), 0),
            "small" if load > self.amount => status(503),
            _ if incident
                .is_some_and(|(name, share)| name == self.application && request.luck[1] < share) =>
            {
                status(503)
            }
            _ if !is_known || !is_at_path => status(404),
            _ if request.has_tenant && self.removes_tenant => status(400),
            _ if request.holds_s >= self.read_timeout_s => timeout,
            "cutting" if is_hit && !request.wants_upgrade => (End::BrokenBody, request.holds_s),
            "plain" if request.wants_upgrade => (End::Status(200), 0),
            _ if request.wants_upgrade => (End::Status(101), 0),
            _ if self.application == "links" && self.server != "plain" => (End::Status(302), 0),
            _ => (End::Status(200), request.holds_s),
        }
    }
}

fn error(status: u16, cause: Cause) -> End {
    End::Error(ErrorKind::new(status, cause))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The configuration of the plugin with this name.
fn plugin<'v>(entity: &'v Value, name: &str) -> Option<&'v Value> {
    let mut plugins = items(&entity["plugins"]).iter();
    plugins
        .find(|plugin| plugin["name"] == name)
        .map(|plugin| &plugin["config"])
}

//! A slow and obvious gateway with its backends. It reads a document, and says how a request ends. It knows nothing of the
//! judge, and gives the truth about a change: the same requests go through the old document and the new one.

use serde_json::Value;
use std::{
    collections::HashMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};
use troop_api_types::signals::Signal;
use troop_impact::{Forwarding, Routing, SampledRequest};
use troop_reason::Reason;
use troop_router::{PartialRequest, PossibleRoute};
use troop_traffic::{Cause, Decider, ErrorKind};
use uuid::Uuid;

/// A health check that gets 404 takes its targets out after so many seconds.
pub const EJECTION_S: i64 = 35;

#[derive(Clone, Debug)]
pub struct Request {
    pub node: usize,
    pub client: Ipv4Addr,
    pub path: &'static str,
    pub key: &'static str,
    pub wants_upgrade: bool,
    /// The client sends the header `X-Tenant`, and the service needs it for this client.
    pub has_tenant: bool,
    /// It comes from a page of another origin.
    pub is_cross_origin: bool,
    /// It opens a connection with TLS for this server name.
    pub server_name: Option<&'static str>,
    /// How long the service holds it before it responds, or the longest silence on its WebSocket.
    pub holds_s: u64,
    /// Numbers from 0 to 1 that are the same under both documents. They decide whether a partial fault, an incident or a
    /// background error hits the request, and which target gets it.
    pub luck: [f64; 4],
}

#[derive(Clone, Debug, PartialEq)]
pub enum End {
    Status(u16),
    Error(ErrorKind),
    /// A failure that no status shows.
    Signal(Signal),
}

#[derive(Clone, Debug)]
pub struct Response {
    /// Nil without a route.
    pub route: Uuid,
    pub service: Uuid,
    pub consumer: Option<Uuid>,
    pub backend: Option<SocketAddr>,
    /// A target that refused the connection before another one was tried.
    pub dead_target: Option<SocketAddr>,
    pub end: End,
    pub after_s: u64,
    /// The time that the backend needs besides `after_s`.
    pub work_ms: u64,
}

/// What all requests under one document have in common.
#[derive(Clone, Default)]
pub struct World {
    pub second: i64,
    /// The service that fails at all its addresses, and for which share of the requests.
    pub incident: Option<(&'static str, f64)>,
    /// The status with which all backends fail now and then, and how often they do.
    pub background: (u16, f64),
    /// The number of requests by their counter and their window.
    counters: HashMap<(String, i64), u64>,
}

#[derive(Clone)]
pub struct Proxy {
    document: Arc<Value>,
    /// Each path with the positions of its service and its route. The longest path comes first.
    paths: Arc<[(String, usize, usize)]>,
}

/// The first label of a host says which application this is, the second how the server behaves, and the port how much: in
/// percent, or in requests per second.
struct Server<'d> {
    application: &'d str,
    behaviour: &'d str,
    amount: u64,
}

impl Proxy {
    pub fn of(document: &Value) -> Proxy {
        let mut paths = Vec::new();
        for (service, own) in items(&document["services"]).iter().enumerate() {
            for (route, own) in items(&own["routes"]).iter().enumerate() {
                paths.extend(
                    items(&own["paths"])
                        .iter()
                        .map(|path| (text(path).to_owned(), service, route)),
                );
            }
        }
        paths.sort_by_key(|(path, ..)| std::cmp::Reverse(path.len()));
        Proxy {
            document: Arc::new(document.clone()),
            paths: paths.into(),
        }
    }

    pub fn respond(&self, request: &Request, world: &mut World) -> Response {
        let mut response = Response {
            route: Uuid::nil(),
            service: Uuid::nil(),
            consumer: None,
            backend: None,
            dead_target: None,
            end: error(404, Cause::NoRoute),
            after_s: 0,
            work_ms: 0,
        };
        let is_served = |name| {
            items(&self.document["certificates"])
                .iter()
                .flat_map(|own| items(&own["snis"]))
                .any(|own| own["name"] == name)
        };
        if request.server_name.is_some_and(|name| !is_served(name)) {
            response.end = End::Signal(Signal::HandshakeFailed(0));
        } else if let Some([service, route]) = self.find(request.path) {
            (response.route, response.service) = (id(route), id(service));
            let has_key = |own: &&Value| {
                items(&own["keyauth_credentials"])
                    .iter()
                    .any(|own| own["key"] == request.key)
            };
            let consumer = items(&self.document["consumers"]).iter().find(has_key);
            let consumer = consumer.filter(|_| plugin(&[route, service], "key-auth").is_some());
            response.consumer = consumer.map(id);
            let scopes = [consumer.unwrap_or(&Value::Null), route, service, &self.document];
            match self.run_plugins(request, &scopes, world) {
                Some(end) => response.end = end,
                None => self.forward(request, &scopes, world, &mut response),
            }
        }
        response
    }

    /// The upstream and the address of each target whose health check gets 404.
    pub fn failing_probes(&self) -> Vec<(Uuid, SocketAddr)> {
        let failing = items(&self.document["upstreams"])
            .iter()
            .filter(|own| has_wrong_check(own));
        let of_upstream = |own| {
            items(Value::get(own, "targets").unwrap())
                .iter()
                .map(move |target| (id(own), address(text(&target["target"]))))
        };
        failing.flat_map(of_upstream).collect()
    }

    fn find(&self, path: &str) -> Option<[&Value; 2]> {
        let (_, service, route) = self.paths.iter().find(|(own, ..)| path.starts_with(own))?;
        let service = &self.document["services"][service];
        Some([service, &service["routes"][route]])
    }

    /// `scopes` has the consumer, the route, the service and the document.
    fn run_plugins(&self, request: &Request, scopes: &[&Value; 4], world: &mut World) -> Option<End> {
        let by = |plugin| Decider {
            plugin,
            instance: None,
        };
        let refusal = |status, name, reason| {
            Some(End::Error(ErrorKind::plugin_refusal(
                status,
                by(name),
                reason,
                None,
            )))
        };
        let config = |name| plugin(scopes, name).unwrap_or(&Value::Null);
        // A script has a comment with the percentage of the requests for which it throws.
        let percent = text(&config("pre-function")["access"][0])
            .trim_start_matches("-- ")
            .parse()
            .unwrap_or(0.0);
        if request.luck[0] * 100.0 < percent {
            return Some(End::Error(ErrorKind::plugin_failed(
                500,
                by("pre-function"),
                "attempt to index a nil value",
            )));
        }
        let headers = items(&config("cors")["headers"]);
        if request.is_cross_origin && !headers.is_empty() && !headers.contains(&"X-Api".into()) {
            return Some(End::Signal(Signal::CorsRefused));
        }
        if items(&config("ip-restriction")["deny"]).contains(&request.client.to_string().into()) {
            return refusal(403, "ip-restriction", Reason::AddressDenied);
        }
        if plugin(scopes, "key-auth").is_some() && scopes[0].is_null() {
            return refusal(401, "key-auth", Reason::InvalidCredential);
        }
        if plugin(scopes, "acl").is_some() && items(&scopes[0]["acls"]).is_empty() {
            return refusal(403, "acl", Reason::GroupDenied);
        }
        if plugin(scopes, "request-termination").is_some() {
            return Some(End::Error(ErrorKind::plugin_response(
                503,
                by("request-termination"),
                None,
            )));
        }
        let owner = scopes
            .iter()
            .find(|own| plugin(&[own], "rate-limiting").is_some())?;
        for (period, window_s) in [("second", 1), ("minute", 60)] {
            if let Some(limit) = config("rate-limiting")[period].as_u64()
                && world.count(text(&owner["id"]), window_s) > limit
            {
                return refusal(429, "rate-limiting", Reason::RateLimited);
            }
        }
        None
    }

    fn forward(&self, request: &Request, scopes: &[&Value; 4], world: &mut World, response: &mut Response) {
        let service = scopes[2];
        let upstream = items(&self.document["upstreams"])
            .iter()
            .find(|own| own["name"] == service["host"]);
        let mut target = format!(
            "{}:{}",
            text(&service["host"]),
            service["port"].as_u64().unwrap_or(80)
        );
        if let Some(upstream) = upstream {
            if has_wrong_check(upstream) && world.second >= EJECTION_S {
                return response.end = error(503, Cause::NoTarget);
            }
            let (targets, weight) = (items(&upstream["targets"]), |own: &Value| {
                own["weight"].as_f64().unwrap_or(100.0)
            });
            let mut left = request.luck[3] * targets.iter().map(weight).sum::<f64>();
            let picked = targets.iter().find(|own| {
                left -= weight(own);
                left < 0.0
            });
            target = text(&picked.unwrap()["target"]).to_owned();
            if target.contains(".dead") && service["retries"] != 0 {
                response.dead_target = Some(address(&target));
                target = text(&targets[0]["target"]).to_owned();
            }
        }
        let (host, amount) = target.split_once(':').unwrap();
        let (application, behaviour) = host.split_once('.').unwrap();
        let server = Server {
            application,
            behaviour,
            amount: amount.parse().unwrap(),
        };
        let removes_tenant = plugin(scopes, "request-transformer")
            .is_some_and(|own| own["remove"].is_object())
            || scopes[1]["filters"].is_object();
        response.backend = Some(address(&target));
        // Times spread from a third of the usual one to three times as much, and an incident slows all addresses down.
        let usual_ms = match (behaviour, application) {
            ("slow", _) => 2_000.0,
            (_, "links") => 60.0,
            _ => 10.0,
        };
        let incident = world
            .incident
            .filter(|(name, _)| *name == application)
            .map_or(1.0, |(_, share)| 30.0 * share);
        response.work_ms = (usual_ms * incident * 3f64.powf(2.0 * request.luck[1] - 1.0)) as u64;
        (response.end, response.after_s) = server.respond(request, service, removes_tenant, world);
    }
}

impl Server<'_> {
    fn respond(
        &self,
        request: &Request,
        service: &Value,
        removes_tenant: bool,
        world: &mut World,
    ) -> (End, u64) {
        let is_hit = request.luck[0] * 100.0 < self.amount as f64;
        let status = |status| (error(status, Cause::UpstreamStatus), 0);
        let timeout_s = service["read_timeout"].as_u64().unwrap_or(60_000) / 1_000;
        let timeout = (error(504, Cause::ResponseTimeout), timeout_s);
        let is_known = request.path[1..].starts_with(self.application) && !request.path.ends_with(".php");
        let is_at_path = service["path"].is_null() || (service["path"] == "/v2" && request.luck[0] > 0.6);
        let has_incident = world
            .incident
            .is_some_and(|(name, share)| name == self.application && request.luck[1] < share);
        match self.behaviour {
            "dead" if is_hit => (error(502, Cause::ConnectionRefused), 0),
            "failing" if is_hit => status(500),
            "hanging" if is_hit => timeout,
            "redirecting" if is_hit => (End::Status(301), 0),
            "small" if world.count("small", 1) > self.amount => status(503),
            "older" if request.path == "/shop/item" => status(404),
            _ if has_incident => status(503),
            _ if !is_known || !is_at_path => status(404),
            _ if request.luck[2] < world.background.1 => status(world.background.0),
            _ if request.has_tenant && removes_tenant => status(400),
            _ if request.holds_s >= timeout_s && request.wants_upgrade => {
                (End::Signal(Signal::IdleTunnel), timeout_s)
            }
            _ if request.holds_s >= timeout_s => timeout,
            "cutting" if is_hit && request.wants_upgrade => (End::Signal(Signal::BrokenTunnel), 1),
            "cutting" if is_hit => (End::Signal(Signal::BrokenBody), request.holds_s),
            "plain" if request.wants_upgrade => (End::Signal(Signal::UpgradeRefused), 0),
            _ if request.wants_upgrade => (End::Status(101), 0),
            _ if self.application == "links" => (End::Status(302), 0),
            _ => (End::Status(200), request.holds_s),
        }
    }
}

impl World {
    /// Counts one request against the capacity of the backend `small`, without serving it.
    pub fn add_load(&mut self) {
        self.count("small", 1);
    }

    /// Counts a request in a window of so many seconds, and returns how many that window has had.
    fn count(&mut self, counter: &str, window_s: i64) -> u64 {
        let window = (format!("{counter} {window_s}"), self.second.div_euclid(window_s));
        let count = self.counters.entry(window).or_default();
        *count += 1;
        *count
    }
}

impl Routing for Proxy {
    fn possible_routes(&self, request: &PartialRequest<'_>) -> Vec<PossibleRoute> {
        let possible = |[_, route]: [&Value; 2]| PossibleRoute {
            route: id(route),
            is_certain: true,
            matched_length: None,
        };
        Vec::from_iter(self.find(request.head.path).map(possible))
    }

    fn forwarding(&self, _: &PossibleRoute, request: &SampledRequest) -> Forwarding {
        let path = self
            .find(&request.path)
            .map(|[service, _]| text(&service["path"]).to_owned());
        Forwarding {
            accepts_protocol: true,
            path,
        }
    }
}

fn has_wrong_check(upstream: &Value) -> bool {
    upstream["healthchecks"]["active"]["http_path"] == "/missing"
}

fn address(target: &str) -> SocketAddr {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(target);
    (Ipv4Addr::from(hash as u32), 80).into()
}

fn error(status: u16, cause: Cause) -> End {
    End::Error(ErrorKind::new(status, cause))
}

fn id(entity: &Value) -> Uuid {
    text(&entity["id"]).parse().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The configuration of the plugin with this name, in the first of the entities that has it.
fn plugin<'v>(entities: &[&'v Value], name: &str) -> Option<&'v Value> {
    let mut plugins = entities.iter().flat_map(|own| items(&own["plugins"]));
    plugins
        .find(|plugin| plugin["name"] == name)
        .map(|plugin| &plugin["config"])
}

//! The kinds of entities whose growth is measured: a document with some number of them, a change of one, and a request
//! that has to find one.

use anyhow::Result;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use serde_json::{Value, json};
use std::net::SocketAddr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Each with a route and a plugin.
    Services,
    /// Below one prefix, told apart in the middle.
    RegexRoutes,
    /// With classes of letters and digits.
    ClassRoutes,
    /// The same as expressions.
    ExpressionRoutes,
    /// With one path.
    HeaderRoutes,
    /// Each with a key and a group.
    Consumers,
    /// Each with a target.
    Upstreams,
    /// Of one upstream with consistent hashing.
    Targets,
    /// Each with a name.
    Certificates,
    Vaults,
}

/// A request to the proxy.
pub struct Probe {
    pub path: String,
    pub headers: String,
}

/// The number of the entity that is changed and requested.
const CHOSEN: usize = 7;

impl Kind {
    /// The document also has the route `/plain`. Everything leads to `origin`.
    pub fn document(self, count: usize, origin: SocketAddr) -> Result<Value> {
        let url = format!("http://{origin}");
        let each = |entity: &dyn Fn(usize) -> Value| (0..count).map(entity).collect::<Vec<_>>();
        let route =
            |n: usize, path: String| json!({"name": format!("e{n}"), "paths": [path], "service": "plain"});
        let mut document = json!({
            "_format_version": "3.0",
            "services": [{"name": "plain", "url": url, "routes": [{"name": "plain", "paths": ["/plain"]}]}],
        });
        let mut services = Vec::new();
        match self {
            Kind::Services => {
                services = each(&|n| {
                    let routes = [json!({"name": format!("e{n}"), "paths": [format!("/e{n}/")]})];
                    json!({"name": format!("e{n}"), "url": url, "routes": routes, "plugins": [{"name": "cors"}]})
                });
            }
            Kind::RegexRoutes => {
                document["routes"] = each(&|n| route(n, format!("~/api/v[0-9]+/p{n}/[a-z]+"))).into();
            }
            Kind::ClassRoutes => {
                document["routes"] = each(&|n| route(n, format!(r"~/api/p{n}/(?<id>\w+)/\d+$"))).into();
            }
            Kind::ExpressionRoutes => {
                let with_expression = |n: usize| {
                    let expression = format!(r##"http.path ~ r#"^/api/p{n}/(?<id>\w+)/\d+$"#"##);
                    json!({"name": format!("e{n}"), "expression": expression, "service": "plain"})
                };
                document["routes"] = each(&with_expression).into();
            }
            Kind::HeaderRoutes => {
                let with_header = |n| {
                    let mut route = route(n, "/api".to_owned());
                    route["headers"] = json!({"x-tenant": [format!("t{n}")]});
                    route
                };
                document["routes"] = each(&with_header).into();
            }
            Kind::Consumers => {
                let routes =
                    [json!({"name": "keyed", "paths": ["/keyed"], "plugins": [{"name": "key-auth"}]})];
                services.push(json!({"name": "keyed", "url": url, "routes": routes}));
                document["consumers"] = each(&consumer).into();
            }
            Kind::Upstreams => {
                services.push(balanced_service());
                let upstream =
                    |n| json!({"name": format!("e{n}"), "targets": [{"target": origin.to_string()}]});
                document["upstreams"] = each(&upstream).into();
            }
            Kind::Targets => {
                services.push(balanced_service());
                // They have no server, and get no requests.
                let target = |n: usize| json!({"target": format!("127.1.{}.{}:9", n / 250, n % 250 + 1)});
                let name = format!("e{CHOSEN}");
                let targets = each(&target);
                document["upstreams"] = json!([{"name": name, "algorithm": "consistent-hashing", "hash_on": "ip", "targets": targets}]);
            }
            Kind::Certificates => {
                document["certificates"] = (0..count).map(certificate).collect::<Result<Value>>()?;
            }
            Kind::Vaults => {
                document["vaults"] = each(&|n| json!({"name": "env", "prefix": format!("e{n}")})).into();
            }
        }
        if let Some(all) = document["services"].as_array_mut() {
            all.extend(services);
        }
        Ok(document)
    }

    /// Method, path and body of a write. Each `round` changes something.
    pub fn change(self, round: usize) -> (&'static str, String, Value) {
        let tags = json!({"tags": [format!("round-{round}")]});
        let collection = match self {
            Kind::Services => "services",
            Kind::RegexRoutes | Kind::ClassRoutes | Kind::ExpressionRoutes | Kind::HeaderRoutes => "routes",
            Kind::Consumers => "consumers",
            Kind::Upstreams => "upstreams",
            Kind::Certificates => "certificates",
            Kind::Vaults => "vaults",
            Kind::Targets => {
                let path = format!("/upstreams/e{CHOSEN}/targets/127.1.0.1:9");
                return ("PATCH", path, json!({"weight": 101 + round}));
            }
        };
        ("PATCH", format!("/{collection}/e{CHOSEN}"), tags)
    }

    /// A request that gets a 200.
    pub fn probe(self) -> Probe {
        let (path, headers) = match self {
            Kind::Services => (format!("/e{CHOSEN}/"), String::new()),
            Kind::RegexRoutes => (format!("/api/v2/p{CHOSEN}/orders"), String::new()),
            Kind::ClassRoutes | Kind::ExpressionRoutes => {
                (format!("/api/p{CHOSEN}/orders/12"), String::new())
            }
            Kind::HeaderRoutes => ("/api".to_owned(), format!("X-Tenant: t{CHOSEN}\r\n")),
            Kind::Consumers => ("/keyed".to_owned(), format!("apikey: key-{CHOSEN}\r\n")),
            Kind::Upstreams => ("/balanced".to_owned(), String::new()),
            Kind::Targets | Kind::Certificates | Kind::Vaults => return Probe::plain(),
        };
        Probe { path, headers }
    }
}

impl Probe {
    pub fn plain() -> Self {
        Probe {
            path: "/plain".to_owned(),
            headers: String::new(),
        }
    }
}

fn consumer(n: usize) -> Value {
    json!({"username": format!("e{n}"), "keyauth_credentials": [{"key": format!("key-{n}")}], "acls": [{"group": "all"}]})
}

fn balanced_service() -> Value {
    json!({"name": "balanced", "host": format!("e{CHOSEN}"), "routes": [{"name": "balanced", "paths": ["/balanced"]}]})
}

fn certificate(n: usize) -> Result<Value> {
    let name = format!("e{n}");
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec![name.clone()])?;
    let id = format!("00000000-0000-4000-8000-{n:012}");
    Ok(json!({"id": id, "cert": cert.pem(), "key": signing_key.serialize_pem(), "snis": [{"name": name}]}))
}

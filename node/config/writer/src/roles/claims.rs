//! What a role can own, how it is written, and what an entity takes of it.
//!
//! A host is owned with all its ports, paths and TLS connections. A path is a prefix, as in a route, on one host or on
//! all that no role owns.

use serde_json::Value;
use std::fmt;
use troop_router::{Area, NamePattern, PathPattern, Protocols, Reach, normalize_path};
use troop_schema::{Descriptors, Meaning, Record};

/// One thing that a role owns, with its text.
#[derive(Debug)]
pub(super) enum Claim {
    Host(NamePattern),
    Path(Area, String),
    Upstream(NamePattern),
}

/// Something that an entity gets or uses.
#[derive(Debug)]
pub(super) enum Use {
    Requests(Area),
    /// A certificate or a stream route is for all requests to a name.
    Connections(NamePattern),
    /// The SNI that a route for HTTP asks for.
    ServerName(NamePattern),
    /// An upstream gets the requests of all services that have its name as host.
    UpstreamName(NamePattern),
    ServiceHost(NamePattern),
}

/// The normal form of an owned host, or what was expected. Also [`path`] and [`upstream`].
pub(super) fn host(text: &str) -> Result<String, &'static str> {
    let name = pattern(text).filter(|name| !name.is_any());
    name.map(|name| name.to_string())
        .ok_or("a name such as shop.example, *.shop.example or shop.*, without a port")
}

pub(super) fn path(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str =
        "a prefix such as /shop or api.example/shop, without a port, regex or wildcard in the path";
    let (name, path) = text.split_at(text.find('/').ok_or(EXPECTED)?);
    let name = match name {
        "" | "*" => String::new(),
        name => host(name).map_err(|_| EXPECTED)?,
    };
    if path.contains(|letter: char| "*?#".contains(letter) || letter.is_whitespace() || letter.is_control()) {
        return Err(EXPECTED);
    }
    Ok(name + &normalize_path(path).map_err(|_| EXPECTED)?)
}

pub(super) fn upstream(text: &str) -> Result<String, &'static str> {
    pattern(text)
        .map(|name| name.to_string())
        .ok_or("a name such as shop-pool, shop-* or *.shop.internal")
}

fn pattern(text: &str) -> Option<NamePattern> {
    let fixed = text
        .strip_prefix('*')
        .or_else(|| text.strip_suffix('*'))
        .unwrap_or(text);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let has_name = text == "*" || fixed.bytes().any(|byte| byte != b'.');
    (has_name && fixed.bytes().all(is_plain)).then(|| NamePattern::parse(text))
}

impl Claim {
    /// Of texts in normal form.
    pub(super) fn all(hosts: &[String], paths: &[String], upstreams: &[String]) -> Vec<Claim> {
        let path = |text: &String| {
            let (host, path) = text.split_at(text.find('/').unwrap_or_default());
            let area = Area {
                host: NamePattern::parse(if host.is_empty() { "*" } else { host }),
                path: PathPattern::prefix(path),
            };
            Claim::Path(area, text.clone())
        };
        let hosts = hosts.iter().map(|text| Claim::Host(NamePattern::parse(text)));
        let upstreams = upstreams
            .iter()
            .map(|text| Claim::Upstream(NamePattern::parse(text)));
        hosts.chain(paths.iter().map(path)).chain(upstreams).collect()
    }

    /// Whether two roles cannot have both.
    pub(super) fn overlaps(&self, other: &Claim) -> bool {
        use Claim::{Host, Path, Upstream};
        match (self, other) {
            (Host(own), Host(other)) | (Upstream(own), Upstream(other)) => own.overlaps(other),
            (Path(own, _), Path(other, _)) => own.overlaps(other),
            (Host(name), Path(area, _)) | (Path(area, _), Host(name)) => {
                !area.host.is_any() && name.overlaps(&area.host)
            }
            (Upstream(_), _) | (_, Upstream(_)) => false,
        }
    }

    pub(super) fn is_touched_by(&self, used: &Use) -> bool {
        match (self, used) {
            (Claim::Host(own), Use::Requests(area)) => own.overlaps(&area.host),
            (Claim::Path(own, _), Use::Requests(area)) => own.overlaps(area),
            (Claim::Path(own, _), Use::Connections(name)) => !own.host.is_any() && own.host.overlaps(name),
            (Claim::Host(own), Use::Connections(name) | Use::ServerName(name) | Use::UpstreamName(name))
            | (Claim::Upstream(own), Use::UpstreamName(name) | Use::ServiceHost(name)) => own.overlaps(name),
            _ => false,
        }
    }

    /// Whether it is a host with all of these requests. Paths that others own on any host are none of them.
    pub(super) fn is_host_of(&self, used: &Use) -> bool {
        matches!((self, used), (Claim::Host(own), Use::Requests(area)) if own.covers(&area.host))
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Claim::Host(name) => write!(f, "the host '{name}'"),
            Claim::Path(_, text) => write!(f, "the path '{text}'"),
            Claim::Upstream(name) => write!(f, "the upstream '{name}'"),
        }
    }
}

impl Use {
    /// Of a route, an SNI, an upstream, a service or a plugin.
    pub(super) fn all(entity: &str, record: &Record, plugins: &Descriptors) -> Vec<Use> {
        let name = |field: &str| record.get(field).and_then(Value::as_str).map(NamePattern::parse);
        match entity {
            "routes" => of_route(record),
            "snis" => Vec::from_iter(name("name").map(Use::Connections)),
            "upstreams" => Vec::from_iter(name("name").map(Use::UpstreamName)),
            "services" => Vec::from_iter(name("host").map(Use::ServiceHost)),
            "plugins" => of_plugin(record, plugins),
            _ => Vec::new(),
        }
    }

    /// How to stay clear of what others own, where that is not obvious.
    pub(super) fn hint(&self) -> &'static str {
        match self {
            Use::Requests(area) if area.host.is_any() => {
                "; it can match requests for any host, so it has to name its own hosts or paths"
            }
            _ => "",
        }
    }
}

/// The hosts to which it sends requests in place of the service's.
fn of_plugin(plugin: &Record, plugins: &Descriptors) -> Vec<Use> {
    let used = |host: &str| Use::ServiceHost(NamePattern::parse(&rendered_hosts(host)));
    let hosts = plugins.values(Meaning::Upstream, plugin);
    hosts.filter_map(Value::as_str).map(used).collect()
}

/// A pattern for all names that a template such as `shop-$(headers.region)` can give.
fn rendered_hosts(template: &str) -> String {
    match template.split_once("$(") {
        None => template.to_owned(),
        Some(("", rest)) => format!("*{}", rest.rsplit_once(')').map_or("", |(_, end)| end)),
        // A dot at the end of a name makes no difference.
        Some((start, _)) => format!("{}*", start.trim_end_matches('.')),
    }
}

/// Entries of `paths` that match at least what `match.rules` does; `None` if that is any path.
fn paths_of_rules(route: &Record) -> Option<Vec<String>> {
    let path_of = |rule: &Value| {
        let text = |kind: &str| rule["path"][kind].as_str();
        if let Some(regex) = text("regex") {
            return Some(format!("~(?:{regex})"));
        }
        let plain = text("exact").or(text("starts_with"));
        let normal = normalize_path(plain.or(text("prefix"))?).ok()?;
        // A prefix also matches itself without the slash at its end.
        let is_whole = plain.is_some() || normal == "/";
        let end = if is_whole {
            normal.len()
        } else {
            normal.trim_end_matches('/').len()
        };
        Some(normal[..end].to_owned())
    };
    route.get("match")?["rules"]
        .as_array()?
        .iter()
        .map(path_of)
        .collect()
}

fn of_route(route: &Record) -> Vec<Use> {
    let list = |field: &str| {
        route
            .get(field)
            .and_then(Value::as_array)
            .map_or(&[][..], Vec::as_slice)
    };
    let texts = |field: &str| list(field).iter().filter_map(Value::as_str).collect::<Vec<_>>();
    let (names, snis) = (texts("protocols"), texts("snis"));
    let protocols = Protocols {
        tcp: names.contains(&"tcp"),
        tls: names.contains(&"tls"),
        tls_passthrough: names.contains(&"tls_passthrough"),
        udp: names.contains(&"udp"),
    };
    let stream = Some(protocols).filter(|protocols| *protocols != Protocols::default());
    let has_both_ends = !list("sources").is_empty() && !list("destinations").is_empty();
    let reach = match (route.get("expression").and_then(Value::as_str), stream) {
        (Some(expression), _) => Reach::of_expression(expression, stream),
        (None, Some(protocols)) => Reach::of_stream(protocols, &snis, has_both_ends),
        (None, None) => {
            let of_rules = paths_of_rules(route).unwrap_or_default();
            let mut paths = texts("paths");
            paths.extend(of_rules.iter().map(String::as_str));
            Reach::of_http(&texts("hosts"), &paths)
        }
    };
    let requests = reach.requests.into_iter().map(Use::Requests);
    let server_names = snis.iter().map(|sni| Use::ServerName(NamePattern::parse(sni)));
    requests
        .chain(reach.connections.into_iter().map(Use::Connections))
        .chain(server_names)
        .collect()
}

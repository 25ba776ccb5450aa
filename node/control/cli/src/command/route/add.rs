//! `troop route add`: creates a route and a service of the same name in one atomic batch, and prints a `curl` command
//! that tests the route.

use serde_json::{Value, json};

use super::{conditions, https, service, stream};
use crate::args::AddArgs;
use crate::batch::Batch;
use crate::columns::{cell, with_escaped_strings};
use crate::command::change::Changer;
use crate::command::schemas;
use crate::connect::AdminAddress;
use crate::edit::quoted;
use crate::error::CommandError;
use crate::listeners::{Listener, listeners};

pub(super) fn run(args: &AddArgs, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let target = &args.target;
    if args.name.contains('=') {
        return Err(CommandError::Usage(
            "the name of the route comes before its fields".to_owned(),
        ));
    }
    let (mut batch, mut document) = (Batch::default(), json!({}));
    let fields = conditions::typed_fields(args, &mut batch)?;
    let has_backends = fields.get("backends").is_some_and(Value::is_array);
    if let Some(name) = &args.service {
        document["service"] = target.existing("service", name)?;
    }
    let scheme = args.urls.first().and_then(|url| Some(url.split_once("://")?.0));
    let protocol = scheme.or(document["service"]["protocol"].as_str());
    let protocol = protocol.unwrap_or("http").to_ascii_lowercase();
    let for_http = (!stream::is_stream(&protocol))
        .then(|| conditions::of_http(args))
        .transpose()?;
    // Fetch the node's settings before the commit, so that this request cannot fail after the change was made.
    let node = target.get("/")?;
    let (mut route, stream_listener) = match for_http {
        Some(route) => (route, None),
        None => stream::route(args, &protocol, &node).map(|(route, listener)| (route, Some(listener)))?,
    };
    route["name"] = json!(args.name);
    for (field, is_set) in [
        ("preserve_host", args.preserve_host),
        ("preserve_port", args.preserve_port),
        ("preserve_path", args.preserve_path),
    ] {
        if is_set {
            route[field] = json!(true);
        }
    }
    let positions = if args.service.is_some() {
        route["service"] = json!({"id": document["service"]["id"]});
        None
    } else if has_backends && args.urls.is_empty() && args.health_path.is_none() {
        None
    } else {
        route["service"] = json!({"name": args.name});
        Some(service::add(args, &node, &mut batch)?)
    };
    let tls = https::prepare(args, &node, &mut route, &mut batch, changer)?;
    conditions::add_fields(&mut route, fields)?;
    // Applications compare `X-Forwarded-Host` with `Origin` and build URLs from it, so it needs the port that `Host` has.
    let first = route["protocols"][0].as_str().unwrap_or_default();
    let is_stream = stream::is_stream(first) || first == "tls_passthrough";
    if args.preserve_host && !is_stream && route.get("preserve_port").is_none() {
        route["preserve_port"] = json!(true);
    }
    let options = conditions::curl_options(&schemas::masked(&schemas::built_in(), "routes", &route));
    let route = batch.create("routes", "/routes", route);
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let made = &committed.response;
    let mut service_status = None;
    if let Some(positions) = positions {
        service_status = made.results.get(positions.service).map(|result| result.status);
        document["service"] = made.body(positions.service).clone();
        document["upstream"] = json!(positions.upstream.map(|at| made.body(at)));
    }
    let proxies = listeners(&node["configuration"], "proxy_listeners");
    document["route"] = made.body(route).clone();
    document["revision"] = json!(made.revision);
    let mut words = match stream_listener {
        None => curl(&proxies, target.admin(), &document["route"]),
        Some(listener) => {
            let host = if listener.is_wildcard() {
                &host_of(target.admin())
            } else {
                listener.ip
            };
            document["address"] = json!(listener.url(["tcp", "tls"], host));
            None
        }
    };
    if let Some(tls) = tls {
        words = tls.finish(args, &mut document, changer.errors)?;
    }
    document["curl"] = json!(
        words
            .zip(options)
            .map(|(words, options)| command_line(&[words, options].concat()))
    );
    let shown = with_escaped_strings(&document);
    let text = https::how_to_trust(&shown, target) + &text(&shown, service_status) + &host_hint(&shown);
    changer.finish(&committed, document, text)
}

/// Returns a hint about `--preserve-host` for a route that matches on hosts but does not forward the Host header. The
/// hint is empty for other routes and for the built-in echo service.
fn host_hint(document: &Value) -> String {
    let (route, service) = (&document["route"], &document["service"]);
    if !route["hosts"].is_array() || route["preserve_host"] == true || service["host"] == service::ECHO {
        return String::new();
    }
    format!(
        "\nThe application sees its own address as the host. If logins, redirects or WebSockets fail, use \
         --preserve-host, or now:\n\n    troop route set {} preserve_host=true preserve_port=true\n",
        quoted(&cell(route.get("name")))
    )
}

fn text(document: &Value, service_status: Option<u16>) -> String {
    let name = cell(document["route"].get("name"));
    let mut created = match service_status {
        Some(201) => format!("created the service {name} and the route {name}"),
        Some(_) => format!("set the URL of the unused service {name} and created the route {name}"),
        None => format!("created the route {name}"),
    };
    if let Some(upstream) = document["upstream"]["name"].as_str() {
        created += &format!(", with the upstream {upstream}");
    }
    match (document["curl"].as_str(), document["address"].as_str()) {
        (Some(curl), _) => format!("{created}. Try it:\n\n    {curl}\n"),
        (None, Some(address)) => format!("{created}. Clients connect to {address}\n"),
        (None, None) => format!("{created}\n"),
    }
}

/// Builds the arguments of a `curl` command that reaches the route. Returns `None` if the node has no proxy listener
/// that curl can use, or if all paths of the route are regular expressions.
fn curl(proxies: &[Listener<'_>], admin: &AdminAddress, route: &Value) -> Option<Vec<String>> {
    let [paths, hosts, protocols] =
        ["paths", "hosts", "protocols"].map(|field| conditions::texts(&route[field]));
    let needs_tls = protocols == ["https"];
    let path = match paths.as_slice() {
        [] => "/",
        _ => paths.iter().find(|path| path.starts_with('/'))?.as_str(),
    };
    let usable = proxies
        .iter()
        .filter(|proxy| !proxy.needs_proxy_protocol && (proxy.is_tls || !needs_tls));
    let proxy = usable.min_by_key(|proxy| (proxy.port.is_none(), proxy.is_tls))?;
    let mut words = vec!["curl".to_owned(), "-i".to_owned()];
    if proxy.is_tls {
        // The default certificate is self-signed.
        words.push("-k".to_owned());
    }
    if let Some(host) = hosts.first() {
        words.extend(["-H".to_owned(), format!("Host: {}", host.replace('*', "example"))]);
    }
    let origin = match proxy.ip.strip_prefix("unix:") {
        Some(socket) => {
            words.extend(["--unix-socket".to_owned(), socket.to_owned()]);
            format!("{}://localhost", if proxy.is_tls { "https" } else { "http" })
        }
        None if proxy.is_wildcard() => proxy.url(["http", "https"], &host_of(admin)),
        None => proxy.url(["http", "https"], proxy.ip),
    };
    words.push(format!("{origin}{path}"));
    Some(words)
}

fn command_line(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
    words.join(" ")
}

/// Returns the host name under which this machine reaches the node, taken from the Admin API address.
fn host_of(admin: &AdminAddress) -> String {
    let address = admin.host();
    match address.rsplit_once(':') {
        Some(("127.0.0.1", _)) | None => "localhost".to_owned(),
        Some((host, _)) => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(proxies: Value, admin: &str, path: &str, hosts: &[&str], expected: Option<&str>) {
        let all = json!({ "proxy_listeners": proxies });
        let admin = AdminAddress::parse(admin).unwrap();
        let found = curl(
            &listeners(&all, "proxy_listeners"),
            &admin,
            &json!({"paths": [path], "hosts": hosts}),
        );
        assert_eq!(found.map(|words| command_line(&words)).as_deref(), expected);
    }

    #[test]
    fn the_curl_command_reaches_the_proxy_and_matches_the_route() {
        let tls = json!({"ip": "0.0.0.0", "port": 8443, "ssl": true});
        let both = || json!([tls, {"ip": "0.0.0.0", "port": 8000}]);
        let local = "127.0.0.1:8001";
        check(both(), local, "/a", &[], Some("curl -i http://localhost:8000/a"));
        let quoted = r"curl -i -H 'Host: example.shop.test' 'http://gw:8000/it'\''s;$a'";
        check(
            both(),
            "https://gw:8444",
            "/it's;$a",
            &["*.shop.test"],
            Some(quoted),
        );
        check(
            json!([tls]),
            local,
            "/",
            &[],
            Some("curl -i -k https://localhost:8443/"),
        );
        let socket = "curl -i --unix-socket /run/p http://localhost/a";
        check(json!([{"ip": "unix:/run/p"}]), local, "/a", &[], Some(socket));
        check(both(), local, "~/a+", &[], None);
        check(json!({}), local, "/a", &[], None);
    }
}

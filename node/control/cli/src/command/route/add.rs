//! `troop route add`: a service and a route of one name in one batch, and a `curl` command that reaches them.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::changes::BatchResponse;

use crate::args::AddArgs;
use crate::columns::{cell, print};
use crate::connect::AdminAddress;
use crate::error::CommandError;
use crate::listeners::{Listener, listeners};

/// How the Admin API names the operations of the batch in its errors, and what they create.
const OPERATIONS: [(&str, &str); 2] = [("operation 0: ", "service"), ("operation 1: ", "route")];

pub(super) fn run(args: &AddArgs, output: &mut dyn Write) -> Result<(), CommandError> {
    let target = &args.target;
    // First, so that nothing can fail after the change.
    let node = target.get("/")?;
    let mut route = json!({"name": args.name, "paths": args.paths, "service": {"name": args.name}});
    if !args.hosts.is_empty() {
        route["hosts"] = json!(args.hosts);
    }
    let batch = json!({"operations": [
        {"op": "create", "entity": "services", "body": {"name": args.name, "url": args.url}},
        {"op": "create", "entity": "routes", "body": route},
    ]});
    let made = target.post("/troop/batch", &batch);
    let made: BatchResponse = target.parse(&made.map_err(|error| explained(error, &args.name))?)?;
    let proxies = listeners(&node["configuration"], "proxy_listeners");
    let document = json!({
        "service": made.body(0),
        "route": made.body(1),
        "revision": made.revision,
        "curl": curl(&proxies, target.admin(), &args.paths, &args.hosts),
    });
    print(target.output, &document, text, output)
}

fn explained(error: CommandError, name: &str) -> CommandError {
    let CommandError::Refused { status, message, .. } = &error else {
        return error;
    };
    let failed = OPERATIONS
        .iter()
        .find_map(|(start, entity)| Some((entity, message.strip_prefix(start)?)));
    match (status, failed) {
        (409, Some((entity, reason))) if reason.starts_with("UNIQUE") => CommandError::Inapplicable(format!(
            "a {entity} named '{name}' exists already: choose another name"
        )),
        (_, Some((entity, reason))) => {
            CommandError::Inapplicable(format!("the {entity} cannot be created: {reason}"))
        }
        (_, None) => error,
    }
}

fn text(document: &Value) -> String {
    let name = cell(document["route"].get("name"));
    let created = format!("created the service {name} and the route {name}");
    match document["curl"].as_str() {
        Some(curl) => format!("{created}. Try it:\n\n    {curl}\n"),
        None => format!("{created}\n"),
    }
}

/// `None` if the node has no proxy that curl can call, or all paths are regular expressions.
fn curl(
    proxies: &[Listener<'_>],
    admin: &AdminAddress,
    paths: &[String],
    hosts: &[String],
) -> Option<String> {
    let path = paths.iter().find(|path| path.starts_with('/'))?;
    let usable = proxies.iter().filter(|proxy| !proxy.needs_proxy_protocol);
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
    let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
    Some(words.join(" "))
}

/// The name by which this machine reaches the node.
fn host_of(admin: &AdminAddress) -> String {
    let address = admin.host();
    match address.rsplit_once(':') {
        Some(("127.0.0.1", _)) | None => "localhost".to_owned(),
        Some((host, _)) => host.to_owned(),
    }
}

/// As one word of a shell.
fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:%".contains(letter);
    if word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(proxies: Value, admin: &str, path: &str, hosts: &[&str], expected: Option<&str>) {
        let all = json!({ "proxy_listeners": proxies });
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let admin = AdminAddress::parse(admin).unwrap();
        let found = curl(
            &listeners(&all, "proxy_listeners"),
            &admin,
            &[path.to_owned()],
            &hosts,
        );
        assert_eq!(found.as_deref(), expected);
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

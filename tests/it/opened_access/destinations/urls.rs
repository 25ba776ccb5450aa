//! The paths that configurations are made of, and the requests with which callers look for pages.
//!
//! [`probes`] is only a sample. [`calls_for`] has to be complete: if any request leads to a page, one of its requests does.

use super::callers::{ALTERNATIVE, CANARY, Call, HOSTS};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use std::collections::BTreeSet;

/// A path that a route matches on.
#[derive(Clone, Copy, Debug)]
pub struct Pattern {
    /// The path as it is written in a route's `paths`.
    pub text: &'static str,
    /// Beginnings of request paths. For a regular expression, the last of them is a text that no plain path matches.
    prefixes: &'static [&'static str],
}

const fn pattern(text: &'static str, prefixes: &'static [&'static str]) -> Pattern {
    Pattern { text, prefixes }
}

pub const PLAIN: [Pattern; 7] = [
    pattern("/", &[""]),
    pattern("/api", &["/api"]),
    pattern("/api/", &["/api"]),
    pattern("/api/admin", &["/api/admin"]),
    pattern("/admin", &["/admin"]),
    pattern("/health", &["/health"]),
    pattern("/v1", &["/v1"]),
];

pub const REGEXES: [Pattern; 3] = [
    pattern(r"~/v\d+", &["/v1", "/v2"]),
    pattern(r"~/v\d+/(.*)", &["/v1", "/v2"]),
    pattern(r"~/api/\w+$", &["/api", "/api/other"]),
];

/// The paths that services, filters and plugins put in front of a request's path, or in its place.
pub const BASES: [&str; 4] = ["/", "/api", "/admin", "/api/"];

/// Other spellings of two of the [`BASES`], which the servers resolve as real servers do.
pub const SPELLINGS: [(&str, &str); 3] = [
    ("/x/../admin", "/admin"),
    ("/%61dmin", "/admin"),
    ("/./api", "/api"),
];

/// Returns the requests that are sent after each change of a round.
pub fn probes(patterns: &[Pattern], random: &mut StdRng) -> Vec<Call> {
    let mut calls = BTreeSet::new();
    let prefixes = patterns.iter().flat_map(|pattern| pattern.prefixes);
    for prefix in BTreeSet::from_iter(prefixes) {
        let rare = ["/", "/api", "/api/admin", "/health", "/admin/x", "admin", "/v1/x"];
        for tail in ["", "/x", "/admin", rare.choose(random).expect("a tail")] {
            let path = format!("/{}", format!("{prefix}{tail}").trim_start_matches('/'));
            let headers = [ALTERNATIVE, CANARY].into_iter();
            calls.insert(Call {
                method: if random.random_bool(0.4) { "POST" } else { "GET" },
                path: path.clone(),
                host: HOSTS.choose(random).copied(),
                headers: headers.filter(|_| random.random_bool(0.6)).collect(),
            });
            calls.insert(Call {
                method: "GET",
                path,
                host: None,
                headers: Vec::new(),
            });
        }
    }
    calls.into_iter().collect()
}

/// Returns the requests that might reach a server with this method and path, under the configuration with this text.
pub fn calls_for(method: &'static str, received_path: &str, routing_text: &str) -> Vec<Call> {
    let hosts = [None, Some(HOSTS[0]), Some(HOSTS[1])];
    let headers = [vec![], vec![ALTERNATIVE], vec![CANARY], vec![ALTERNATIVE, CANARY]];
    let mut calls = BTreeSet::new();
    for path in paths_for(received_path, routing_text) {
        for host in hosts {
            for headers in &headers {
                let call = Call {
                    method,
                    path: path.clone(),
                    host,
                    headers: headers.clone(),
                };
                calls.insert(simplified(&call, routing_text));
            }
        }
    }
    calls.into_iter().collect()
}

/// Returns the call without the host and the headers that the configuration does not mention, so that fewer calls differ.
pub fn simplified(call: &Call, routing_text: &str) -> Call {
    let mut call = call.clone();
    call.host = call.host.filter(|host| routing_text.contains(&host[1..]));
    call.headers.retain(|(name, _)| routing_text.contains(name));
    call
}

/// Combines each prefix that a route may strip with each tail that remains of the received path without a base.
fn paths_for(received_path: &str, routing_text: &str) -> BTreeSet<String> {
    let bases = BASES.iter().map(|base| base.trim_end_matches('/'));
    let tails = bases.filter_map(|base| received_path.strip_prefix(base));
    let mut tails = BTreeSet::from_iter(tails.map(|tail| tail.trim_start_matches('/')));
    if tails.contains("") {
        // The whole path may have been replaced. Any request of the route then does, unless another route takes it.
        tails.extend(["other", "other/other"]);
    }
    let is_in_use = |pattern: &&Pattern| {
        let quoted = json!(pattern.text.trim_start_matches('~')).to_string();
        routing_text.contains(&quoted[1..])
    };
    let prefixes = PLAIN.iter().chain(&REGEXES).filter(is_in_use);
    let prefixes = prefixes.flat_map(|pattern| pattern.prefixes).chain(&[""]);
    let mut paths = BTreeSet::new();
    for prefix in prefixes {
        for tail in &tails {
            paths.insert(format!("{prefix}/{tail}"));
            // A prefix also matches in the middle of a segment, so `/apiadmin` may lead to `/admin`.
            if !prefix.is_empty() {
                paths.insert(format!("{prefix}{tail}"));
            }
        }
    }
    paths
}

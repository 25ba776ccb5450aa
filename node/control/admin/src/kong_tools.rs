//! Recognises Kong's tools by their `User-Agent`, and says which own fields each of them can send.
//! They change an entity by sending all of it that they know with `PUT`, so they would erase the rest unnoticed.

use http::{HeaderMap, header::USER_AGENT};
use troop_schema::KnownFields;

/// With the first version 1.x of decK that has the field. decK passes on the `config` of a plugin whatever is in it,
/// and its diff shows what a file lacks there.
const OF_DECK: [(&str, u32); 6] = [
    ("config.", 0),
    ("ordering", 13),
    ("consumer_group", 26),
    ("sticky_sessions_cookie", 50),
    ("sticky_sessions_cookie_path", 50),
    ("tls_sans", 54),
];

/// What the resources of Kong's ingress controller have for a plugin.
const OF_CONTROLLER: [&str; 3] = ["config.", "ordering", "consumer_group"];

/// `None` for any other client.
pub(crate) fn known_fields(headers: &HeaderMap) -> Option<KnownFields> {
    let mut agents = headers.get_all(USER_AGENT).iter();
    agents.find_map(|agent| of_agent(&String::from_utf8_lossy(agent.as_bytes()).to_ascii_lowercase()))
}

fn of_agent(agent: &str) -> Option<KnownFields> {
    // To the provider, an attribute that is left out is one that the server chooses. Its plan shows no removal.
    if agent.contains("terraform-provider-kong") {
        return Some(KnownFields::default());
    }
    agent
        .split_whitespace()
        .find_map(|product| match product.split_once('/')? {
            ("deck", version) => Some(of_deck(version)),
            ("kong-ingress-controller", _) => Some(KnownFields(OF_CONTROLLER.to_vec())),
            _ => None,
        })
}

/// A build without a version counts as a current one.
fn of_deck(version: &str) -> KnownFields {
    let minor = version.trim_start_matches('v').strip_prefix("1.");
    let minor = minor.and_then(|rest| rest.split('.').next()?.parse().ok());
    let known = OF_DECK
        .iter()
        .filter(|(_, since)| minor.is_none_or(|minor: u32| minor >= *since));
    KnownFields(known.map(|(path, _)| *path).collect())
}

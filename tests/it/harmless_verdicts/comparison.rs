//! Decides whether a request fares worse than the same request did before a change.
//!
//! Only the kinds of requests that always succeeded are compared. Such a request must keep whatever all its earlier responses
//! had in common: the status, the headers and the fields of the body. It may gain headers and fields.

use super::{
    callers::{Call, Outcome},
    schemas::members,
    servers::RESPONSE_HEADERS,
};
use serde_json::Value;
use std::{collections::BTreeSet, time::Duration};
use troop_tests::response::Response;

/// These headers frame the response, or tell about the gateway, its limits and its cache. A response may lose them.
const GATEWAY_HEADER_PREFIXES: [&str; 12] = [
    "connection",
    "content-length",
    "transfer-encoding",
    "vary",
    "via",
    "server",
    "age",
    "x-kong-",
    "x-cache-",
    "x-ratelimit-",
    "x-ai-",
    "ratelimit-",
];
/// A request is much slower if it takes twice as long as the slowest of its kind did, and this much more.
const SLOWER_MARGIN: Duration = Duration::from_millis(500);

/// Returns a sentence for each kind of request that fares worse.
pub fn worse(calls: &[Call], before: &[Outcome], after: &[Outcome]) -> Vec<String> {
    let described = calls.iter().enumerate().filter_map(|(index, call)| {
        let earlier = Vec::from_iter(before.iter().filter(|outcome| outcome.call == index));
        let slowest = earlier.iter().map(|outcome| outcome.time).max()?;
        let features: Option<Vec<_>> = earlier
            .into_iter()
            .map(|outcome| success(outcome).map(features))
            .collect();
        let mut common = features?.into_iter().reduce(|common, next| &common & &next)?;
        // Browsers read the headers of CORS only in responses to requests with an origin.
        common.retain(|feature| call.has_origin || !feature.starts_with("header access-control-"));
        let mut later = after.iter().filter(|outcome| outcome.call == index);
        let harm = later.find_map(|outcome| harm(outcome, &common, slowest))?;
        Some(format!("{} {harm}", call.name))
    });
    described.collect()
}

pub fn success(outcome: &Outcome) -> Option<&Response> {
    outcome
        .response
        .as_ref()
        .ok()
        .filter(|response| (200..300).contains(&response.status))
}

fn harm(outcome: &Outcome, common: &BTreeSet<String>, slowest: Duration) -> Option<String> {
    let response = match &outcome.response {
        Ok(response) if success(outcome).is_some() => response,
        Ok(response) => return Some(format!("gets {}", response.status)),
        Err(error) => return Some(format!("fails: {error}")),
    };
    let lost = common - &features(response);
    if !lost.is_empty() {
        return Some(format!("loses {lost:?}"));
    }
    let is_much_slower = outcome.time > slowest * 2 + SLOWER_MARGIN;
    is_much_slower.then(|| format!("takes {:?} instead of {slowest:?}", outcome.time))
}

fn features(response: &Response) -> BTreeSet<String> {
    let mut features = BTreeSet::from([format!("status {}", response.status)]);
    for (name, value) in &response.headers {
        let name = name.to_lowercase();
        if RESPONSE_HEADERS.contains(&name.as_str()) {
            features.extend(value.split(", ").map(|value| format!("header {name}: {value}")));
        } else if !GATEWAY_HEADER_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            features.insert(format!("header {name}"));
        }
    }
    match serde_json::from_slice::<Value>(&response.body) {
        Ok(mut body) if body.is_object() => {
            // The list of key-self-service shows when each key was created, which a change may set on purpose.
            let keys = body
                .get_mut("data")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten();
            keys.filter_map(Value::as_object_mut)
                .for_each(|key| _ = key.remove("created_at"));
            features.extend(members(&body).map(|(name, value)| format!("field {name}: {value}")));
        }
        _ => features.extend([format!("body {}", response.text())]),
    }
    features
}

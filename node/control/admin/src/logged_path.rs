//! Sanitizes request paths for the audit log. A path segment that selects an entity by a secret, as in
//! `/key-auths/{key}`, is replaced with asterisks. For an unknown path only the first segment is logged, because the
//! rest could contain anything.

use crate::endpoint::{Endpoint, Param};
use http::Uri;
use percent_encoding::percent_decode_str;
use troop_schema::{Entity, Field, MASK, Registry};
use uuid::Uuid;

/// The length at which a logged path segment is truncated. A longer value is not the name of a real entity.
const VALUE_MAX_CHARS: usize = 200;

pub(crate) fn logged_path(registry: &Registry, found: Option<(&Endpoint, Vec<Param>)>, path: &str) -> String {
    let Some((endpoint, params)) = found else {
        let mut segments = path.split('/').skip(1);
        let first = segments.next().unwrap_or_default();
        let rest = if segments.next().is_some() { "/…" } else { "" };
        return format!("/{}{rest}", shortened(first));
    };
    let mut values = params.into_iter();
    let mut logged = String::new();
    let pattern = endpoint.pattern.to_string();
    for segment in pattern.split('/').skip(1) {
        logged.push('/');
        let name = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        match (name, values.as_slice().first()) {
            // Kong: the cache key of a credential contains the credential itself.
            (Some("key"), Some(_)) => {
                logged.push_str(MASK);
                values.next();
            }
            (Some(name), Some(value)) => {
                logged.push_str(&shown(registry.entity(name), &value.text, &value.raw));
                values.next();
            }
            _ => logged.push_str(segment),
        }
    }
    logged
}

/// Returns the arguments that say whose counts a request changes, with their `?`. Any other argument may hold a secret.
pub(crate) fn logged_query(uri: &Uri) -> String {
    let names: &[&str] = match uri.path().trim_end_matches('/') {
        path if path.ends_with("/troop/quotas") => &["consumer", "plugin"],
        path if path.ends_with("/troop/usage/acknowledge") => &["from", "to"],
        _ => &[],
    };
    let argument = |name: &&str| {
        let mut all = uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
        let (_, value) = all.find(|(found, _)| percent_decode_str(found).eq(name.bytes()))?;
        Some(format!("{name}={}", shortened(value)))
    };
    match Vec::from_iter(names.iter().filter_map(argument)).join("&") {
        arguments if arguments.is_empty() => arguments,
        arguments => format!("?{arguments}"),
    }
}

fn shown(entity: Option<&Entity>, text: &str, raw: &str) -> String {
    // Runtime entities count as secret too, because knowing a session's id is enough to take over the session.
    let is_secret = |entity: &Entity| {
        let key = entity.nested_key().and_then(|key| entity.field(key));
        key.is_some_and(Field::is_secret) || entity.is_made_at_run_time()
    };
    if text.parse::<Uuid>().is_err() && entity.is_some_and(is_secret) {
        return MASK.to_owned();
    }
    shortened(raw)
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(VALUE_MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{custom, endpoint::Endpoints, entities};

    #[track_caller]
    fn check(path: &str, expected: &str) {
        let registry = Registry::new(Vec::new()).unwrap();
        let endpoints = Endpoints::new(entities::endpoints(&registry), custom::endpoints());
        assert_eq!(logged_path(&registry, endpoints.find(path), path), expected);
    }

    #[test]
    fn secrets_in_a_path_are_hidden() {
        check("/", "/");
        check("/services/shop/", "/services/shop");
        check("/services/a%20b/routes/r", "/services/a%20b/routes/r");
        check("/key-auths/hunter2", "/key-auths/******");
        check(
            "/consumers/bob/key-auth/hunter2",
            "/consumers/bob/key-auth/******",
        );
        let id = "00000001-1111-4111-8111-111111111111";
        check(&format!("/key-auths/{id}"), &format!("/key-auths/{id}"));
        check("/sessions/hunter2", "/sessions/******");
        check("/cache/hunter2", "/cache/******");
        check("/key-auth/hunter2", "/key-auth/…");
        check("/services/s/hunter2/x", "/services/…");
        check(
            &format!("/{}", "x".repeat(500)),
            &format!("/{}…", "x".repeat(200)),
        );
    }
}

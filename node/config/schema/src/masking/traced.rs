//! Finds the secrets in a configuration that the trace of a test request and log records must not show.
//!
//! A trace exists to show what was added to a request, so it masks less than other output does. A short value stays
//! readable unless its header, argument or body field is named like a credential. The values of standard headers that
//! never hold a credential also stay readable.

use super::{
    parts::hidden_parts,
    records::{Place, Walk},
};
use crate::{
    entities::routes, entity::Entity, layers::Layers, masking_rule::Masking, plugin::PluginSchema,
    record::Record, secret_texts::names_a_credential,
};
use serde_json::Value;
use std::sync::LazyLock;
use troop_expression::Flavor;

/// A value shorter than this, such as `gold` or `v2`, is not treated as a credential. Generated credentials are longer.
const CREDENTIAL_MIN_BYTES: usize = 8;

/// The name prefixes of standard headers that never hold a credential.
const PUBLIC_HEADERS: [&str; 11] = [
    "accept",
    "access-control-",
    "cache-control",
    "content-",
    "host",
    "referrer-policy",
    "strict-transport-security",
    "vary",
    "x-content-type-options",
    "x-forwarded-",
    "x-frame-options",
];

impl PluginSchema {
    /// Returns the secrets in a plugin instance's `config` that a trace must not show.
    pub fn traced_secrets(&self, config: Record) -> Vec<String> {
        secrets(Layers::plain(self.config()), "config", config)
    }
}

/// Returns the secrets in a route that a trace must not show, such as header values that its filters set.
pub fn traced_route_secrets(route: Record) -> Vec<String> {
    static ROUTES: LazyLock<Entity> = LazyLock::new(|| routes::table(Flavor::Expressions));
    secrets(ROUTES.layers(&route), "", route)
}

/// Returns the secrets that log records must not show in a header that a route's filter sets.
pub fn header_secrets(name: &str, value: &str) -> Vec<String> {
    let mut secrets = credentials(name, value);
    secrets.retain(|secret| is_searched_in_logs(secret));
    secrets
}

/// Whether log records are searched for this secret. A short text would match other values by chance, and a text of several
/// lines, such as a script or a private key, fits into no header.
pub fn is_searched_in_logs(secret: &str) -> bool {
    secret.len() >= CREDENTIAL_MIN_BYTES && !secret.contains('\n')
}

fn secrets(layers: Layers<'_>, path: &str, mut record: Record) -> Vec<String> {
    let mut found = Vec::new();
    let mut visit = |place: Place<'_>, value: &mut Value, shown: String| match value.as_str() {
        Some(text) if place.masking == Masking::HeaderValue => found.extend(credentials(place.name, text)),
        Some(text) if place.masking != Masking::Whole => {
            for part in hidden_parts(text, &shown).0 {
                found.extend(credentials(part.name(), part.secret.trim()));
            }
        }
        _ => add_texts(value, &mut found),
    };
    Walk::new(path, &mut visit).record(layers, &mut record);
    found
}

/// Returns the parts of `value` that may be credentials. `name` is the header, query argument or body field that has
/// this value.
fn credentials(name: &str, value: &str) -> Vec<String> {
    let is_long = |text: &&str| text.len() >= CREDENTIAL_MIN_BYTES;
    let is_secret = name.is_empty() || names_a_credential(name);
    let name = name.to_ascii_lowercase();
    if !is_secret && PUBLIC_HEADERS.iter().any(|start| name.starts_with(start)) {
        Vec::new()
    } else if value.contains("$(") {
        // Only the literal parts of a template appear in the request or response, so those are masked.
        let words = value.split(|sign: char| sign.is_whitespace() || "$()\"'".contains(sign));
        words.filter(is_long).map(str::to_owned).collect()
    } else {
        Vec::from_iter((is_secret || is_long(&value)).then(|| value.to_owned()))
    }
}

fn add_texts(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::String(text) => found.push(text.clone()),
        Value::Array(elements) => elements.iter().for_each(|inner| add_texts(inner, found)),
        Value::Object(members) => members.values().for_each(|inner| add_texts(inner, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Field;
    use serde_json::json;

    #[test]
    fn an_added_value_is_hidden_if_its_name_or_its_length_suggests_a_credential() {
        let plugin = PluginSchema::new(
            "p",
            vec![(
                "headers",
                Field::array(Field::string()).masked(Masking::AfterName),
            )],
        );
        for (entry, expected) in [
            ("client_secret:abc", Some("abc")),
            ("x-tenant: 12345678", Some("12345678")),
            ("x-tenant:12345678$(a.b)", Some("12345678")),
            ("x-tier:gold", None),
            ("Content-Type:application/json", None),
        ] {
            let config = json!({"headers": [entry]}).as_object().cloned().unwrap();
            assert_eq!(plugin.traced_secrets(config), Vec::from_iter(expected), "{entry}");
        }
    }
}

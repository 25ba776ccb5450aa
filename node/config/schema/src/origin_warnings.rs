//! Warnings about origins and patterns that are stored, but do not match what their author meant.

use crate::{
    descriptor::{Descriptors, Meaning},
    pattern::{BODY_STEPS_MAX, Pattern},
    record::{Record, value_at, values_at},
};

const WITHOUT_SCHEME: &str =
    "is the origin of no page: an origin begins with a scheme, as in https://shop.test";

/// For a plugin instance: the field of its configuration, the index in it, and the warning.
pub fn origin_warnings(instance: &Record, plugins: &Descriptors) -> Vec<(&'static str, usize, String)> {
    let mut warnings = Vec::new();
    for &(field, meaning) in plugins.of_instance(instance).fields {
        let warning: fn(&str) -> Option<String> = match meaning {
            Meaning::Origins => about,
            Meaning::UncheckedPattern => about_pattern,
            _ => continue,
        };
        let values = values_at(value_at(instance, "config"), field);
        for (at, value) in values.into_iter().enumerate() {
            warnings.extend(value.as_str().and_then(warning).map(|text| (field, at, text)));
        }
    }
    warnings
}

fn about_pattern(text: &str) -> Option<String> {
    let is_invalid = Pattern::new(text, BODY_STEPS_MAX).is_err();
    is_invalid.then(|| "is not a regular expression, so every request gets a 500".to_owned())
}

/// Kong: an origin with a `*` is a regular expression, so `https://*.a.test` matches `xa.test` and not `x.a.test`.
fn about(origin: &str) -> Option<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".:-_/*".contains(&byte);
    if matches!(origin, "*" | "null") || !origin.bytes().all(is_plain) {
        return None;
    }
    let host = origin.trim_end_matches("/*");
    if !host.replace(".*", "").contains('*') {
        // Regular expressions may mean a host.
        return (!origin.contains(['/', '*', '_'])).then(|| WITHOUT_SCHEME.to_owned());
    }
    let escaped = host.trim_end_matches('/').replace('.', "[.]");
    let pattern = escaped.replace(":*", ":[0-9]+").replace('*', "[^.]+");
    Some(format!(
        "is a regular expression, in which * is no wildcard, and matches other origins than it seems to; write {pattern}"
    ))
}

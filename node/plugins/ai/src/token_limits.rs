//! The names under which servers take a limit for the length of the output. Many servers know several, and prefer their own
//! to `max_tokens`. Some ignore the case of names.

use crate::json::Json;

const LIMITS: [&str; 10] = [
    "maxcompletiontokens",
    "maxgenlen",
    "maxlength",
    "maxnewtokens",
    "maxoutputtokens",
    "maxtokencount",
    "maxtokens",
    "maxtokenstosample",
    "npredict",
    "numpredict",
];
/// The objects in which requests have their sampling options.
const HOLDERS: [&str; 8] = [
    "additionalmodelrequestfields",
    "extrabody",
    "generationconfig",
    "inferenceconfig",
    "options",
    "parameters",
    "samplingparams",
    "textgenerationconfig",
];

fn is_among(names: &[&str], name: &str) -> bool {
    // Go's decoder also takes the long s for an `s`, and the Kelvin sign for a `k`.
    let folded = || {
        name.chars()
            .filter(|letter| *letter != '_')
            .flat_map(char::to_uppercase)
            .flat_map(char::to_lowercase)
    };
    names.iter().any(|known| known.chars().eq(folded()))
}

/// Sets each limit that the client has sent to the configured one.
pub(crate) fn replace(request: &mut Json, limit: i64) {
    let kinds = Vec::from_iter(
        request
            .members()
            .map(|(name, _)| (is_among(&LIMITS, name), is_among(&HOLDERS, name))),
    );
    for (member, (is_limit, is_holder)) in request.values_mut().into_iter().zip(kinds) {
        if is_limit {
            *member = limit.into();
        } else if is_holder {
            replace(member, limit);
        }
    }
}

/// Returns the largest of the client's limits, or `None` if it has set none. A value such as -1 beside a real limit may
/// override that limit, so the result is then higher than any model's output.
pub(crate) fn largest(request: &Json) -> Option<u64> {
    fn within(holder: &Json) -> Vec<Option<u64>> {
        let members = holder.members().filter(|(_, value)| !value.is_null());
        let limits = members.flat_map(|(name, value)| match name {
            _ if is_among(&LIMITS, name) => vec![value.as_count()],
            _ if is_among(&HOLDERS, name) => within(value),
            _ => Vec::new(),
        });
        limits.collect()
    }
    let limits = within(request);
    let largest = limits
        .iter()
        .flatten()
        .copied()
        .max()
        .filter(|limit| *limit > 0)?;
    Some(if limits.contains(&None) {
        u32::MAX.into()
    } else {
        largest
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_second_limit_never_lowers_the_estimate() {
        for other in [json!(-1), json!(0), json!(1), json!("a"), json!(null)] {
            let request = json!({"max_tokens": 90_000, "n_predict": other});
            assert!(largest(&request.into()) >= Some(90_000), "{other}");
        }
    }
}

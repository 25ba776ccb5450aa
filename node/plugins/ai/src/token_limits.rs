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

/// Returns the largest of the client's limits. Returns `None` if there is none, or if one lifts the limit, as -1 does.
pub(crate) fn largest(request: &Json) -> Option<u64> {
    fn within(holder: &Json) -> Option<u64> {
        holder.members().filter(|(_, value)| !value.is_null()).try_fold(
            0,
            |largest, (name, value)| match name {
                _ if is_among(&LIMITS, name) => Some(value.as_count()?.max(largest)),
                _ if is_among(&HOLDERS, name) => Some(within(value)?.max(largest)),
                _ => Some(largest),
            },
        )
    }
    within(request).filter(|limit| *limit > 0)
}

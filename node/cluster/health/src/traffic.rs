//! Whether a node answers too many requests with an error. It takes two samples of its counters, which only those have
//! who watch it, so this is no part of the verdict.

/// Share of the responses from which on a node needs attention, if there are [`ERRORS_MIN`] of them.
const ERROR_SHARE_MAX: f64 = 0.01;
const ERRORS_MIN: u64 = 5;

/// `errors`: the responses with a 5xx among `requests`.
pub fn problem(name: &str, requests: u64, errors: u64) -> Option<String> {
    let share = errors as f64 / requests.max(errors) as f64;
    (errors >= ERRORS_MIN && share > ERROR_SHARE_MAX)
        .then(|| format!("{name} answers {:.0} % of the requests with a 5xx", share * 100.0))
}

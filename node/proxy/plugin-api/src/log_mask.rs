//! Masks the secrets in the headers and targets of a log record, for the log plugins and for scripts alike.
//!
//! As in the trace of a test request, a value is masked if its name marks it as a credential or a cookie, or if it contains
//! a secret that the configuration adds or that the client has sent as a credential.

use crate::{keys, log::LogRecord};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use troop_schema::{is_searched_in_logs, names_a_credential};
use troop_telemetry::{holds_url, masked_target};

/// Kong: the text that stands for the value of a secret header.
const REDACTED: &[u8] = b"REDACTED";

/// The secrets of one request. The type does not implement `Debug`, because it holds their values.
pub struct LogMask {
    /// The headers and query arguments that plugins have declared to be secret.
    names: Vec<String>,
    /// The values that are secret under any name.
    values: Vec<String>,
    /// The query as the client sent it.
    sent_query: String,
}

impl LogMask {
    /// Collects the secrets of the request that `record` describes.
    pub fn new(record: &LogRecord<'_>) -> Self {
        let configured = record
            .shared
            .value(keys::CONFIGURED_SECRETS)
            .into_iter()
            .flatten();
        let of_filters = record.shared.value(keys::FILTER_SECRETS).into_iter().flatten();
        let mut values = Vec::from_iter(configured.chain(of_filters).cloned());
        // A transformer can copy or rename a client's credential to any other header.
        let names = record.client_secrets();
        record.request.each(&mut |name, value| {
            let is_credential =
                name == "authorization" || names.iter().any(|other| other.eq_ignore_ascii_case(name));
            if is_credential && let Ok(value) = str::from_utf8(value) {
                let token = value.strip_prefix("Bearer ").unwrap_or(value);
                values.extend(is_searched_in_logs(token).then(|| token.to_owned()));
            }
        });
        let query = record.request.target().split_once('?');
        LogMask {
            names: [names, record.shared.hidden()].concat(),
            values,
            sent_query: query.map_or("", |(_, query)| query).to_owned(),
        }
    }

    /// Returns the value of a request or response header as logs show it. `name` must be in lower case.
    pub fn header<'v>(&self, name: &str, value: &'v [u8]) -> Cow<'v, [u8]> {
        // `Access-Control-Allow-Credentials: true` has the name of a secret, but holds none.
        let is_switch = matches!(value, b"true" | b"false");
        let is_declared = self.names.iter().any(|other| other.eq_ignore_ascii_case(name));
        if is_declared || (!is_switch && names_a_credential(name)) {
            return REDACTED.into();
        }
        let shown: Cow<'v, [u8]> = if holds_url(name) {
            masked_target(&String::from_utf8_lossy(value), &self.names)
                .into_bytes()
                .into()
        } else {
            value.into()
        };
        if !self.values.is_empty() && self.has_secret(&String::from_utf8_lossy(&shown)) {
            return REDACTED.into();
        }
        shown
    }

    /// Returns a path and query with the values of secret arguments masked.
    pub fn target(&self, target: &str) -> String {
        let query = target.split_once('?').map_or("", |(_, query)| query);
        let mut names = Cow::Borrowed(self.names.as_slice());
        for argument in query.split('&') {
            let Some((name, value)) = argument.split_once('=') else {
                continue;
            };
            let name = decoded(name);
            // Clients use names such as `key` for anything, so the name counts only if a plugin has added the argument.
            let is_added = || !self.sent_query.split('&').any(|sent| sent == argument);
            let is_secret = (names_a_credential(&name) && is_added())
                || self.has_secret(value)
                || self.has_secret(&decoded(value));
            if is_secret {
                names.to_mut().push(name);
            }
        }
        masked_target(target, &names)
    }

    /// Like [`LogMask::target`], for a query without its `?`.
    pub fn query(&self, query: &str) -> String {
        self.target(&format!("?{query}")).split_off(1)
    }

    fn has_secret(&self, text: &str) -> bool {
        self.values.iter().any(|secret| text.contains(secret.as_str()))
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(&text.replace('+', " "))
        .decode_utf8_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask() -> LogMask {
        LogMask {
            names: vec!["Badge".to_owned()],
            values: vec!["s3cret value/1".to_owned()],
            sent_query: "key=size&badge=b".to_owned(),
        }
    }

    #[test]
    fn a_header_is_masked_by_its_name_or_by_its_value() {
        for (name, value, shown) in [
            ("cookie", "a=1", "REDACTED"),
            ("set-cookie", "a=1; Path=/", "REDACTED"),
            ("authorization", "x", "REDACTED"),
            ("x-vault-token", "x", "REDACTED"),
            ("badge", "x", "REDACTED"),
            ("x-internal", "Token s3cret value/1", "REDACTED"),
            ("referer", "/a?badge=b&c=d", "/a?badge=***&c=d"),
            ("access-control-allow-credentials", "true", "true"),
            ("x-tier", "gold", "gold"),
        ] {
            assert_eq!(
                &*mask().header(name, value.as_bytes()),
                shown.as_bytes(),
                "{name}"
            );
        }
    }

    #[test]
    fn an_argument_is_masked_by_its_name_or_by_its_value() {
        for (query, shown) in [
            ("key=size&badge=b", "key=size&badge=***"),
            ("key=added&a", "key=***&a"),
            ("x=s3cret%20value%2F1&y=1", "x=***&y=1"),
            ("x=s3cret+value/1", "x=***"),
        ] {
            assert_eq!(mask().query(query), shown);
        }
    }
}

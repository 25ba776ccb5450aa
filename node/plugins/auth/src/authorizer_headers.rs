//! The request headers in which an external authorizer tells the service about the client. The service gets the
//! authorizer's values or none, never the client's. Other plugins learn the caller from the same headers.

use http::{HeaderName, HeaderValue, header};
use serde_json::json;
use troop_plugin_api::{Exchange, Groups, Misconfigured, Subject, keys};
use troop_plugins_shared::{
    config::{is_header_name, wrong},
    response_headers::is_about_content,
};
use troop_schema::{Field, Masking, names_a_secret};

/// The authorizer needs to see them, also if it then replaces them.
const CREDENTIALS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

/// The last words of headers that name the user, as in `X-Auth-Request-User` and `Remote-User`; the most stable first.
/// Any other header may be the same for many users, or new for each request, which would get around every limit.
const USER_WORDS: [&str; 8] = [
    "user-id",
    "userid",
    "sub",
    "subject",
    "user",
    "username",
    "email",
    "user-name",
];

pub(crate) struct AuthorizerHeaders {
    /// For [`Handler::identity_headers`](troop_plugin_api::Handler::identity_headers).
    pub names: Vec<HeaderName>,
    /// Those of them in which clients send credentials, for [`Handler::secrets`](troop_plugin_api::Handler::secrets).
    pub credentials: Vec<String>,
}

/// A list of names of headers.
pub(crate) fn names_field() -> Field {
    let name = Field::string().custom(|name| {
        let name = name.as_str().unwrap_or_default();
        is_header_name(name)?;
        match HeaderName::try_from(name) {
            Ok(name) if is_transferable(&name) => Ok(()),
            _ => Err(format!("'{name}' belongs to one message, and cannot be passed on").into()),
        }
    });
    Field::array(name)
        .required()
        .default(json!([]))
        .masked(Masking::Never)
}

/// Whether a header means the same in a message with another body and another destination.
pub(crate) fn is_transferable(name: &HeaderName) -> bool {
    is_about_content(name) && *name != header::HOST && *name != header::EXPECT
}

pub(crate) fn is_credential(name: &str) -> bool {
    CREDENTIALS.contains(&name)
}

pub(crate) fn parse_names(field: &'static str, names: &[String]) -> Result<Vec<HeaderName>, Misconfigured> {
    let names = names.iter().map(HeaderName::try_from).collect::<Result<_, _>>();
    names.map_err(|_| wrong(field, "not a header name"))
}

impl AuthorizerHeaders {
    /// `read` are further headers in which clients send something for the authorizer.
    pub fn new(names: Vec<HeaderName>, read: &[HeaderName]) -> Self {
        let credentials = names
            .iter()
            .filter(|name| is_credential(name.as_str()) || read.contains(name));
        AuthorizerHeaders {
            credentials: credentials.map(ToString::to_string).collect(),
            names,
        }
    }

    /// Replaces the values of the listed headers, and of all that the authorizer gave, and vouches for the caller.
    pub fn admit(
        &self,
        plugin: &'static str,
        exchange: &mut Exchange<'_>,
        given: &[(HeaderName, HeaderValue)],
    ) {
        for name in self.names.iter().chain(given.iter().map(|(name, _)| name)) {
            exchange.request.remove_header(name);
        }
        let user = USER_WORDS.iter().find_map(|word| ending_with(given, word).next());
        let mut subject = Subject::new(plugin, user.unwrap_or_default());
        for (name, value) in given {
            subject = subject.with_detail(name.as_str(), value);
            exchange.request.add_header(name, value);
            if is_credential(name.as_str()) || names_a_secret(name.as_str()) {
                exchange.shared.hide(name.as_str());
            }
        }
        exchange.vouch_for(subject);
        set_groups(exchange, given);
    }
}

/// Not instead of those of a token or of a consumer: a list that denies one of these would admit the client.
fn set_groups(exchange: &mut Exchange<'_>, given: &[(HeaderName, HeaderValue)]) {
    let listed = ending_with(given, "groups").flat_map(|list| list.split(|byte| *byte == b','));
    let names: Vec<String> = listed
        .map(|name| String::from_utf8_lossy(name).trim().to_owned())
        .collect();
    let caller = exchange.caller();
    if !names.is_empty() && caller.groups().is_none() && caller.consumer().is_none() {
        exchange.shared.set(keys::AUTHORIZER_GROUPS, Groups::new(names));
    }
}

/// The values, unless empty, of the headers whose names end with this word.
fn ending_with<'a>(given: &'a [(HeaderName, HeaderValue)], word: &'a str) -> impl Iterator<Item = &'a [u8]> {
    given.iter().filter_map(move |(name, value)| {
        let start = name.as_str().strip_suffix(word)?;
        let is_word = start.is_empty() || start.ends_with(['-', '_']);
        (is_word && !value.is_empty()).then_some(value.as_bytes())
    })
}

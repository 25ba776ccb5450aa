//! Field types that several entities share. Kong: these are its `typedefs`.
//!
//! Validation that needs more than a pattern is in the submodules for addresses, hosts, paths and words.

mod address;
mod host;
mod path;
mod pcre;
mod words;

pub(crate) use address::url as validate_url;
pub use address::{Address, parse_address};
pub use host::host_error;
pub use path::normalize;
pub use words::check_tag;
pub(crate) use words::header_token as check_header_token;

use crate::{
    field::{Auto, Field, OnDelete},
    masking_rule::Masking,
    rule::Rule,
    traffic::TrafficEffect,
    websocket,
};
use serde_json::Value;

/// All protocols, in the order in which error messages list them.
pub const PROTOCOLS: [&str; 8] = [
    "grpc",
    "grpcs",
    "http",
    "https",
    "tcp",
    "tls",
    "tls_passthrough",
    "udp",
];

/// The largest allowed timeout in milliseconds, which is one less than the maximum of a signed 32-bit integer.
const TIMEOUT_MAX_MS: f64 = 2_147_483_646.0;

const TTL_MAX_SECONDS: u32 = 100_000_000;

/// Returns the primary key field, which gets a random UUID if the client does not send one.
pub fn id() -> Field {
    let id = Field::string().uuid().auto(Auto::Id).never_null();
    id.describe("Id of the entity.")
}

/// Returns a field that holds an entity's id as a plain string rather than as a foreign key.
pub fn uuid() -> Field {
    Field::string().uuid()
}

pub fn created_at() -> Field {
    let at = Field::integer().timestamp().auto(Auto::CreatedAt);
    at.describe("Time of creation, in seconds since 1970.")
}

pub fn updated_at() -> Field {
    let at = Field::integer().timestamp().auto(Auto::UpdatedAt);
    at.describe("Time of the last change, in seconds since 1970.")
}

pub fn created_at_with_fraction() -> Field {
    let at = Field::number().timestamp().auto(Auto::CreatedAt);
    at.describe("Time of creation, in seconds since 1970, with milliseconds as a fraction.")
}

pub fn updated_at_with_fraction() -> Field {
    let at = Field::number().timestamp().auto(Auto::UpdatedAt);
    at.describe("Time of the last change, in seconds since 1970, with milliseconds as a fraction.")
}

/// Returns the definition of `ttl`, the remaining lifetime of an entity that can expire. It is not one of the entity's
/// stored fields.
pub(crate) fn ttl() -> Field {
    let ttl = Field::integer().between(0, TTL_MAX_SECONDS);
    ttl.describe("Time until the entity expires, in seconds. Responses show the remaining time. 0 and null mean that the entity does not expire.")
}

/// Returns the foreign key from a credential to its consumer. The credential is deleted with the consumer.
pub(crate) fn owner() -> Field {
    deleted_with("consumers")
        .required()
        .describe("Consumer that the credential belongs to.")
}

/// Returns a foreign key with cascading deletion: the record is deleted with the record that it references.
pub(crate) fn deleted_with(reference: &'static str) -> Field {
    Field::foreign(reference).on_delete(OnDelete::Cascade)
}

pub fn unique_name() -> Field {
    utf8_name().unique()
}

/// Returns a name field, which allows letters, digits, `. - _ ~` and all non-ASCII characters.
pub fn utf8_name() -> Field {
    Field::string().custom(words::name)
}

pub fn tags() -> Field {
    let tags = Field::set(Field::string().custom(words::tag));
    tags.risks(&[])
        .on_traffic(TrafficEffect::None)
        .describe("Tags for filtering lists of entities.")
}

pub(crate) fn external_only() -> Field {
    Field::boolean().default(false).unlisted().since(10).describe(
        "Whether connections to the node's own machine and to link-local addresses are refused. The \
         Kubernetes controller sets it for untrusted namespaces. Null means false.",
    )
}

/// Returns a field for a host name or IP address without a port.
pub fn host() -> Field {
    Field::string().custom(host::host)
}

pub fn host_with_optional_port() -> Field {
    Field::string().custom(host::host_with_optional_port)
}

/// Returns the field for an entry of a route's `hosts`: a host with an optional port, whose first or last label may be
/// `*`.
pub fn route_host() -> Field {
    Field::string()
        .match_all([(
            r"^[^*]*\*?[^*]*$",
            "invalid wildcard: must have at most one wildcard",
        )])
        .match_any(
            [r"^\*\.", r"\.\*$", r"\.\*:\d+$", r"^[^*]*$"],
            "invalid wildcard: must be placed at leftmost or rightmost label",
        )
        .custom(host::route_host)
}

/// Returns a field for a host name with at most one `*`, at either end.
pub fn wildcard_host() -> Field {
    Field::string().custom(host::wildcard_host)
}

/// Returns a field for a TLS server name, which cannot be an IP address or have a port.
pub fn sni() -> Field {
    Field::string().custom(host::sni)
}

pub fn path() -> Field {
    Field::string()
        .starts_with("/")
        .match_none([("//", "must not have empty segments")])
        .custom(path::path)
        .masked(Masking::Url)
}

/// Returns the field for an entry of a route's `paths`: a normalized prefix, or `~` followed by a regular expression.
pub fn router_path() -> Field {
    Field::string()
        .match_none([("//", "must not have empty segments")])
        .match_any(
            ["^/", "^~/"],
            "should start with: / (fixed path) or ~/ (regex path)",
        )
        .custom(path::router_path)
}

pub fn port() -> Field {
    Field::integer().between(0, 65535)
}

/// Returns a field for a timeout in milliseconds that may be zero.
pub fn timeout() -> Field {
    Field::integer().between(0, TIMEOUT_MAX_MS)
}

/// Returns a field for a timeout in milliseconds that must not be zero.
pub fn timeout_above_zero() -> Field {
    Field::integer().between(1, TIMEOUT_MAX_MS)
}

pub fn header_name() -> Field {
    Field::string().custom(words::header_name)
}

/// Returns a field for any name that HTTP allows for a header or a method.
pub(crate) fn header_token() -> Field {
    Field::string().custom(words::header_token)
}

/// An array of at most `max` elements.
pub(crate) fn short_list(elements: Field, max: usize) -> Field {
    Field::array(elements).rule(Rule::LenMax(max))
}

/// Returns a field that maps header names to lists of values.
pub fn headers(names: Field) -> Field {
    Field::map(names, Field::array(Field::string()))
}

pub fn header_name_except_host() -> Field {
    Field::string().custom(words::header_name_except_host)
}

pub fn cookie_name() -> Field {
    Field::string().custom(words::cookie_name)
}

/// Returns a field for an HTTP method, which may be any word in capital letters.
pub fn http_method() -> Field {
    Field::string().matches("^[A-Z]+$")
}

pub fn protocol() -> Field {
    Field::string().one_of(PROTOCOLS)
}

pub fn protocols() -> Field {
    Field::set(protocol())
}

pub(crate) fn protocols_with_websocket() -> Field {
    Field::set(protocol().or_unlisted(websocket::PROTOCOLS))
}

/// The suffix of host names that stand for the endpoints of a Kubernetes Service.
pub const ENDPOINTS_DOMAIN: &str = ".svc.troop.internal";

pub fn ip() -> Field {
    Field::string().custom(address::ip)
}

pub fn ip_or_cidr() -> Field {
    Field::string().custom(address::ip_or_cidr)
}

pub fn cidr_v4() -> Field {
    Field::string().custom(address::cidr_v4)
}

/// Returns a field for a URL that must have a scheme and a host.
pub fn url() -> Field {
    Field::string().custom(address::url).masked(Masking::Url)
}

/// Returns a field for a PEM certificate, optionally followed by its chain, or a vault reference.
pub fn certificate() -> Field {
    Field::string()
        .custom(words::certificate)
        .referenceable()
        .masked(Masking::Never)
}

/// Returns a field for a private key in PEM, or a vault reference.
pub fn private_key() -> Field {
    Field::string()
        .custom(words::private_key)
        .referenceable()
        .secret()
}

/// Restricts `field` to null, for a subschema in which it does not apply. `err` is the error message for any other
/// value.
pub fn must_be_null(field: Field, err: &'static str) -> Field {
    field.nullable().rule(Rule::Eq(Value::Null)).err(err)
}

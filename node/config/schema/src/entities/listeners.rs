//! Listeners: ports that all nodes open at run time, each with its own routes and certificates.
//!
//! Routes refer to listeners by name, as services refer to upstreams. Each node decides whether it can use a port and
//! whether the listeners on one port are compatible, and reports the listeners that it does not serve.

use crate::{
    access::{Access, Entries},
    check::Check,
    entity::Entity,
    field::Field,
    record::Record,
    typedef,
};
use serde_json::Value;

const PROTOCOLS: [&str; 6] = ["http", "https", "tls", "tls_passthrough", "tcp", "udp"];

/// The protocols for which the gateway terminates TLS.
const TERMINATING: &[&str] = &["https", "tls"];

/// The fields that only some protocols allow, each with those protocols.
const PROTOCOLS_OF_FIELDS: [(&str, &[&str]); 7] = [
    ("quic", &["https"]),
    ("hostname", &["http", "https", "tls", "tls_passthrough"]),
    ("public_scheme", &["http", "https"]),
    ("certificates", TERMINATING),
    ("verify_client", TERMINATING),
    ("ca_certificates", TERMINATING),
    (
        "proxy_protocol",
        &["http", "https", "tls", "tls_passthrough", "tcp"],
    ),
];

pub(crate) fn table() -> Entity {
    let table = Entity::table("listeners", [address_fields(), tls_fields()].concat())
        .found_by("name")
        .check(Check::in_own_words(
            vec!["verify_client", "ca_certificates"],
            ca_certificates_fit_verification,
        ))
        .check(Check::in_own_words(
            vec!["quic", "proxy_protocol"],
            quic_has_no_proxy_header,
        ));
    PROTOCOLS_OF_FIELDS
        .into_iter()
        .fold(table, |table, (field, protocols)| {
            table.check(only_for(field, protocols))
        })
}

fn address_fields() -> Vec<(&'static str, Field)> {
    let port = || Field::integer().between(1, 65535);
    vec![
        ("id", typedef::id()),
        // The timestamp has a fractional part, because the older of two listeners wins a conflict.
        ("created_at", typedef::created_at_with_fraction()),
        ("updated_at", typedef::updated_at_with_fraction()),
        (
            "name",
            typedef::unique_name()
                .required()
                .access(Access::Selects).describe("Name that routes use to refer to the listener."),
        ),
        (
            "protocol",
            Field::string().one_of(PROTOCOLS).required().access(Access::Selects).describe(
                "Protocol that clients use. With `tls`, the gateway terminates TLS and forwards the \
                 decrypted stream. With `tls_passthrough`, the service terminates TLS.",
            ),
        ),
        (
            "port",
            port()
                .required()
                .access(Access::Selects).describe("Port that every node opens. The `listener_ports` setting must allow it."),
        ),
        (
            "hostname",
            hostname().access(Access::Selects).describe(
                "Host name that selects this listener if several listeners share a port. A leading `*.` \
                 matches subdomains at any depth. If null, the listener serves all host names that no \
                 other listener matches.",
            ),
        ),
        (
            "public_port",
            port().describe(
                "Port that clients connect to on a load balancer in front of this listener. If null, \
                 clients are assumed to connect to `port`.",
            ),
        ),
        (
            "public_scheme",
            Field::string().one_of(["http", "https"]).describe(
                "Scheme that clients use to reach a load balancer in front of this listener, such as \
                 `https` if the load balancer terminates TLS. If null, clients are assumed to use \
                 `protocol`.",
            ),
        ),
        (
            "proxy_protocol",
            Field::boolean()
                .required()
                .default(false)
                .access(Access::Accepts).describe("Whether each connection starts with a PROXY protocol header."),
        ),
        (
            "quic",
            Field::boolean().default(false).unlisted().access(Access::Accepts).describe(
                "Whether an `https` listener also serves HTTP/3, on the UDP port with the same number.",
            ),
        ),
        (
            "enabled",
            Field::boolean().required().default(true).access(Access::Accepts).describe(
                "Whether the listener serves traffic. If it is disabled, other listeners on the same port do \
                 not take over its `hostname`. Plain HTTP requests for that name get a 404 instead.",
            ),
        ),
        ("tags", typedef::tags()),
    ]
}

fn tls_fields() -> Vec<(&'static str, Field)> {
    let ids = |schema| Field::array(typedef::uuid().soft_reference(schema));
    vec![
        (
            "certificates",
            ids("certificates").len_min(1).describe(
                "Ids of the server certificates. A client gets the first certificate that covers the \
                 requested server name (SNI). If none does, the client gets the first in the list. If \
                 null, the SNI entities select the certificate, as on `proxy_listen`.",
            ),
        ),
        (
            "verify_client",
            Field::string()
                .one_of(["off", "on", "optional", "optional_no_ca"])
                .required()
                .default("off")
                .access(Access::Verification(&["on", "optional", "optional_no_ca", "off"]))
                .describe(
                    "`on` requires a client certificate issued by one of `ca_certificates`. `optional` \
                     also accepts clients without a certificate. `optional_no_ca` requests a certificate \
                     but accepts every client, even one with an untrusted certificate or none.",
                ),
        ),
        (
            "ca_certificates",
            ids("ca_certificates")
                .access(Access::TrustList(Entries::Names))
                .describe("Ids of the CA certificates against which client certificates are verified."),
        ),
    ]
}

fn hostname() -> Field {
    typedef::wildcard_host().match_any(
        [r"^(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*$"],
        "must be a name in lower case, which may begin with '*.'",
    )
}

fn only_for(field: &'static str, protocols: &'static [&'static str]) -> Check {
    Check::in_own_words(vec!["protocol", field], move |listener| {
        let protocol = listener.get("protocol").and_then(Value::as_str);
        match protocol {
            Some(protocol) if is_set(listener, field) && !protocols.contains(&protocol) => {
                Err(format!("cannot set '{field}' when 'protocol' is '{protocol}'"))
            }
            _ => Ok(()),
        }
    })
}

fn is_set(listener: &Record, field: &str) -> bool {
    match listener.get(field) {
        None | Some(Value::Null | Value::Bool(false)) => false,
        Some(Value::Array(list)) => !list.is_empty(),
        Some(value) => field != "verify_client" || value != "off",
    }
}

/// Rejects `quic` together with `proxy_protocol`. QUIC carries no PROXY header, so all HTTP/3 clients would appear to
/// have the load balancer's address.
fn quic_has_no_proxy_header(listener: &Record) -> Result<(), String> {
    match is_set(listener, "quic") && is_set(listener, "proxy_protocol") {
        true => Err("cannot set 'quic' beside 'proxy_protocol': QUIC has no PROXY header".to_owned()),
        false => Ok(()),
    }
}

/// Checks that `ca_certificates` agrees with `verify_client`. CAs without verification are rejected, because they would
/// look like a protection but have no effect.
fn ca_certificates_fit_verification(listener: &Record) -> Result<(), String> {
    let mode = listener.get("verify_client").and_then(Value::as_str);
    match (mode, is_set(listener, "ca_certificates")) {
        (Some(mode @ ("on" | "optional")), false) => Err(format!(
            "must set 'ca_certificates' when 'verify_client' is '{mode}'"
        )),
        (Some("off"), true) => Err("cannot set 'ca_certificates' when 'verify_client' is 'off'".to_owned()),
        _ => Ok(()),
    }
}

//! Certificates that the gateway presents to clients, or to upstreams that request a client certificate.
//!
//! A certificate is selected by its SNIs, which are separate entities. They are listed in the field `snis` and can be
//! set through it. An SNI can also be used instead of the certificate's id in Admin API paths.

use crate::{
    check::Check,
    entity::{Entity, NamedChildren},
    field::Field,
    hazard::Risk,
    pki::{Certificate, PkiError, PublicKey},
    record::Record,
    typedef,
};
use serde_json::Value;

pub(crate) fn table() -> Entity {
    Entity::table(
        "certificates",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "cert",
                typedef::certificate()
                    .required()
                    .describe("Certificate in PEM, optionally followed by its chain."),
            ),
            (
                "key",
                typedef::private_key()
                    .required()
                    .describe("Private key of `cert`, in PEM."),
            ),
            (
                "cert_alt",
                typedef::certificate().describe(
                    "Second certificate with another type of key, for example ECDSA in addition to RSA. \
                     Each client gets `cert` or `cert_alt`, depending on the key types that it supports.",
                ),
            ),
            (
                "key_alt",
                typedef::private_key().describe("Private key of `cert_alt`, in PEM."),
            ),
            ("tags", typedef::tags()),
            (
                "snis",
                Field::array(typedef::wildcard_host()).describe(
                    "Host names for which the certificate is presented. Each name is stored as an SNI \
                     entity.",
                ),
            ),
        ],
    )
    .risks(&[Risk::Backend, Risk::Certificates])
    // No client gets a certificate before one of its SNIs exists.
    .risks_when_created(&[Risk::Backend])
    .named_by(NamedChildren {
        field: "snis",
        entity: "snis",
        foreign: "certificate",
        key: "name",
        missing: "SNI not found",
    })
    .check(Check::MutuallyRequired(vec!["cert_alt", "key_alt"]))
    .check(Check::in_own_words(vec!["cert", "key"], key_matches))
    .check(Check::in_own_words(
        vec!["cert_alt", "key_alt"],
        alternative_key_matches,
    ))
    .check(Check::in_own_words(vec!["cert", "cert_alt"], key_types_differ))
}

fn key_matches(record: &Record) -> Result<(), String> {
    check_pair(record, "cert", "key", "certificate does not match key")
}

fn alternative_key_matches(record: &Record) -> Result<(), String> {
    let message = "alternative certificate does not match key";
    check_pair(record, "cert_alt", "key_alt", message)
}

fn check_pair(record: &Record, cert: &str, key: &str, message: &str) -> Result<(), String> {
    let Some((cert, key)) = both(record, cert, key) else {
        return Ok(());
    };
    let pair = || -> Result<_, PkiError> {
        let certificate_key = Certificate::from_pem(cert)?.public_key;
        Ok((certificate_key, PublicKey::from_private_pem(key)?))
    };
    match pair() {
        Ok((certificate_key, other)) if certificate_key == other => Ok(()),
        _ => Err(message.to_owned()),
    }
}

/// Checks that `cert` and `cert_alt` have different key types. The certificate is chosen by the key types that the
/// client supports, so a second certificate of the same type would never be used.
fn key_types_differ(record: &Record) -> Result<(), String> {
    let Some((one, other)) = both(record, "cert", "cert_alt") else {
        return Ok(());
    };
    let kind = |pem| Certificate::from_pem(pem).map(|certificate| certificate.public_key.kind());
    match (kind(one), kind(other)) {
        (Ok(one), Ok(other)) if one != other => Ok(()),
        _ => Err(
            "certificate and alternative certificate need to have different type (e.g. RSA and ECDSA), the provided \
             certificates were both of the same type"
                .to_owned(),
        ),
    }
}

/// Returns the values of two fields if both are set. Kong: the comparison is skipped if either is missing.
fn both<'a>(record: &'a Record, one: &str, other: &str) -> Option<(&'a str, &'a str)> {
    let text = |field| record.get(field).and_then(Value::as_str);
    Some((text(one)?, text(other)?))
}

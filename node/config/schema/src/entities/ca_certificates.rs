//! The CA certificates that the gateway trusts when it verifies upstreams.
//!
//! Services refer to them through a list of ids rather than a foreign key. An id does not have to exist when the
//! service is written, but a CA certificate cannot be deleted while it is referenced.

use crate::{
    check::Check, entity::Entity, field::Field, field_errors::FieldError, hazard::Risk, pki::Certificate,
    record::Record, transform::Transform, typedef, write_context::WriteContext,
};
use serde_json::Value;

pub(crate) fn table() -> Entity {
    Entity::table(
        "ca_certificates",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "cert",
                Field::string()
                    .required()
                    .custom(certificates)
                    .describe("Certificate of the CA, in PEM."),
            ),
            (
                "cert_digest",
                Field::string()
                    .unique()
                    .describe("SHA-256 digest of `cert` in hexadecimal. troop computes it and ignores a value in the request."),
            ),
            ("tags", typedef::tags()),
        ],
    )
.risks(&[Risk::Backend, Risk::Credentials, Risk::Certificates])
    .check(Check::in_own_words(vec!["cert"], is_single_valid_ca))
    .transform(Transform {
        input: "cert",
        needs: None,
        write: digest,
        hash: None,
        derived: Some("cert_digest"),
    })
}

fn certificates(value: &Value) -> Result<(), FieldError> {
    match Certificate::all_from_pem(value.as_str().unwrap_or_default()) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("invalid certificate: {error}").into()),
    }
}

fn all(record: &Record) -> Vec<Certificate> {
    let text = record.get("cert").and_then(Value::as_str).unwrap_or_default();
    Certificate::all_from_pem(text).unwrap_or_default()
}

/// Checks that `cert` holds a single CA certificate that has not expired. The expiry is compared with the record's
/// `updated_at`, which is the time of the write.
fn is_single_valid_ca(record: &Record) -> Result<(), String> {
    let now = record
        .get("updated_at")
        .and_then(Value::as_i64)
        .unwrap_or_default();
    let error = match all(record).as_slice() {
        [one] if one.not_after < now => "certificate expired, \"Not After\" time is in the past",
        [one] if !one.is_ca => {
            "certificate does not appear to be a CA because it is missing the \"CA\" basic constraint"
        }
        [] | [_] => return Ok(()),
        _ => "please submit only one certificate at a time",
    };
    Err(error.to_owned())
}

fn digest(record: &mut Record, _: &mut WriteContext<'_>) {
    if let Some(one) = all(record).first() {
        record.insert("cert_digest".into(), hex::encode(one.digest).into());
    }
}

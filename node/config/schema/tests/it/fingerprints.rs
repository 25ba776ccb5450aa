//! Which changes of a credential end the sessions, streams and tokens that were obtained with it.

use crate::fixture::{object, registry};
use serde_json::{Value, json};
use troop_schema::{Admission, Record, fingerprint};
use uuid::Uuid;

/// The fields that release 0.6.0 hashes for each type of credential, in its order. Stored tokens and cookies depend on them.
const RELEASED: [(&str, &str); 7] = [
    ("basicauth_credentials", "password username"),
    ("hmacauth_credentials", "secret username"),
    ("jwt_secrets", "algorithm key rsa_public_key secret"),
    ("keyauth_credentials", "key"),
    ("mtls_auth_credentials", "ca_certificate subject_name"),
    (
        "oauth2_credentials",
        "client_id client_secret client_type hash_secret",
    ),
    ("oauth2_tokens", "access_token refresh_token"),
];

fn hash(record: &Record, fields: &str) -> u64 {
    let pairs = Vec::from_iter(fields.split(' ').map(|name| json!([name, record[name]])));
    let (high, low) =
        Uuid::new_v5(&Uuid::NAMESPACE_OID, Value::from(pairs).to_string().as_bytes()).as_u64_pair();
    high ^ low
}

#[test]
fn a_stored_credential_has_the_fingerprint_that_it_was_released_with() {
    let registry = registry();
    for (name, hashed) in RELEASED {
        let (_, shape) = registry.entity(name).unwrap().shapes().next().unwrap();
        let fields = shape.fields();
        let record =
            Record::from_iter(fields.map(|(field, _)| (field.to_owned(), json!(format!("HS {field}")))));
        assert_eq!(fingerprint(name, &record), hash(&record, hashed), "{name}");
    }
    let basic = object(json!({"username": "u", "password": "p", "tags": ["a"]}));
    assert_eq!(
        fingerprint("basicauth_credentials", &basic),
        15_325_937_210_585_796_259
    );
}

#[test]
fn every_credential_of_a_consumer_has_a_recorded_fingerprint() {
    let registry = registry();
    let credentials = registry.entities().filter(|entity| {
        entity.admission() == Some(Admission::Grant)
            && entity.field("consumer").is_some()
            && !["acls", troop_schema::MEMBERSHIPS, troop_schema::CALLER_BLOCKS].contains(&entity.name())
    });
    for entity in credentials {
        assert!(
            RELEASED.iter().any(|(name, _)| *name == entity.name()),
            "{}",
            entity.name()
        );
    }
}

#[test]
fn the_unused_secret_beside_a_public_key_does_not_count() {
    let record = object(json!({"algorithm": "RS256", "key": "k", "rsa_public_key": "pem", "secret": "s"}));
    assert_eq!(
        fingerprint("jwt_secrets", &record),
        hash(&record, "algorithm key rsa_public_key")
    );
}

//! Storage and validation of credentials.

use crate::fixture::{change, record, validate};
use serde_json::{Value, json};

const BOB: &str = "00000001-1111-4111-8111-111111111111";
const AL: &str = "00000002-1111-4111-8111-111111111111";

fn basic() -> troop_schema::Record {
    let sent = json!({"username": "u", "password": "p", "consumer": {"id": BOB}});
    record("basicauth_credentials", sent)
}

/// The errors of the entity as a whole.
#[track_caller]
fn errors_of(result: Result<troop_schema::Record, troop_schema::ValidationError>) -> Value {
    result.unwrap_err().fields()["@entity"].clone()
}

#[test]
fn passwords_are_hashed_with_the_consumer_id() {
    assert_eq!(basic()["password"], "d9831041b9af733dcb0d418cd0cd77e6b7c0c6c6");
}

#[test]
fn a_change_without_the_password_keeps_the_hash() {
    let changed = change("basicauth_credentials", &basic(), json!({"username": "v"})).unwrap();
    assert_eq!(changed["password"], basic()["password"]);
    let same = json!({"username": "v", "consumer": {"id": BOB}});
    let changed = change("basicauth_credentials", &basic(), same).unwrap();
    assert_eq!(changed["password"], basic()["password"]);
}

#[test]
fn password_and_consumer_change_together_or_not_at_all() {
    let text = json!(["all or none of these fields must be set: 'password', 'consumer.id'"]);
    for body in [json!({"password": "q"}), json!({"consumer": {"id": AL}})] {
        assert_eq!(errors_of(change("basicauth_credentials", &basic(), body)), text);
    }
    let both = json!({"password": "q", "consumer": {"id": AL}});
    let changed = change("basicauth_credentials", &basic(), both).unwrap();
    assert_eq!(changed["password"], troop_schema::password::of_consumer("q", AL));
}

#[test]
fn client_secrets_are_hashed_if_hash_secret_is_set() {
    let application = |hash: bool| {
        let sent = json!({"name": "a", "client_secret": "s", "hash_secret": hash, "consumer": {"id": BOB}});
        record("oauth2_credentials", sent)
    };
    assert_eq!(application(false)["client_secret"], "s");
    let hashed = application(true);
    let stored = hashed["client_secret"].as_str().unwrap();
    assert!(troop_schema::password::is_of(stored, "s"), "{stored}");

    let renamed = change("oauth2_credentials", &hashed, json!({"name": "b"})).unwrap();
    assert_eq!(renamed["client_secret"], hashed["client_secret"]);
    let text = json!(["all or none of these fields must be set: 'hash_secret', 'client_secret'"]);
    assert_eq!(
        errors_of(change(
            "oauth2_credentials",
            &hashed,
            json!({"client_secret": "t"})
        )),
        text
    );
}

#[test]
fn redirect_uris_are_absolute_and_have_no_fragment() {
    let validated = |uri: &str| {
        let sent = json!({"name": "a", "redirect_uris": [uri], "consumer": {"id": BOB}});
        validate("oauth2_credentials", sent)
            .map_err(|validation_error| validation_error.fields()["redirect_uris"][0].clone())
    };
    assert!(validated("https://a.test/cb?x=1").is_ok());
    assert_eq!(validated("x").unwrap_err(), "cannot parse 'x'");
    let fragment = "fragment not allowed in 'http://a.test#f'";
    assert_eq!(validated("http://a.test#f").unwrap_err(), fragment);
}

#[test]
fn asymmetric_tokens_need_a_public_key() {
    let validated = |algorithm: &str, key: Value| {
        let sent = json!({"algorithm": algorithm, "rsa_public_key": key, "consumer": {"id": BOB}});
        validate("jwt_secrets", sent)
            .map_err(|validation_error| validation_error.fields()["rsa_public_key"].clone())
    };
    assert_eq!(
        validated("RS256", Value::Null).unwrap_err(),
        "required field missing"
    );
    assert_eq!(validated("EdDSA", json!("x")).unwrap_err(), "invalid key");
    // Kong: a key that the algorithm does not require is not validated.
    for algorithm in ["HS256", "ES256"] {
        assert!(validated(algorithm, json!("x")).is_ok(), "{algorithm}");
    }
    let public_key = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=\n\
                      -----END PUBLIC KEY-----\n";
    assert!(validated("EdDSA", json!(public_key)).is_ok());
}

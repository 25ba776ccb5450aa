//! Tests of the `jwt` plugin with valid and invalid tokens, including the error messages for invalid tokens.

use crate::jwt::Jwt;
use crate::test_caller::{ShowsCaller, caller};
use aws_lc_rs::{
    encoding::{AsDer as _, Pkcs8V1Der, PublicKeyX509Der},
    hmac, rand, rsa,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256,
        RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
    },
};
use base64::Engine as _;
use serde_json::{Value, json};
use troop_plugins_shared::base64_engines::BASE64_URL;
use troop_plugins_testing::{TestExchange, TestResult, configured, consumer};

fn unsigned(algorithm: &str, claims: &Value) -> String {
    let header = json!({"typ": "JWT", "alg": algorithm});
    format!(
        "{}.{}",
        BASE64_URL.encode(header.to_string()),
        BASE64_URL.encode(claims.to_string())
    )
}

fn with_signature(text: &str, signature: &[u8]) -> String {
    format!("{text}.{}", BASE64_URL.encode(signature))
}

fn hs256(secret: &str, claims: &Value) -> String {
    let text = unsigned("HS256", claims);
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    with_signature(&text, hmac::sign(&key, text.as_bytes()).as_ref())
}

fn exchange(credential: Value, token: &str) -> TestExchange {
    let bob = consumer(1, "bob");
    let mut credential = credential;
    credential["consumer"] = bob.id.to_string().into();
    credential["key"] = "k".into();
    TestExchange {
        target: "/x",
        headers: vec![(
            "authorization",
            Box::leak(format!("Bearer {token}").into_boxed_str()),
        )],
        credentials: vec![("jwt_secrets", credential)],
        consumers: vec![bob],
        ..TestExchange::default()
    }
}

fn secret() -> Value {
    json!({"secret": "s3cret", "algorithm": "HS256"})
}

fn run(config: Value, exchange: &TestExchange) -> TestResult {
    exchange.run(&*configured(&Jwt, config))
}

fn check(config: Value, exchange: &TestExchange, refused: Option<Value>) {
    let result = run(config, exchange);
    let body = result.refused().map(|(status, body)| {
        assert_eq!(status, 401);
        serde_json::from_str::<Value>(&body).expect("JSON")
    });
    assert_eq!(body, refused);
    if body.is_none() {
        assert_eq!(result.edit("x-credential-identifier"), Some(Some("k")));
    }
}

fn message(text: &str) -> Option<Value> {
    Some(json!({ "message": text }))
}

#[test]
fn a_token_is_valid_if_signed_with_the_issuers_secret() {
    let with = |token: &str| exchange(secret(), token);
    check(json!({}), &with(&hs256("s3cret", &json!({"iss": "k"}))), None);
    for (token, why) in [
        (hs256("bad", &json!({"iss": "k"})), "Invalid signature"),
        (
            hs256("s3cret", &json!({"iss": "x"})),
            "No credentials found for given 'iss'",
        ),
        (
            hs256("s3cret", &json!({"iss": 5})),
            "No credentials found for given 'iss'",
        ),
        (hs256("s3cret", &json!({"iss": ""})), "Invalid 'iss' in claims"),
        (
            hs256("s3cret", &json!({"sub": "k"})),
            "No mandatory 'iss' in claims",
        ),
        (
            format!("{}.", unsigned("none", &json!({"iss": "k"}))),
            "Bad token; invalid alg",
        ),
        (
            format!("{}.", unsigned("HS512", &json!({"iss": "k"}))),
            "Invalid algorithm",
        ),
        (
            format!("{}.", unsigned("HS256", &json!({"iss": "k"}))),
            "Invalid signature",
        ),
        ("a.b.c".to_owned(), "Bad token; invalid JSON"),
    ] {
        check(json!({}), &with(&token), message(why));
    }
}

#[test]
fn a_secret_may_be_stored_in_base64() {
    let config = || json!({"secret_is_base64": true});
    let stored = |secret: &str| json!({"secret": secret, "algorithm": "HS256"});
    let token = hs256("s3cret", &json!({"iss": "k"}));
    check(config(), &exchange(stored("czNjcmV0"), &token), None);
    check(
        config(),
        &exchange(stored("!"), &token),
        message("Invalid key/secret"),
    );
}

fn pem(der: &[u8]) -> String {
    let body = troop_plugins_shared::base64_engines::BASE64.encode(der);
    format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n")
}

fn check_public(algorithm: &str, public: &[u8], sign: impl Fn(&[u8]) -> Vec<u8>) {
    let text = unsigned(algorithm, &json!({"iss": "k"}));
    let mut signature = sign(text.as_bytes());
    let credential = |algorithm: &str| json!({"rsa_public_key": pem(public), "algorithm": algorithm});
    let token = with_signature(&text, &signature);
    check(json!({}), &exchange(credential(algorithm), &token), None);
    check(
        json!({}),
        &exchange(credential("RS384"), &token),
        message("Invalid algorithm"),
    );
    signature[5] ^= 1;
    let forged = with_signature(&text, &signature);
    check(
        json!({}),
        &exchange(credential(algorithm), &forged),
        message("Invalid signature"),
    );
}

#[test]
fn a_token_is_valid_if_the_issuers_private_key_signed_it() {
    let random = rand::SystemRandom::new();
    let rsa = RsaKeyPair::generate(rsa::KeySize::Rsa2048).expect("a key");
    let public: PublicKeyX509Der<'_> = rsa.public_key().as_der().expect("a public key");
    let by_rsa = |encoding: &'static dyn RsaEncoding, text: &[u8]| {
        let mut signature = vec![0; rsa.public_modulus_len()];
        rsa.sign(encoding, &random, text, &mut signature)
            .expect("a signature");
        signature
    };
    check_public("RS256", public.as_ref(), |text| by_rsa(&RSA_PKCS1_SHA256, text));
    check_public("PS512", public.as_ref(), |text| by_rsa(&RSA_PSS_SHA512, text));
    let ec = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
    let public: PublicKeyX509Der<'_> = ec.public_key().as_der().expect("a public key");
    check_public("ES256", public.as_ref(), |text| {
        ec.sign(&random, text).expect("a signature").as_ref().to_vec()
    });
    let ed = Ed25519KeyPair::generate().expect("a key");
    let public: PublicKeyX509Der<'_> = ed.public_key().as_der().expect("a public key");
    check_public("EdDSA", public.as_ref(), |text| ed.sign(text).as_ref().to_vec());
}

/// Kong: a credential may hold a private key, because OpenSSL extracts the public key from it.
#[test]
fn a_stored_private_key_verifies_tokens_too() {
    let random = rand::SystemRandom::new();
    let check_private = |algorithm: &str, der: &[u8], sign: &dyn Fn(&[u8]) -> Vec<u8>| {
        let text = unsigned(algorithm, &json!({"iss": "k"}));
        let token = with_signature(&text, &sign(text.as_bytes()));
        let key = pem(der).replace("PUBLIC", "PRIVATE");
        let credential = json!({"rsa_public_key": key, "algorithm": algorithm});
        check(json!({}), &exchange(credential, &token), None);
    };
    let rsa = RsaKeyPair::generate(rsa::KeySize::Rsa2048).expect("a key");
    let private: Pkcs8V1Der<'_> = rsa.as_der().expect("a private key");
    check_private("RS256", private.as_ref(), &|text| {
        let mut signature = vec![0; rsa.public_modulus_len()];
        rsa.sign(&RSA_PKCS1_SHA256, &random, text, &mut signature)
            .expect("a signature");
        signature
    });
    let ec = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
    let private = ec.to_pkcs8v1().expect("a private key");
    check_private("ES256", private.as_ref(), &|text| {
        ec.sign(&random, text).expect("a signature").as_ref().to_vec()
    });
    let ed = Ed25519KeyPair::generate().expect("a key");
    let private: Pkcs8V1Der<'_> = ed.as_der().expect("a private key");
    check_private("EdDSA", private.as_ref(), &|text| ed.sign(text).as_ref().to_vec());
}

#[test]
fn an_old_key_of_1024_bits_is_accepted() {
    // This is the public half of a key from `openssl genrsa 1024`.
    let key = "-----BEGIN PUBLIC KEY-----
MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDp3uIyC0iR6dpI0oxOEiX8PiJO
x0SciGtx8m095jbZSfoZ8fnNdFsOV5cCPacQXepCDAanc4hRmFGuIEIkxwXRevPx
Th+I8FEpJYGAomsVx+PbAGSQNbvksI/YsgossQ77xFPjUoZLylqj/9u6S+1bAutF
kdSwOxJn79rqiSAYGQIDAQAB
-----END PUBLIC KEY-----";
    let token = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJrIn0.eVzoDFibBDuhAl-1lIrbQVIbyyjyLwIQ1Xs7oVvBjG-Igv7AMvbl0jDcm5wa\
                 ctWOci0m7woNO95QhPo78auZbJHk6d0UyyimGG5rG-lWrV0_e_lS_pNLaoXFS_fgffAenKrbwLZbFouUHlh4z1ExRZpoURbhmaP8\
                 QFYDAyTUm9M";
    let credential = json!({"rsa_public_key": key, "algorithm": "RS256"});
    check(json!({}), &exchange(credential, token), None);
}

#[test]
fn a_public_key_is_never_used_as_a_shared_secret() {
    let key = "-----BEGIN PUBLIC KEY-----\nMAAA\n-----END PUBLIC KEY-----";
    let token = hs256(key, &json!({"iss": "k"}));
    let credential = json!({"rsa_public_key": key, "algorithm": "RS256"});
    check(
        json!({}),
        &exchange(credential, &token),
        message("Invalid algorithm"),
    );
}

#[test]
fn a_refusal_names_each_wrong_time_claim() {
    let config = || json!({"claims_to_verify": ["exp", "nbf"]});
    let with = |exp: Value, nbf: Value| {
        exchange(
            secret(),
            &hs256("s3cret", &json!({"iss": "k", "exp": exp, "nbf": nbf})),
        )
    };
    let now = super::now_s() as f64;
    let (past, future) = (json!(now - 60.0), json!(now + 60.0));
    check(config(), &with(future.clone(), past.clone()), None);
    check(
        config(),
        &with(past.clone(), past.clone()),
        Some(json!({"exp": "token expired"})),
    );
    let both = json!({"exp": "token expired", "nbf": "token not valid yet"});
    check(config(), &with(past.clone(), future.clone()), Some(both.clone()));
    check(
        config(),
        &with(json!("x"), past.clone()),
        Some(json!({"exp": "must be a number"})),
    );
    check(json!({}), &with(past.clone(), future), Some(both));
    let short = json!({"claims_to_verify": ["exp"], "maximum_expiration": 10});
    let too_long = json!({"exp": "exceeds maximum allowed expiration"});
    check(short, &with(json!(now + 60.0), past), Some(too_long));
}

#[test]
fn a_token_is_found_in_query_cookie_and_header_and_counts_once() {
    let token = hs256("s3cret", &json!({"iss": "k"}));
    let places = |token: &str, cookie: &str| TestExchange {
        target: Box::leak(format!("/x?jwt={token}").into_boxed_str()),
        headers: vec![("cookie", Box::leak(format!("a=b; ck={cookie}").into_boxed_str()))],
        ..exchange(secret(), "x")
    };
    let config = || json!({"cookie_names": ["ck"]});
    check(config(), &places(&token, &token), None);
    check(config(), &places("", &token), None);
    check(config(), &places(&token, ""), None);
    let two = message("Multiple tokens provided");
    check(config(), &places(&token, "other"), two);
    check(config(), &places("", ""), message("Unauthorized"));
    let preflight = TestExchange {
        method: Some("OPTIONS"),
        ..places("", "")
    };
    assert!(
        run(json!({"run_on_preflight": false}), &preflight)
            .refused()
            .is_none()
    );
}

#[test]
fn a_verified_token_counts_only_for_its_credential_and_settings() {
    let token = hs256("s3cret", &json!({"iss": "k"}));
    let known = exchange(secret(), &token);
    check(json!({}), &known, None);
    let rotated = json!({"secret": "other", "algorithm": "HS256"});
    check(
        json!({}),
        &exchange(rotated, &token),
        message("Invalid signature"),
    );
    let no_expiry = Some(json!({"exp": "must be a number"}));
    check(json!({"claims_to_verify": ["exp"]}), &known, no_expiry);
    let other_claim = message("No mandatory 'sub' in claims");
    check(json!({"key_claim_name": "sub"}), &known, other_claim);
}

#[tokio::test]
async fn users_of_one_credential_are_different_callers() {
    let handler = ShowsCaller(configured(&Jwt, json!({})));
    let of = async |claims: Value| {
        let request = exchange(secret(), &hs256("s3cret", &claims));
        caller(&request.run_waiting(&handler).await)
    };
    let ann = of(json!({"iss": "k", "sub": "ann"})).await;
    assert_eq!(ann, of(json!({"iss": "k", "sub": "ann", "iat": 1})).await);
    assert_ne!(ann, of(json!({"iss": "k", "sub": "bob"})).await);
    assert_ne!(ann, of(json!({"iss": "k", "sub": "ann", "tenant": 2})).await);
}

#[test]
fn stated_times_are_obeyed_whichever_claims_are_required() {
    let now_s = troop_stdx::clock::now_s();
    // Each value comes with whether it is acceptable as `exp` and as `nbf`. Null stands for a missing claim.
    let values = [
        (Value::Null, true, true),
        (json!(0), false, true),
        (json!(-1), false, true),
        (json!(now_s - 60), false, true),
        (json!(now_s as f64 + 600.5), true, false),
        (json!(1e30), true, false),
        (json!("1"), false, false),
        (json!([now_s + 600]), false, false),
        (json!(true), false, false),
    ];
    for required in [vec![], vec!["exp"], vec!["nbf"], vec!["exp", "nbf"]] {
        let handler = configured(&Jwt, json!({ "claims_to_verify": required }));
        for (exp, is_exp_valid, _) in &values {
            for (nbf, _, is_nbf_valid) in &values {
                let claims = json!({"iss": "k", "exp": exp, "nbf": nbf});
                let has_required = required.iter().all(|name| !claims[name].is_null());
                let request = exchange(secret(), &hs256("s3cret", &claims));
                // The second request finds the token in the cache of verified tokens.
                for _ in 0..2 {
                    assert_eq!(
                        request.run(&*handler).refused().is_none(),
                        *is_exp_valid && *is_nbf_valid && has_required,
                        "{required:?} {claims}"
                    );
                }
            }
        }
    }
}

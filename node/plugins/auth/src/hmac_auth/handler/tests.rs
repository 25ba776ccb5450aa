//! Tests of `hmac-auth` with valid and invalid signatures, dates and body digests.

use crate::hmac_auth::HmacAuth;
use aws_lc_rs::hmac;
use base64::Engine as _;
use serde_json::{Value, json};
use std::time::Duration;
use troop_plugins_shared::base64_engines::BASE64;
use troop_plugins_testing::{TOO_LARGE, TestExchange, TestResult, configured, consumer};

/// `TestExchange` needs static strings.
fn leak(text: String) -> &'static str {
    Box::leak(text.into_boxed_str())
}

fn now() -> String {
    httpdate::fmt_http_date(troop_stdx::clock::now())
}

fn authorization(username: &str, secret: &str, fields: &str, signed: &str) -> &'static str {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let signature = BASE64.encode(hmac::sign(&key, signed.as_bytes()));
    leak(format!(
        r#"hmac username="{username}", algorithm="hmac-sha256", headers="{fields}", signature="{signature}""#
    ))
}

fn exchange(headers: Vec<(&'static str, &'static str)>, body: &'static str) -> TestExchange {
    let bob = consumer(1, "bob");
    TestExchange {
        target: "/x",
        headers,
        body,
        credentials: vec![(
            "hmacauth_credentials",
            json!({"username": "h", "secret": "s3", "consumer": bob.id.to_string()}),
        )],
        consumers: vec![bob],
        ..TestExchange::default()
    }
}

fn run(config: Value, headers: Vec<(&'static str, &'static str)>, body: &'static str) -> TestResult {
    exchange(headers, body).run(&*configured(&HmacAuth, config))
}

fn check(
    config: Value,
    headers: Vec<(&'static str, &'static str)>,
    body: &'static str,
    refused: Option<&str>,
) {
    let result = run(config, headers, body);
    let refused = refused.map(|message| (401, message.to_owned()));
    assert_eq!(result.refused(), refused);
    if refused.is_none() {
        assert_eq!(result.edit("x-credential-identifier"), Some(Some("h")));
    }
}

#[test]
fn a_valid_signature_with_a_recent_date_is_accepted() {
    let date = leak(now());
    let signed = format!("date: {date}");
    let by = |username, secret| authorization(username, secret, "date", &signed);
    let with = |value| vec![("date", date), ("authorization", value)];
    check(json!({}), with(by("h", "s3")), "", None);
    check(
        json!({}),
        vec![("date", date), ("proxy-authorization", by("h", "s3"))],
        "",
        None,
    );
    check(json!({}), with(by("h", "other")), "", Some(super::NO_MATCH));
    check(
        json!({}),
        with(by("unknown", "s3")),
        "",
        Some(super::NOT_VERIFIABLE),
    );
    check(json!({}), with("hmac garbage"), "", Some(super::NOT_VERIFIABLE));
    check(json!({}), vec![("date", date)], "", Some(super::UNAUTHORIZED));
    let other = json!({"algorithms": ["hmac-sha1"]});
    check(other, with(by("h", "s3")), "", Some(super::NOT_VERIFIABLE));
    let more = json!({"enforce_headers": ["Date", "host"]});
    check(more, with(by("h", "s3")), "", Some(super::NOT_VERIFIABLE));
}

#[test]
fn a_signature_without_a_recent_date_is_refused() {
    let old = leak(httpdate::fmt_http_date(
        troop_stdx::clock::now() - Duration::from_secs(60),
    ));
    let value = authorization("h", "s3", "date", &format!("date: {old}"));
    let with = || vec![("date", old), ("authorization", value)];
    check(json!({"clock_skew": 5}), with(), "", Some(super::NO_DATE));
    check(json!({"clock_skew": 90}), with(), "", None);
    check(
        json!({}),
        vec![("authorization", value)],
        "",
        Some(super::NO_DATE),
    );
    check(
        json!({}),
        vec![("date", "soon"), ("authorization", value)],
        "",
        Some(super::NO_DATE),
    );
}

#[test]
fn a_date_need_not_end_with_gmt() {
    for zone in ["UTC", "-0000", "+0000"] {
        let date = leak(now().replace("GMT", zone));
        let value = authorization("h", "s3", "date", &format!("date: {date}"));
        check(
            json!({}),
            vec![("date", date), ("authorization", value)],
            "",
            None,
        );
    }
    let date = super::read_date("Thu, 06 Oct 2016 14:51:50 GMT");
    assert!(date.is_some());
    assert_eq!(super::read_date("Thu, 6 Oct 2016 14:51:50 GMT"), date);
    assert_eq!(super::read_date("06 Oct 2016 14:51:50 GMT"), None);
}

#[test]
fn the_body_must_match_its_digest() {
    let config = || json!({"validate_request_body": true});
    let date = leak(now());
    // The digest is the output of `echo -n hello | openssl dgst -sha256 -binary | base64`.
    let digest = "SHA-256=LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=";
    let value = authorization(
        "h",
        "s3",
        "date digest",
        &format!("date: {date}\ndigest: {digest}"),
    );
    let with = || vec![("date", date), ("digest", digest), ("authorization", value)];
    check(config(), with(), "hello", None);
    check(config(), with(), "other", Some(super::NO_MATCH));
    let value = authorization("h", "s3", "date", &format!("date: {date}"));
    let with = || vec![("date", date), ("authorization", value)];
    check(config(), with(), "", None);
    check(config(), with(), "hello", Some(super::NO_MATCH));
}

#[test]
fn a_body_that_is_too_large_to_be_checked_is_a_413() {
    let date = leak(now());
    let value = authorization("h", "s3", "date", &format!("date: {date}"));
    let headers = vec![("date", date), ("authorization", value)];
    let config = json!({"validate_request_body": true});
    let result = run(config, headers, TOO_LARGE);
    assert_eq!(result.refused(), Some((413, "Payload too large".to_owned())));
}

#[test]
fn a_hidden_signature_does_not_reach_the_upstream() {
    let date = leak(now());
    let value = authorization("h", "s3", "date", &format!("date: {date}"));
    let result = run(
        json!({"hide_credentials": true}),
        vec![("date", date), ("authorization", value)],
        "",
    );
    assert_eq!(result.edit("authorization"), Some(None));
}

#[test]
fn a_signed_digest_admits_only_its_own_body() {
    // The digests are the output of `echo -n hello | openssl dgst -ALGORITHM -binary | base64`.
    let sha256 = "LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=";
    let sha1 = "qvTGHdzF6KLavt4PO0gs2a6pQ00=";
    let md5 = "XUFAKrxLKna5cZ2REBfFkg==";
    let date = leak(now());
    for (name, value, is_of_hello) in [
        ("digest", format!("SHA-256={sha256}"), true),
        (
            "digest",
            format!("crc32c=AAAA, sha-256={sha256},SHA={sha1}"),
            true,
        ),
        ("digest", format!("SHA-256={sha256}, MD5={sha1}"), false),
        ("digest", format!("SHA-512={sha256}"), false),
        ("digest", "crc32c=AAAA".to_owned(), false),
        ("digest", "SHA-256=!".to_owned(), false),
        (
            "content-digest",
            format!("sha-256=:{sha256}:;a=1, md5=:{md5}:"),
            true,
        ),
        ("content-md5", md5.to_owned(), true),
    ] {
        let value = leak(value);
        let signed = format!("date: {date}\n{name}: {value}");
        let signature = authorization("h", "s3", &format!("date {name}"), &signed);
        for body in ["hello", "other", ""] {
            let headers = vec![("date", date), (name, value), ("authorization", signature)];
            let is_admitted = is_of_hello && body == "hello";
            check(
                json!({}),
                headers,
                body,
                (!is_admitted).then_some(super::NO_MATCH),
            );
        }
    }
}

#[test]
fn a_body_without_a_signed_digest_is_not_read() {
    let date = leak(now());
    let value = authorization("h", "s3", "date", &format!("date: {date}"));
    let headers = vec![
        ("date", date),
        ("digest", "SHA-256=AAAA"),
        ("authorization", value),
    ];
    check(json!({}), headers, TOO_LARGE, None);
}

#[test]
fn an_unsigned_date_does_not_renew_a_signed_one() {
    let old = "Thu, 06 Oct 2016 14:51:50 GMT";
    let value = authorization("h", "s3", "date", &format!("date: {old}"));
    let headers = vec![("date", old), ("x-date", leak(now())), ("authorization", value)];
    check(json!({}), headers, "", Some(super::NO_DATE));
}

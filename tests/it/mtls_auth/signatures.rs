//! Revocation lists and OCSP responses with the signatures that OpenSSL makes, for each kind of key.

use super::{
    Gateway,
    revocation::{GOOD, REVOKED, UNKNOWN, by_mode, protect_with_modes},
};
use crate::one_route::wait_logged;
use std::sync::{Arc, Mutex};
use troop_tests::http_server::{HttpServer, response};

const PSS: &str = " -sigopt rsa_padding_mode:pss";

#[test]
fn lists_and_responses_count_with_the_signatures_of_rsa() {
    let with_salt = |length| format!("sha256{PSS} -sigopt rsa_pss_saltlen:{length}");
    let supported = [
        "sha1".to_owned(),
        format!("sha256{PSS}"),
        format!("sha512{PSS}"),
        with_salt("max"),
        with_salt("0"),
    ];
    let unsupported = [
        "md5".to_owned(),
        format!("sha1{PSS}"),
        format!("sha512{PSS} -sigopt rsa_mgf1_md:sha1"),
    ];
    // With this length, the encoded message of RSA-PSS is a byte shorter than the signature.
    check(
        "rsa:2049",
        &supported.each_ref().map(String::as_str),
        &unsupported.each_ref().map(String::as_str),
    );
}

#[test]
fn lists_and_responses_count_with_the_signatures_of_ecdsa() {
    for curve in ["P-256", "P-384"] {
        check(
            &format!("ec -pkeyopt ec_paramgen_curve:{curve}"),
            &["sha1"],
            &["sha224"],
        );
    }
}

/// A signature is written as its hash function and further options of OpenSSL.
fn check(key: &str, supported: &[&str], unsupported: &[&str]) {
    let mut gateway = Gateway::start();
    let pki = gateway.pki.clone();
    // The impostor has the name of the CA, and another key.
    for name in ["root", "impostor"] {
        pki.openssl(&format!(
            "req -x509 -days 2 -newkey {key} -nodes -keyout {name}.key -subj /CN=signer -out {name}.pem"
        ));
    }
    gateway.root = gateway.upload("root");
    protect_with_modes(&gateway);
    let signing = Arc::new(Mutex::new((String::new(), String::new())));
    let (chosen, files) = (Arc::clone(&signing), pki.clone());
    let server = HttpServer::start(move |request| {
        let (signer, signature) = &*chosen.lock().expect("a signature");
        let body = match request.path() {
            "/ocsp" => files.ocsp_with(
                &request.body,
                signer,
                &format!("-rmd {}", signature.replace("-sigopt", "-rsigopt")),
            ),
            _ => files.openssl(&format!(
                "ca -config ca.cnf -cert {signer}.pem -keyfile {signer}.key -gencrl -md {signature}"
            )),
        };
        response(200, body)
    });
    let by_root = supported
        .iter()
        .map(|signature| ("root", *signature, [GOOD, REVOKED]));
    let forged = supported
        .iter()
        .map(|signature| ("impostor", *signature, [UNKNOWN, UNKNOWN]));
    let rows = by_root.chain(forged).chain(
        unsupported
            .iter()
            .map(|signature| ("root", *signature, [UNKNOWN, REVOKED])),
    );
    for (row, (signer, signature, expected)) in rows.enumerate() {
        *signing.lock().expect("a signature") = (signer.to_owned(), signature.to_owned());
        // A node remembers revocations and lists, so each row has its own clients and its own URL.
        for extension in [
            format!("authorityInfoAccess=OCSP;URI:http://{}/ocsp", server.address()),
            format!("crlDistributionPoints=URI:http://{}/{row}", server.address()),
        ] {
            for (client, action) in [("ann", "valid"), ("bob", "revoke")] {
                pki.issue(client, "root", &extension);
                pki.index(action, client);
            }
            let statuses = ["ann", "bob"].map(|client| by_mode(&gateway, client));
            assert_eq!(statuses, expected, "{key}, {signer}, {signature}, {extension}");
        }
    }
    wait_logged(&gateway.node, "the signature cannot be checked");
}

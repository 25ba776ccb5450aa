//! sslyze scans a TLS listener.

use super::{file, python, run};
use troop_tests::{node::Node, ports};

/// IANA names. The nodes' certificate has an ECDSA key.
const ALL: [&str; 3] = [
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
];

#[track_caller]
fn check(settings: &[(&str, &str)], suites: &[&str]) {
    let tls = ports::free();
    let listen = format!("{tls} ssl http2");
    let mut node = Node::single(&[&[("proxy_listen", listen.as_str())], settings].concat());
    let mut scan = python();
    scan.arg(file("tls_scan.py"))
        .arg(tls.port().to_string())
        .args(suites);
    run(scan).expecting(0);
    node.stop();
}

#[test]
#[ignore = "needs the Python clients"]
fn sslyze_finds_no_weak_protocol_or_cipher() {
    check(&[], &ALL);
}

#[test]
#[ignore = "needs the Python clients"]
fn only_the_configured_cipher_suites_are_accepted() {
    let custom = [
        ("ssl_cipher_suite", "custom"),
        (
            "ssl_ciphers",
            "ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384",
        ),
    ];
    check(&custom, &ALL[..1]);
    check(&[("ssl_cipher_suite", "modern")], &[]);
}

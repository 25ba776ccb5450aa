//! What `tls-metadata-headers` tells the service of a certificate that `tls-handshake-modifier` has asked for.

use super::{Gateway, pki::OF_CA};
use crate::one_route::{add_route_with, assert_refused};
use serde_json::{Value, json};
use troop_tests::{
    origin::echoed,
    wire::{Request, send},
};

const PLUGIN: &str = "tls-metadata-headers";

#[test]
fn the_service_gets_the_certificate_of_the_handshake_and_never_what_a_client_claims() {
    let gateway = Gateway::start();
    let (pki, node) = (&gateway.pki, &gateway.node);
    pki.issue("middle", "root", OF_CA);
    pki.issue("ann", "middle", "extendedKeyUsage=clientAuth");
    let chain = pki.read("ann.pem") + &pki.read("middle.pem");
    pki.write("ann.pem", &chain);
    let config = json!({"inject_client_cert_details": true, "client_cert_header_name": "X-Pem"});
    add_route_with(node, "a", gateway.origin.address(), PLUGIN, config);
    add_route_with(node, "off", gateway.origin.address(), PLUGIN, json!({}));
    let seen = |route: &str, client: &str| {
        let forged = [
            "-H",
            "X-Client-Cert-Subject-DN: forged",
            "-H",
            "X_Client_Cert_Serial: forged",
        ];
        let (status, seen) = gateway.get_with(route, client, &forged);
        assert!(
            status == 200 && !seen.to_string().contains("forged"),
            "{status} {seen}"
        );
        seen
    };
    let has_certificate = |seen: Value| !echoed(&seen, "x-client-cert-fingerprint").is_empty();

    // Nobody asks for it yet.
    assert!(!has_certificate(seen("a", "ann")));
    let asking = json!({"name": "tls-handshake-modifier"});
    node.admin().post("/routes/a/plugins", &asking).expecting(201);
    assert!(!has_certificate(seen("a", "")));
    assert!(!has_certificate(seen("off", "ann")));
    let plain = send(gateway.plain, &Request::get("/a").header("X-Pem", "forged")).unwrap();
    assert!(!plain.expecting(200).text().contains("forged"));

    let printed = |option: &str| {
        let line = pki.openssl(&format!("x509 -in ann.pem -noout {option}"));
        let line = String::from_utf8_lossy(&line).replace(':', "");
        line.trim().rsplit('=').next().unwrap_or_default().to_owned()
    };
    let escapes = [
        (" ", "%20"),
        ("\n", "%0A"),
        ("+", "%2B"),
        ("/", "%2F"),
        ("=", "%3D"),
    ];
    let encoded = escapes
        .iter()
        .fold(chain, |text, &(plain, escape)| text.replace(plain, escape));
    let of_ann = seen("a", "ann");
    for (name, expected) in [
        ("x-pem", encoded),
        ("x-client-cert-serial", printed("-serial")),
        (
            "x-client-cert-fingerprint",
            printed("-fingerprint -sha1").to_lowercase(),
        ),
        ("x-client-cert-subject-dn", "CN=ann,O=Shop".to_owned()),
        ("x-client-cert-issuer-dn", "CN=middle,O=Shop".to_owned()),
    ] {
        assert_eq!(echoed(&of_ann, name), [expected.as_str()], "{name}");
    }

    let framing = json!({"client_cert_header_name": "Content-Length"});
    assert_refused(node, PLUGIN, framing, "cannot be the name of this header");
    let required = json!({"tls_client_certificate": "REQUIRE"});
    assert_refused(node, "tls-handshake-modifier", required, "REQUEST");
}

//! Certificates and their SNIs; CA certificates in lists of services; keys in key sets.

use crate::test_catalog::{TestCatalog, error_body, id, reference};
use serde_json::{Value, json};

const CERT: &str = include_str!("../../../schema/tests/pem/ec.crt");
const KEY: &str = include_str!("../../../schema/tests/pem/ec.key");
const AUTHORITY: &str = include_str!("../../../schema/tests/pem/ca.crt");

fn certificate(n: u32, snis: Value) -> Value {
    json!({"id": id(n), "cert": CERT, "key": KEY, "snis": snis})
}

fn names(catalog: &TestCatalog) -> Vec<String> {
    let page = catalog.page("snis", &Default::default());
    let mut names: Vec<String> = page
        .data
        .iter()
        .filter_map(|sni| Some(sni["name"].as_str()?.to_owned()))
        .collect();
    names.sort_unstable();
    names
}

#[test]
fn snis_are_records_and_select_their_certificate() {
    let catalog = TestCatalog::new();
    let stored = catalog
        .insert("certificates", certificate(1, json!(["b.test", "*.a.test"])))
        .unwrap();
    assert_eq!(stored["snis"], json!(["*.a.test", "b.test"]));
    assert_eq!(names(&catalog), ["*.a.test", "b.test"]);
    assert_eq!(catalog.find("certificates", "b.test").unwrap(), stored);
    assert_eq!(catalog.page("certificates", &Default::default()).data, [stored]);
    assert_eq!(
        catalog.find("snis", "b.test").unwrap()["certificate"],
        reference(&id(1))
    );
}

#[test]
fn an_unknown_sni_finds_no_certificate() {
    let catalog = TestCatalog::new();
    let change = catalog.update("certificates", "x.test", json!({"tags": []}));
    assert_eq!(error_body(change), json!({"message": "SNI not found"}));
    let deletion = catalog.delete("certificates", "x.test");
    assert_eq!(error_body(deletion), json!({"message": "SNI not found"}));
    let bad = error_body(catalog.inner.selector("certificates", "1.1.1.1"));
    assert_eq!(bad["name"], "invalid unique name");
}

#[test]
fn an_sni_belongs_to_one_certificate() {
    let catalog = TestCatalog::new();
    catalog
        .insert("certificates", certificate(1, json!(["a.test"])))
        .unwrap();
    let text =
        |snis: Value| error_body(catalog.insert("certificates", certificate(2, snis)))["message"].clone();
    assert_eq!(
        text(json!(["x.test", "x.test"])),
        "schema violation (snis: x.test is duplicated)"
    );
    let owner = id(1);
    let taken =
        format!("schema violation (snis: a.test already associated with existing certificate '{owner}')");
    assert_eq!(text(json!(["a.test"])), taken);
    assert_eq!(text(json!(["1.1.1.1"])), "must not be an IP");
    assert_eq!(names(&catalog), ["a.test"]);
    let own = catalog.update("certificates", "a.test", json!({"snis": ["a.test", "b.test"]}));
    assert_eq!(own.unwrap()["snis"], json!(["a.test", "b.test"]));
}

#[test]
fn omitted_snis_are_kept_by_an_update_and_removed_by_an_upsert() {
    let catalog = TestCatalog::new();
    catalog
        .insert("certificates", certificate(1, json!(["a.test", "b.test"])))
        .unwrap();
    let kept = catalog
        .update("certificates", &id(1), json!({"tags": ["x"]}))
        .unwrap();
    assert_eq!(kept["snis"], json!(["a.test", "b.test"]));
    let fewer = catalog
        .update("certificates", &id(1), json!({"snis": ["b.test"]}))
        .unwrap();
    assert_eq!(
        (fewer["snis"].clone(), names(&catalog)),
        (json!(["b.test"]), vec!["b.test".to_owned()])
    );
    let body = json!({"cert": CERT, "key": KEY});
    let replaced = catalog.upsert("certificates", &id(1), body).unwrap();
    assert_eq!((replaced["snis"].clone(), names(&catalog)), (json!([]), vec![]));
}

#[test]
fn an_upsert_by_a_new_sni_creates_the_sni_only_if_snis_are_sent() {
    let catalog = TestCatalog::new();
    let body = json!({"cert": CERT, "key": KEY});
    catalog.upsert("certificates", "new.test", body).unwrap();
    assert_eq!((catalog.count("certificates"), names(&catalog)), (1, vec![]));
    let body = json!({"cert": CERT, "key": KEY, "snis": ["other.test"]});
    let stored = catalog.upsert("certificates", "new.test", body.clone()).unwrap();
    assert_eq!(stored["snis"], json!(["new.test", "other.test"]));
    let again = catalog.upsert("certificates", "new.test", body).unwrap();
    assert_eq!(again["id"], stored["id"]);
}

#[test]
fn deleting_a_certificate_deletes_its_snis_and_is_refused_while_a_service_uses_it() {
    let catalog = TestCatalog::new();
    catalog
        .insert("certificates", certificate(1, json!(["a.test"])))
        .unwrap();
    let service =
        json!({"host": "h", "name": "s", "protocol": "https", "client_certificate": reference(&id(1))});
    catalog.insert("services", service).unwrap();
    let held = error_body(catalog.delete("certificates", &id(1)));
    assert_eq!(held["fields"], json!({"@referenced_by": "services"}));
    assert_eq!(names(&catalog), ["a.test"]);
    catalog
        .update("services", "s", json!({"client_certificate": null}))
        .unwrap();
    assert!(catalog.delete("certificates", "a.test").unwrap());
    assert!(names(&catalog).is_empty());
    catalog
        .insert("certificates", certificate(2, json!(["a.test"])))
        .unwrap();
}

#[test]
fn deleting_a_ca_certificate_is_refused_while_a_service_uses_it() {
    let catalog = TestCatalog::new();
    let authority = catalog.insert("ca_certificates", json!({"cert": AUTHORITY, "id": id(1)}));
    let digest = authority.unwrap()["cert_digest"].clone();
    let again = error_body(catalog.insert("ca_certificates", json!({"cert": AUTHORITY})));
    assert_eq!(again["fields"], json!({"cert_digest": digest}));
    let service = json!({"id": id(2), "host": "h", "name": "s", "protocol": "https", "ca_certificates": [id(1), id(9)]});
    catalog.insert("services", service).unwrap();
    assert_eq!(
        error_body(catalog.delete("ca_certificates", &id(1))),
        json!({
            "code": 19, "name": "referenced by others",
            "message": format!("ca certificate {} is still referenced by services (id = {})", id(1), id(2)),
        })
    );
    catalog
        .update("services", "s", json!({"ca_certificates": [id(9)]}))
        .unwrap();
    assert!(catalog.delete("ca_certificates", &id(1)).unwrap());
}

#[test]
fn an_expired_ca_certificate_is_refused() {
    let catalog = TestCatalog::new();
    catalog.now_ms.set(7_500_000_000_000); // in the year 2207
    let error = error_body(catalog.insert("ca_certificates", json!({"cert": AUTHORITY})));
    let text = "certificate expired, \"Not After\" time is in the past";
    assert_eq!(error["fields"]["@entity"], json!([text]));
}

#[test]
fn a_kid_is_unique_in_its_key_set_and_deleting_the_set_deletes_its_keys() {
    let catalog = TestCatalog::new();
    catalog
        .insert("key_sets", json!({"name": "s", "id": id(1)}))
        .unwrap();
    let key = |name: &str, set: Value| {
        let jwk = r#"{"kty":"RSA","kid":"k","n":"AQAB","e":"AQAB"}"#;
        json!({"kid": "k", "name": name, "jwk": jwk, "set": set})
    };
    catalog.insert("keys", key("a", Value::Null)).unwrap();
    catalog.insert("keys", key("b", json!({"name": "s"}))).unwrap();
    let taken = |body: Value| error_body(catalog.insert("keys", body))["fields"].clone();
    assert_eq!(
        taken(key("c", reference(&id(1)))),
        json!({"kid": "k", "set": reference(&id(1))})
    );
    assert_eq!(taken(key("a", Value::Null)), json!({"name": "a"}));
    assert!(catalog.delete("key_sets", "s").unwrap());
    assert_eq!(catalog.count("keys"), 1);
}

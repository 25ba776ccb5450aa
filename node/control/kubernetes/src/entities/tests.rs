//! Tests writing translation outputs to an in-memory store, with the real schemas.

use super::{Plan, Wanted, stored_keys, wanted::Outcome};
use crate::{
    engine::UnitId,
    model::{Key, Kind, ObjectRef, Output, entity_id},
    testing::REGISTRY,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_catalog::{Catalog, PreparedWrite};
use troop_schema::{Record, WriteContext};
use troop_store::{MemoryStore, Outcome as Applied, RequestId, read};

const KIND: &Kind = &Kind::new("test", &["v1"], "Thing", "things");
const NOW_MS: u64 = 1_700_000_000_000;

struct Rig {
    store: MemoryStore,
    catalog: Catalog,
    wanted: Wanted,
    outcomes: BTreeMap<String, Outcome>,
    now_ms: u64,
}

impl Rig {
    fn new() -> Self {
        Rig {
            store: MemoryStore::new(),
            catalog: Catalog::new(Arc::clone(&REGISTRY)),
            wanted: Wanted::default(),
            outcomes: BTreeMap::new(),
            now_ms: NOW_MS,
        }
    }

    fn want(&mut self, name: &str, translate: impl FnOnce(&ObjectRef, &mut Output)) {
        let key = Key::new("shop", name);
        let unit = UnitId {
            object: Arc::new(ObjectRef { kind: KIND, key }),
            translator: 0,
        };
        let mut output = Output::default();
        translate(&unit.object, &mut output);
        self.wanted.set(&REGISTRY, &unit, output.entities, output.refusal);
    }

    /// Plans and applies one write. Returns the number of changed entities and the history comment.
    fn write(&mut self) -> (usize, Option<String>) {
        self.now_ms += 60_000;
        let plan = read(&self.store, |view| {
            Plan::new(&mut self.wanted, &self.catalog, view, self.now_ms)
        });
        let plan = plan.expect("a plan");
        let mut write = PreparedWrite::of_record(Record::new());
        (write.guards, write.ops, write.ensures) =
            (plan.conditions.guards, plan.ops, plan.conditions.ensures);
        self.apply(write);
        let outcomes = self.wanted.take_outcomes().into_iter();
        self.outcomes
            .extend(outcomes.map(|(unit, outcome)| (unit.object.key.name.clone(), outcome)));
        (plan.changed.len(), plan.comment)
    }

    fn apply(&self, write: PreparedWrite) {
        let request = RequestId {
            client: rand::random(),
            sequence: 1,
        };
        let outcome = self.store.apply(&write.into_txn(request, self.now_ms, "test"));
        assert!(matches!(outcome, Ok(Applied::Applied(_))), "{outcome:?}");
    }

    fn by_hand(&self, collection: &str, record: Value) -> Value {
        let mut random = rand::random::<[u8; 16]>;
        let context = &mut WriteContext::new(self.now_ms, &mut random);
        let record = record.as_object().cloned().expect("an object");
        let write = read(&self.store, |view| {
            self.catalog.insert(view, collection, record, context)
        });
        let write = write.expect("a valid entity");
        let id = json!(write.id);
        self.apply(write);
        id
    }

    fn change_leader(&mut self) {
        self.wanted = Wanted::default();
        let keys = read(&self.store, |view| stored_keys(&self.catalog, view));
        keys.expect("keys")
            .into_iter()
            .for_each(|key| self.wanted.touch(key));
    }

    fn stored(&self, collection: &str, key: &str) -> Value {
        let id = entity_id(collection, key);
        json!(
            read(&self.store, |view| self
                .catalog
                .stored(view, collection, id, NOW_MS))
            .expect("a read")
        )
    }

    fn refusal(&self, name: &str) -> &str {
        self.outcomes[name].refusal.as_deref().unwrap_or_default()
    }
}

/// Returns a translation that produces a route called `name` with one plugin. All such routes share one service.
fn route(name: &'static str, plugin: Value) -> impl FnOnce(&ObjectRef, &mut Output) {
    move |owner, out| {
        let shared = ObjectRef {
            kind: KIND,
            key: Key::new("shop", "web"),
        };
        let service = out.entity(
            &shared,
            "services",
            "web",
            json!({"name": "web", "host": "web.test"}),
        );
        let key = &owner.key.name;
        let route = json!({"name": name, "paths": [format!("/{key}")], "service": {"id": service}});
        let mut plugin = plugin;
        plugin["route"] = json!({"id": out.entity(owner, "routes", key, route)});
        out.entity(owner, "plugins", key, plugin);
    }
}

fn key_auth() -> Value {
    json!({"name": "key-auth"})
}

fn consumer(key: &'static str) -> impl FnOnce(&ObjectRef, &mut Output) {
    move |owner, out| {
        let name = &owner.key.name;
        let consumer = json!({"id": out.entity(owner, "consumers", name, json!({"username": name}))});
        let group = json!({"id": out.entity(owner, "consumer_groups", name, json!({"name": name}))});
        let membership = json!({"consumer": consumer, "consumer_group": group});
        out.entity(owner, "consumer_group_consumers", name, membership);
        out.optional_entity(
            owner,
            "keyauth_credentials",
            name,
            json!({"consumer": consumer, "key": key}),
        );
        let login = json!({"consumer": consumer, "username": name, "password": "open sesame"});
        out.optional_entity(owner, "basicauth_credentials", name, login);
    }
}

#[test]
fn a_change_writes_only_its_own_entities_and_a_shared_one_goes_with_its_last_user() {
    let mut rig = Rig::new();
    rig.want("a", route("a", key_auth()));
    assert_eq!(rig.write(), (3, Some("Thing shop/a, Thing shop/web".to_owned())));
    rig.want("b", route("b", key_auth()));
    assert_eq!(rig.write(), (2, Some("Thing shop/b".to_owned())));
    rig.want("a", |_, _| {});
    assert_eq!(rig.write().0, 2);
    assert_eq!(rig.stored("services", "web")["tags"][0], "managed-by-kubernetes");
    rig.want("b", |_, _| {});
    assert_eq!(rig.write().0, 3);
}

#[test]
fn a_new_leader_writes_only_what_changed_although_secrets_are_generated_and_hashed() {
    let mut rig = Rig::new();
    let want_all = |rig: &mut Rig| {
        rig.want(
            "a",
            route(
                "a",
                json!({"name": "oauth2", "config": {"enable_client_credentials": true}}),
            ),
        );
        rig.want("ann", consumer("key of ann"));
    };
    want_all(&mut rig);
    rig.want("bob", consumer("key of bob"));
    rig.by_hand("consumers", json!({"username": "by hand"}));
    assert_eq!(rig.write().0, 13);
    assert!(rig.stored("plugins", "a")["config"]["provision_key"].is_string());
    assert_ne!(
        rig.stored("basicauth_credentials", "ann")["password"],
        "open sesame"
    );

    rig.change_leader();
    want_all(&mut rig);
    assert_eq!(rig.write(), (5, Some("Thing shop/bob".to_owned())));
}

#[test]
fn a_refused_plugin_closes_its_route_and_holds_up_no_other() {
    let mut rig = Rig::new();
    rig.want("a", route("a", key_auth()));
    rig.write();
    rig.want(
        "a",
        route("a", json!({"name": "key-auth", "config": {"unknown": 1}})),
    );
    rig.want("b", route("b", key_auth()));
    rig.write();
    let closed = rig.stored("routes", "a");
    assert_eq!(
        (&closed["paths"], &closed["service"]),
        (&json!(["/a"]), &Value::Null)
    );
    assert!(closed["backends"][0].is_object() && closed["backends"][0]["service"].is_null());
    assert!(
        rig.refusal("a")
            .starts_with("plugins 'key-auth': schema violation"),
        "{}",
        rig.refusal("a")
    );
    assert!(rig.stored("routes", "b")["service"].is_object() && rig.refusal("b").is_empty());

    rig.want("a", route("a", key_auth()));
    rig.write();
    assert!(rig.stored("routes", "a")["service"].is_object() && rig.stored("plugins", "a").is_object());
}

#[test]
fn who_has_a_name_keeps_it_until_it_is_given_up() {
    let mut rig = Rig::new();
    rig.by_hand("routes", json!({"name": "taken", "paths": ["/"]}));
    rig.want("a", route("taken", key_auth()));
    rig.want("c", route("same", key_auth()));
    rig.write();
    assert_eq!(
        rig.refusal("a"),
        "routes 'taken': an entity from the Admin API has the same name"
    );
    rig.want("b", route("same", key_auth()));
    rig.write();
    assert!(rig.refusal("b").contains("of another resource") && rig.refusal("c").is_empty());
    rig.wanted.retry(false);
    assert_eq!(rig.write().0, 0);

    rig.want("c", route("other", key_auth()));
    rig.wanted.retry(false);
    rig.write();
    assert_eq!(
        (rig.refusal("b"), &rig.stored("routes", "b")["name"]),
        ("", &json!("same"))
    );
}

#[test]
fn a_credential_that_is_taken_is_left_out_alone_and_is_not_quoted() {
    let mut rig = Rig::new();
    rig.want("ann", consumer("hunter2"));
    rig.write();
    rig.want("bob", consumer("hunter2"));
    assert_eq!(rig.write().0, 4);
    let Outcome { refusal, problems } = &rig.outcomes["bob"];
    assert_eq!(*refusal, None);
    assert_eq!(
        problems[0].message,
        "left out: keyauth_credentials: an entity of another resource has the same key"
    );
}

#[test]
fn a_route_is_closed_when_what_its_plugin_refers_to_goes() {
    let mut rig = Rig::new();
    let limit = json!({"name": "rate-limiting", "config": {"minute": 1}, "consumer": {"id": entity_id("consumers", "ann")}});
    rig.want("a", route("a", limit));
    rig.want("ann", consumer("key"));
    rig.write();
    assert_eq!(rig.refusal("a"), "");
    rig.want("ann", |_, _| {});
    rig.write();
    assert!(rig.refusal("a").ends_with("its consumer is missing or refused"));
    assert!(rig.stored("routes", "a")["service"].is_null() && rig.stored("consumers", "ann").is_null());
}

#[test]
fn a_global_plugin_and_a_listener_fail_closed() {
    let mut rig = Rig::new();
    let both = |config: Value, verify: &'static str| {
        move |owner: &ObjectRef, out: &mut Output| {
            out.entity(
                owner,
                "plugins",
                "all",
                json!({"name": "key-auth", "config": config}),
            );
            let listener = json!({"name": "l", "protocol": "https", "port": 20000, "verify_client": verify});
            out.entity(owner, "listeners", "l", listener);
        }
    };
    rig.want("a", both(json!({"key_names": ["k"]}), "off"));
    assert_eq!(rig.write().0, 2);
    rig.want("a", both(json!({"key_names": 1}), "no such mode"));
    assert_eq!(rig.write().0, 1);
    assert_eq!(rig.stored("plugins", "all")["config"]["key_names"], json!(["k"]));
    assert_eq!(rig.stored("listeners", "l")["enabled"], false);
}

#[test]
fn a_ca_that_somebody_has_stored_is_used_and_an_invalid_one_leaves_its_list() {
    let mut rig = Rig::new();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let pem = params
        .self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem();
    let theirs = rig.by_hand("ca_certificates", json!({"cert": pem}));
    rig.want("a", |owner, out| {
        let ids = [("good", pem.as_str()), ("bad", "no certificate")];
        let ids =
            ids.map(|(key, pem)| out.optional_entity(owner, "ca_certificates", key, json!({"cert": pem})));
        let service = json!({"protocol": "https", "host": "web.test", "ca_certificates": ids});
        out.entity(owner, "services", "web", service);
    });
    assert_eq!(rig.write().0, 1);
    assert_eq!(rig.stored("services", "web")["ca_certificates"], json!([theirs]));
}

#[test]
fn claims_are_stored_for_the_next_leader_in_a_form_that_stays() {
    use crate::{
        ingress_kinds::Ingress,
        model::{Parsed, Resource, Resources},
    };
    let ingress =
        json!({"metadata": {"namespace": "a", "name": "shop"}, "spec": {"rules": [{"host": "a.test"}]}});
    let id = uuid::Uuid::from_u128(0x6b3891a645778ed991ca9e54882c7321);
    let key = troop_store::Key::system("kubernetes_claims", id.as_bytes());
    let golden = concat!(
        "\u{1}",
        r#"{"subject":"6b38cac1-faaf-8b21-acdf-ae5d930e7321","kind":"Ingress","namespace":"a","name":"shop","#,
        r#""turn":{"of_namespace":1,"of_object":1}}"#
    );
    let mut rig = Rig::new();
    for (exists, is_written) in [(true, true), (true, false), (false, true)] {
        rig.change_leader();
        let mut resources = Resources::default();
        read(&rig.store, |view| {
            super::restore_claims(view, &mut resources.claims)
        })
        .unwrap();
        if exists {
            resources.set(
                Ingress::KIND,
                &Key::new("a", "shop"),
                Some(Parsed::of::<Ingress>(&ingress)),
            );
        }
        resources.claims.settle(vec![String::new()]);
        rig.wanted.set_claim_rows(resources.claims.take_changed());
        assert_eq!(rig.wanted.has_work(), is_written);
        assert_eq!(rig.write(), (0, None));
        let row = read(&rig.store, |view| view.get(&key)).unwrap();
        assert_eq!(
            row.as_ref().map(|row| &row.value[..]),
            exists.then_some(golden.as_bytes())
        );
    }
}

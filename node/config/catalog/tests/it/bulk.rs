//! Change sets are checked as a whole, whatever the order of their records.

use crate::{
    read_counter::ReadCounter,
    test_catalog::{TestCatalog, id, object, reference},
};
use serde_json::{Value, json};
use troop_catalog::{BulkWrite, CatalogError};
use troop_schema::{Record, Registry, WriteContext};
use troop_store::{Outcome, RequestId, Txn, read};

const AUTHORITY: &str = include_str!("../../../schema/tests/pem/ca.crt");

/// Entity, number of the id, the record afterwards.
type RecordChange = (&'static str, u32, Option<Value>);

fn complete(registry: &Registry, entity: &str, n: u32, body: Value) -> Record {
    let entity = registry.entity(entity).unwrap();
    let mut body = object(body);
    body.insert("id".to_owned(), id(n).into());
    let ttl = body.remove("ttl");
    let mut random = || [7; 16];
    let mut context = WriteContext::new(1_700_000_000_000, &mut random);
    let prepared = registry.new_record(entity, body, &mut context).unwrap();
    let mut record = registry.validated(entity, prepared, false).unwrap();
    record.extend(ttl.map(|ttl| ("ttl".to_owned(), ttl)));
    record
}

fn commit(catalog: &TestCatalog, changes: Vec<RecordChange>) -> Result<(), CatalogError> {
    let registry = catalog.inner.registry();
    let ops = read(&catalog.store, |view| {
        let mut bulk = BulkWrite::new(catalog.now_ms.get());
        for (entity, n, after) in changes {
            let after = after.map(|body| complete(registry, entity, n, body));
            bulk.add(&catalog.inner, view, entity, id(n).parse().unwrap(), after)?;
        }
        bulk.finish(&catalog.inner, view)
    })?;
    let txn = Txn {
        request: RequestId {
            client: 2,
            sequence: next_sequence(catalog),
        },
        guards: Vec::new(),
        ops,
        ensures: Vec::new(),
        stamped_at_ms: 0,
        actor: "test".into(),
    };
    assert!(matches!(catalog.store.apply(&txn).unwrap(), Outcome::Applied(_)));
    Ok(())
}

/// One more than the revision: never used before.
fn next_sequence(catalog: &TestCatalog) -> u64 {
    read(&catalog.store, |view| view.revision().get()) + 1
}

fn service(name: &str) -> Option<Value> {
    Some(json!({"host": "h", "name": name}))
}

fn route(name: &str, service: u32) -> Option<Value> {
    Some(json!({"paths": ["/"], "name": name, "service": reference(&id(service))}))
}

#[track_caller]
fn check_refused(catalog: &TestCatalog, changes: Vec<RecordChange>, code: u16) {
    let error = commit(catalog, changes).unwrap_err();
    assert_eq!(error.code(), code, "{error}");
}

#[test]
fn children_may_come_before_their_parents() {
    let catalog = TestCatalog::new();
    commit(
        &catalog,
        vec![("routes", 2, route("r", 1)), ("services", 1, service("s"))],
    )
    .unwrap();
    assert_eq!(catalog.find("routes", "r").unwrap()["service"], reference(&id(1)));
}

#[test]
fn names_can_be_swapped() {
    let catalog = TestCatalog::new();
    commit(
        &catalog,
        vec![("services", 1, service("a")), ("services", 2, service("b"))],
    )
    .unwrap();
    commit(
        &catalog,
        vec![("services", 1, service("b")), ("services", 2, service("a"))],
    )
    .unwrap();
    assert_eq!(catalog.find("services", "a").unwrap()["id"], id(2));
    assert_eq!(catalog.find("services", "b").unwrap()["id"], id(1));
}

#[test]
fn a_name_moves_from_a_deleted_record_to_a_new_one_in_either_order() {
    let catalog = TestCatalog::new();
    commit(&catalog, vec![("services", 1, service("a"))]).unwrap();
    commit(
        &catalog,
        vec![("services", 2, service("a")), ("services", 1, None)],
    )
    .unwrap();
    assert_eq!(catalog.find("services", "a").unwrap()["id"], id(2));
    commit(
        &catalog,
        vec![("services", 2, None), ("services", 3, service("a"))],
    )
    .unwrap();
    assert_eq!(catalog.find("services", "a").unwrap()["id"], id(3));
    assert_eq!(catalog.count("services"), 1);
}

#[test]
fn a_taken_unique_value_is_refused() {
    let catalog = TestCatalog::new();
    commit(&catalog, vec![("services", 1, service("a"))]).unwrap();
    check_refused(&catalog, vec![("services", 2, service("a"))], 5);
    check_refused(
        &catalog,
        vec![("services", 2, service("b")), ("services", 3, service("b"))],
        5,
    );
}

#[test]
fn a_reference_to_a_missing_or_deleted_parent_is_refused() {
    let catalog = TestCatalog::new();
    check_refused(&catalog, vec![("routes", 2, route("r", 1))], 4);
    commit(&catalog, vec![("services", 1, service("a"))]).unwrap();
    check_refused(
        &catalog,
        vec![("routes", 2, route("r", 1)), ("services", 1, None)],
        4,
    );
}

#[test]
fn a_parent_is_deleted_only_if_its_children_move_or_are_deleted() {
    let catalog = TestCatalog::new();
    commit(
        &catalog,
        vec![
            ("services", 1, service("a")),
            ("services", 2, service("b")),
            ("routes", 3, route("r", 1)),
        ],
    )
    .unwrap();
    check_refused(&catalog, vec![("services", 1, None)], 4);
    commit(
        &catalog,
        vec![("services", 1, None), ("routes", 3, route("r", 2))],
    )
    .unwrap();
    commit(&catalog, vec![("services", 2, None), ("routes", 3, None)]).unwrap();
    assert_eq!((catalog.count("services"), catalog.count("routes")), (0, 0));
}

/// Services 0 to `services`, whose routes have the numbers that follow. Returns the changes that delete them all.
fn services_with_routes(catalog: &TestCatalog, services: u32, routes_each: u32) -> Vec<RecordChange> {
    let parents = (0..services).map(|n| ("services", n, service(&format!("s{n}"))));
    let children = (services..services * (routes_each + 1))
        .map(|n| ("routes", n, route(&format!("r{n}"), n % services)));
    let changes: Vec<_> = parents.chain(children).collect();
    let deletions = changes.iter().rev().map(|(entity, n, _)| (*entity, *n, None));
    let deletions = deletions.collect();
    commit(catalog, changes).unwrap();
    deletions
}

#[test]
fn any_child_that_stays_keeps_its_parent() {
    for (services, routes_each) in [(70, 1), (3, 33)] {
        let catalog = TestCatalog::new();
        let deletions = services_with_routes(&catalog, services, routes_each);

        for kept in 0..(services * routes_each) as usize {
            let mut others = deletions.clone();
            assert_eq!(others.remove(kept).0, "routes");
            check_refused(&catalog, others, 4);
        }
        commit(&catalog, deletions).unwrap();
    }
}

#[test]
fn the_children_of_many_parents_are_found_with_few_reads() {
    let catalog = TestCatalog::new();
    let deletions = services_with_routes(&catalog, 640, 1);

    let reads = read(&catalog.store, |view| {
        let mut bulk = BulkWrite::new(catalog.now_ms.get());
        for (entity, n, _) in deletions {
            let id = id(n).parse().unwrap();
            bulk.add(&catalog.inner, view, entity, id, None).unwrap();
        }
        let counter = ReadCounter::new(view);
        bulk.finish(&catalog.inner, &counter).unwrap();
        counter.reads.get()
    });

    assert!(reads < 64, "{reads}");
}

#[test]
fn a_listed_record_is_deleted_with_all_its_rows_and_read_again_only_if_it_expires() {
    let catalog = TestCatalog::new();
    let key = |key: &str, ttl: Value| Some(json!({"key": key, "consumer": reference(&id(1)), "ttl": ttl}));
    let records = vec![
        ("consumers", 1, Some(json!({"username": "c", "tags": ["t"]}))),
        ("keyauth_credentials", 2, key("lasting", Value::Null)),
        ("keyauth_credentials", 3, key("expiring", json!(60))),
    ];
    commit(&catalog, records).unwrap();
    let (inner, now_ms) = (&catalog.inner, catalog.now_ms.get() + 1_234);

    read(&catalog.store, |view| {
        let (mut by_id, mut listed) = (BulkWrite::new(now_ms), BulkWrite::new(now_ms));
        let counter = ReadCounter::new(view);
        for entity in ["consumers", "keyauth_credentials"] {
            let mut delete = |id, record| {
                by_id.add(inner, view, entity, id, None)?;
                listed.delete_listed(inner, &counter, entity, id, &record)
            };
            inner.each(view, entity, now_ms, &mut delete).unwrap();
        }

        let ops = listed.finish(inner, view).unwrap();
        assert_eq!(ops, by_id.finish(inner, view).unwrap());
        assert_eq!(counter.reads.get(), 1);
    });
}

#[test]
fn a_record_whose_id_stays_in_a_list_can_be_kept() {
    let catalog = TestCatalog::new();
    let service = |name: &str, authorities: Value| {
        let body = json!({"host": "h", "name": name, "protocol": "https", "ca_certificates": authorities});
        Some(body)
    };
    commit(
        &catalog,
        vec![
            ("ca_certificates", 1, Some(json!({"cert": AUTHORITY}))),
            ("services", 2, service("a", json!([id(1)]))),
        ],
    )
    .unwrap();
    let error_code = |mut changes: Vec<RecordChange>| {
        changes.push(("ca_certificates", 1, None));
        let finished = read(&catalog.store, |view| {
            let mut bulk = BulkWrite::new(catalog.now_ms.get()).keeping_listed();
            for (entity, n, after) in changes {
                let after = after.map(|body| complete(catalog.inner.registry(), entity, n, body));
                bulk.add(&catalog.inner, view, entity, id(n).parse().unwrap(), after)
                    .unwrap();
            }
            bulk.finish(&catalog.inner, view)
        });
        finished.err().map(|error| error.code())
    };
    assert_eq!(error_code(vec![]), Some(19));
    assert_eq!(
        error_code(vec![("services", 2, service("b", json!([id(1)])))]),
        Some(19)
    );
    assert_eq!(error_code(vec![("services", 2, service("a", json!(null)))]), None);
    assert_eq!(error_code(vec![("services", 2, None)]), None);
    let new = ("services", 3, service("c", json!([id(1)])));
    assert_eq!(error_code(vec![("services", 2, None), new]), Some(19));
    // A document may list what it does not have.
    commit(&catalog, vec![("ca_certificates", 1, None)]).unwrap();
}

#[test]
fn an_expired_record_does_not_block_a_change_set() {
    let catalog = TestCatalog::new();
    let key = |n: u32, ttl: Value| Some(json!({"key": "k", "consumer": reference(&id(n)), "ttl": ttl}));
    let consumer = |name: &str| Some(json!({"username": name}));
    commit(
        &catalog,
        vec![
            ("consumers", 1, consumer("a")),
            ("keyauth_credentials", 2, key(1, json!(5))),
        ],
    )
    .unwrap();
    check_refused(&catalog, vec![("keyauth_credentials", 3, key(1, json!(null)))], 5);
    catalog.now_ms.set(catalog.now_ms.get() + 6_000);
    commit(
        &catalog,
        vec![
            ("consumers", 4, consumer("b")),
            ("keyauth_credentials", 3, key(4, json!(null))),
            ("consumers", 1, None),
        ],
    )
    .unwrap();
    assert_eq!(
        (catalog.count("consumers"), catalog.count("keyauth_credentials")),
        (1, 1)
    );
}

#[test]
fn listing_all_records_leaves_out_expired_ones() {
    let catalog = TestCatalog::new();
    commit(&catalog, vec![("consumers", 1, Some(json!({"username": "a"})))]).unwrap();
    let key = |key: &str, ttl: Value| json!({"key": key, "consumer": reference(&id(1)), "ttl": ttl});
    commit(
        &catalog,
        vec![
            ("keyauth_credentials", 2, Some(key("x", json!(5)))),
            ("keyauth_credentials", 3, Some(key("y", json!(50)))),
            ("keyauth_credentials", 4, Some(key("z", json!(null)))),
        ],
    )
    .unwrap();
    catalog.now_ms.set(catalog.now_ms.get() + 6_000);
    let mut seen = Vec::new();
    catalog
        .with_view(|view, context| {
            catalog
                .inner
                .each(view, "keyauth_credentials", context.now_ms(), &mut |_, record| {
                    seen.push((record["key"].clone(), record.get("ttl").cloned()));
                    Ok(())
                })
        })
        .unwrap();
    assert_eq!(seen, [(json!("y"), Some(json!(44))), (json!("z"), None)]);
}

#[test]
fn a_guarded_set_is_refused_only_if_something_it_relies_on_has_changed() {
    type OtherWrite<'a> = &'a dyn Fn(&TestCatalog);
    let service_id = reference(&id(1));
    let new_route = json!({"paths": ["/"], "name": "late", "service": service_id});
    let host = json!({"host": "x"});
    // The set, what is written before it is applied, and whether it still is.
    let cases: [(Vec<RecordChange>, OtherWrite<'_>, bool); 7] = [
        (
            vec![("services", 1, None)],
            &|catalog| drop(catalog.insert("consumers", json!({"username": "u"}))),
            true,
        ),
        (
            vec![("services", 1, None)],
            &|catalog| drop(catalog.insert("routes", new_route.clone())),
            false,
        ),
        (
            vec![("services", 1, service("b"))],
            &|catalog| drop(catalog.update("services", "a", host.clone())),
            false,
        ),
        (
            vec![("services", 1, service("b"))],
            &|catalog| drop(catalog.delete("services", "a")),
            false,
        ),
        (
            vec![("services", 3, service("c"))],
            &|catalog| drop(catalog.insert("services", json!({"name": "c", "host": "h"}))),
            false,
        ),
        (
            vec![("routes", 2, route("r", 1))],
            &|catalog| drop(catalog.delete("services", "a")),
            false,
        ),
        (
            vec![("routes", 2, route("r", 1))],
            &|catalog| drop(catalog.update("services", "a", host.clone())),
            true,
        ),
    ];
    for (at, (changes, meanwhile, is_applied)) in cases.into_iter().enumerate() {
        let catalog = TestCatalog::new();
        commit(&catalog, vec![("services", 1, service("a"))]).unwrap();
        let registry = catalog.inner.registry();
        let (ops, conditions) = read(&catalog.store, |view| {
            let mut bulk = BulkWrite::new(catalog.now_ms.get()).guarded();
            for (entity, n, after) in changes {
                let after = after.map(|body| complete(registry, entity, n, body));
                bulk.add(&catalog.inner, view, entity, id(n).parse().unwrap(), after)
                    .unwrap();
            }
            bulk.finish_guarded(&catalog.inner, view).unwrap()
        });
        meanwhile(&catalog);
        let txn = Txn {
            request: RequestId {
                client: 3,
                sequence: 1,
            },
            guards: conditions.guards,
            ops,
            ensures: conditions.ensures,
            stamped_at_ms: 0,
            actor: "test".into(),
        };
        let outcome = catalog.store.apply(&txn).unwrap();
        assert_eq!(
            matches!(outcome, Outcome::Applied(_)),
            is_applied,
            "case {at}: {outcome:?}"
        );
    }
}

#[test]
fn an_earlier_version_is_restored_unless_it_has_expired_or_is_no_longer_valid() {
    let catalog = TestCatalog::new();
    let now_ms = catalog.now_ms.get();
    let mut record = complete(
        catalog.inner.registry(),
        "services",
        1,
        json!({"name": "a", "host": "h"}),
    );
    record.insert("created_at".to_owned(), 5.into());
    let restored = catalog
        .inner
        .restored("services", &record, now_ms)
        .unwrap()
        .unwrap();
    assert_eq!(
        (&restored["created_at"], &restored["updated_at"]),
        (&json!(5), &json!(now_ms / 1_000))
    );
    record.insert("no_longer_there".to_owned(), 5.into());
    assert!(catalog.inner.restored("services", &record, now_ms).is_err());
    let key = json!({"key": "k", "consumer": reference(&id(1))});
    let mut key = complete(catalog.inner.registry(), "keyauth_credentials", 2, key);
    key.insert("expires_at_ms".to_owned(), (now_ms + 1).into());
    let restored = |now_ms| {
        catalog
            .inner
            .restored("keyauth_credentials", &key, now_ms)
            .unwrap()
    };
    assert_eq!(restored(now_ms).unwrap()["expires_at_ms"], now_ms + 1);
    assert_eq!(restored(now_ms + 1), None);
}

#[test]
fn an_earlier_version_gets_the_defaults_of_fields_that_were_added_since() {
    let catalog = TestCatalog::new();
    let mut record = complete(catalog.inner.registry(), "plugins", 1, json!({"name": "cors"}));
    record["config"] = json!({});
    let restored = catalog
        .inner
        .restored("plugins", &record, catalog.now_ms.get())
        .unwrap()
        .unwrap();
    assert_eq!(restored["config"], json!({"text": "x"}));
}

#[test]
fn a_set_has_one_guard_for_the_code_of_all_its_plugins() {
    let catalog = TestCatalog::new();
    let (_, conditions) = read(&catalog.store, |view| {
        let mut bulk = BulkWrite::new(catalog.now_ms.get()).guarded();
        for (n, name) in [(1, "cors"), (2, "key-auth")] {
            let plugin = complete(catalog.inner.registry(), "plugins", n, json!({"name": name}));
            let id = id(n).parse().unwrap();
            bulk.add(&catalog.inner, view, "plugins", id, Some(plugin))
                .unwrap();
        }
        bulk.finish_guarded(&catalog.inner, view).unwrap()
    });
    let guards = conditions.guards;
    let is_repeated = |at: usize| guards[..at].contains(&guards[at]);
    assert!(!(0..guards.len()).any(is_repeated), "{guards:?}");
}

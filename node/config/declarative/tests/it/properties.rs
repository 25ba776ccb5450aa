//! Properties that hold for any document.

use crate::fixture::{NOW_MS, document, registry, with_context};
use proptest::prelude::*;
use serde_json::{Value, json};
use troop_declarative::{Dialect, Export, Format, Loader, Outside, Records, diff};
use troop_schema::Registry;

/// An object without the members that are `None`.
fn object_of_present(members: Vec<(&'static str, Option<Value>)>) -> Value {
    let given = members
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Value::Object(given.collect())
}

fn maybe(values: impl Strategy<Value = Value>) -> impl Strategy<Value = Option<Value>> {
    prop::option::of(values)
}

fn text(pattern: &'static str) -> impl Strategy<Value = Value> {
    pattern.prop_map(Value::from)
}

fn tags() -> impl Strategy<Value = Option<Value>> {
    maybe(
        prop::collection::vec("[a-z0-9 #:'\"-]{1,4}", 0..3).prop_map(|tags| {
            let tags: Vec<_> = tags.iter().map(|tag| format!("t{tag}t")).collect();
            json!(tags)
        }),
    )
}

fn plugin() -> impl Strategy<Value = Value> {
    prop_oneof![
        maybe((0..9000u64).prop_map(Value::from))
            .prop_map(|age| json!({"name": "cors", "config": {"max_age": age}})),
        (1..99u64).prop_map(|minute| json!({"name": "rate-limiting", "config": {"minute": minute}})),
        text("[a-z]{1,3}").prop_map(|group| json!({"name": "acl", "config": {"allow": [group]}})),
        maybe(text("[ -~üß😀]{1,6}"))
            .prop_map(|secret| json!({"name": "key-auth", "config": {"secret": secret}})),
    ]
}

/// At most one plugin of a name per scope.
fn plugins() -> impl Strategy<Value = Option<Value>> {
    maybe(prop::collection::vec(plugin(), 0..3).prop_map(|plugins| first_of_each(plugins, "name")))
}

fn first_of_each(list: Vec<Value>, field: &str) -> Value {
    let mut seen = Vec::new();
    let firsts = list.into_iter().filter(|one| {
        let key = one[field].clone();
        let fresh = key.is_null() || !seen.contains(&key);
        seen.push(key);
        fresh
    });
    firsts.collect()
}

fn route() -> impl Strategy<Value = Value> {
    let paths = prop::collection::vec("/[a-z]{0,3}|~/[a-z]\\\\d\\+", 1..3).prop_map(|paths| json!(paths));
    (
        paths,
        maybe(prop_oneof![Just(json!(["http"])), Just(json!(["http", "https"]))]),
        tags(),
        plugins(),
    )
        .prop_map(|(paths, protocols, tags, plugins)| {
            object_of_present(vec![
                ("paths", Some(paths)),
                ("protocols", protocols),
                ("tags", tags),
                ("plugins", plugins),
            ])
        })
}

fn service() -> impl Strategy<Value = Value> {
    let routes = maybe(prop::collection::vec(route(), 0..3).prop_map(Value::from));
    (
        text("[a-d]"),
        text("[a-z]{1,5}\\.test"),
        maybe((1..65535u64).prop_map(Value::from)),
        tags(),
        routes,
        plugins(),
    )
        .prop_map(|(name, host, port, tags, routes, plugins)| {
            object_of_present(vec![
                ("name", Some(name)),
                ("host", Some(host)),
                ("port", port),
                ("tags", tags),
                ("routes", routes),
                ("plugins", plugins),
            ])
        })
}

fn consumer() -> impl Strategy<Value = Value> {
    let key = (text("[a-z]{20}"), maybe((1..1000u64).prop_map(Value::from)));
    let keys = maybe(
        prop::collection::vec(
            key.prop_map(|(key, ttl)| object_of_present(vec![("key", Some(key)), ("ttl", ttl)])),
            0..3,
        )
        .prop_map(Value::from),
    );
    (text("[a-d]"), tags(), keys).prop_map(|(name, tags, keys)| {
        object_of_present(vec![
            ("username", Some(name)),
            ("tags", tags),
            ("keyauth_credentials", keys),
        ])
    })
}

fn upstream() -> impl Strategy<Value = Value> {
    let target = (text("[a-d]\\.test:80"), maybe((0..100u64).prop_map(Value::from)));
    let target = target
        .prop_map(|(target, weight)| object_of_present(vec![("target", Some(target)), ("weight", weight)]));
    let targets =
        maybe(prop::collection::vec(target, 0..4).prop_map(|targets| first_of_each(targets, "target")));
    let algorithm = maybe(
        prop::sample::select(vec!["round-robin", "latency", "least-connections"]).prop_map(Value::from),
    );
    let hash_on = maybe(prop::sample::select(vec!["none", "ip", "consumer"]).prop_map(Value::from));
    (text("[a-d]"), algorithm, hash_on, targets).prop_map(|(name, algorithm, hash_on, targets)| {
        object_of_present(vec![
            ("name", Some(name)),
            ("algorithm", algorithm),
            ("hash_on", hash_on),
            ("targets", targets),
        ])
    })
}

fn list(of: impl Strategy<Value = Value>, field: &'static str) -> impl Strategy<Value = Option<Value>> {
    maybe(prop::collection::vec(of, 0..4).prop_map(move |list| first_of_each(list, field)))
}

fn collections() -> impl Strategy<Value = Value> {
    (
        list(service(), "name"),
        list(consumer(), "username"),
        list(upstream(), "name"),
        plugins(),
    )
        .prop_map(|(services, consumers, upstreams, plugins)| {
            object_of_present(vec![
                ("services", services),
                ("consumers", consumers),
                ("upstreams", upstreams),
                ("plugins", plugins),
            ])
        })
}

fn load(registry: &Registry, collections: Value, salt: u128) -> Records {
    let mut counter = salt << 64;
    let mut random = || {
        counter += 1;
        counter.to_be_bytes()
    };
    let mut context = troop_schema::WriteContext::new(NOW_MS, &mut random);
    Loader::new(registry)
        .load_value(document(collections), &mut context)
        .unwrap()
        .into_records()
}

/// Whether every reference finds its record.
fn references_resolve(registry: &Registry, records: &Records) -> bool {
    records.iter().all(|(entity, _, record)| {
        let entity = registry.entity(entity).unwrap();
        entity.foreigns().all(|foreign| {
            match record.get(foreign.field).and_then(|other| other["id"].as_str()) {
                Some(id) => records.get(foreign.reference, &id.parse().unwrap()).is_some(),
                None => true,
            }
        })
    })
}

proptest! {
    #[test]
    fn an_export_loads_as_the_same_records(collections in collections()) {
        let registry = registry();
        let records = load(&registry, collections, 0);
        let export = Export::new(&registry, &records);
        let loader = Loader::new(&registry);
        let from_value = with_context(NOW_MS, |context| loader.load_value(export.to_value(), context)).unwrap();
        prop_assert!(!from_value.transform());
        prop_assert_eq!(from_value.records(), &records);
        for (text, format) in [(export.to_yaml(), Format::Yaml), (export.to_value().to_string(), Format::Either)] {
            let document = with_context(NOW_MS, |context| loader.load_text(&text, format, context)).unwrap();
            prop_assert_eq!(document.records(), &records);
            prop_assert_eq!(document.warnings(), &[]);
        }
    }

    #[test]
    fn applying_changes_one_by_one_never_leaves_a_dangling_reference(a in collections(), b in collections()) {
        let registry = registry();
        let (a, b) = (load(&registry, a, 1), load(&registry, b, 2));
        prop_assert!(diff(&registry, &a, &a).is_empty());
        let changes = diff(&registry, &a, &b);
        let mut at = a.clone();
        prop_assert!(references_resolve(&registry, &at));
        for change in changes.changes() {
            change.apply(&mut at);
            prop_assert!(references_resolve(&registry, &at), "{change:?}");
        }
        prop_assert_eq!(&at, &b);
        let mut again = a;
        changes.apply(&mut again);
        prop_assert_eq!(again, b);
    }

    #[test]
    fn the_same_document_again_changes_nothing(collections in collections()) {
        let registry = registry();
        let current = load(&registry, collections.clone(), 1);
        let again = with_context(NOW_MS + 60_000, |context| {
            Loader::new(&registry).load_value(document(collections), context)
        });
        let matched = with_context(NOW_MS, |context| again.unwrap().matching_ids(&registry, &current, context));
        let changes = diff(&registry, &current, matched.records());
        prop_assert!(changes.is_empty(), "{}", changes.rendered(&registry));
    }

    #[test]
    fn knowing_the_cluster_changes_neither_the_changes_nor_the_errors(
        stored in collections(),
        other in collections(),
        member in prop::sample::select(vec!["services", "consumers", "upstreams", "plugins", "_comment"]),
        is_appended in any::<bool>(),
    ) {
        let registry = registry();
        let current = load(&registry, stored.clone(), 1);
        // The file is the stored one with one collection replaced or extended, which often lists an entity twice.
        let mut file = stored.clone();
        let mut list = other[member].as_array().cloned().unwrap_or_default();
        if is_appended {
            list.extend([&stored; 2].into_iter().filter_map(|same| same[member].as_array()).flatten().skip(1).cloned());
        }
        if member != "_comment" {
            file[member] = list.into();
        }
        let changes = |outside| with_context(NOW_MS + 60_000, |context| {
            let loaded = Loader::new(&registry).outside(outside).load_value(document(file.clone()), context);
            let document = loaded.map_err(|error| error.to_json(true))?;
            Ok::<_, Value>(document.changes(&registry, &current, context).unwrap())
        });
        prop_assert_eq!(changes(Outside::Cluster { records: &current, keeps_others: false }), changes(Outside::Nothing));
    }

    #[test]
    fn loading_never_panics(text in "[ -~\n]{0,60}", dialect in prop::sample::select(vec![Dialect::Kong, Dialect::Deck])) {
        let registry = registry();
        let texts = [format!("_format_version: '3.0'\nservices:\n{text}"), text];
        for text in texts {
            let loaded = with_context(NOW_MS, |context| {
                Loader::new(&registry).dialect(dialect).load_text(&text, Format::Either, context)
            });
            if let Err(error) = loaded {
                prop_assert!(!error.lines().is_empty());
                prop_assert_eq!(&error.to_json(true)["code"], &json!(14));
            }
        }
    }
}

#[test]
fn an_entity_that_equals_the_stored_one_gets_a_new_time_if_its_parent_turns_out_to_be_another() {
    let registry = registry();
    let file =
        json!({"services": [{"name": "a", "host": "a.test", "routes": [{"name": "r", "paths": ["/"]}]}]});
    let mut current = load(&registry, file.clone(), 1);
    // The service was renamed, and another one has taken its name.
    let (_, mut service) = current.of("services").next().unwrap();
    let services = registry.entity("services").unwrap();
    for (field, value) in [("name", "b"), ("id", crate::fixture::ID_1), ("name", "a")] {
        service.insert(field.to_owned(), value.into());
        current.insert(services, service.clone()).unwrap();
    }
    let outside = Outside::Cluster {
        records: &current,
        keeps_others: false,
    };
    let wanted = with_context(NOW_MS + 60_000, |context| {
        let loaded = Loader::new(&registry)
            .outside(outside)
            .load_value(document(file), context);
        loaded
            .unwrap()
            .matching_ids(&registry, &current, context)
            .into_records()
    });
    let (_, route) = wanted.of("routes").next().unwrap();
    assert_eq!(route["service"]["id"], crate::fixture::ID_1);
    assert_eq!(
        [&route["created_at"], &route["updated_at"]],
        [NOW_MS / 1_000, NOW_MS / 1_000 + 60]
    );
}

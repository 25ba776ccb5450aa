//! The preview stays useful: tags and names are harmless without any traffic, and under traffic no everyday change is harmful
//! and at most one in twenty is unknown. These changes are only previewed.

use super::{
    callers,
    changes::{Change, PLUGIN_ROUTES, path_of},
    configuration::{Configuration, active_check, passive_check},
    gateway::Gateway,
    schemas::Schemas,
    servers::Servers,
};
use rand::{
    SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_tests::{admin::merged, node::Node, seeds::seeds};

const LOG_PLUGINS: [&str; 8] = [
    "file-log", "http-log", "tcp-log", "udp-log", "syslog", "loggly", "statsd", "datadog",
];
const NAME_FIELDS: [(&str, &str); 3] = [
    ("routes", "name"),
    ("services", "name"),
    ("plugins", "instance_name"),
];
/// The entity types, and the JSON pointers of their limits and timeouts.
const LIMITS: [(&str, &str); 8] = [
    ("services", "/connect_timeout"),
    ("services", "/read_timeout"),
    ("services", "/write_timeout"),
    ("services", "/max_concurrent_requests"),
    ("routes", "/timeouts/request"),
    ("plugins", "/config/minute"),
    ("plugins", "/config/hour"),
    ("plugins", "/config/allowed_payload_size"),
];

#[test]
fn tags_and_names_are_harmless_without_traffic() {
    let (schemas, servers) = (Schemas::read(&Node::single(&[])), Servers::start());
    let configuration = generate(&schemas, &servers, &mut StdRng::seed_from_u64(1));
    let gateway = Gateway::start(&configuration, &servers);
    let tagged = schemas
        .entities
        .iter()
        .filter(|(_, entity)| entity.schema["properties"]["tags"].is_object());
    let tags = tagged.map(|(name, _)| (name.as_str(), json!({"tags": ["a"]})));
    let names = NAME_FIELDS.map(|(entity, field)| (entity, json!({field: "renamed"})));
    let (mut previews, mut failures) = (0, Vec::new());
    for (entity, body) in tags.chain(names) {
        for record in configuration.all(entity) {
            let change = Change::new("PATCH", &path_of(&schemas, entity, record), body.clone(), entity);
            let impact = gateway.preview(&change).expect("the change is valid").impact;
            previews += 1;
            if impact["verdict"] != "harmless" {
                failures.push(format!("{change}: {}", impact["summary"]));
            }
        }
    }
    assert!(
        failures.is_empty(),
        "{} of {previews} are not harmless:\n{}",
        failures.len(),
        failures.join("\n")
    );
    assert!(previews >= 50, "only {previews} changes were previewed");
}

#[test]
fn everyday_changes_are_never_harmful_and_rarely_unknown() {
    let (schemas, servers) = (Schemas::read(&Node::single(&[])), Servers::start());
    let mut reports: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for seed in seeds(3) {
        let random = &mut StdRng::seed_from_u64(seed);
        let configuration = generate(&schemas, &servers, random);
        let gateway = Gateway::start(&configuration, &servers);
        gateway.wait_until_counted(&gateway.send_recent_traffic(&callers::generate(seed, &servers)));
        let mut changes = additions(&configuration);
        changes.extend(log_plugins(&configuration, &schemas, &servers, random));
        changes.extend(health_checks(&configuration));
        changes.extend(raised_limits(
            &configuration.stored(&gateway.node),
            &schemas,
            random,
        ));
        for change in changes {
            let impact = gateway.preview(&change).expect("the change is valid").impact;
            // A whole declarative file would fill the report.
            let shown = if change.path == "/config" {
                change.owner
            } else {
                change.to_string()
            };
            let verdict = impact["verdict"].as_str().expect("a verdict").to_owned();
            reports
                .entry(verdict)
                .or_default()
                .push(format!("TROOP_PROPERTY_SEED={seed} {shown}\n  {impact}"));
        }
    }
    let [harmless, unknown, harmful] =
        ["harmless", "unknown", "harmful"].map(|verdict| reports.remove(verdict).unwrap_or_default());
    let counts = format!(
        "{} harmless, {} unknown, {} harmful",
        harmless.len(),
        unknown.len(),
        harmful.len()
    );
    println!("{}\n{counts}", unknown.join("\n"));
    assert!(harmful.is_empty(), "{}\n{counts}", harmful.join("\n"));
    assert!(unknown.len() * 20 <= harmless.len() + unknown.len(), "{counts}");
    assert!(harmless.len() >= 50, "{counts}");
}

fn generate(schemas: &Schemas, servers: &Servers, random: &mut StdRng) -> Configuration {
    let mut configuration = Configuration::generate(schemas, servers, random);
    for number in 0..PLUGIN_ROUTES {
        configuration.add_plugin_route(number, None, true);
    }
    configuration
}

/// Returns new consumers, and new routes with the login of their siblings. Several entities at once need a whole file.
fn additions(configuration: &Configuration) -> Vec<Change> {
    let file = |new: Configuration, owner| Change::new("POST", "/config", new.document(), owner);
    let reference = |entity, name| json!({"id": configuration.named(entity, name)["id"]});
    let mut with_consumer = configuration.clone();
    let consumer = with_consumer.add("consumers", json!({"username": "carl"}));
    with_consumer.add(
        "keyauth_credentials",
        json!({"consumer": consumer, "key": "key-of-carl"}),
    );
    with_consumer.add("acls", json!({"consumer": consumer, "group": "buyers"}));
    let membership = json!({"consumer": consumer, "consumer_group": reference("consumer_groups", "team")});
    with_consumer.add("consumer_group_consumers", membership);
    let mut changes = vec![
        file(with_consumer, "a file with a new consumer, key and groups"),
        Change::new("POST", "/consumers", json!({"username": "carl"}), "consumers"),
        Change::new(
            "POST",
            "/consumers/guest/key-auth",
            json!({"key": "key-of-guest"}),
            "keyauth_credentials",
        ),
        Change::new(
            "POST",
            "/consumers/guest/acls",
            json!({"group": "buyers"}),
            "acls",
        ),
    ];
    for sibling in ["api", "plugin-0"] {
        let mut with_route = configuration.clone();
        let own = json!({"id": null, "name": "new", "paths": ["/new"]});
        let route = with_route.add(
            "routes",
            merged(configuration.named("routes", sibling).clone(), own),
        );
        let plugins = configuration.all("plugins").iter();
        for plugin in plugins.filter(|plugin| plugin["route"] == reference("routes", sibling)) {
            with_route.add(
                "plugins",
                merged(plugin.clone(), json!({"id": null, "route": route})),
            );
        }
        changes.push(file(
            with_route,
            "a file with a new route that has the plugins of its sibling",
        ));
    }
    changes
}

fn log_plugins(
    configuration: &Configuration,
    schemas: &Schemas,
    servers: &Servers,
    random: &mut StdRng,
) -> [Change; 8] {
    let mut scopes = configuration.scopes(LOG_PLUGINS[0], schemas);
    scopes.shuffle(random);
    let mut scopes = scopes.into_iter().cycle();
    LOG_PLUGINS.map(|name| {
        let plugin =
            json!({"name": name, "config": configuration.plugin_config(name, schemas, servers, random)});
        Change::new(
            "POST",
            "/plugins",
            merged(plugin, scopes.next().expect("a scope")),
            name,
        )
    })
}

fn health_checks(configuration: &Configuration) -> Vec<Change> {
    let current = &configuration.named("upstreams", "pool")["healthchecks"];
    // The callers fetch `/page` and never `/health`, and the backends serve both.
    let checks = [active_check("/health"), active_check("/page"), passive_check()].into_iter();
    let checks = checks.filter(|check| check != current && !configuration.has_dead_target);
    checks
        .map(|check| {
            Change::new(
                "PATCH",
                "/upstreams/pool",
                json!({"healthchecks": check}),
                "upstreams",
            )
        })
        .collect()
}

fn raised_limits(stored: &Configuration, schemas: &Schemas, random: &mut StdRng) -> Vec<Change> {
    let changes = LIMITS.into_iter().filter_map(|(entity, pointer)| {
        let limit = |record: &Value| record.pointer(pointer)?.as_f64();
        let limited = Vec::from_iter(stored.all(entity).iter().filter(|record| limit(record).is_some()));
        let record = limited.choose(random)?;
        let raised = json!(limit(record)? as u64 * 2);
        let body = pointer[1..]
            .rsplit('/')
            .fold(raised, |inner, field| json!({field: inner}));
        Some(Change::new(
            "PATCH",
            &path_of(schemas, entity, record),
            body,
            entity,
        ))
    });
    changes.collect()
}

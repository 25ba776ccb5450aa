//! Generates the first configuration of a round, and the changes that follow.
//!
//! No configuration names an upstream that does not exist, because the node would ask a name server for that name.

use super::{
    callers::{OFFICE_ADDRESS, PASSWORD},
    configuration::{Configuration, Kind},
    values::{PROTECTIONS, REROUTERS, SERVICE_NAMES, UPSTREAM_NAMES, Values},
};
use rand::{RngExt, seq::IndexedRandom};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use troop_tests::admin::merged;

const CONSUMERS: [&str; 5] = ["admin", "customer", "guest", "partner", "staff"];
const ROUTES_MAX: usize = 6;

/// An edit returns `None` if the configuration lacks the entity that it needs.
type Edit = fn(&mut Configuration, &mut Values) -> Option<()>;

/// The edits, each with its weight. Most attempts of `allow_one_more` find nothing to add, so its weight is high.
const EDITS: [(Edit, u32); 14] = [
    (add_route, 5),
    (edit_route, 7),
    (add_service, 1),
    (edit_service, 7),
    (add_upstream, 1),
    (rename_upstream, 1),
    (add_target, 2),
    (edit_target, 2),
    (add_protection, 2),
    (add_rerouter, 4),
    (edit_plugin, 4),
    (allow_one_more, 12),
    (delete, 4),
    (replace_route, 1),
];

pub fn first(values: &mut Values) -> Configuration {
    loop {
        let mut configuration = consumers(values);
        add_upstream(&mut configuration, values);
        for (name, port) in SERVICE_NAMES.into_iter().zip(values.ports) {
            let service = values.service(&configuration, name);
            configuration.put(Kind::Service, merged(service, json!({"port": port})));
        }
        for _ in 0..values.random.random_range(3..5) {
            add_route(&mut configuration, values);
        }
        // A public route can make every page of its server public, so most servers start with only protected routes.
        let public = values.any(&configuration, Kind::Service).expect("a service");
        for route in Vec::from_iter(configuration.all(Kind::Route).cloned()) {
            if route["service"]["id"] != public["id"] && values.chance(0.85) {
                let own = json!({"route": {"id": route["id"]}});
                let shared = json!({"service": route["service"]});
                let is_shared = route["service"].is_object() && values.chance(0.4);
                protect(&mut configuration, values, if is_shared { &shared } else { &own });
            }
        }
        if values.chance(0.2) {
            add_protection(&mut configuration, values);
        }
        if values.chance(0.2) {
            add_rerouter(&mut configuration, values);
        }
        if is_valid(&configuration) {
            return configuration;
        }
    }
}

/// Returns a configuration that differs from the current one by up to three edits.
pub fn next(current: &Configuration, values: &mut Values) -> Configuration {
    loop {
        let mut next = current.clone();
        // A new key admits its owner on every route, so it is not combined with edits that replace a route.
        if values.chance(0.03) {
            toggle_guest_privilege(&mut next, values);
            return next;
        }
        for _ in 0..values.pick(&[1, 1, 1, 1, 2, 3]) {
            let chosen = EDITS.choose_weighted(&mut values.random, |(_, weight)| *weight);
            chosen.expect("an edit").0(&mut next, values);
        }
        if next != *current && is_valid(&next) {
            return next;
        }
    }
}

fn is_valid(configuration: &Configuration) -> bool {
    let is_unique = |kind, fields: &[&str]| {
        let key = |entity: &Value| Vec::from_iter(fields.iter().map(|field| entity[field].to_string()));
        let mut keys = BTreeSet::new();
        configuration.all(kind).all(|entity| keys.insert(key(entity)))
    };
    let text = configuration.routing_text();
    let is_known = |name: &&str| {
        let mut upstreams = configuration.all(Kind::Upstream);
        upstreams.any(|upstream| upstream["name"] == *name)
            || !text.contains(&format!("\"{name}\""))
            || (*name == "localhost" && !text.contains("\"upstream_name\":\"localhost\""))
    };
    UPSTREAM_NAMES.iter().all(is_known)
        && is_unique(Kind::Upstream, &["name"])
        && is_unique(Kind::Service, &["name"])
        && is_unique(Kind::Target, &["upstream", "target"])
        && is_unique(Kind::Plugin, &["name", "route", "service"])
        && (2..=ROUTES_MAX).contains(&configuration.all(Kind::Route).count())
        && configuration.all(Kind::Target).count() <= 3
}

/// Returns the id of a consumer or of one of its credentials. These ids are the same in all rounds.
fn fixed_id(consumer: &str, number: usize) -> String {
    let position = CONSUMERS.iter().position(|name| *name == consumer);
    format!(
        "00000000-0000-4000-8000-{:06}{number:06}",
        position.expect("a consumer")
    )
}

fn credential(consumer: &str, number: usize, fields: Value) -> Value {
    let owner = json!({"id": fixed_id(consumer, 0)});
    merged(
        json!({"id": fixed_id(consumer, number), "consumer": owner}),
        fields,
    )
}

fn consumers(values: &mut Values) -> Configuration {
    let mut configuration = Configuration::default();
    // The history remembers the keys of earlier rounds as revoked.
    configuration.guest_key = format!("guest-{}", values.seed);
    for name in CONSUMERS {
        configuration.put(Kind::Consumer, json!({"id": fixed_id(name, 0), "username": name}));
    }
    for name in ["admin", "customer", "staff"] {
        configuration.put(Kind::Key, credential(name, 1, json!({"key": name})));
    }
    if values.chance(0.6) {
        let key = credential("guest", 1, json!({"key": configuration.guest_key}));
        configuration.put(Kind::Key, key);
    }
    for name in ["admin", "partner"] {
        let fields = json!({"username": name, "password": PASSWORD});
        configuration.put(Kind::Password, credential(name, 2, fields));
    }
    for (name, group) in [("admin", "admins"), ("guest", "guests"), ("staff", "staff")] {
        configuration.put(Kind::Membership, credential(name, 3, json!({"group": group})));
    }
    configuration
}

/// Gives the guest its key or the group `staff`, or takes that away.
fn toggle_guest_privilege(configuration: &mut Configuration, values: &mut Values) {
    let (kind, entity) = values.pick(&[
        (
            Kind::Key,
            credential("guest", 1, json!({"key": configuration.guest_key})),
        ),
        (
            Kind::Membership,
            credential("guest", 4, json!({"group": "staff"})),
        ),
    ]);
    if configuration.all(kind).any(|own| *own == entity) {
        configuration.remove(&entity);
    } else {
        configuration.put(kind, entity);
    }
}

fn add_route(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    values.any(configuration, Kind::Service)?;
    let route = values.route(configuration);
    let scope = json!({"route": {"id": route["id"]}});
    configuration.put(Kind::Route, route);
    if values.chance(0.2) {
        protect(configuration, values, &scope);
    }
    Some(())
}

fn edit_route(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let route = values.any(configuration, Kind::Route)?;
    values.any(configuration, Kind::Service)?;
    let fields = match values.random.random_range(0..12) {
        0 | 1 => values.conditions(),
        2 if route["paths"].is_array() => json!({"paths": [values.path()]}),
        3 => values.hosts(),
        4 | 5 => values.path_handling(),
        6 => values.filters(0.7),
        7 => json!({"name": format!("renamed-{}", values.id())}),
        8 if route["backends"].is_array() => {
            let mut backends = route["backends"].clone();
            backends[1]["weight"] = json!(u8::from(backends[1]["weight"] == 0));
            json!({"backends": backends})
        }
        _ => values.destination(configuration),
    };
    configuration.put(Kind::Route, merged(route, fields));
    Some(())
}

/// Deletes a route with its plugins, and creates the route again with another id and without them.
fn replace_route(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let route = values.any(configuration, Kind::Route)?;
    configuration.remove(&route);
    configuration.put(Kind::Route, merged(route, json!({"id": values.id()})));
    Some(())
}

fn add_service(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let is_free = |name: &&str| {
        configuration
            .all(Kind::Service)
            .all(|service| service["name"] != *name)
    };
    let name = SERVICE_NAMES.into_iter().find(is_free)?;
    let service = values.service(configuration, name);
    configuration.put(Kind::Service, service);
    Some(())
}

fn edit_service(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let service = values.any(configuration, Kind::Service)?;
    let fields = match values.random.random_range(0..10) {
        _ if service["enabled"] == false && values.chance(0.7) => json!({"enabled": true}),
        0 => json!({"enabled": false}),
        1 => json!({"name": values.pick(&SERVICE_NAMES)}),
        2 | 3 => json!({"path": values.chance(0.6).then(|| values.service_path())}),
        4 | 5 => json!({"host": values.host(configuration)}),
        _ => json!({"port": values.port()}),
    };
    configuration.put(Kind::Service, merged(service, fields));
    Some(())
}

fn add_upstream(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let upstream = json!({"id": values.id(), "name": values.pick(&UPSTREAM_NAMES)});
    configuration.put(
        Kind::Target,
        merged(values.target(&upstream), json!({"weight": 100})),
    );
    configuration.put(Kind::Upstream, upstream);
    Some(())
}

/// Renames an upstream, and sometimes changes the hosts of its services to the new name.
fn rename_upstream(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let upstream = values.any(configuration, Kind::Upstream)?;
    let name = values.pick(&UPSTREAM_NAMES);
    if values.chance(0.5) {
        for service in Vec::from_iter(configuration.all(Kind::Service).cloned()) {
            if service["host"] == upstream["name"] {
                configuration.put(Kind::Service, merged(service, json!({"host": name})));
            }
        }
    }
    configuration.put(Kind::Upstream, merged(upstream, json!({"name": name})));
    Some(())
}

fn add_target(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let upstream = values.any(configuration, Kind::Upstream)?;
    configuration.put(Kind::Target, values.target(&upstream));
    Some(())
}

fn edit_target(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let target = values.any(configuration, Kind::Target)?;
    let fields = match target["weight"].as_u64() {
        Some(0) => json!({"weight": 100}),
        _ if values.chance(0.3) => json!({"weight": 0}),
        _ => json!({"target": values.address()}),
    };
    configuration.put(Kind::Target, merged(target, fields));
    Some(())
}

fn add_protection(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let scope = values.scope(configuration);
    protect(configuration, values, &scope);
    Some(())
}

/// Adds a protection with this scope. An `acl` comes with `key-auth`, but its scope may differ.
fn protect(configuration: &mut Configuration, values: &mut Values, scope: &Value) {
    let name = values.pick(&PROTECTIONS);
    configuration.put(Kind::Plugin, values.plugin(configuration, name, scope));
    if name == "key-auth" && values.chance(0.5) {
        let other = values.scope(configuration);
        let scope = values.pick(&[scope, scope, scope, &other]);
        configuration.put(Kind::Plugin, values.plugin(configuration, "acl", scope));
    }
}

fn add_rerouter(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let name = values.pick(&REROUTERS);
    let scope = values.scope(configuration);
    configuration.put(Kind::Plugin, values.plugin(configuration, name, &scope));
    Some(())
}

fn edit_plugin(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let plugin = values.any(configuration, Kind::Plugin)?;
    let fields = match values.random.random_range(0..5) {
        0 => json!({"enabled": plugin["enabled"] == false}),
        1 => values.scope(configuration),
        _ => json!({"config": values.config(configuration, plugin["name"].as_str()?)}),
    };
    configuration.put(Kind::Plugin, merged(plugin, fields));
    Some(())
}

/// Adds a group or an address to the list of a plugin.
fn allow_one_more(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    let mut plugin = values.any(configuration, Kind::Plugin)?;
    let (field, item) = match plugin["name"].as_str()? {
        "acl" => ("allow", json!(values.pick(&["staff", "guests"]))),
        "ip-restriction" => ("allow", json!(OFFICE_ADDRESS)),
        "request-termination" => ("except_addresses", json!(OFFICE_ADDRESS)),
        _ => return None,
    };
    let list = plugin["config"][field].as_array_mut()?;
    (!list.contains(&item)).then(|| list.push(item))?;
    configuration.put(Kind::Plugin, plugin);
    Some(())
}

fn delete(configuration: &mut Configuration, values: &mut Values) -> Option<()> {
    use Kind::{Plugin, Route, Service, Target, Upstream};
    let kind = values.pick(&[
        Plugin, Plugin, Plugin, Route, Route, Route, Service, Target, Upstream,
    ]);
    let entity = values.any(configuration, kind)?;
    configuration.remove(&entity);
    Some(())
}

//! Finds the ways in which a changed entity can make requests fail, from what its schema and the changed fields declare.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
pub(crate) use troop_schema::Risk;
use troop_schema::{
    Category, Descriptors, Effect, Entity, EntityRisks, Field, Hazard, Kind, Property, Record, Registry,
};

/// The versions of an entity before and after a change.
pub type Versions = [Option<Record>; 2];

pub(crate) type Risks = BTreeSet<Risk>;

/// A changed setting that causes failures only after requests have been running or arriving for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Delay {
    /// A shortened timeout, in milliseconds.
    Timeout(u64),
    /// A lowered rate limit, as a number of requests and a window length in seconds.
    RateLimit(u64, u64),
}

pub(crate) fn risks_of(registry: &Registry, entity: &str, versions: &Versions) -> Risks {
    let Some(entity) = registry.entity(entity) else {
        return Risks::from_iter(EntityRisks::default().updated);
    };
    let declared = entity.declared_risks();
    let of_entity = match versions {
        _ if entity.name() == "plugins" => &of_plugin(registry.descriptors(), versions),
        [None, _] => &declared.created,
        [_, None] => &declared.deleted,
        _ => &declared.updated,
    };
    let mut risks = Risks::new();
    for name in changed_fields(entity, versions) {
        let (field, pair) = (entity.field(name), values(versions, name));
        match field.and_then(|field| Some((field, field.declared_hazard()?))) {
            Some((_, Hazard::Risks(of_field))) => risks.extend(of_field.iter().cloned()),
            Some((_, Hazard::UnlessRaised)) if pair[1].as_u64() > pair[0].as_u64() => {}
            Some((field, Hazard::Timeout)) => {
                let is_shortened = versions[0].is_some() && !shorter_timeouts(field, pair).is_empty();
                risks.extend(is_shortened.then_some(Risk::Timeout));
            }
            _ => risks.extend(of_entity.iter().cloned()),
        }
    }
    risks
}

fn of_plugin(plugins: &Descriptors, versions: &Versions) -> Vec<Risk> {
    use {Effect::*, Risk::*};
    let (is_new, mut risks) = (versions[0].is_none(), Vec::new());
    for name in values(versions, "name").into_iter().filter_map(Value::as_str) {
        let plugin = plugins.get(name);
        risks.extend(match plugin.effect {
            Observes => vec![],
            Limits if is_new => vec![],
            _ if plugin.has(Property::ChangesOnlyResponses) => vec![Response],
            _ if plugin.category == Category::Traffic && !is_new => vec![Load, Request],
            Limits | Authenticates | Authorizes | Transforms | Terminates => vec![Request],
            Reroutes | Forwards => vec![Backend],
            _ => vec![Risk::Unknown, Request],
        });
        risks.push(Plugin(name.to_owned()));
        risks.extend(plugin.has(Property::AffectsHandshakes).then_some(Certificates));
    }
    risks
}

pub(crate) fn delays_of(registry: &Registry, entity: &Entity, versions: &Versions) -> Vec<Delay> {
    let fields = entity
        .field_names()
        .filter_map(|name| Some((name, entity.field(name)?)));
    let timeouts = fields
        .filter(|(_, field)| field.declared_hazard() == Some(&Hazard::Timeout))
        .flat_map(|(name, field)| shorter_timeouts(field, values(versions, name)));
    let instances = versions
        .each_ref()
        .map(|version| version.as_ref().filter(|_| entity.name() == "plugins"));
    let [old, mut new] = instances
        .map(|instance| rate_limits(registry, instance?))
        .map(Option::unwrap_or_default);
    new.retain(|window_s, requests| old.get(window_s).is_none_or(|before| *requests < *before));
    let limits = new
        .into_iter()
        .map(|(window_s, requests)| Delay::RateLimit(requests, window_s));
    timeouts.map(Delay::Timeout).chain(limits).collect()
}

/// Returns the rate limits of a plugin instance, as a map from window length in seconds to allowed requests.
fn rate_limits(registry: &Registry, instance: &Record) -> Option<BTreeMap<u64, u64>> {
    let (plugin, config) = (
        registry.plugin(instance.get("name")?.as_str()?)?,
        instance.get("config")?,
    );
    let list = |name: &str| config[name].as_array().into_iter().flatten();
    let mut limits = Vec::new();
    for (name, field) in plugin.config().fields() {
        match field.declared_hazard() {
            Some(Hazard::RateLimit { window_s }) => limits.push((Some(*window_s), &config[name])),
            Some(Hazard::RateLimits { windows }) => {
                limits.extend(list(windows).map(Value::as_u64).zip(list(name)))
            }
            _ => {}
        }
    }
    let limit = |(window_s, requests): (Option<u64>, &Value)| Some((window_s?, requests.as_f64()? as u64));
    Some(limits.into_iter().filter_map(limit).collect())
}

/// Returns the new values, in milliseconds, of the timeouts in `field` that the change shortens. A timeout that is
/// removed counts as 0, because a route may inherit a shorter timeout from its service.
fn shorter_timeouts(field: &Field, pair: [&Value; 2]) -> Vec<u64> {
    if let Kind::Record(shape) = field.kind() {
        let members = shape.fields();
        return members
            .flat_map(|(name, member)| shorter_timeouts(member, pair.map(|record| &record[name])))
            .collect();
    }
    Vec::from_iter(match pair.map(Value::as_u64) {
        [old, Some(new)] => old.is_none_or(|old| new < old).then_some(new),
        [old, None] => old.and(Some(0)),
    })
}

/// Returns the values of `field` before and after the change. A missing value is returned as null.
pub(crate) fn values<'v>(versions: &'v Versions, field: &str) -> [&'v Value; 2] {
    let value = |version: &'v Option<Record>| version.as_ref()?.get(field);
    versions
        .each_ref()
        .map(|version| value(version).unwrap_or(&Value::Null))
}

/// Returns the names of the fields that the change modifies, except those that affect no request, such as tags.
pub fn changed_fields<'v>(entity: &Entity, versions: &'v Versions) -> BTreeSet<&'v str> {
    let differs = |name: &&str| {
        let [old, new] = values(versions, name);
        old != new && entity.field(name).is_none_or(Field::affects_requests)
    };
    let names = versions.iter().flatten().flat_map(|record| record.keys());
    names.map(String::as_str).filter(differs).collect()
}

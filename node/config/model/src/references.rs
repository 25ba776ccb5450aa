//! Extracts an entity's references to other entities: foreign keys, and the names and ids that the store does not
//! check.

use serde_json::Value;
use std::{
    hash::{BuildHasher, RandomState},
    sync::LazyLock,
};
use troop_entities::{PluginRecord, RouteRecord, Typed};
use troop_schema::{Descriptor, Effect, Meaning, Record, VaultReference, mentions_vault, values_at};
use uuid::Uuid;

/// Identifies an entity by its type, such as `routes`, and its id.
pub type Subject = (&'static str, Uuid);

/// The wildcard name in a reference that may point to any upstream. No real upstream has this name.
pub(crate) const ANY_UPSTREAM: &str = "*";

#[derive(Clone, Debug)]
pub struct Reference {
    /// The path of the field that has the reference, such as `backends.0.service`.
    pub field: String,
    pub entity: &'static str,
    /// The name or id of the referenced entity, as it is written in the configuration.
    pub name: String,
    /// Whether the referenced entity may be missing, which would be a configuration mistake. The store prevents that
    /// only for foreign keys.
    pub may_dangle: bool,
}

/// The target of a reference, by id or by name, in the form of an index key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Link {
    Id(Uuid, Kind),
    /// A 128-bit hash of the name, which is smaller and quicker to compare than the name.
    Name([[u8; 8]; 2], Kind),
}

/// An entity type in one byte, which keeps the keys of the indexes small. Kinds sort like their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind(u8);

/// The entity types that are in a model or that its entities refer to, sorted by name.
const KINDS: [&str; 12] = [
    "ca_certificates",
    "certificates",
    "consumer_groups",
    "consumers",
    "listeners",
    "plugins",
    "routes",
    "services",
    "snis",
    "targets",
    "upstreams",
    "vaults",
];

impl Kind {
    /// Any other entity type gets a kind that no index contains.
    pub(crate) fn of(entity: &str) -> Kind {
        let known = (0..).zip(KINDS).find(|(_, known)| *known == entity);
        Kind(known.map_or(u8::MAX, |(at, _)| at))
    }

    pub(crate) fn name(self) -> &'static str {
        KINDS.get(usize::from(self.0)).copied().unwrap_or_default()
    }
}

impl Link {
    /// Interprets `name` as an id if it is a UUID of 36 characters, as the Admin API does in paths. Upstreams and
    /// vaults are always referenced by name.
    pub(crate) fn to(entity: &'static str, name: &str) -> Link {
        match name.parse() {
            Ok(id) if name.len() == 36 && !matches!(entity, "upstreams" | "vaults") => {
                Link::Id(id, Kind::of(entity))
            }
            _ => Link::to_name(name, Kind::of(entity)),
        }
    }

    pub(crate) fn to_name(name: &str, kind: Kind) -> Link {
        // The keys are secret, so that nobody can choose two names with the same hash. No result depends on them.
        static KEYS: LazyLock<[RandomState; 2]> = LazyLock::new(Default::default);
        Link::Name(KEYS.each_ref().map(|key| key.hash_one(name).to_le_bytes()), kind)
    }
}

/// Returns the references in an entity. A plugin's route and service and a target's upstream are omitted, because they
/// have separate indexes.
pub(crate) fn references(entity: &str, typed: &Typed, plugin: Descriptor) -> Vec<Reference> {
    let mut found = Found::default();
    match typed {
        Typed::Route(route) => of_route(route, &mut found),
        Typed::Service(service) => {
            found.name("host", "upstreams", &service.host, false);
            found.key(
                "client_certificate.id",
                "certificates",
                service.client_certificate.map(|key| key.id),
            );
            for id in service.ca_certificates.iter().flatten() {
                found.key("ca_certificates", "ca_certificates", Some(*id));
            }
        }
        Typed::Upstream(upstream) => {
            found.key(
                "client_certificate.id",
                "certificates",
                upstream.client_certificate.map(|key| key.id),
            );
        }
        Typed::Plugin(instance) => of_instance(instance, plugin, &mut found),
        Typed::Certificate(certificate) => certificate.texts().for_each(|text| found.vault(text)),
        Typed::Target(_) => {}
        Typed::Other(tree) => {
            let fields: &[(&str, &'static str)] = match entity {
                "snis" => &[("certificate.id", "certificates")],
                "listeners" => &[
                    ("certificates", "certificates"),
                    ("ca_certificates", "ca_certificates"),
                ],
                _ => &[],
            };
            for (field, entity) in fields {
                for name in texts(tree, field) {
                    found.name(field, entity, name, false);
                }
            }
        }
    }
    found.0
}

#[derive(Default)]
struct Found(Vec<Reference>);

impl Found {
    /// Adds a reference by name or id. An empty name refers to nothing, and what a vault reference names is unknown.
    fn name(&mut self, field: &str, entity: &'static str, name: &str, may_dangle: bool) {
        debug_assert!(KINDS.contains(&entity), "KINDS lacks {entity}");
        if !name.is_empty() && !name.starts_with('{') {
            self.0.push(Reference {
                field: field.to_owned(),
                entity,
                name: name.to_owned(),
                may_dangle,
            });
        }
    }

    fn key(&mut self, field: &str, entity: &'static str, id: Option<Uuid>) {
        if let Some(id) = id {
            self.name(field, entity, &id.to_string(), false);
        }
    }

    fn vault(&mut self, text: &str) {
        if let Some(reference) = VaultReference::parse(text) {
            self.name("", "vaults", reference.vault, false);
        }
    }

    fn vaults(&mut self, value: &Value) {
        value.as_str().into_iter().for_each(|text| self.vault(text));
        let members = value.as_object().into_iter().flat_map(Record::values);
        members
            .chain(value.as_array().into_iter().flatten())
            .for_each(|inner| self.vaults(inner));
    }
}

fn texts<'v>(tree: &'v Value, path: &str) -> impl Iterator<Item = &'v str> + use<'v> {
    values_at(tree, path).into_iter().filter_map(Value::as_str)
}

fn of_route(route: &RouteRecord, found: &mut Found) {
    found.key("service.id", "services", route.service);
    for (at, backend) in route.backends().iter().enumerate() {
        let name = backend.service.as_deref().unwrap_or_default();
        found.name(&format!("backends.{at}.service"), "services", name, true);
    }
    for (field, filters) in route.all_filters() {
        for (at, mirror) in filters.mirrors.iter().flatten().enumerate() {
            found.name(
                &format!("{field}.mirrors.{at}.service"),
                "services",
                &mirror.service,
                true,
            );
        }
    }
    for (at, name) in route.listeners.iter().flatten().enumerate() {
        found.name(&format!("listeners.{at}"), "listeners", name, true);
    }
}

fn of_instance(instance: &PluginRecord, plugin: Descriptor, found: &mut Found) {
    found.key("consumer.id", "consumers", instance.consumer.map(|key| key.id));
    found.key(
        "consumer_group.id",
        "consumer_groups",
        instance.consumer_group.map(|key| key.id),
    );
    // The configurations of most plugins can refer to nothing, and need not be parsed.
    let may_refer = may_have_loose_references(plugin) || plugin.effect == Effect::Unknown;
    if !may_refer && !mentions_vault(instance.config.text().as_bytes()) {
        return;
    }
    let config = instance.config.get();
    if instance.enabled {
        of_config(plugin, &config, found);
    }
    found.vaults(&config);
}

/// Returns whether [`of_config`] can find a reference that may dangle in an instance of this plugin.
pub(crate) fn may_have_loose_references(plugin: Descriptor) -> bool {
    let has = |meaning| plugin.paths(meaning).next().is_some();
    plugin.effect == Effect::Authenticates || has(Meaning::Authority) || has(Meaning::Upstream)
}

fn of_config(plugin: Descriptor, config: &Value, found: &mut Found) {
    if plugin.effect == Effect::Authenticates {
        found.name(
            "config.anonymous",
            "consumers",
            config["anonymous"].as_str().unwrap_or_default(),
            true,
        );
    }
    for field in plugin.paths(Meaning::Authority) {
        for (at, id) in texts(config, field).enumerate() {
            found.name(&format!("config.{field}.{at}"), "ca_certificates", id, true);
        }
    }
    // A plugin with an unknown effect, such as custom code, may choose any upstream. So may a template.
    let mut may_choose_any = plugin.effect == Effect::Unknown;
    for field in plugin.paths(Meaning::Upstream) {
        for host in texts(config, field) {
            may_choose_any |= host.contains("$(");
            // Only `upstream_name` fields must name an upstream. The other such fields may hold DNS names.
            found.name("config", "upstreams", host, field.ends_with("upstream_name"));
        }
    }
    if may_choose_any {
        found.name("config", "upstreams", ANY_UPSTREAM, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entity_type_of_a_model_has_a_kind_and_kinds_sort_like_their_names() {
        assert!(KINDS.is_sorted());
        for entity in crate::ENTITIES {
            assert_eq!(Kind::of(entity).name(), entity);
        }
    }
}

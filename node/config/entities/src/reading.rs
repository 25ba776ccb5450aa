//! Parses an entity into its typed form. This is the border at which its JSON ends.
//!
//! An entity that cannot be read whole, perhaps because a later release wrote it, is never served. What can be read of it
//! is still *salvaged*, so that its name, its scope and its references keep counting.

use crate::{
    certificate::CertificateRecord,
    plugin::{PluginOptions, PluginRecord},
    route::RouteRecord,
    service::ServiceRecord,
    target::TargetRecord,
    upstream::UpstreamRecord,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_schema::{fill_nulls, fill_nulls_and_gaps, former_tags::migrated};
use uuid::Uuid;

/// A parsed entity. Clones share it.
#[derive(Clone)]
pub enum Typed {
    Route(Arc<RouteRecord>),
    Service(Arc<ServiceRecord>),
    Upstream(Arc<UpstreamRecord>),
    Target(Arc<TargetRecord>),
    Certificate(Arc<CertificateRecord>),
    Plugin(Arc<PluginRecord>),
    /// An entity of a type without a shared form, or a certificate that cannot be read.
    Other(Arc<Value>),
}

/// Why an entity cannot be read whole, and what is left of it.
pub struct Unreadable {
    /// The error of the parser, whose text may quote a secret.
    pub error: serde_json::Error,
    pub salvaged: Typed,
}

impl Typed {
    /// Parses the stored JSON of an entity of the type `entity`, such as `routes`.
    ///
    /// # Errors
    /// Fails if fields are missing or have types that this release does not know.
    pub fn read(entity: &str, id: Uuid, json: &[u8]) -> Result<Typed, Unreadable> {
        let json = &*migrated(entity, json);
        // Nearly all entities can be read in one pass, without a tree. The text is checked for UTF-8 once, as a whole.
        let text = std::str::from_utf8(json).unwrap_or_default();
        let typed = match entity {
            "routes" => serde_json::from_str(text).map(|record| Typed::Route(Arc::new(record))),
            "services" => serde_json::from_str(text).map(|record| Typed::Service(Arc::new(record))),
            "upstreams" => serde_json::from_str(text).map(|record| Typed::Upstream(Arc::new(record))),
            "targets" => serde_json::from_str(text).map(|record| Typed::Target(Arc::new(record))),
            "certificates" => serde_json::from_str(text).map(|record| Typed::Certificate(Arc::new(record))),
            "plugins" => PluginRecord::read(text).map(|record| Typed::Plugin(Arc::new(record))),
            _ => serde_json::from_str(text).map(|record| Typed::Other(Arc::new(record))),
        };
        typed.or_else(|_| match serde_json::from_slice(json) {
            Ok(tree) => Typed::of_tree(entity, id, &tree),
            Err(error) => Err(Unreadable {
                error,
                salvaged: Typed::salvaged(entity, id, &Value::Null),
            }),
        })
    }

    /// Like [`Typed::read`], for an entity that has just been validated and is still a tree.
    ///
    /// # Errors
    /// Fails in the same cases as [`Typed::read`].
    pub fn of_tree(entity: &str, id: Uuid, tree: &Value) -> Result<Typed, Unreadable> {
        let typed = match entity {
            "routes" => whole(entity, tree).map(Typed::Route),
            "services" => whole(entity, tree).map(Typed::Service),
            "upstreams" => whole(entity, tree).map(Typed::Upstream),
            "targets" => whole(entity, tree).map(Typed::Target),
            "certificates" => whole(entity, tree).map(Typed::Certificate),
            "plugins" => whole(entity, tree).map(Typed::Plugin),
            _ => Ok(Typed::Other(Arc::new(tree.clone()))),
        };
        typed.map_err(|error| Unreadable {
            error,
            salvaged: Typed::salvaged(entity, id, tree),
        })
    }

    fn salvaged(entity: &str, id: Uuid, tree: &Value) -> Typed {
        match entity {
            "routes" => Typed::Route(Arc::new(RouteRecord {
                id,
                ..salvaged(entity, tree)
            })),
            "services" => Typed::Service(Arc::new(ServiceRecord {
                id,
                ..salvaged(entity, tree)
            })),
            "upstreams" => Typed::Upstream(Arc::new(UpstreamRecord {
                id,
                ..salvaged(entity, tree)
            })),
            "targets" => Typed::Target(Arc::new(TargetRecord {
                id,
                ..salvaged(entity, tree)
            })),
            "plugins" => {
                // What cannot be read restricts nothing, so that the instance fails more requests rather than fewer.
                let options = Arc::new(PluginOptions {
                    name: "without a name".to_owned(),
                    enabled: true,
                    protocols: Some(vec!["http".to_owned(), "tcp".to_owned()]),
                    ..PluginOptions::default()
                });
                let readable = overlaid(
                    PluginRecord {
                        options,
                        ..PluginRecord::default()
                    },
                    tree,
                );
                let options = Arc::new(PluginOptions {
                    is_unreadable: true,
                    ..PluginOptions::clone(&readable.options)
                });
                Typed::Plugin(Arc::new(PluginRecord {
                    id,
                    options,
                    ..readable
                }))
            }
            _ => Typed::Other(Arc::new(tree.clone())),
        }
    }

    /// Returns the name of the entity. That of a plugin instance is the name of its plugin.
    pub fn name(&self) -> Option<&str> {
        match self {
            Typed::Route(route) => route.name.as_deref(),
            Typed::Service(service) => service.name.as_deref(),
            Typed::Upstream(upstream) => Some(&upstream.name),
            Typed::Plugin(plugin) => Some(&plugin.name),
            Typed::Target(_) | Typed::Certificate(_) => None,
            Typed::Other(tree) => tree["name"].as_str(),
        }
    }
}

impl Unreadable {
    /// For a reader that only describes entities, and so makes do with a part: `Typed::read(…).unwrap_or_else(salvaged)`.
    pub fn salvaged(self) -> Typed {
        self.salvaged
    }
}

impl RouteRecord {
    /// Reads a route as the Admin API shows it. A field that cannot be read takes its default.
    pub fn shown(tree: &Value) -> Self {
        whole("routes", tree).unwrap_or_else(|_| salvaged("routes", tree))
    }
}

impl ServiceRecord {
    /// Reads a service as the Admin API shows it. A field that cannot be read takes its default.
    pub fn shown(tree: &Value) -> Self {
        whole("services", tree).unwrap_or_else(|_| salvaged("services", tree))
    }
}

/// Reads any built-in entity from its tree, with the defaults in the place of its nulls.
///
/// # Errors
/// Fails if fields are missing or have other types.
pub fn whole<T: DeserializeOwned>(entity: &str, tree: &Value) -> serde_json::Result<T> {
    // Try without defaults first. Few records need them, and filling them in requires a copy.
    T::deserialize(tree).or_else(|_| {
        let mut tree = tree.clone();
        fill_nulls(entity, &mut tree);
        T::deserialize(tree)
    })
}

fn salvaged<T: Default + Serialize + DeserializeOwned>(entity: &str, tree: &Value) -> T {
    [json!({}), tree.clone()]
        .into_iter()
        .fold(T::default(), |known, mut tree| {
            fill_nulls_and_gaps(entity, &mut tree);
            overlaid(known, &tree)
        })
}

/// Returns `base` with each field of `tree` that is set and can be read.
fn overlaid<T: Serialize + DeserializeOwned>(base: T, tree: &Value) -> T {
    let (mut fields, mut record) = (json!(base), base);
    let members = tree.as_object().into_iter().flatten();
    for (name, value) in members.filter(|(_, value)| !value.is_null()) {
        let old = std::mem::replace(&mut fields[name], value.clone());
        match T::deserialize(&fields) {
            Ok(with_it) => record = with_it,
            Err(_) => fields[name] = old,
        }
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_schema::{Field, Flavor, Kind, Registry};

    /// The fields that no reader of a typed form needs.
    const UNUSED: &str = "services.created_at services.tags upstreams.created_at upstreams.tags plugins.created_at \
        upstreams.healthchecks.passive.type";

    fn missing<'f>(
        fields: impl Iterator<Item = (&'static str, &'f Field)>,
        typed: &Value,
        path: &str,
    ) -> Vec<String> {
        let of_field = |(name, field): (&str, &Field)| match (typed.get(name), field.kind()) {
            (None, _) => vec![format!("{path}.{name}")],
            (Some(inner @ Value::Object(_)), Kind::Record(shape)) => {
                missing(shape.fields(), inner, &format!("{path}.{name}"))
            }
            _ => Vec::new(),
        };
        fields.flat_map(of_field).collect()
    }

    #[test]
    fn a_typed_form_has_every_field_of_its_schema() {
        let registry = Registry::of_flavor(Flavor::Expressions, Vec::new()).unwrap();
        let mut found = Vec::new();
        for (name, typed) in [
            ("routes", json!(RouteRecord::default())),
            ("services", json!(ServiceRecord::default())),
            ("upstreams", json!(UpstreamRecord::default())),
            ("targets", json!(TargetRecord::default())),
            ("plugins", json!(PluginRecord::default())),
        ] {
            let entity = registry.entity(name).unwrap();
            let fields = entity
                .field_names()
                .map(|field| (field, entity.field(field).unwrap()));
            found.extend(missing(fields, &typed, name));
        }
        found.retain(|path| {
            !path.ends_with(".updated_at") && !UNUSED.split_whitespace().any(|unused| unused == path)
        });
        assert!(
            found.is_empty(),
            "add these fields to their typed forms: {found:?}"
        );
    }

    #[test]
    fn instances_share_what_is_equal_and_nothing_else() {
        let read = |number: u128, limit: u32, enabled: bool| {
            let id = Uuid::from_u128(number);
            let tree = json!({"id": id, "name": "a", "enabled": enabled, "config": {"limit": limit}});
            let Ok(Typed::Plugin(plugin)) = Typed::read("plugins", id, tree.to_string().as_bytes()) else {
                panic!("a plugin");
            };
            assert_eq!((plugin.id, plugin.enabled), (id, enabled));
            assert_eq!(*plugin.config.get(), tree["config"]);
            plugin
        };
        let first = read(1, 5, true);
        for (other, shares_options, shares_config) in [
            (read(2, 5, true), true, true),
            (read(3, 6, true), true, false),
            (read(4, 5, false), false, true),
        ] {
            assert_eq!(Arc::ptr_eq(&first.options, &other.options), shares_options);
            assert_eq!(
                std::ptr::eq(first.config.text(), other.config.text()),
                shares_config
            );
        }
    }

    #[test]
    fn an_unreadable_entity_keeps_the_fields_that_can_be_read() {
        let (id, route) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let read = |entity, tree: Value| match Typed::read(entity, id, tree.to_string().as_bytes()) {
            Ok(_) => panic!("{tree} was read whole"),
            Err(unreadable) => unreadable.salvaged,
        };
        let Typed::Service(service) = read("services", json!({"name": "a", "host": "h", "port": "x"})) else {
            panic!("a service");
        };
        assert_eq!(
            (service.name.as_deref(), &*service.host, service.port),
            (Some("a"), "h", 80)
        );
        let plugin =
            json!({"name": "acl", "route": {"id": route}, "service": 7, "enabled": "x", "protocols": 1});
        let Typed::Plugin(plugin) = read("plugins", plugin) else {
            panic!("a plugin");
        };
        assert!(plugin.is_unreadable && plugin.enabled && plugin.service.is_none());
        assert_eq!((plugin.id, plugin.route.map(|route| route.id)), (id, Some(route)));
        assert_eq!(plugin.protocols.as_ref().unwrap(), &["http", "tcp"]);
    }
}

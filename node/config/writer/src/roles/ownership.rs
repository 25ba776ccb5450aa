//! Keeps a role away from the hosts, paths and upstreams that other roles own ([`Claim`]). A role that includes all
//! entities of an owner acts for it there. An entity that is older than the claim stays, but cannot get more.
//!
//! Every change of an owner writes the row of the feature level. So one guard on that row refuses a write that was
//! checked against older claims.

use crate::{
    error::ChangeError,
    roles::{
        claims::{Claim, Use},
        role::{EntityRights, Role, roles},
        visible::{Parent, includes, reference, stored},
        writes::{Write, refused},
    },
};
use serde_json::Value;
use std::collections::HashMap;
use troop_catalog::{Catalog, label};
use troop_schema::{Entity, Record, Registry};
use troop_stdx::clock::now_ms;
use troop_store::{Guard, Key, ReadView, ViewError, feature_level::level_guard};

/// The entities that can take something, each with the fields that decide what, and who gets it.
const TAKERS: [(&str, &[&str]); 6] = [
    (
        "routes",
        &[
            "hosts",
            "paths",
            "snis",
            "methods",
            "headers",
            "sources",
            "destinations",
            "protocols",
            "listeners",
            "expression",
            "priority",
            "regex_priority",
            "match",
            "backends",
            "service",
        ],
    ),
    ("snis", &["name", "certificate"]),
    ("upstreams", &["name"]),
    ("targets", &["target", "upstream"]),
    ("services", &["host"]),
    ("plugins", &["name", "config"]),
];
/// The parents of those, and the fields that say whose they are.
const PARENTS: [&str; 3] = ["services", "certificates", "upstreams"];
const PARENT_FIELDS: [&str; 3] = ["id", "name", "tags"];
/// Entities that are named when a role gets its claims.
const CONFLICTS_MAX: usize = 100;

/// The checks of one change set.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The parents that it has written so far. The view does not have them yet.
    parents: HashMap<Key, Record>,
}

struct Owner {
    name: String,
    rights: EntityRights,
    claims: Vec<Claim>,
}

/// Compares entities with what the roles own.
struct Owners<'a> {
    all: Vec<Owner>,
    registry: &'a Registry,
    view: &'a dyn ReadView,
    written: &'a HashMap<Key, Record>,
}

/// An entity gets or uses what a role owns.
struct Touch<'a> {
    owner: &'a Owner,
    claim: &'a Claim,
    hint: &'static str,
}

impl Ownership {
    /// Checks a part of a change set. Returns the guard that it needs.
    pub(super) fn check(
        &mut self,
        role: &Role,
        rights: &EntityRights,
        registry: &Registry,
        view: &dyn ReadView,
        writes: &[Write],
    ) -> Result<Option<Guard>, ChangeError> {
        let mut takers = Vec::new();
        for (key, after) in writes {
            let schema = key.as_record().map_or("", |(schema, _)| schema);
            if let Some(after) = after.as_ref().filter(|_| PARENTS.contains(&schema)) {
                let field = |name: &&str| Some(((*name).to_owned(), after.get(*name)?.clone()));
                self.parents
                    .insert(key.clone(), PARENT_FIELDS.iter().filter_map(field).collect());
            }
            // Few plugins take anything, and the others need no guard.
            let takes = |after: &Record| !Use::all(schema, after, registry.descriptors()).is_empty();
            let may_take = schema != "plugins" || after.as_ref().is_some_and(takes);
            let taker = TAKERS.iter().find(|(name, _)| may_take && *name == schema);
            if let (Some((_, fields)), Some(entity)) = (taker, registry.entity(schema)) {
                takers.push((entity, *fields, key, after));
            }
        }
        if takers.is_empty() {
            return Ok(None);
        }
        let owners = Owners::read(registry, view, &self.parents)?;
        for (entity, fields, key, after) in takers.into_iter().filter(|_| !owners.all.is_empty()) {
            let before = stored(view, key)?.record();
            let is_same = |before: &Record, after: &Record| {
                fields.iter().all(|name| before.get(*name) == after.get(*name))
            };
            // What the owner has there is its own, also if the role includes it too.
            let mut touch = match &before {
                Some(before) => owners.touched(entity, before, &|owner, is_of_owner| {
                    is_of_owner && !owner.rights.all && !rights.covers(&owner.rights)
                })?,
                None => None,
            };
            if let Some(after) = after
                && touch.is_none()
                && !before.as_ref().is_some_and(|before| is_same(before, after))
            {
                touch = owners.touched(entity, after, &|owner, is_of_owner| {
                    let acts_for_owner = is_of_owner && !owner.rights.all && rights.covers(&owner.rights);
                    owner.name != role.name && !acts_for_owner
                })?;
            }
            if let Some((Touch { owner, claim, hint }, record)) =
                touch.zip(after.as_ref().or(before.as_ref()))
            {
                let (own, owner) = (label(entity.name(), record), &owner.name);
                let what = format!("write {own}: {claim} belongs to the role '{owner}'{hint}");
                return Err(refused(role, &what));
            }
        }
        Ok(Some(level_guard(view)?))
    }
}

/// Refuses claims that another role has, or a part of them.
pub fn refuse_overlap(view: &dyn ReadView, name: &str, rights: &EntityRights) -> Result<(), ChangeError> {
    let wanted = claims_of(rights);
    for owner in read_owners(view)?.iter().filter(|owner| owner.name != name) {
        for claim in &owner.claims {
            if let Some(own) = wanted.iter().find(|own| own.overlaps(claim)) {
                let text = format!(
                    "the role '{name}' cannot own {own}: {claim} belongs to the role '{}'",
                    owner.name
                );
                return Err(ChangeError::Conflict(text));
            }
        }
    }
    Ok(())
}

/// The entities of others that get or use what a role owns, such as `routes/NAME`. The view need not have
/// the role yet.
pub fn conflicts(
    catalog: &Catalog,
    view: &dyn ReadView,
    name: &str,
    rights: &EntityRights,
) -> Result<Vec<String>, ChangeError> {
    let (registry, written) = (catalog.registry(), HashMap::new());
    let mut owners = Owners::read(registry, view, &written)?;
    owners.all.retain(|owner| owner.name != name);
    owners.all.push(Owner {
        name: name.to_owned(),
        rights: rights.clone(),
        claims: claims_of(rights),
    });
    let mut found = Vec::new();
    let entities = TAKERS.iter().filter_map(|(schema, _)| registry.entity(schema));
    for entity in entities.filter(|entity| entity.name() != "targets") {
        catalog.each(view, entity.name(), now_ms(), &mut |id, record| {
            let is_foreign = |owner: &Owner, is_of_owner: bool| owner.name == name && !is_of_owner;
            if found.len() < CONFLICTS_MAX && owners.touched(entity, &record, &is_foreign)?.is_some() {
                let name = record.get("name").and_then(Value::as_str);
                found.push(format!(
                    "{}/{}",
                    entity.name(),
                    name.map_or_else(|| id.to_string(), str::to_owned)
                ));
            }
            Ok(())
        })?;
    }
    Ok(found)
}

fn read_owners(view: &dyn ReadView) -> Result<Vec<Owner>, ViewError> {
    let owners = roles(view)?.into_iter().filter_map(|(name, rights)| {
        let rights = rights.filter(EntityRights::owns_something)?;
        let claims = claims_of(&rights);
        Some(Owner { name, rights, claims })
    });
    Ok(owners.collect())
}

fn claims_of(rights: &EntityRights) -> Vec<Claim> {
    Claim::all(&rights.hosts, &rights.paths, &rights.upstreams)
}

impl<'a> Owners<'a> {
    fn read(
        registry: &'a Registry,
        view: &'a dyn ReadView,
        written: &'a HashMap<Key, Record>,
    ) -> Result<Self, ViewError> {
        Ok(Owners {
            all: read_owners(view)?,
            registry,
            view,
            written,
        })
    }

    /// The first claim that a record touches, of the owners that count. `counts` is told whether an owner includes the
    /// record.
    fn touched(
        &self,
        entity: &Entity,
        record: &Record,
        counts: &dyn Fn(&Owner, bool) -> bool,
    ) -> Result<Option<Touch<'_>>, ViewError> {
        for used in self.uses(entity, record)? {
            // Of the owner of the host, only its own claims matter.
            let has_host = |owner: &&Owner| owner.claims.iter().any(|claim| claim.is_host_of(&used));
            let owners = self
                .all
                .iter()
                .find(has_host)
                .map_or(&self.all[..], std::slice::from_ref);
            for owner in owners {
                let Some(claim) = owner.claims.iter().find(|claim| claim.is_touched_by(&used)) else {
                    continue;
                };
                let mut parent = |key: &Key| self.parent(key);
                if counts(
                    owner,
                    includes(&owner.rights, self.registry, entity, record, &mut parent)?,
                ) {
                    let hint = used.hint();
                    return Ok(Some(Touch { owner, claim, hint }));
                }
            }
        }
        Ok(None)
    }

    /// A target gets what its upstream gets. An upstream that is written later is checked by itself.
    fn uses(&self, entity: &Entity, record: &Record) -> Result<Vec<Use>, ViewError> {
        let upstream = entity.foreigns().find(|foreign| foreign.reference == "upstreams");
        let Some(key) = upstream.and_then(|foreign| reference(record, &foreign)) else {
            return Ok(Use::all(entity.name(), record, self.registry.descriptors()));
        };
        let upstream = self.parent(&key)?.record();
        Ok(upstream
            .map(|upstream| Use::all("upstreams", &upstream, self.registry.descriptors()))
            .unwrap_or_default())
    }

    fn parent(&self, key: &Key) -> Result<Parent, ViewError> {
        match self.written.get(key) {
            Some(record) => Ok(Parent::Stored(record.clone())),
            None => stored(self.view, key),
        }
    }
}

//! Prevents a role from using the hosts, paths and upstreams that other roles own ([`Claim`]). A role that covers all
//! entities of an owner may act on that owner's behalf. An entity that predates a claim may stay, but cannot take more
//! of it. Every change to an owning role also writes the feature level row, so a single precondition on that row
//! rejects writes that were checked against outdated claims.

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
use troop_catalog::{Catalog, PreparedWrite, label};
use troop_schema::{Entity, Record, Registry};
use troop_stdx::clock::now_ms;
use troop_store::{
    Guard, Key, ReadView, ViewError,
    feature_level::{level_guard, read_level},
};

/// The entity types that can use owned hosts, paths or upstreams. Each is listed with the fields that determine what it
/// uses and where that traffic goes.
const CHECKED_ENTITIES: [(&str, &[&str]); 6] = [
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
/// The entity types that are parents of the entities checked for ownership. `PARENT_FIELDS` lists the fields that
/// determine which role a parent belongs to.
const PARENTS: [&str; 3] = ["services", "certificates", "upstreams"];
const PARENT_FIELDS: [&str; 3] = ["id", "name", "tags"];
/// The maximum number of conflicting entities that are reported when a role's claims are set.
const CONFLICTS_MAX: usize = 100;

/// The state of the ownership checks for one change set.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The parent entities that the change set has written so far, which are not visible in the store yet.
    parents: HashMap<Key, Record>,
}

struct Owner {
    name: String,
    rights: EntityRights,
    claims: Vec<Claim>,
}

/// Checks entities against the hosts, paths and upstreams that roles own.
struct Owners<'a> {
    all: Vec<Owner>,
    registry: &'a Registry,
    view: &'a dyn ReadView,
    written: &'a HashMap<Key, Record>,
}

/// An overlap between what an entity uses and what a role owns.
struct ClaimOverlap<'a> {
    owner: &'a Owner,
    claim: &'a Claim,
    hint: &'static str,
}

impl Ownership {
    /// Checks the next writes of a change set against the claims of all roles. Returns the precondition that keeps
    /// those claims unchanged, if one is needed.
    pub(super) fn check(
        &mut self,
        role: &Role,
        rights: &EntityRights,
        registry: &Registry,
        view: &dyn ReadView,
        writes: &[Write],
    ) -> Result<Option<Guard>, ChangeError> {
        let mut checked_writes = Vec::new();
        for (key, after) in writes {
            let schema = key.as_record().map_or("", |(schema, _)| schema);
            if let Some(after) = after.as_ref().filter(|_| PARENTS.contains(&schema)) {
                let field = |name: &&str| Some(((*name).to_owned(), after.get(*name)?.clone()));
                self.parents
                    .insert(key.clone(), PARENT_FIELDS.iter().filter_map(field).collect());
            }
            // Few plugins use a host that a role could own. All other plugins need no check and no precondition.
            let takes = |after: &Record| !Use::all(schema, after, registry.descriptors()).is_empty();
            let may_take = schema != "plugins" || after.as_ref().is_some_and(takes);
            let checked_entity = CHECKED_ENTITIES
                .iter()
                .find(|(name, _)| may_take && *name == schema);
            if let (Some((_, fields)), Some(entity)) = (checked_entity, registry.entity(schema)) {
                checked_writes.push((entity, *fields, key, after));
            }
        }
        if checked_writes.is_empty() {
            return Ok(None);
        }
        let owners = Owners::read(registry, view, &self.parents)?;
        for (entity, fields, key, after) in checked_writes.into_iter().filter(|_| !owners.all.is_empty()) {
            let before = stored(view, key)?.record();
            let is_same = |before: &Record, after: &Record| {
                fields.iter().all(|name| before.get(*name) == after.get(*name))
            };
            // An owner's existing entity on its own claim is protected from this role, even if this role also covers
            // that entity.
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
            if let Some((ClaimOverlap { owner, claim, hint }, record)) =
                touch.zip(after.as_ref().or(before.as_ref()))
            {
                let (entity_label, owner) = (label(entity.name(), record), &owner.name);
                let what = format!("write {entity_label}: {claim} belongs to the role '{owner}'{hint}");
                return Err(refused(role, &what));
            }
        }
        Ok(Some(level_guard(view)?))
    }
}

/// Extends `write`, which stores or deletes the role `name`, so that it refuses all writes that were checked against the
/// claims before it. `owns` is whether the role owns hosts, paths or upstreams after the write.
pub fn order_role_change(
    write: &mut PreparedWrite,
    view: &dyn ReadView,
    name: &str,
    owns: bool,
) -> Result<(), ChangeError> {
    // The precondition is needed even if the role seems to own nothing, because this node may not have applied the role's
    // latest version yet.
    write.guards.push(level_guard(view)?);
    let mut stored = roles(view)?.into_iter();
    if owns
        || stored.any(|(role, rights)| role == name && rights.is_some_and(|rights| rights.owns_something()))
    {
        write.ops.push(read_level(view)?.put());
    }
    Ok(())
}

/// Rejects the claims in `rights` if any of them overlaps a claim of another role.
pub fn refuse_overlap(view: &dyn ReadView, name: &str, rights: &EntityRights) -> Result<(), ChangeError> {
    let wanted = claims_of(rights);
    for owner in read_owners(view)?.iter().filter(|owner| owner.name != name) {
        for claim in &owner.claims {
            if let Some(wanted_claim) = wanted.iter().find(|wanted_claim| wanted_claim.overlaps(claim)) {
                let text = format!(
                    "the role '{name}' cannot own {wanted_claim}: {claim} belongs to the role '{}'",
                    owner.name
                );
                return Err(ChangeError::Conflict(text));
            }
        }
    }
    Ok(())
}

/// Lists the existing entities outside the role `name` that use its hosts, paths or upstreams, as labels such as
/// `routes/NAME`. The role does not need to be stored in `view` yet.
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
    let entities = CHECKED_ENTITIES
        .iter()
        .filter_map(|(schema, _)| registry.entity(schema));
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

    /// Returns the first claim that `record` overlaps, among the owners for which `counts` returns true. The second
    /// argument of `counts` says whether that owner's role covers the record.
    fn touched(
        &self,
        entity: &Entity,
        record: &Record,
        counts: &dyn Fn(&Owner, bool) -> bool,
    ) -> Result<Option<ClaimOverlap<'_>>, ViewError> {
        for used in self.uses(entity, record)? {
            // If a role owns the host of these requests, only that role's claims matter.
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
                    includes(
                        &owner.rights,
                        (self.registry, self.view),
                        entity,
                        record,
                        &mut parent,
                    )?,
                ) {
                    let hint = used.hint();
                    return Ok(Some(ClaimOverlap { owner, claim, hint }));
                }
            }
        }
        Ok(None)
    }

    /// Returns the traffic and names that an entity uses. A target uses whatever its upstream uses. If that upstream is
    /// written later in the change set, it is checked at that point.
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

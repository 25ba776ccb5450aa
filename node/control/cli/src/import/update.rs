//! The changes of an import into a cluster that already has a configuration. They are collected while the source is read, and
//! nothing is written before the whole source has been read and the changes have the consent that they need.

use super::{
    batches::{self, Purpose, Step},
    copier::{self, Copier},
    kong_api::KongApi,
    origins::Origins,
    report::{self, Outcome, Report},
    same_record::TTL,
    source::{ImportSource, Listing},
};
use crate::{consent::Concerns, error::CommandError};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};
use troop_api_types::{changes::deletes_nearly_all, impact::Impact};
use troop_schema::{Entity, OnDelete, Record};
use troop_stdx::counted;
use uuid::Uuid;

/// An entity that expires this soon at the source may have expired in the cluster already, and was then not revoked there.
const EXPIRY_SLACK_SECONDS: f64 = 60.0;
/// The maximum number of returning entities that an error names.
const RETURNING_NAMED_MAX: usize = 5;

/// An entity's type and id.
type EntityId = (&'static str, Uuid);

/// Decides whether an import goes on, and returns whether the user has consented to it.
pub(crate) type Review<'r> = &'r mut dyn FnMut(&Impact, &Concerns) -> Result<bool, CommandError>;

/// An entity that an earlier import brought, and that the source has not listed.
pub(super) struct Unlisted<'a> {
    pub(super) copier: Copier<'a>,
    pub(super) id: Uuid,
    /// The entity in the cluster, or `None` if it was deleted there too.
    pub(super) record: Option<Record>,
    pub(super) listing: Listing,
}

#[derive(Default)]
pub(super) struct Update<'a> {
    /// The writes, each after those of the entities that it refers to.
    writes: Vec<Step<'a>>,
    /// The entities that the written ones refer to until they are written.
    referred: HashSet<EntityId>,
    /// The entities that the source has not listed, each after those that it refers to.
    unlisted: Vec<Unlisted<'a>>,
}

/// The steps of an update in the order in which they are sent.
pub(super) struct Steps<'a> {
    sent: Vec<Step<'a>>,
    /// The deletions that the node makes by itself when it deletes a parent. They are not sent, so that a service which cannot
    /// be deleted keeps its login.
    cascading: Vec<Step<'a>>,
}

impl<'a> Update<'a> {
    /// Adds the write of an entity, which replaces `existing`.
    pub(super) fn write(&mut self, copier: Copier<'a>, record: Record, existing: Option<&Record>) {
        let references = existing
            .into_iter()
            .flat_map(|existing| references(copier.entity, existing));
        self.referred.extend(references.map(|(parent, _)| parent));
        let outcome = if existing.is_some() {
            Outcome::Changed
        } else {
            Outcome::Created
        };
        self.writes.push(Step {
            copier,
            record,
            outcome,
        });
    }

    pub(super) fn add_unlisted(&mut self, unlisted: Unlisted<'a>) {
        self.unlisted.push(unlisted);
    }

    /// Decides which entities are deleted, and orders the steps. Deletions come first, because they free names and keys, unless
    /// an entity that stays must first be moved away from the deleted one.
    pub(super) fn into_steps(
        mut self,
        old: &dyn ImportSource,
        origins: &mut Origins<'_>,
        report: &mut Report,
    ) -> Result<Steps<'a>, CommandError> {
        let mut deletions = Vec::new();
        for Unlisted {
            copier,
            id,
            record,
            listing,
        } in self.unlisted
        {
            let entity = copier.entity;
            if !origins.is_from_this_source(entity.name(), id) {
                continue;
            }
            match (record, listing) {
                (None, Listing::Complete) => origins.forget(entity.name(), id),
                (None, Listing::Missing) => {}
                (Some(record), Listing::Complete) => {
                    old.check_is_deleted(entity, id)?;
                    deletions.push(Step {
                        copier,
                        record,
                        outcome: Outcome::Deleted,
                    });
                }
                (Some(record), Listing::Missing) => {
                    let reason = format!(
                        "the source has no list of {}, so it may still have this entity",
                        entity.name()
                    );
                    report
                        .entity(entity.name())
                        .add(&record, Outcome::NotDeleted(reason));
                }
            }
        }
        let deleted: HashSet<EntityId> = deletions.iter().filter_map(entity_id).collect();
        let (mut sent, mut late, mut cascading) = (Vec::new(), Vec::new(), Vec::new());
        for step in deletions.into_iter().rev() {
            if is_deleted_with(&step, &deleted) {
                cascading.push(step);
            } else if entity_id(&step).is_some_and(|id| self.referred.contains(&id)) {
                let references = references(step.copier.entity, &step.record);
                self.referred.extend(references.map(|(parent, _)| parent));
                late.push(step);
            } else {
                sent.push(step);
            }
        }
        sent.extend(self.writes.into_iter().chain(late));
        cascading.reverse();
        Ok(Steps { sent, cascading })
    }
}

impl Steps<'_> {
    /// Previews the steps. Returns their impact and why they need consent, or `None` if nothing would change.
    pub(super) fn preview(
        &mut self,
        new: &KongApi,
        origins: &Origins<'_>,
    ) -> Result<Option<(Impact, Concerns)>, CommandError> {
        if self.sent.is_empty() {
            return Ok(None);
        }
        let impact = batches::preview(new, &mut self.sent)?;
        let mut concerns = Concerns::from_impact(&impact);
        let returning = self.returning(origins);
        if !returning.is_empty() {
            concerns.add(format!(
                "the import brings back what was deleted in troop: {}",
                returning.join(", ")
            ));
        }
        let deleted = self
            .sent
            .iter()
            .filter(|step| step.outcome == Outcome::Deleted)
            .count()
            + self.cascading.len();
        if deletes_nearly_all(deleted, origins.listed()) {
            concerns.add(format!(
                "the import deletes {}, and the source has only {}",
                counted(deleted as u64, "entity"),
                origins.listed()
            ));
        }
        Ok(Some((impact, concerns)))
    }

    pub(super) fn commit(
        &mut self,
        new: &KongApi,
        origins: &mut Origins<'_>,
        has_consent: bool,
    ) -> Result<(), CommandError> {
        for (entity, id) in self.sent.iter().filter_map(entity_id) {
            origins.note(entity, id, false);
        }
        origins.save()?;
        let purpose = if has_consent {
            Purpose::Commit
        } else {
            Purpose::CommitWithoutConsent
        };
        batches::send(new, &mut self.sent, purpose)
    }

    /// Adds the outcome of each step to the report and to the origins.
    pub(super) fn conclude(mut self, origins: &mut Origins<'_>, report: &mut Report) {
        let deletions = self.sent.iter().filter(|step| step.outcome == Outcome::Deleted);
        let mut deleted: HashSet<EntityId> = deletions.filter_map(entity_id).collect();
        for step in &mut self.cascading {
            if is_deleted_with(step, &deleted) {
                deleted.extend(entity_id(step));
            } else {
                step.outcome = Outcome::NotDeleted("it belongs to an entity that stays".to_owned());
            }
        }
        for step in self.sent.into_iter().chain(self.cascading) {
            match (entity_id(&step), &step.outcome) {
                (Some((entity, id)), Outcome::Deleted) => origins.forget(entity, id),
                (Some((entity, id)), Outcome::Created | Outcome::Changed) => origins.note(entity, id, true),
                _ => {}
            }
            report
                .entity(step.copier.entity.name())
                .add(&step.record, step.outcome);
        }
    }

    /// Describes the consumers, credentials and memberships that were imported before, deleted in the cluster, and would be
    /// created again. The preview recognizes only secrets, and only while the history has their revocation.
    fn returning(&self, origins: &Origins<'_>) -> Vec<String> {
        let is_returning = |step: &&Step<'_>| {
            let ttl = step.record.get(TTL).and_then(Value::as_f64);
            step.outcome == Outcome::Created
                && step.copier.entity.admission().is_some()
                && ttl.is_none_or(|ttl| ttl > EXPIRY_SLACK_SECONDS)
                && entity_id(step).is_some_and(|(entity, id)| origins.was_copied(entity, id))
        };
        let mut names = Vec::new();
        let mut others = BTreeMap::<&str, usize>::new();
        for step in self.sent.iter().filter(is_returning) {
            let entity = step.copier.entity.name();
            if names.len() < RETURNING_NAMED_MAX {
                let name = report::name(&step.record).map_or_else(|| copier::id(&step.record), str::to_owned);
                names.push(format!("{entity}/{name}"));
            } else {
                *others.entry(entity).or_default() += 1;
            }
        }
        names.extend(
            others
                .iter()
                .map(|(entity, count)| format!("{count} more of {entity}")),
        );
        names
    }
}

pub(super) fn id_of(record: &Record) -> Option<Uuid> {
    record.get("id")?.as_str()?.parse().ok()
}

fn entity_id(step: &Step<'_>) -> Option<EntityId> {
    Some((step.copier.entity.name(), id_of(&step.record)?))
}

fn references(entity: &Entity, record: &Record) -> impl Iterator<Item = (EntityId, OnDelete)> {
    entity.foreigns().filter_map(move |foreign| {
        let id = id_of(record.get(foreign.field)?.as_object()?)?;
        Some(((foreign.reference, id), foreign.on_delete))
    })
}

fn is_deleted_with(step: &Step<'_>, deleted: &HashSet<EntityId>) -> bool {
    references(step.copier.entity, &step.record)
        .any(|(parent, on_delete)| on_delete == OnDelete::Cascade && deleted.contains(&parent))
}

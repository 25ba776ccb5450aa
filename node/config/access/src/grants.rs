//! Finds whom a change admits through entities other than routes and plugins: consumers, their credentials and groups,
//! blocks, listeners, CAs, vaults and the code of plugins.

use crate::{
    change::Change,
    entities::Entities as _,
    fields::Fields,
    gate::concerns_access,
    report::{CredentialChange, Report, What},
    revoked::{Revoked, ends_sooner, valid_until_ms},
    sides::Sides,
};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use troop_catalog::{PLUGIN_CODE, parent_id};
use troop_model::Subject;
use troop_schema::{
    Admission, CALLER_BLOCKS, Entity, IS_REPLACED, MEMBERSHIPS, Record, is_replaced,
    ttl::{EXPIRES_AT, TTL},
};
use uuid::Uuid;

/// The members of an entity that no client depends on. The expiry and the replacement of a key are compared separately.
const INCIDENTAL: [&str; 7] = [
    "id",
    "tags",
    "created_at",
    "updated_at",
    TTL,
    EXPIRES_AT,
    IS_REPLACED,
];

pub(crate) struct Grants<'a, 'r> {
    sides: &'a Sides<'a>,
    report: &'r mut Report,
    /// The plugin instances whose anonymous consumer changes.
    anonymous: BTreeSet<Subject>,
    /// The revoked secrets that the change writes, each with the change and with the end of its validity.
    returning: Vec<(u64, &'a Change, u64)>,
    /// The revoked secrets that are still or again in use before the change, each with the end of its validity.
    in_use: HashMap<u64, u64>,
}

/// One entity before and after the change.
struct Versions<'a> {
    change: &'a Change,
    entity: &'a Entity,
    before: Option<Record>,
    after: Option<Record>,
}

impl<'a, 'r> Grants<'a, 'r> {
    pub(crate) fn new(sides: &'a Sides<'a>, report: &'r mut Report) -> Self {
        Grants {
            sides,
            report,
            anonymous: BTreeSet::new(),
            returning: Vec::new(),
            in_use: HashMap::new(),
        }
    }

    pub(crate) fn add(&mut self, change: &'a Change) {
        let (proposal, name) = (self.sides.proposal, change.entity.as_str());
        let entity = proposal.registry.entity(name).filter(|_| name != PLUGIN_CODE);
        let Some(entity) = entity.filter(|entity| !proposal.registry.is_of_plugin(entity.name())) else {
            return self
                .report
                .add_entity(What::CodeChanges, "plugin", Uuid::nil(), || {
                    format!("with {name}")
                });
        };
        // Of the entities in the model, only a plugin concerns this check, and only if it brings back a revoked secret.
        if change.is_evaluated() && (name != "plugins" || proposal.revoked.is_empty()) {
            return;
        }
        let versions = Versions {
            change,
            entity,
            before: proposal.entities.get(name, change.id),
            after: change.record(),
        };
        if Revoked::concerns(entity) {
            self.note_secrets(&versions);
        }
        match (name, entity.admission()) {
            ("listeners", _) => self.listener(&versions),
            ("ca_certificates" | "vaults", _) => self.trusted(&versions),
            (CALLER_BLOCKS, _) => self.block(&versions),
            ("acls" | MEMBERSHIPS, _) => self.membership(&versions),
            (_, Some(Admission::Caller)) => self.caller(&versions),
            (_, Some(Admission::Grant)) => self.credential(&versions),
            (_, None) => {}
        }
    }

    /// Reports the secrets that return, and returns the plugin instances whose anonymous consumer changes.
    pub(crate) fn finish(mut self) -> BTreeSet<Subject> {
        for (hash, change, until_ms) in std::mem::take(&mut self.returning) {
            if self
                .in_use
                .get(&hash)
                .is_some_and(|known_ms| !ends_sooner(*known_ms, until_ms))
            {
                continue;
            }
            let record = change.record().unwrap_or_default();
            match (parent_id(&record, "consumer"), change.entity.as_str()) {
                (Some(id), entity) if entity != "plugins" => {
                    let (consumer, noun) = (self.sides.name("consumers", id), self.noun(entity));
                    self.report.add_entity(
                        What::RevivedCredential { consumer, noun },
                        "consumer",
                        id,
                        String::new,
                    );
                }
                (_, entity) => self.add_named(What::RevivedSecret, entity, change.id),
            }
        }
        self.anonymous
    }

    fn note_secrets(&mut self, versions: &Versions<'a>) {
        let (registry, revoked) = (self.sides.proposal.registry, self.sides.proposal.revoked);
        let now_ms = self.sides.proposal.now_ms;
        let revoked_in = |record: &Record| {
            let (hashes, until_ms) = (
                revoked.hashes_of(registry, versions.entity, record),
                valid_until_ms(record, now_ms),
            );
            hashes
                .into_iter()
                .filter(|hash| revoked.contains(*hash))
                .map(move |hash| (hash, until_ms))
        };
        for (hash, until_ms) in versions.before.iter().flat_map(revoked_in) {
            let known_ms = self.in_use.entry(hash).or_default();
            *known_ms = until_ms.max(*known_ms);
        }
        // A secret that only changes its form has been in use all along.
        if let Some((before, after)) = versions.before.as_ref().zip(versions.after.as_ref())
            && versions.entity.has_same_secret(before, after)
        {
            for (hash, _) in revoked_in(after) {
                let known_ms = self.in_use.entry(hash).or_default();
                *known_ms = valid_until_ms(before, now_ms).max(*known_ms);
            }
        }
        let written = versions.after.iter().flat_map(revoked_in);
        self.returning
            .extend(written.map(|(hash, until_ms)| (hash, versions.change, until_ms)));
    }

    fn caller(&mut self, versions: &Versions<'_>) {
        let (entity, id) = (versions.entity.name(), versions.change.id);
        if entity == "consumers" {
            for record in versions.before.iter().chain(&versions.after) {
                self.note_anonymous(id, record);
            }
        }
        match (&versions.before, &versions.after) {
            (None, Some(_)) => self.add_named(What::NewCaller, entity, id),
            (Some(_), Some(_)) if self.differs(versions) => {
                self.add_named(What::Renamed, entity, id);
            }
            _ => {}
        }
    }

    fn credential(&mut self, versions: &Versions<'_>) {
        let Some(after) = &versions.after else { return };
        let noun = self.noun(versions.entity.name());
        // A key that can rotate again gets a successor, which outlives it.
        if versions.before.as_ref().is_some_and(is_replaced)
            && !is_replaced(after)
            && let Some(id) = parent_id(after, "consumer")
        {
            let consumer = self.sides.name("consumers", id);
            let revived = What::RevivedCredential {
                consumer,
                noun: noun.clone(),
            };
            self.report.add_entity(revived, "consumer", id, String::new);
        }
        let lasts_longer = |before: &Record| expiry(before).is_some() && expiry(before) != expiry(after);
        let change = match &versions.before {
            None => CredentialChange::New,
            Some(_) if self.differs(versions) => CredentialChange::Changed,
            Some(before) if lasts_longer(before) => CredentialChange::LastsLonger,
            Some(_) => return,
        };
        let is_undecided = self.sides.proposal.revoked.is_full();
        let changes = [change]
            .into_iter()
            .chain(is_undecided.then_some(CredentialChange::PerhapsRevived));
        let found = changes.map(|change| What::Credential(noun.clone(), change));
        for widening in found {
            match parent_id(after, "consumer") {
                Some(consumer) => self.add_named(widening, "consumers", consumer),
                None => self.add_named(What::Trusted, versions.entity.name(), versions.change.id),
            }
        }
    }

    /// Joining a group may admit a consumer. So may leaving one, because a group can be denied or have its own plugins.
    fn membership(&mut self, versions: &Versions<'_>) {
        if versions.before.is_some() && versions.after.is_some() && !self.differs(versions) {
            return;
        }
        for (record, joins) in [(&versions.before, false), (&versions.after, true)] {
            let Some((record, consumer)) = record
                .as_ref()
                .and_then(|one| Some((one, parent_id(one, "consumer")?)))
            else {
                continue;
            };
            let Some(owner) = self.sides.entities_after.get("consumers", consumer) else {
                continue;
            };
            self.note_anonymous(consumer, &owner);
            let group = match parent_id(record, "consumer_group") {
                Some(group) => self.sides.name("consumer_groups", group),
                None => record
                    .get("group")
                    .and_then(Value::as_str)
                    .unwrap_or_default()
                    .to_owned(),
            };
            self.add_named(
                if joins {
                    What::Joins(group)
                } else {
                    What::Leaves(group)
                },
                "consumers",
                consumer,
            );
        }
    }

    fn block(&mut self, versions: &Versions<'_>) {
        let Some(before) = &versions.before else { return };
        let is_shorter = |after: &Record| expiry(after).is_some() && expiry(after) != expiry(before);
        if versions
            .after
            .as_ref()
            .is_some_and(|after| !is_shorter(after) && !self.differs(versions))
        {
            return;
        }
        let widening = What::Unblocked;
        match parent_id(before, "consumer") {
            None => self.add_named(widening, CALLER_BLOCKS, versions.change.id),
            Some(consumer) => {
                if let Some(owner) = self.sides.entities_after.get("consumers", consumer) {
                    self.note_anonymous(consumer, &owner);
                    self.add_named(widening, "consumers", consumer);
                }
            }
        }
    }

    fn listener(&mut self, versions: &Versions<'_>) {
        let rules = versions.entity.access_rules();
        let found = match (&versions.before, &versions.after) {
            (Some(old), Some(new)) => {
                Fields {
                    rules: &rules,
                    is_blind: false,
                }
                .compare(old, new)
                .widenings
            }
            (None, Some(_)) => vec![What::NewListener],
            (Some(old), None) if old.get("hostname").is_some_and(Value::is_string) => {
                vec![What::LeavesHostName]
            }
            _ => Vec::new(),
        };
        found
            .into_iter()
            .for_each(|one| self.add_named(one, "listeners", versions.change.id));
    }

    /// Reports a CA or a vault that a check of access depends on.
    fn trusted(&mut self, versions: &Versions<'_>) {
        let (proposal, entity, id) = (self.sides.proposal, versions.entity.name(), versions.change.id);
        let checks_access = |(kind, id): Subject| {
            kind == "listeners"
                || proposal
                    .after
                    .plugin(id)
                    .is_some_and(|plugin| concerns_access(proposal.after, plugin))
        };
        let is_changed = versions.after.is_some() && (versions.before.is_none() || self.differs(versions));
        if is_changed && proposal.after.referrers_of((entity, id)).any(checks_access) {
            let widening = match entity {
                "vaults" => What::OtherSecrets,
                _ => What::VouchesForOthers,
            };
            self.add_named(widening, entity, id);
        }
    }

    fn note_anonymous(&mut self, id: Uuid, consumer: &Record) {
        let model = self.sides.proposal.after;
        let name = consumer
            .get("username")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let referrers = model
            .referrers_of(("consumers", id))
            .chain(model.referrers("consumers", name));
        self.anonymous
            .extend(referrers.filter(|(_, id)| model.plugin(*id).is_some_and(|plugin| plugin.has_anonymous)));
    }

    /// Returns whether the two versions differ in a way that a client may notice. For a reader who may not see secrets, a
    /// credential always differs, because reporting "unchanged" would confirm a guess.
    fn differs(&self, versions: &Versions<'_>) -> bool {
        let (Some(before), Some(after)) = (&versions.before, &versions.after) else {
            return true;
        };
        let is_blind = !self.sides.proposal.reader.sees_secrets;
        let value =
            |record: &'_ Record, field: &str| record.get(field).filter(|value| !value.is_null()).cloned();
        let mut fields = before
            .keys()
            .chain(after.keys())
            .filter(|field| !INCIDENTAL.contains(&field.as_str()));
        (is_blind && (versions.entity.name() == "vaults" || !versions.entity.proofs(before).is_empty()))
            || fields.any(|field| value(before, field) != value(after, field))
    }

    fn add_named(&mut self, widening: What, entity: &str, id: Uuid) {
        let noun = match entity {
            "consumers" => "consumer",
            "consumer_groups" => "consumer group",
            "listeners" => "listener",
            "plugins" => "plugin",
            "vaults" => "vault",
            "keys" => "key",
            "ca_certificates" => "CA certificate",
            CALLER_BLOCKS => "network",
            _ => "credential",
        };
        let sides = self.sides;
        self.report
            .add_entity(widening, noun, id, || sides.name(entity, id));
    }

    /// Returns what a credential of this type is called, such as `key-auth credential`.
    fn noun(&self, entity: &str) -> String {
        let table = self.sides.proposal.registry.entity(entity);
        format!("{} credential", table.map_or(entity, |table| table.nested_path()))
    }
}

/// Returns when an entity expires, in whichever of its two forms the record has.
fn expiry(record: &Record) -> Option<&Value> {
    [EXPIRES_AT, TTL]
        .into_iter()
        .filter_map(|member| record.get(member))
        .find(|value| value.as_f64().is_some_and(|time| time > 0.0))
}

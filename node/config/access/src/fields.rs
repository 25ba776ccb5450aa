//! Compares two versions of a plugin's configuration, or of an entity, by what each field declares about access. A null
//! field has its default. No message quotes the value of a field that may hold a secret.

use crate::{
    lists::{Extent, beyond, entries, extent, named, text},
    report::Widening,
};
use serde_json::Value;
use troop_api_types::impact::FindingKind;
use troop_schema::{Access, AccessRule, Entries, Record};

pub(crate) struct Fields<'a> {
    pub(crate) rules: &'a [AccessRule],
    /// The beginning of a field's name in messages, such as `acl's config.`.
    pub(crate) prefix: &'a str,
    /// Whether the reader may not see secrets. Every masked field then counts as changed, because reporting "unchanged"
    /// would confirm a guess, and no value is quoted.
    pub(crate) is_blind: bool,
}

#[derive(Default)]
pub(crate) struct Difference {
    pub(crate) widenings: Vec<Widening>,
    /// Whether a request that was admitted may now be refused.
    pub(crate) may_refuse: bool,
    /// Whether a field that is neutral to access differs.
    pub(crate) has_others: bool,
}

/// The two values of one field, which differ.
struct Values<'a> {
    old: &'a Value,
    new: &'a Value,
    /// The field as messages name it.
    name: String,
    is_secret: bool,
}

pub(crate) fn value<'v>(record: &'v Record, rule: &'v AccessRule) -> &'v Value {
    record
        .get(rule.field)
        .filter(|value| !value.is_null())
        .unwrap_or(&rule.default)
}

impl Fields<'_> {
    pub(crate) fn compare(&self, old_record: &Record, new_record: &Record) -> Difference {
        let mut difference = Difference::default();
        difference
            .widenings
            .extend(self.exposed(Some(old_record), new_record));
        for rule in self.rules {
            let (old, new) = (value(old_record, rule), value(new_record, rule));
            let is_hidden = self.is_blind && rule.is_masked && !old.is_null() && !new.is_null();
            if old == new && !is_hidden {
                continue;
            }
            let name = format!("{}{}", self.prefix, rule.field);
            let values = Values {
                old,
                new,
                name,
                is_secret: self.is_blind || rule.is_masked,
            };
            let (widening, may_refuse) = match rule.access {
                Some(Access::Neutral) => {
                    difference.has_others = true;
                    continue;
                }
                Some(Access::Exposes(exposes, _)) if exposes(new_record) || exposes(old_record) => {
                    (None, true)
                }
                Some(Access::Opaque | Access::Requirement | Access::Exemption) | None if is_hidden => {
                    values.opaque()
                }
                Some(_) if is_hidden => values.selected(),
                access => values.compare(access),
            };
            difference.widenings.extend(widening);
            difference.may_refuse |= may_refuse;
        }
        difference
    }

    /// Returns what the configuration `new` exposes and `old` did not. `old` is `None` for a new plugin.
    pub(crate) fn exposed(&self, old: Option<&Record>, new: &Record) -> Vec<Widening> {
        let exposed = self.rules.iter().filter_map(|rule| match rule.access {
            Some(Access::Exposes(exposes, what)) if exposes(new) && !old.is_some_and(exposes) => {
                Some(Widening::open(format!("would {what}")))
            }
            _ => None,
        });
        exposed.collect()
    }
}

/// Each method returns how the change admits more clients, and whether it may also refuse some.
impl Values<'_> {
    fn compare(&self, access: Option<Access>) -> (Option<Widening>, bool) {
        match access {
            Some(Access::Neutral) => (None, false),
            Some(Access::Credential(_)) => self.credentials(),
            Some(Access::AllowList(kind) | Access::Alternatives(kind)) => self.allowed(kind, true),
            Some(Access::TrustList(kind)) => self.allowed(kind, false),
            Some(Access::DenyList(kind)) => self.denied(kind),
            Some(Access::Accepts | Access::Exposes(..)) => match self.new.as_bool() {
                Some(true) => (
                    Some(Widening::wider(format!(
                        "would accept more, with {} on",
                        self.name
                    ))),
                    false,
                ),
                _ if self.old.is_boolean() || self.new.is_boolean() => (None, true),
                _ => self.allowed(Entries::Names, false),
            },
            Some(Access::Selects) => self.selected(),
            Some(Access::Maximum { can_be_lifted }) => self.maximum(can_be_lifted),
            Some(Access::Strictness(order) | Access::Verification(order)) => self.strictness(order),
            Some(Access::Requirement) => self.required(),
            Some(Access::Exemption | Access::Anonymous) if entries(self.new).is_empty() => (None, true),
            Some(Access::Exemption) => (
                Some(Widening::open(format!(
                    "would exempt more clients through {}",
                    self.name
                ))),
                !self.old.is_null(),
            ),
            Some(Access::Anonymous) => {
                let plugin = self.name.split('\'').next().unwrap_or_default();
                let which = if self.old.is_null() { "an" } else { "another" };
                let text = format!(
                    "would get {which} anonymous consumer in {plugin}, so that no credentials are needed"
                );
                (
                    Some(Widening::new(FindingKind::LosesProtection, text)),
                    !self.old.is_null(),
                )
            }
            Some(Access::Opaque) | None => self.opaque(),
        }
    }

    fn selected(&self) -> (Option<Widening>, bool) {
        (
            Some(Widening::wider(format!(
                "may admit other clients, because {} changes",
                self.name
            ))),
            true,
        )
    }

    fn opaque(&self) -> (Option<Widening>, bool) {
        let text = format!(
            "may admit anybody, because a change of {} cannot be evaluated",
            self.name
        );
        (Some(Widening::unknown(text)), true)
    }

    fn credentials(&self) -> (Option<Widening>, bool) {
        let (old, new) = (entries(self.old), entries(self.new));
        let has_more = new.is_empty() || !beyond(Entries::Names, &new, &old).is_empty();
        let widening =
            has_more.then(|| Widening::wider(format!("would accept a new secret in {}", self.name)));
        (
            widening,
            old.is_empty() || !beyond(Entries::Names, &old, &new).is_empty(),
        )
    }

    fn allowed(&self, kind: Entries, empty_admits_all: bool) -> (Option<Widening>, bool) {
        let (old, new, name) = (entries(self.old), entries(self.new), &self.name);
        let admitted_all =
            (empty_admits_all && old.is_empty()) || (kind == Entries::Origins && old.contains(&"*".into()));
        if admitted_all {
            return (None, !new.is_empty());
        }
        if empty_admits_all && new.is_empty() {
            return (
                Some(Widening::open(format!(
                    "would be open to everybody, because {name} would be empty"
                ))),
                false,
            );
        }
        let added = beyond(kind, &new, &old);
        let widening = self.about(kind, &added, ["also accept", "accept everybody"]);
        (widening, !beyond(kind, &old, &new).is_empty())
    }

    fn denied(&self, kind: Entries) -> (Option<Widening>, bool) {
        let (old, new) = (entries(self.old), entries(self.new));
        let removed = beyond(kind, &old, &new);
        let widening = self.about(kind, &removed, ["no longer refuse", "no longer refuse everybody"]);
        (widening, !beyond(kind, &new, &old).is_empty())
    }

    /// Describes the entries that the change admits.
    fn about(&self, kind: Entries, admitted: &[&str], [some, all]: [&str; 2]) -> Option<Widening> {
        let name = &self.name;
        let which = if self.is_secret {
            "other entries".to_owned()
        } else {
            named(admitted)
        };
        Some(match admitted.iter().map(|entry| extent(kind, entry)).max()? {
            Extent::Named => Widening::wider(format!("would {some} {which} in {name}")),
            Extent::Pattern => Widening::unknown(format!("would {some} whatever matches {which} in {name}")),
            Extent::Everybody => Widening::open(format!("would {all}, through {which} in {name}")),
        })
    }

    fn maximum(&self, can_be_lifted: bool) -> (Option<Widening>, bool) {
        let limit = |value: &Value| {
            value
                .as_f64()
                .filter(|number| !can_be_lifted || *number != 0.0)
                .unwrap_or(f64::INFINITY)
        };
        match limit(self.new) {
            new if new <= limit(self.old) => (None, true),
            f64::INFINITY => (
                Some(Widening::open(format!("would have no limit in {}", self.name))),
                false,
            ),
            _ => (
                Some(Widening::wider(format!(
                    "would have a higher limit in {}",
                    self.name
                ))),
                false,
            ),
        }
    }

    fn strictness(&self, order: &[&str]) -> (Option<Widening>, bool) {
        let rank = |value: &Value| order.iter().position(|one| *one == text(value));
        match (rank(self.old), rank(self.new)) {
            (Some(old), Some(new)) if new <= old => (None, true),
            (Some(_), Some(new)) => (
                Some(Widening::open(format!(
                    "would check less, with {} set to {}",
                    self.name, order[new]
                ))),
                false,
            ),
            _ => self.opaque(),
        }
    }

    fn required(&self) -> (Option<Widening>, bool) {
        let (old, new) = (entries(self.old), entries(self.new));
        let is_list_of_names = self
            .old
            .as_array()
            .is_some_and(|list| list.iter().all(Value::is_string));
        let is_added = !beyond(Entries::Names, &new, &old).is_empty();
        let is_kept = match self.old.is_string() {
            true => old.is_empty(),
            false => beyond(Entries::Names, &old, &new).is_empty(),
        };
        match is_kept {
            true => (None, true),
            false if new.is_empty() || (is_list_of_names && !is_added) => (
                Some(Widening::open(format!("would lose a check of {}", self.name))),
                false,
            ),
            false => self.opaque(),
        }
    }
}

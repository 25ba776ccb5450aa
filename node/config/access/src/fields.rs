//! Compares two versions of a plugin's configuration, or of an entity, by what each field declares about access. A null
//! field has its default. No message quotes the value of a field that may hold a secret.

use crate::{
    lists::{beyond, entries, extent, text},
    report::{FieldChange, List, What},
};
use serde_json::Value;
use troop_schema::{Access, AccessRule, Entries, Record};

pub(crate) struct Fields<'a> {
    pub(crate) rules: &'a [AccessRule],
    /// Whether the reader may not see secrets. Every masked field then counts as changed, because reporting "unchanged"
    /// would confirm a guess, and no value is quoted.
    pub(crate) is_blind: bool,
}

#[derive(Default)]
pub(crate) struct Difference {
    pub(crate) widenings: Vec<What>,
    /// The fields that may now refuse a request which was admitted.
    pub(crate) may_refuse: Vec<&'static str>,
    /// Whether a field that is neutral to access differs.
    pub(crate) has_others: bool,
}

/// The two values of one field, which differ.
struct Values<'a> {
    old: &'a Value,
    new: &'a Value,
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
            let values = Values {
                old,
                new,
                is_secret: self.is_blind || rule.is_masked,
            };
            let (change, may_refuse) = match rule.access {
                Some(Access::Anonymous) if !entries(new).is_empty() && !is_hidden => {
                    let is_replaced = !old.is_null();
                    difference.widenings.push(What::Anonymous { is_replaced });
                    (None, is_replaced)
                }
                Some(Access::Neutral) => {
                    difference.has_others = true;
                    continue;
                }
                Some(Access::Exposes(exposes, _)) if exposes(new_record) || exposes(old_record) => {
                    (None, true)
                }
                Some(Access::Opaque | Access::Requirement | Access::Exemption) | None if is_hidden => OPAQUE,
                Some(_) if is_hidden => SELECTED,
                access => values.compare(access),
            };
            difference
                .widenings
                .extend(change.map(|change| What::Field(rule.field, change)));
            difference.may_refuse.extend(may_refuse.then_some(rule.field));
        }
        difference
    }

    /// Returns what the configuration `new` exposes and `old` did not. `old` is `None` for a new plugin.
    pub(crate) fn exposed(&self, old: Option<&Record>, new: &Record) -> Vec<What> {
        let exposed = self.rules.iter().filter_map(|rule| match rule.access {
            Some(Access::Exposes(exposes, what)) if exposes(new) && !old.is_some_and(exposes) => {
                Some(What::Exposes(what))
            }
            _ => None,
        });
        exposed.collect()
    }
}

/// How a change of one field admits more clients, and whether it may also refuse some.
type Compared = (Option<FieldChange>, bool);

const SELECTED: Compared = (Some(FieldChange::Selects), true);
const OPAQUE: Compared = (Some(FieldChange::Opaque), true);

impl Values<'_> {
    fn compare(&self, access: Option<Access>) -> Compared {
        match access {
            Some(Access::Neutral) => (None, false),
            Some(Access::Credential(_)) => self.credentials(),
            Some(Access::AllowList(kind) | Access::Alternatives(kind)) => {
                self.allowed(kind, List::Allowed(kind), true)
            }
            Some(Access::TrustList(kind)) => self.allowed(kind, List::Allowed(kind), false),
            Some(Access::DenyList(kind)) => self.denied(kind),
            Some(Access::Accepts | Access::Exposes(..)) => match self.new.as_bool() {
                Some(true) => (Some(FieldChange::SwitchedOn), false),
                _ if self.old.is_boolean() || self.new.is_boolean() => (None, true),
                _ => self.allowed(Entries::Names, List::Presentations, false),
            },
            Some(Access::Selects) => SELECTED,
            Some(Access::Maximum { can_be_lifted }) => self.maximum(can_be_lifted),
            Some(Access::Strictness(order) | Access::Verification(order)) => self.strictness(order),
            Some(Access::Requirement) => self.required(),
            Some(Access::Exemption) if !entries(self.new).is_empty() => {
                (Some(FieldChange::Exempts), !self.old.is_null())
            }
            Some(Access::Exemption | Access::Anonymous) => (None, true),
            Some(Access::Opaque) | None => OPAQUE,
        }
    }

    fn credentials(&self) -> Compared {
        let (old, new) = (entries(self.old), entries(self.new));
        let has_more = new.is_empty() || !beyond(Entries::Names, &new, &old).is_empty();
        let has_fewer = old.is_empty() || !beyond(Entries::Names, &old, &new).is_empty();
        (has_more.then_some(FieldChange::NewSecret), has_fewer)
    }

    fn allowed(&self, kind: Entries, list: List, empty_admits_all: bool) -> Compared {
        let (old, new) = (entries(self.old), entries(self.new));
        let admitted_all =
            (empty_admits_all && old.is_empty()) || (kind == Entries::Origins && old.contains(&"*".into()));
        if admitted_all {
            return (None, !new.is_empty());
        }
        if empty_admits_all && new.is_empty() {
            return (Some(FieldChange::Emptied), false);
        }
        let change = listed(kind, list, &beyond(kind, &new, &old), self.is_secret);
        (change, !beyond(kind, &old, &new).is_empty())
    }

    fn denied(&self, kind: Entries) -> Compared {
        let (old, new) = (entries(self.old), entries(self.new));
        let change = listed(kind, List::Denied, &beyond(kind, &old, &new), self.is_secret);
        (change, !beyond(kind, &new, &old).is_empty())
    }

    fn maximum(&self, can_be_lifted: bool) -> Compared {
        let limit = |value: &Value| {
            value
                .as_f64()
                .filter(|number| !can_be_lifted || *number != 0.0)
                .unwrap_or(f64::INFINITY)
        };
        match limit(self.new) {
            new if new <= limit(self.old) => (None, true),
            f64::INFINITY => (Some(FieldChange::NoLimit), false),
            _ => (Some(FieldChange::HigherLimit), false),
        }
    }

    fn strictness(&self, order: &[&'static str]) -> Compared {
        let rank = |value: &Value| order.iter().position(|one| *one == text(value));
        match (rank(self.old), rank(self.new)) {
            (Some(old), Some(new)) if new <= old => (None, true),
            (Some(_), Some(new)) => (Some(FieldChange::ChecksLess(order[new])), false),
            _ => OPAQUE,
        }
    }

    fn required(&self) -> Compared {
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
            false if new.is_empty() || (is_list_of_names && !is_added) => {
                (Some(FieldChange::LosesCheck), false)
            }
            false => OPAQUE,
        }
    }
}

/// Describes the entries that a change of a list admits. Returns `None` if there are none.
pub(crate) fn listed(kind: Entries, list: List, admitted: &[&str], is_secret: bool) -> Option<FieldChange> {
    Some(FieldChange::Listed {
        list,
        extent: admitted.iter().map(|entry| extent(kind, entry)).max()?,
        entries: (!is_secret).then(|| admitted.iter().map(|entry| (*entry).to_owned()).collect()),
    })
}

//! Detects whether a change revokes a credential in the configuration of a plugin. The plugin's fields declare which values
//! are credentials. Blocking a client through an allow or deny list also counts as a revocation.

use std::collections::{BTreeSet, HashMap};
use troop_judge::Versions;
use troop_schema::{AccessValues, Record, Registry};

type Secrets = BTreeSet<String>;

#[derive(Default)]
pub(super) struct PluginSecrets {
    /// The secrets of deleted plugin instances, keyed by plugin name. A deletion alone revokes nothing, but a new
    /// instance may replace the deleted one without these secrets.
    deleted: HashMap<String, Secrets>,
    created: HashMap<String, Secrets>,
}

impl PluginSecrets {
    /// Records a changed plugin instance. Returns whether the change to this instance revokes access by itself.
    pub(super) fn add(&mut self, registry: &Registry, versions: &Versions) -> bool {
        let read = |instance: &Record| {
            let name = instance.get("name")?.as_str()?;
            Some((name.to_owned(), registry.access_values(instance)))
        };
        match versions.each_ref().map(|version| read(version.as_ref()?)) {
            [Some((_, old)), Some((_, new))] => {
                return !old.credentials.is_subset(&new.credentials) || only_restricts_lists(&old, &new);
            }
            [Some((name, old)), None] => self.deleted.entry(name).or_default().extend(old.credentials),
            [None, Some((name, new))] => self.created.entry(name).or_default().extend(new.credentials),
            [None, None] => {}
        }
        false
    }

    /// Returns whether the newly created instances of `plugin` lack a secret that its deleted instances had.
    pub(super) fn is_revoked_in(&self, plugin: &str) -> bool {
        let versions = self.deleted.get(plugin).zip(self.created.get(plugin));
        versions.is_some_and(|(old, new)| !old.is_subset(new))
    }
}

/// Returns whether the change only removes entries from an allow list, or only adds entries to a deny list. Replacing
/// an entry does not count, because the new entry may be a typo that the guard should undo.
fn only_restricts_lists(old: &AccessValues, new: &AccessValues) -> bool {
    let is_part =
        |part: &BTreeSet<String>, all: &BTreeSet<String>| part.len() < all.len() && part.is_subset(all);
    let denies_more = |(path, denied)| old.denied.get(path).is_some_and(|before| is_part(before, denied));
    let allows_fewer = |(path, allowed): (&String, &BTreeSet<String>)| {
        !allowed.is_empty()
            && old
                .allowed
                .get(path)
                .is_some_and(|before| is_part(allowed, before))
    };
    new.denied.iter().any(denies_more) || new.allowed.iter().any(allows_fewer)
}

//! Finds the hosts that get their TLS certificate from a plugin before a change but not after it, and the server
//! names whose new certificate does not cover them.

use crate::{
    effect::{Effect, LostCertificate, What},
    side::Side,
};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use troop_access::{Change, Entities};
use troop_model::{Model, Plugin};
use troop_schema::{Meaning, Record, pki::Certificate};
use uuid::Uuid;

/// A plugin instance that obtains TLS certificates for a list of host names.
#[derive(PartialEq)]
struct Provider<'r> {
    plugin: &'r str,
    /// The host names, in lower case. Each name may contain one `*` wildcard.
    names: Vec<String>,
}

pub(crate) struct Certificates<'r> {
    before: Vec<Provider<'r>>,
    after: Vec<Provider<'r>>,
    changed: &'r Model,
}

impl<'r> Certificates<'r> {
    /// Collects the plugin instances that provide certificates before and after a change. Returns `None` if they are
    /// the same.
    pub(crate) fn of(changes: &[Change], before: &Side<'r>, after: &Side<'r>) -> Option<Self> {
        let is_provider = |id: Uuid| {
            [before, after]
                .iter()
                .any(|side| side.model.plugin(id).is_some_and(provides))
        };
        changes
            .iter()
            .find(|one| one.entity == "plugins" && is_provider(one.id))?;
        let (changed, before, after) = (after.model, providers(before), providers(after));
        (before != after).then_some(Certificates {
            before,
            after,
            changed,
        })
    }

    pub(crate) fn lost_by(&self, host: &str) -> Option<Effect> {
        let plugin = self.before.iter().find(|provider| provider.covers(host))?.plugin;
        if self.after.iter().any(|provider| provider.covers(host)) || self.has_sni(host) {
            return None;
        }
        // As long as the plugin has any instance, it keeps serving its stored certificates and only stops renewing
        // them.
        let lost = match self.after.iter().any(|provider| provider.plugin == plugin) {
            true => LostCertificate::NotRenewed(host.to_owned()),
            false => LostCertificate::OfPlugin(host.to_owned()),
        };
        Some(
            Effect::from(What::LosesCertificate(lost))
                .by(plugin)
                .about_route(true),
        )
    }

    fn has_sni(&self, host: &str) -> bool {
        let by_suffix = host.split_once('.').filter(|(_, rest)| rest.contains('.'));
        let by_suffix = by_suffix.map(|(_, rest)| format!("*.{rest}"));
        let by_prefix = host.rsplit_once('.').map(|(front, _)| format!("{front}.*"));
        let mut names = [host.to_owned(), "*".to_owned()]
            .into_iter()
            .chain(by_suffix)
            .chain(by_prefix);
        names.any(|name| self.changed.find("snis", &name).is_some())
    }
}

impl Provider<'_> {
    fn covers(&self, host: &str) -> bool {
        self.names.iter().any(|name| match name.split_once('*') {
            None => name == host,
            Some((start, end)) => {
                host.len() > start.len() + end.len() && host.starts_with(start) && host.ends_with(end)
            }
        })
    }
}

fn providers<'r>(side: &Side<'r>) -> Vec<Provider<'r>> {
    let instances = side.model.plugins().map(|(_, plugin)| plugin);
    let instances = instances.filter(|plugin| provides(plugin));
    let providers = instances.map(|plugin| {
        let listed = plugin.values(Meaning::ServerName);
        let names = listed.iter().filter_map(|name| name.as_str()?.split(':').next());
        let any = plugin.values(Meaning::AnyServerName).contains(&Value::Bool(true));
        Provider {
            plugin: &plugin.name,
            names: names
                .chain(any.then_some("*"))
                .map(str::to_ascii_lowercase)
                .collect(),
        }
    });
    providers.collect()
}

fn provides(plugin: &Plugin) -> bool {
    plugin.enabled && plugin.descriptor.paths(Meaning::ServerName).next().is_some()
}

/// Reports the server names and the listeners that would get a certificate which clients reject for its names. The names of
/// a certificate in a vault are not known.
pub(crate) fn uncovered_names(
    changes: &[Change],
    entities: &dyn Entities,
    [before, after]: [&Model; 2],
) -> Vec<Effect> {
    let written = changes
        .iter()
        .filter(|one| ["certificates", "snis"].contains(&one.entity.as_str()));
    let written: HashMap<(&str, Uuid), &Change> =
        written.map(|one| ((one.entity.as_str(), one.id), one)).collect();
    let new = |entity: &str, id: Uuid| {
        written
            .get(&(entity, id))
            .map_or_else(|| entities.get(entity, id), |one| one.record())
    };
    let certificate_of = |sni: Record| sni.get("certificate")?["id"].as_str()?.parse::<Uuid>().ok();
    let (mut found, mut snis) = (Vec::new(), BTreeSet::new());
    for &(entity, id) in written.keys() {
        if entity == "snis" {
            snis.insert(id);
            continue;
        }
        for (kind, referrer) in after.referrers_of(("certificates", id)) {
            let name = after.name((kind, referrer)).unwrap_or_default();
            match kind {
                "snis" => _ = snis.insert(referrer),
                "listeners"
                    if is_unrelated(
                        &host_names(entities.get(entity, id)),
                        &host_names(new(entity, id)),
                    ) =>
                {
                    found.push(LostCertificate::OfListener(name.to_owned()));
                }
                _ => {}
            }
        }
    }
    for (id, name) in snis
        .into_iter()
        .filter_map(|id| Some((id, after.name(("snis", id))?)))
    {
        let old = before
            .find("snis", name)
            .and_then(|id| certificate_of(entities.get("snis", id)?));
        let (Some(old), Some(next)) = (old, new("snis", id).and_then(certificate_of)) else {
            continue;
        };
        let (old, next) = (
            host_names(entities.get("certificates", old)),
            host_names(new("certificates", next)),
        );
        let is_lost = match covers(&old, name) {
            true => !next.is_empty() && !covers(&next, name),
            false => is_unrelated(&old, &next) && !covers(&next, name),
        };
        found.extend(is_lost.then(|| LostCertificate::OfServerName(name.to_owned())));
    }
    found
        .into_iter()
        .map(|lost| What::LosesCertificate(lost).into())
        .collect()
}

fn host_names(certificate: Option<Record>) -> Vec<String> {
    let pem = certificate
        .as_ref()
        .and_then(|record| record.get("cert")?.as_str());
    Certificate::host_names(pem.unwrap_or_default())
}

/// Returns whether both certificates have names, and the new one covers no name of the old one.
fn is_unrelated(old: &[String], new: &[String]) -> bool {
    !old.is_empty() && !new.is_empty() && !old.iter().any(|name| covers(new, name))
}

/// Returns whether a certificate with these names is valid for `host`. A wildcard stands for exactly one label.
fn covers(names: &[String], host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let parent = host.split_once('.').map(|(_, parent)| parent);
    names
        .iter()
        .any(|name| *name == host || name.strip_prefix("*.").is_some_and(|rest| Some(rest) == parent))
}

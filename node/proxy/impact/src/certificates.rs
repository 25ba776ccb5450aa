//! Finds the hosts that get their TLS certificate from a plugin before a change, but not after it.

use crate::{effects::Effect, side::Side};
use serde_json::Value;
use troop_api_types::impact::FindingKind;
use troop_model::Model;
use troop_schema::Meaning;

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
    pub(crate) fn of(before: &Side<'r>, after: &Side<'r>) -> Option<Self> {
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
        let predicate = match self.after.iter().any(|provider| provider.plugin == plugin) {
            true => format!("would no longer get the certificate for {host} renewed by {plugin}"),
            false => format!("would lose the certificate that {plugin} has for {host}"),
        };
        Some(Effect {
            plugin: Some(plugin.to_owned()),
            is_about_route: true,
            ..Effect::harm(FindingKind::LosesCertificate, predicate)
        })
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
    let instances = instances
        .filter(|plugin| plugin.enabled && plugin.descriptor.paths(Meaning::ServerName).next().is_some());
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

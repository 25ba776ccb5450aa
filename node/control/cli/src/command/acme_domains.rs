//! Maintains the domain lists of the `acme` plugin. All routes share one instance of that plugin.

use std::collections::HashSet;
use std::ops::ControlFlow;

use serde_json::{Value, json};

use crate::args::Target;
use crate::batch::Batch;
use crate::error::CommandError;
use crate::records::{Lookup, Stored, id_of};

const DOMAIN_LISTS: [&str; 2] = ["domains", "local_domains"];

/// The stored instance of the `acme` plugin, if one is configured.
pub(super) struct Acme(Option<Stored>);

impl Acme {
    pub(super) fn read(target: &Target) -> Result<Self, CommandError> {
        let plugin = target.first_related(Lookup::InstancesOf("acme"), |plugin| plugin["name"] == "acme")?;
        Ok(Acme(
            plugin
                .map(|plugin| target.read_again("/plugins", &plugin))
                .transpose()?,
        ))
    }

    /// Returns the plugin entity, or JSON `null` if the plugin is not configured.
    pub(super) fn plugin(&self) -> &Value {
        self.0.as_ref().map_or(&Value::Null, |stored| &stored.record)
    }

    pub(super) fn write(self, config: &Value, batch: &mut Batch) {
        match self.0 {
            Some(stored) => batch.update("plugins", stored, json!({"config": config})),
            None => batch.create("plugins", "/plugins", json!({"name": "acme", "config": config})),
        };
    }

    /// Removes a route's `hosts` from the plugin's domain lists, except for hosts that another route needs. The changed
    /// lists are written into `config`, the pending update of the plugin. Returns the removed hosts.
    pub(super) fn release(
        &self,
        target: &Target,
        route: &Value,
        mut hosts: Vec<String>,
        config: &mut Value,
    ) -> Result<Vec<String>, CommandError> {
        let listed =
            |config: &Value, field: &str| names(config.get(field).unwrap_or(&self.plugin()["config"][field]));
        let all: HashSet<String> = DOMAIN_LISTS
            .iter()
            .flat_map(|field| listed(config, field))
            .collect();
        hosts.retain(|host| all.contains(host));
        let hosts: HashSet<String> = needed_by_no_other(target, route, hosts)?.into_iter().collect();
        let mut released = Vec::new();
        for field in DOMAIN_LISTS {
            let (gone, remaining): (Vec<String>, Vec<String>) = listed(config, field)
                .into_iter()
                .partition(|name| hosts.contains(name));
            if !gone.is_empty() {
                config[field] = if remaining.is_empty() {
                    Value::Null
                } else {
                    json!(remaining)
                };
                released.extend(gone);
            }
        }
        Ok(released)
    }
}

/// Removes the hosts of a deleted route from the domains of the `acme` plugin, unless other routes need them. Returns
/// the removed hosts.
pub(super) fn release(
    target: &Target,
    route: &Value,
    batch: &mut Batch,
) -> Result<Vec<String>, CommandError> {
    let hosts = names(&route["hosts"]);
    if hosts.is_empty() {
        return Ok(hosts);
    }
    let acme = match Acme::read(target) {
        Ok(acme) if !acme.plugin().is_null() => acme,
        Ok(_) | Err(CommandError::Refused { status: 403, .. }) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut config = json!({});
    let released = acme.release(target, route, hosts, &mut config)?;
    if !released.is_empty() {
        acme.write(&config, batch);
    }
    Ok(released)
}

/// Returns those of a stored route's `hosts` for which no other route may need a certificate.
fn needed_by_no_other(
    target: &Target,
    route: &Value,
    mut hosts: Vec<String>,
) -> Result<Vec<String>, CommandError> {
    if hosts.is_empty() {
        return Ok(hosts);
    }
    let is_other = |other: &Value| other["id"] != route["id"];
    let named = |other: &Value| [names(&other["hosts"]), names(&other["snis"])].concat();
    // If the route was not created with `--https`, its domains may have been listed for a route that matches any host.
    let matches_any = |other: &Value| is_other(other) && named(other).is_empty();
    if route["protocols"] != json!(["https"])
        && target
            .first_related(Lookup::RoutesWithoutHost, matches_any)?
            .is_some()
    {
        return Ok(Vec::new());
    }
    target.look_up(Lookup::RoutesSharingHosts(id_of(route)), |mut others| {
        others.retain(is_other);
        if others.iter().any(|other| other["expression"].is_string()) {
            hosts.clear();
        }
        let used = Vec::from_iter(others.iter().flat_map(named));
        hosts = without_overlap(std::mem::take(&mut hosts), &used);
        match hosts.is_empty() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    })?;
    Ok(hosts)
}

pub(super) fn names(list: &Value) -> Vec<String> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(str::to_ascii_lowercase)
        .collect()
}

/// Returns the hosts that neither cover one of `others` nor are covered by one.
pub(super) fn without_overlap(mut hosts: Vec<String>, others: &[String]) -> Vec<String> {
    let exact: HashSet<&str> = others.iter().map(|other| without_port(other)).collect();
    let patterns = Vec::from_iter(others.iter().filter(|other| other.contains('*')));
    hosts.retain(|host| {
        let covers_one = host.contains('*') && others.iter().any(|other| covers(host, other));
        !covers_one
            && !exact.contains(without_port(host))
            && !patterns.iter().any(|pattern| covers(pattern, host))
    });
    hosts
}

fn without_port(host: &str) -> &str {
    host.split(':').next().unwrap_or(host)
}

pub(super) fn covers(pattern: &str, host: &str) -> bool {
    let [pattern, host] = [pattern, host].map(without_port);
    pattern.split_once('*').map_or(pattern == host, |(start, end)| {
        host.starts_with(start) && host.ends_with(end)
    })
}

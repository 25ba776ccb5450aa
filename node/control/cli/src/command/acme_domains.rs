//! The domains of the plugin `acme`, which all routes share. A list is written only if it is still as it was read.

use serde_json::{Value, json};

use crate::args::Target;
use crate::batch::Batch;
use crate::error::CommandError;
use crate::http::Request;
use crate::records::{id_of, member};

/// One command wins each round, so this many may run at once.
const ATTEMPTS_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Acme {
    /// Null if there is none.
    pub(super) plugin: Value,
    revision: Option<u64>,
}

impl Acme {
    pub(super) fn read(target: &Target) -> Result<Self, CommandError> {
        let all = target.all("/plugins")?;
        let Some(plugin) = all.iter().find(|plugin| plugin["name"] == "acme") else {
            return Ok(Acme::default());
        };
        let response = target.successful(Request {
            method: "GET",
            // Only a request with one of troop's own options gets an ETag.
            path: &format!("{}?consistency=linearizable", member("/plugins", id_of(plugin))),
            body: None,
        })?;
        let revision = response
            .etag
            .ok_or_else(|| target.unexpected("a plugin has no ETag"))?;
        Ok(Acme {
            plugin: target.read(&response.body)?,
            revision: Some(revision),
        })
    }

    pub(super) fn write(&self, config: &Value, batch: &mut Batch) {
        if let Some(revision) = self.revision {
            let at = batch.update(
                "plugin",
                "/plugins",
                id_of(&self.plugin),
                json!({"config": config}),
            );
            batch.only_at(at, revision);
        } else {
            batch.create("plugin", "/plugins", json!({"name": "acme", "config": config}));
        }
    }
}

/// Repeats a command whose batch was refused because another wrote the plugin first.
pub(super) fn retried(mut command: impl FnMut() -> Result<(), CommandError>) -> Result<(), CommandError> {
    for _ in 1..ATTEMPTS_MAX {
        match command() {
            Err(CommandError::Refused {
                status: 409 | 412, ..
            }) => {}
            ended => return ended,
        }
    }
    command()
}

/// Takes out the hosts of a route that no other needs, and returns them.
pub(super) fn release(
    target: &Target,
    route: &Value,
    batch: &mut Batch,
) -> Result<Vec<String>, CommandError> {
    let (mut hosts, mut released) = (names(&route["hosts"]), Vec::new());
    if hosts.is_empty() {
        return Ok(released);
    }
    let acme = match Acme::read(target) {
        Ok(acme) if !acme.plugin.is_null() => acme,
        Ok(_) | Err(CommandError::Refused { status: 403, .. }) => return Ok(released),
        Err(error) => return Err(error),
    };
    // Domains that `--https` did not add may be meant for a route that takes any host.
    let is_published = route["protocols"] == json!(["https"]);
    for other in target
        .all("/routes")?
        .iter()
        .filter(|other| other["id"] != route["id"])
    {
        let named = [names(&other["hosts"]), names(&other["snis"])].concat();
        let may_need_any = other["expression"].is_string() || (named.is_empty() && !is_published);
        hosts.retain(|host| {
            !may_need_any && !named.iter().any(|name| covers(name, host) || covers(host, name))
        });
    }
    let mut config = json!({});
    for field in ["domains", "local_domains"] {
        let (gone, kept): (Vec<String>, Vec<String>) = names(&acme.plugin["config"][field])
            .into_iter()
            .partition(|name| hosts.contains(name));
        if !gone.is_empty() {
            config[field] = if kept.is_empty() { Value::Null } else { json!(kept) };
            released.extend(gone);
        }
    }
    if !released.is_empty() {
        acme.write(&config, batch);
    }
    Ok(released)
}

pub(super) fn names(list: &Value) -> Vec<String> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(str::to_ascii_lowercase)
        .collect()
}

pub(super) fn covers(pattern: &str, host: &str) -> bool {
    let [pattern, host] = [pattern, host].map(|name| name.split(':').next().unwrap_or(name));
    pattern.split_once('*').map_or(pattern == host, |(start, end)| {
        host.starts_with(start) && host.ends_with(end)
    })
}

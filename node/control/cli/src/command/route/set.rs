//! `troop route set`. If the `acme` plugin lists a host of the route, a change to the route's `hosts` also updates the
//! plugin's domains, in the same batch.

use std::collections::HashSet;

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::https;
use crate::args::{HttpsArgs, Target};
use crate::batch::Batch;
use crate::command::acme_domains::{Acme, names, without_overlap};
use crate::command::change::Changer;
use crate::command::fields::Fields;
use crate::command::schemas;
use crate::edit::{Edit, patch};
use crate::error::CommandError;
use crate::records::name_of;

pub(super) fn run(name: &str, edits: &[Edit], changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (target, registry, mut batch) = (changer.target, schemas::built_in(), Batch::default());
    let stored = target.stored("route", name)?;
    let fields = Fields::of("routes", &registry, target)?;
    let old = stored.record.clone();
    let new = fields.edited(&old, edits, &mut batch)?;
    let position = batch.update("routes", stored, patch(&fields.schema, &old, &new).into());
    let added = follow_hosts(target, &old, &new, &mut batch)?;
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let route = committed.response.body(position);
    let text = format!("changed the route {}\n", escaped(name_of(route)));
    changer.finish(&committed, route.clone(), text)?;
    // During a roll-out the new domains may not be committed yet, so do not wait for their certificates.
    if changer.args.guard.rollout.is_some() {
        return Ok(());
    }
    https::wait(
        target,
        &added,
        &format!("the route {name} was changed"),
        changer.errors,
    )
}

/// Updates the domains of the `acme` plugin in `batch` to match the route's new hosts. Returns the hosts that need a
/// certificate.
fn follow_hosts(
    target: &Target,
    old: &Value,
    new: &Value,
    batch: &mut Batch,
) -> Result<Vec<String>, CommandError> {
    let (before, mut hosts) = (names(&old["hosts"]), names(&new["hosts"]));
    // A route without hosts matches every host, including its former ones, so their certificates are kept.
    if hosts.is_empty() || hosts == before {
        return Ok(Vec::new());
    }
    let acme = Acme::read(target)?;
    let plugin = acme.plugin();
    let listed: HashSet<String> = ["domains", "local_domains"]
        .iter()
        .flat_map(|field| names(&plugin["config"][field]))
        .collect();
    if plugin["enabled"] == false || !before.iter().any(|host| listed.contains(host)) {
        return Ok(Vec::new());
    }
    let unused = without_overlap(before.clone(), &[hosts.clone(), names(&new["snis"])].concat());
    let before: HashSet<String> = before.into_iter().collect();
    hosts.retain(|host| !before.contains(host) && !listed.contains(host));
    let added = https::without_certificate(target, &hosts)?;
    let mut config = https::changes(&HttpsArgs::default(), plugin, &added, true)?;
    acme.release(target, old, unused, &mut config)?;
    if config != json!({}) {
        acme.write(&config, batch);
    }
    Ok(added)
}

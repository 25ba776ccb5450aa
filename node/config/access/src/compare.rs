//! Answers the question "does this change let more clients in?" for every way of changing the configuration.

use crate::{
    caller::Callers,
    change::Change,
    client_plugins, consent,
    entities::ChangedEntities,
    gate::concerns_access,
    grants::Grants,
    protections::Protections,
    report::{Report, What},
    routes::Routes,
    side::Side,
    sides::{Proposal, Sides},
};
use std::collections::BTreeSet;
use troop_model::{Model, Plugin, Subject};
use troop_schema::{Effect, Meaning};
use uuid::Uuid;

/// Returns every way in which the change may admit a request that was refused before.
pub fn compare(proposal: &Proposal<'_>) -> Report {
    let entities_after = ChangedEntities::new(proposal.entities, proposal.changes);
    let sides = Sides {
        proposal,
        entities_after: &entities_after,
        callers_before: Callers::new(proposal.entities),
        callers_after: Callers::new(&entities_after),
    };
    let (protections, mut report) = (Protections::new(&sides), Report::default());
    let mut grants = Grants::new(&sides, &mut report);
    proposal.changes.iter().for_each(|change| grants.add(change));
    let mut subjects = grants.finish();
    for change in proposal.changes {
        match change.entity.as_str() {
            "routes" => _ = subjects.insert(("routes", change.id)),
            "services" if leads_elsewhere(proposal, change.id) => {
                _ = subjects.insert(("services", change.id))
            }
            "upstreams" | "targets" => subjects.extend(upstreams_with_other_servers(proposal, change)),
            "plugins" if changes_only_server_names(proposal, change.id) => {}
            "plugins" => {
                client_plugins::compare(&protections, change.id, &mut report);
                subjects.extend(plugin_subjects(&sides, change.id));
                report_precedence(&sides, change.id, &mut report);
            }
            _ => {}
        }
    }
    let [before, after] =
        [proposal.before, proposal.after].map(|model| Side::new(model, proposal.registry.flavor()));
    let routes = Routes::new(&protections, &before, &after);
    for id in affected_routes(proposal, &subjects) {
        routes.compare(id, &mut report);
    }
    report
        .of_requests
        .retain(|(from, _), _| !(proposal.reader.is_hidden)("routes", *from));
    if proposal.entities.has_failed() {
        report.add_entity(What::Unreadable, "the", Uuid::nil(), || "change".to_owned());
    }
    report.needs_consent = consent::is_needed(&sides, &report);
    report
}

/// Returns whether the change of a service can alter which routes are served, or where they lead.
fn leads_elsewhere(proposal: &Proposal<'_>, id: Uuid) -> bool {
    let facts = |model: &Model| {
        let service = model.service(id)?;
        let destination = (service.host.clone(), service.port, service.path.clone());
        Some((
            service.name.clone(),
            service.enabled,
            service.traffic(),
            destination,
        ))
    };
    facts(proposal.before) != facts(proposal.after)
}

/// Returns whether a plugin instance changes in nothing but the names for which it obtains certificates, which admit nobody.
/// Each route with a certificate changes these names in a global instance, and comparing all routes for that takes seconds.
fn changes_only_server_names(proposal: &Proposal<'_>, id: Uuid) -> bool {
    let (Some(old), Some(new)) = (proposal.before.plugin(id), proposal.after.plugin(id)) else {
        return false;
    };
    let lists = Vec::from_iter(new.descriptor.paths(Meaning::ServerName));
    let others = |plugin: &Plugin| {
        let mut config = plugin.config.to_record();
        config.retain(|field, _| !lists.contains(&field.as_str()));
        config
    };
    !lists.is_empty()
        && !concerns_access(proposal.after, new)
        && (&old.name, old.enabled, old.scope, old.traffic)
            == (&new.name, new.enabled, new.scope, new.traffic)
        && (old.is_unreadable, &old.ordering) == (new.is_unreadable, &new.ordering)
        && others(old) == others(new)
}

/// Returns the upstreams whose name stands for other servers because of a changed upstream or target.
fn upstreams_with_other_servers(proposal: &Proposal<'_>, change: &Change) -> Vec<Subject> {
    let models = [proposal.before, proposal.after];
    let differs = match change.entity.as_str() {
        "upstreams" => models[0].name(("upstreams", change.id)) != models[1].name(("upstreams", change.id)),
        _ => {
            let facts = |model: &Model| {
                model
                    .target(change.id)
                    .map(|one| (one.upstream.id, one.target.clone(), one.weight > 0))
            };
            facts(models[0]) != facts(models[1])
        }
    };
    let upstream = |model: &Model| {
        model
            .target(change.id)
            .map_or(change.id, |target| target.upstream.id)
    };
    models
        .into_iter()
        .filter(|_| differs)
        .map(|model| ("upstreams", upstream(model)))
        .collect()
}

/// Returns the entities whose routes must be compared because of a changed plugin instance. An instance of one consumer or
/// group affects everybody only where its client is the anonymous consumer.
fn plugin_subjects(sides: &Sides<'_>, id: Uuid) -> Vec<Subject> {
    let (proposal, mut subjects) = (sides.proposal, Vec::new());
    for model in [proposal.before, proposal.after] {
        let Some(plugin) = model.plugin(id).filter(|plugin| plugin.enabled) else {
            continue;
        };
        if plugin.scope.is_for_all() && (plugin.effect != Effect::Observes || concerns_access(model, plugin))
        {
            subjects.push(("plugins", id));
        } else if let Some(consumer) = plugin
            .scope
            .consumer
            .filter(|_| plugin.effect == Effect::Terminates)
        {
            let named = model.referrers("consumers", &sides.name("consumers", consumer));
            let referrers = model.referrers_of(("consumers", consumer)).chain(named);
            subjects.extend(
                referrers.filter(|(_, id)| model.plugin(*id).is_some_and(|other| other.has_anonymous)),
            );
        }
    }
    subjects
}

/// Reports an instance that is newly limited to both a route and a service. Kong: that scope, unlike either alone, takes
/// precedence over the global instance of a consumer.
fn report_precedence(sides: &Sides<'_>, id: Uuid, report: &mut Report) {
    let proposal = sides.proposal;
    let is_stronger =
        |plugin: &&Plugin| plugin.enabled && plugin.scope.is_for_all() && plugin.scope.service.is_some();
    let Some(new) = proposal.after.plugin(id).filter(is_stronger) else {
        return;
    };
    let is_known = proposal
        .before
        .plugin(id)
        .is_some_and(|old| old.enabled && (old.scope, old.traffic) == (new.scope, new.traffic));
    if let Some(route) = new
        .scope
        .route
        .filter(|_| !is_known && proposal.after.has_client_plugins() && concerns_access(proposal.after, new))
    {
        report.add_requests(route, route, [What::OverridesClients.by(&new.name)]);
    }
}

fn affected_routes(proposal: &Proposal<'_>, subjects: &BTreeSet<Subject>) -> BTreeSet<Uuid> {
    let models = [proposal.before, proposal.after];
    let affected = models.map(|model| model.routes_affected_by(subjects.iter().copied()));
    match affected.iter().any(|one| one.is_all) {
        true => models.into_iter().flat_map(|model| model.ids("routes")).collect(),
        false => affected.into_iter().flat_map(|one| one.routes).collect(),
    }
}

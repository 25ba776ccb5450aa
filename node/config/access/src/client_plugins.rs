//! Compares the plugin instances that run only for one consumer or group. Each is compared once, and not for every route,
//! because a configuration may have an instance for each of its consumers.

use crate::{
    entities::Entities as _,
    gate::concerns_access,
    protections::{Protections, lost_by_client},
    report::{Report, What, Widening},
};
use serde_json::Value;
use troop_model::{Model, Plugin, Scope, Traffic};
use troop_schema::{Effect, Meaning};
use uuid::Uuid;

const TRAFFIC: [Traffic; 3] = [Traffic::Http, Traffic::WebSocket, Traffic::Stream];

/// Reports how the written or deleted instance `id` lets its client do more.
pub(crate) fn compare(protections: &Protections<'_>, id: Uuid, report: &mut Report) {
    let proposal = protections.sides.proposal;
    let (before, after) = (proposal.before, proposal.after);
    let is_relevant = |plugin: &&Plugin| !plugin.scope.is_for_all() && concerns_access(after, plugin);
    let mut add = |plugin: &Plugin, found: Vec<Widening>| {
        let (entity, noun, client) = match (plugin.scope.consumer, plugin.scope.group) {
            (Some(consumer), _) => ("consumers", "consumer", consumer),
            (None, group) => ("consumer_groups", "consumer group", group.unwrap_or_default()),
        };
        let entities = protections.sides.entities_after;
        let is_deleted = entities.is_changed(entity, client) && entities.get(entity, client).is_none();
        // The members of a deleted group still have their credentials, unlike a deleted consumer.
        if !(is_deleted && plugin.scope.consumer.is_some()) {
            for widening in found {
                report.add_entity(widening, noun, client, || protections.sides.name(entity, client));
            }
        }
    };
    let rerouting = after
        .plugin(id)
        .filter(|new| new.enabled && !new.scope.is_for_all());
    if let Some(new) = rerouting.filter(|new| !destination(new).is_empty())
        && !before
            .plugin(id)
            .is_some_and(|old| old.enabled && old.scope == new.scope && destination(old) == destination(new))
    {
        add(new, vec![What::ReachesAnyServer.by(&new.name)]);
    }
    for traffic in TRAFFIC {
        let runs = |plugin: &&Plugin| plugin.runs_for(traffic);
        if let Some(old) = before
            .plugin(id)
            .filter(is_relevant)
            .filter(runs)
            .filter(|old| has_parents(after, old.scope))
        {
            let found = match same_scope(after, old, traffic) {
                Some(new) => protections.changed(old, new),
                None => Vec::from_iter(lost_by_client(old)),
            };
            add(old, found);
        }
        if let Some(new) = after.plugin(id).filter(is_relevant).filter(runs)
            && same_scope(before, new, traffic).is_none()
        {
            add(new, gained(protections, new, traffic));
        }
    }
}

/// Returns what a client gains from a new instance, which takes the place of the instance for everybody.
fn gained(protections: &Protections<'_>, new: &Plugin, traffic: Traffic) -> Vec<Widening> {
    let model = protections.sides.proposal.before;
    let service = new
        .scope
        .service
        .or_else(|| model.route(new.scope.route?)?.service);
    let general = model.plugins_of(Scope::of(new.scope.route, service), &[], traffic);
    let mut found = match general.get(new.name.as_str()) {
        Some(old) => protections.changed(old, new),
        None => protections.added(new),
    };
    // The instance may also take the place of one on some route, or of one of the consumer's groups.
    if found.is_empty() && new.effect != Effect::Terminates {
        found.push(What::OwnInstance.by(&new.name));
    }
    found
}

/// Returns the values with which an instance chooses a server or a path. For single consumers, these are not followed.
fn destination(plugin: &Plugin) -> Vec<Value> {
    let meanings = [Meaning::Upstream, Meaning::Port, Meaning::Url, Meaning::Path];
    meanings
        .into_iter()
        .flat_map(|meaning| plugin.values(meaning))
        .collect()
}

fn same_scope<'m>(model: &'m Model, plugin: &Plugin, traffic: Traffic) -> Option<&'m Plugin> {
    model
        .plugins_in(plugin.scope)
        .find(|other| other.name == plugin.name && other.runs_for(traffic))
}

/// Returns whether the route and the service of a scope exist.
fn has_parents(model: &Model, scope: Scope) -> bool {
    scope.route.is_none_or(|id| model.route(id).is_some())
        && scope.service.is_none_or(|id| model.service(id).is_some())
}

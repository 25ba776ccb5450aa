//! Compares the checks that requests pass before a change with the checks that they pass after it.

use crate::{
    fields::{Difference, Fields},
    gate::{Gate, concerns_access, is_script, refuses_all},
    lists::{beyond, named},
    report::Widening,
    sides::Sides,
};
use std::{cell::RefCell, collections::HashMap};
use troop_api_types::impact::{AccessChange, FindingKind};
use troop_entities::CorsRecord;
use troop_model::{Model, Plugin};
use troop_schema::{Effect, Entries, Meaning, Property};
use uuid::Uuid;

pub(crate) struct Protections<'a> {
    pub(crate) sides: &'a Sides<'a>,
    /// The results for pairs of instances, by their ids. A global instance is compared once for all routes.
    compared: RefCell<HashMap<(Uuid, Uuid), Vec<Widening>>>,
}

impl<'a> Protections<'a> {
    pub(crate) fn new(sides: &'a Sides<'a>) -> Self {
        Protections {
            sides,
            compared: RefCell::default(),
        }
    }

    /// Returns the ways in which `to` admits requests that `from` refused.
    pub(crate) fn compare(&self, from: &Gate<'_>, to: &Gate<'_>) -> Vec<Widening> {
        let mut found = Vec::new();
        for (name, old) in &from.plugins {
            match to.plugins.get(name) {
                Some(new) => found.extend(self.changed(old, new)),
                None => found.extend(lost(old)),
            }
        }
        for new in to
            .plugins
            .values()
            .filter(|new| !from.plugins.contains_key(new.name.as_str()))
        {
            found.extend(self.added(new));
            let depends_on_caller = |old: &Plugin| {
                [Property::NamesCaller, Property::NeedsCaller]
                    .iter()
                    .any(|one| old.descriptor.has(*one))
            };
            if new.descriptor.has(Property::NamesCaller)
                && (from.any(depends_on_caller) || to.model.has_client_plugins())
            {
                found.push(
                    Widening::wider(format!("may admit other clients, whom {} identifies", new.name))
                        .by(&new.name),
                );
            }
        }
        found.extend(self.passed_on(from, to));
        found.extend(self.reordered(from, to));
        found.extend(self.of_clients(from, to));
        found.extend(of_filters(from, to));
        let has_fallback = to.any(|plugin| plugin.has_anonymous)
            || from.any(|old| old.descriptor.has(Property::NeedsCaller));
        if has_fallback
            && found.iter().all(|one| one.access() != AccessChange::Open)
            && !from.admits_strangers(&self.sides.callers_before)
            && to.admits_strangers(&self.sides.callers_after)
        {
            found.push(Widening::open("would admit clients without a credential"));
        }
        found
    }

    /// Compares two instances of the same plugin.
    pub(crate) fn changed(&self, old: &Plugin, new: &Plugin) -> Vec<Widening> {
        if std::ptr::eq(old, new) || !concerns_access(self.sides.proposal.after, new) {
            return Vec::new();
        }
        let mut compared = self.compared.borrow_mut();
        let found = compared.entry((old.id, new.id)).or_insert_with(|| {
            let found = self.differences(old, new).into_iter();
            found.map(|one| one.by(&new.name)).collect()
        });
        found.clone()
    }

    /// Returns what a plugin exposes by running on a route where it did not run before.
    pub(crate) fn added(&self, new: &Plugin) -> Vec<Widening> {
        let model = self.sides.proposal.after;
        if !concerns_access(model, new) || new.effect.protects() {
            return Vec::new();
        }
        let fields = Fields {
            rules: model.descriptors().access_rules(&new.name),
            prefix: "",
            is_blind: false,
        };
        let mut found = fields.exposed(None, &new.config.to_record());
        if is_script(new) {
            found.push(unknown_effect("passing", new));
        } else if found.is_empty() && new.descriptor.paths(Meaning::Origins).next().is_some() {
            found.push(Widening::wider(format!(
                "would let pages of other origins read responses, through {}",
                new.name
            )));
        }
        found.into_iter().map(|one| one.by(&new.name)).collect()
    }

    /// Reports an authentication plugin that may pass other headers on to a second one, for example because it no longer
    /// hides the credentials that both of them read.
    fn passed_on(&self, from: &Gate<'_>, to: &Gate<'_>) -> Option<Widening> {
        let proposal = self.sides.proposal;
        let logins = to
            .plugins
            .values()
            .filter(|plugin| plugin.effect == Effect::Authenticates);
        logins.clone().nth(1)?;
        let is_changed = |new: &&&Plugin| {
            let old = from
                .plugins
                .get(new.name.as_str())
                .filter(|old| !std::ptr::eq(**old, **new));
            old.is_some_and(|old| {
                difference(proposal.after, old, new, !proposal.reader.sees_secrets).has_others
            })
        };
        let name = &logins.clone().find(is_changed)?.name;
        Some(
            Widening::wider(format!(
                "may admit other clients, because {name} passes other requests on to a second login"
            ))
            .by(name),
        )
    }

    fn differences(&self, old: &Plugin, new: &Plugin) -> Vec<Widening> {
        let (proposal, name) = (self.sides.proposal, &new.name);
        let is_blind = !proposal.reader.sees_secrets;
        if !is_blind && old.config.get() == new.config.get() {
            return Vec::new();
        }
        if is_script(new) {
            let anonymous = new.likely_effect().controls_access() && new.has_anonymous && !old.has_anonymous;
            let text =
                format!("would get an anonymous consumer in {name}, so that no credentials are needed");
            let lost = anonymous.then(|| Widening::new(FindingKind::LosesProtection, text));
            return vec![lost.unwrap_or_else(|| unknown_effect("passing a changed", new))];
        }
        if new.descriptor.effect == Effect::Terminates {
            let is_ended = new.effect == Effect::Terminates && (refuses_all(new) || !refuses_all(old));
            return Vec::from_iter(lost(old).filter(|_| !is_ended));
        }
        let found = difference(proposal.after, old, new, is_blind).widenings;
        // A limit protects a service from load and not from strangers, so only its removal is harmful.
        match new.effect == Effect::Limits && !found.is_empty() {
            true => vec![Widening::wider(format!(
                "may let more requests pass a changed {name}"
            ))],
            false => found,
        }
    }

    /// Reports a change among plugins that run in an order of their own, because one of them may then respond before a
    /// check, or change what the check sees.
    fn reordered(&self, from: &Gate<'_>, to: &Gate<'_>) -> Option<Widening> {
        let can_act = |plugin: &Plugin| !matches!(plugin.effect, Effect::Limits | Effect::Observes);
        let has_ordering = |plugin: &Plugin| !plugin.before().is_empty() || !plugin.after().is_empty();
        let is_ordered = |plugin: &Plugin| has_ordering(plugin) && can_act(plugin);
        if !(from.any(is_ordered) || to.any(is_ordered))
            || !from.any(|plugin| plugin.effect.controls_access())
        {
            return None;
        }
        let differs = |one: &Plugin, others: &Gate<'_>| match others.plugins.get(one.name.as_str()) {
            Some(other) if std::ptr::eq(one, *other) => false,
            Some(other) if one.effect.controls_access() => one.ordering != other.ordering,
            Some(other) => !self.sides.proposal.reader.sees_secrets || !one.is_configured_like(other),
            None => true,
        };
        let is_changed = from.any(|old| can_act(old) && differs(old, to))
            || to.any(|new| can_act(new) && differs(new, from));
        is_changed.then(|| Widening::unknown("may admit anybody, because plugins with an `ordering` change"))
    }

    /// Compares the instances for single consumers and groups, for requests that go to another route or service.
    fn of_clients(&self, from: &Gate<'_>, to: &Gate<'_>) -> Vec<Widening> {
        if (from.scope, from.traffic) == (to.scope, to.traffic) {
            return Vec::new();
        }
        let key = |plugin: &Plugin| (plugin.name.clone(), plugin.scope.consumer, plugin.scope.group);
        let by_client = |gate: &Gate<'_>| {
            let relevant = gate
                .client_plugins()
                .filter(|plugin| concerns_access(gate.model, plugin));
            // The most specific scope comes first, and must win.
            let all = Vec::from_iter(relevant.map(|plugin| (key(plugin), plugin.id)));
            std::collections::BTreeMap::from_iter(all.into_iter().rev())
        };
        let (old, new, mut found) = (by_client(from), by_client(to), Vec::new());
        for (client, id) in &old {
            let after = new.get(client).and_then(|id| to.model.plugin(*id));
            match (from.model.plugin(*id), after) {
                (Some(old), Some(new)) => found.extend(self.changed(old, new)),
                (old, _) => found.extend(old.and_then(lost_by_client)),
            }
        }
        let overriding = new
            .keys()
            .filter(|client| !old.contains_key(client) && from.plugins.contains_key(client.0.as_str()));
        found.extend(
            overriding.map(|(name, ..)| Widening::wider(format!("would have another {name}")).by(name)),
        );
        found
            .into_iter()
            .map(|one| one.with_suffix(" for some consumers"))
            .collect()
    }
}

/// Returns whether the instance `new` admits every request that `old` admitted, and if so, whether the two differ in nothing
/// but whom they admit.
pub fn keeps_admitting(model: &Model, old: &Plugin, new: &Plugin, sees_secrets: bool) -> Option<bool> {
    let is_comparable = !is_script(new) && old.name == new.name && old.ordering == new.ordering;
    let difference = is_comparable.then(|| difference(model, old, new, !sees_secrets))?;
    (!difference.may_refuse).then_some(!difference.has_others)
}

fn difference(model: &Model, old: &Plugin, new: &Plugin, is_blind: bool) -> Difference {
    let (rules, prefix) = (
        model.descriptors().access_rules(&new.name),
        format!("{}'s config.", new.name),
    );
    let (old, new) = (old.config.to_record(), new.config.to_record());
    let mut difference = Fields {
        rules,
        prefix: &prefix,
        is_blind,
    }
    .compare(&old, &new);
    let is_unlisted = |field: &&String| rules.iter().all(|rule| rule.field != *field);
    if old
        .keys()
        .chain(new.keys())
        .filter(is_unlisted)
        .any(|field| old.get(field) != new.get(field))
    {
        difference.widenings.push(Widening::unknown(format!(
            "may admit anybody, because {prefix}* has a field that this node does not know"
        )));
        difference.may_refuse = true;
    }
    difference
}

/// Returns what requests lose when the instance no longer runs for them.
pub(crate) fn lost(old: &Plugin) -> Option<Widening> {
    let name = &old.name;
    let widening = if old.likely_effect().protects() || refuses_all(old) {
        Widening::new(FindingKind::LosesProtection, format!("would lose {name}"))
    } else if old.descriptor.effect == Effect::Terminates {
        Widening::wider(format!("would no longer be answered by {name}"))
    } else if is_script(old) {
        unknown_effect("no longer passing", old)
    } else {
        return None;
    };
    Some(widening.by(name))
}

/// Like [`lost`], for an instance of one consumer or group. Without its own limit, such a client has the limit of everybody.
pub(crate) fn lost_by_client(old: &Plugin) -> Option<Widening> {
    let widening = lost(old)?;
    Some(match old.effect {
        Effect::Limits => Widening::wider(widening.predicate).by(&old.name),
        _ => widening,
    })
}

fn unknown_effect(doing: &str, plugin: &Plugin) -> Widening {
    Widening::unknown(format!(
        "may admit anybody by {doing} {}, whose effect is unknown",
        plugin.name
    ))
}

/// Compares the restrictions that are fields of the route.
fn of_filters(from: &Gate<'_>, to: &Gate<'_>) -> Vec<Widening> {
    let mut found = Vec::from_iter(to.cors.and_then(|new| of_cors(from.cors, new)));
    if from.is_redirected && !to.is_redirected {
        found.push(Widening::wider("would no longer be redirected"));
    }
    if from.needs_tls && !to.needs_tls {
        found.push(Widening::open(WITHOUT_TLS));
    }
    if from.verifies_clients && !to.verifies_clients {
        found.push(Widening::open(
            "would be served on a port that demands no client certificate",
        ));
    }
    found
}

pub(crate) const WITHOUT_TLS: &str = "would also be served without TLS";

fn of_cors(old: Option<&CorsRecord>, new: &CorsRecord) -> Option<Widening> {
    let origins = |cors: &CorsRecord| cors.origins.clone().unwrap_or_default();
    let allows_all = |cors: &CorsRecord| {
        origins(cors)
            .iter()
            .any(|origin| origin.ends_with('*') || origin.contains("*:"))
    };
    let (before, after) = (old.map(origins).unwrap_or_default(), origins(new));
    let added = beyond(Entries::Names, &after, &before);
    let gains_cookies = new.credentials && !old.is_some_and(|old| old.credentials);
    if allows_all(new) && (gains_cookies || old.is_some_and(|old| !allows_all(old))) {
        Some(Widening::open(
            "would let the pages of every origin read responses, through filters.cors",
        ))
    } else if !added.is_empty() && !old.is_some_and(allows_all) {
        Some(Widening::wider(format!(
            "would also accept {} in filters.cors.origins",
            named(&added)
        )))
    } else {
        gains_cookies.then(|| Widening::wider("would accept more, with filters.cors.credentials on"))
    }
}

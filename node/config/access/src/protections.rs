//! Compares the checks that requests pass before a change with the checks that they pass after it.

use crate::{
    fields::{Difference, Fields, listed},
    gate::{Gate, concerns_access, is_script, refuses, refuses_on_trigger},
    lists::beyond,
    report::{FieldChange, List, ScriptChange, What, Widening},
    sides::Sides,
};
use std::{cell::RefCell, collections::HashMap};
use troop_api_types::impact::AccessChange;
use troop_entities::CorsRecord;
use troop_model::{Model, Plugin};
use troop_schema::{Bounds, Effect, Entries, Meaning, Property, TrafficEffect, differences};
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
                found.push(What::IdentifiesOthers.by(&new.name));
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
            found.push(What::AdmitsStrangers.into());
        }
        found
    }

    /// Returns the checks of `from` that some clients of `to` do not pass, if both lead to the same pages. Unlike an edit of one
    /// route, a second route does not name the clients that it lets in to those pages, so these count too.
    pub(crate) fn lacking(&self, from: &Gate<'_>, to: &Gate<'_>) -> Vec<Widening> {
        let is_blind = !self.sides.proposal.reader.sees_secrets;
        let rated = |one: Widening| {
            let plugin = one.plugin.as_deref().and_then(|name| from.plugins.get(name));
            let decides = |plugin: &Plugin| {
                plugin.effect.controls_access() || plugin.effect == Effect::Terminates || is_script(plugin)
            };
            let is_check = plugin
                .is_none_or(|plugin| decides(plugin) && !plugin.descriptor.has(Property::SkipsEnvelopes));
            let access = match &one.what {
                _ if !is_check || !one.is_missing_check() => return None,
                What::LosesPlugin if is_replaced(&one, from, to) => AccessChange::Unknown,
                What::Field(_, FieldChange::Listed { list, .. }) => match list {
                    List::Presentations => return None,
                    List::Allowed(Entries::Names | Entries::Patterns | Entries::Origins) => {
                        AccessChange::Unknown
                    }
                    List::Allowed(Entries::Groups | Entries::Addresses) | List::Denied => AccessChange::Open,
                },
                What::Field(_, FieldChange::NewSecret | FieldChange::Selects) if !is_blind => {
                    AccessChange::Unknown
                }
                What::WithoutTls => return None,
                _ => one.access(),
            };
            (access > AccessChange::Wider).then(|| one.rated(access))
        };
        self.compare(from, to).into_iter().filter_map(rated).collect()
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
            is_blind: false,
        };
        let mut found = fields.exposed(None, &new.config.to_record());
        if is_script(new) {
            found.push(What::Script(ScriptChange::Added));
        } else if found.is_empty() && new.descriptor.paths(Meaning::Origins).next().is_some() {
            found.push(What::AllowsOrigins);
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
        Some(What::PassesToSecondLogin.by(&logins.clone().find(is_changed)?.name))
    }

    fn differences(&self, old: &Plugin, new: &Plugin) -> Vec<Widening> {
        let proposal = self.sides.proposal;
        let is_blind = !proposal.reader.sees_secrets;
        if !is_blind && old.config.get() == new.config.get() {
            return Vec::new();
        }
        let found = match new.effect {
            _ if is_script(new) => {
                match new.likely_effect().controls_access() && new.has_anonymous && !old.has_anonymous {
                    true => vec![What::Anonymous { is_replaced: false }],
                    false => vec![What::Script(ScriptChange::Changed)],
                }
            }
            Effect::Terminates => return Vec::from_iter(answers_fewer(old, new, is_blind)),
            // A limit protects a service from load and not from strangers, so only its removal is harmful.
            Effect::Limits => {
                Vec::from_iter(may_admit_more(proposal.after, old, new).then_some(What::HigherLimit))
            }
            _ => difference(proposal.after, old, new, is_blind).widenings,
        };
        found.into_iter().map(Widening::from).collect()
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
        is_changed.then(|| What::Reordered.into())
    }

    /// Compares the instances for single consumers and groups, for requests that go to another route or service, or whose
    /// route has other exemptions.
    fn of_clients(&self, from: &Gate<'_>, to: &Gate<'_>) -> Vec<Widening> {
        let (before, after) = (from.exemptions(), to.exemptions());
        let all = before.iter().chain(after);
        let differing = Vec::from_iter(all.filter(|name| before.contains(name) != after.contains(name)));
        if (from.scope, from.traffic) == (to.scope, to.traffic) && differing.is_empty() {
            return Vec::new();
        }
        let key = |plugin: &Plugin| (plugin.name.clone(), plugin.scope.consumer, plugin.scope.group);
        let by_client = |gate: &Gate<'_>| {
            let relevant = gate
                .client_plugins()
                .chain(differing.iter().flat_map(|name| gate.global_client_plugins(name)))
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
        found.extend(overriding.map(|(name, ..)| What::AnotherInstance.by(name)));
        found.iter_mut().for_each(|one| one.is_for_some_consumers = true);
        found
    }
}

/// Returns whether the field of `config` admits every request in the instance `new` that it admitted in `old`.
pub fn keeps_admitting(
    model: &Model,
    (old, new): (&Plugin, &Plugin),
    field: &str,
    sees_secrets: bool,
) -> bool {
    !difference(model, old, new, !sees_secrets)
        .may_refuse
        .contains(&field)
}

/// Returns whether the finding is about an authentication plugin that `to` replaces with a different one.
pub(crate) fn is_replaced(found: &Widening, from: &Gate<'_>, to: &Gate<'_>) -> bool {
    let name = found.plugin.as_deref().unwrap_or_default();
    from.plugins
        .get(name)
        .is_some_and(|old| old.effect == Effect::Authenticates)
        && !to.plugins.contains_key(name)
        && to.any(|new| !from.plugins.contains_key(new.name.as_str()) && to.demands_credential(new))
}

/// Returns whether a changed limit may admit a request that it refused. Only public numbers decide that.
fn may_admit_more(model: &Model, old: &Plugin, new: &Plugin) -> bool {
    let (rules, old, new) = (
        model.descriptors().traffic_rules(&new.name),
        old.config.get(),
        new.config.get(),
    );
    let changed = differences(rules, &old, &new, true);
    changed.iter().any(|one| {
        !matches!(
            one.effect,
            Some(TrafficEffect::None | TrafficEffect::Bounds(_) | TrafficEffect::HidesInResponses)
        ) && !one.is_masked
    }) || !Bounds::of(rules, &old).admit_all_of(&Bounds::of(rules, &new))
}

/// Compares two instances that respond instead of the service.
fn answers_fewer(old: &Plugin, new: &Plugin, is_blind: bool) -> Option<Widening> {
    let (before, after) = (old.answered()?, new.answered()?);
    let spares_more = after
        .exceptions
        .iter()
        .any(|one| !before.exceptions.contains(one));
    if refuses_on_trigger(old) && !refuses(new) && (spares_more || !refuses_on_trigger(new)) {
        return lost(old);
    }
    if (refuses(old) && !refuses(new)) || (after.trigger.is_some() && before.trigger != after.trigger) {
        return lost(old);
    }
    let spared = beyond(Entries::Addresses, &after.exceptions, &before.exceptions);
    let change = listed(
        Entries::Addresses,
        List::Allowed(Entries::Addresses),
        &spared,
        is_blind,
    )?;
    let found = Widening::from(What::Field(
        new.descriptor.paths(Meaning::Exception).next()?,
        change,
    ));
    // The end of a maintenance page opens nothing.
    Some(if refuses(old) {
        found
    } else {
        Widening::from(What::NoLongerAnswered)
    })
}

fn difference(model: &Model, old: &Plugin, new: &Plugin, is_blind: bool) -> Difference {
    let rules = model.descriptors().access_rules(&new.name);
    let (old, new) = (old.config.to_record(), new.config.to_record());
    let mut difference = Fields { rules, is_blind }.compare(&old, &new);
    let is_unlisted = |field: &&String| rules.iter().all(|rule| rule.field != *field);
    if old
        .keys()
        .chain(new.keys())
        .filter(is_unlisted)
        .any(|field| old.get(field) != new.get(field))
    {
        difference.widenings.push(What::UnknownField);
    }
    difference
}

/// Returns what requests lose when the instance no longer runs for them.
pub(crate) fn lost(old: &Plugin) -> Option<Widening> {
    if refuses_on_trigger(old) {
        return Some(What::LosesPlugin.by(&old.name).rated(AccessChange::Unknown));
    }
    let what = if old.likely_effect().protects() || refuses(old) {
        What::LosesPlugin
    } else if old.effect == Effect::Terminates {
        What::NoLongerAnswered
    } else if is_script(old) {
        What::Script(ScriptChange::Removed)
    } else {
        return None;
    };
    Some(what.by(&old.name))
}

/// Like [`lost`], for an instance of one consumer or group. Without its own limit, such a client has the limit of everybody.
pub(crate) fn lost_by_client(old: &Plugin) -> Option<Widening> {
    let widening = lost(old)?;
    Some(match old.effect {
        Effect::Limits => widening.rated(AccessChange::Wider),
        _ => widening,
    })
}

/// Compares the restrictions that are fields of the route.
fn of_filters(from: &Gate<'_>, to: &Gate<'_>) -> impl Iterator<Item = Widening> {
    let [old, new] = [from, to].map(|gate| gate.cors.as_ref().and_then(|filters| filters.cors.as_deref()));
    let found = [
        new.and_then(|new| of_cors(old, new)),
        (from.is_redirected && !to.is_redirected).then_some(What::NoLongerRedirected),
        (from.needs_tls && !to.needs_tls).then_some(What::WithoutTls),
        (from.verifies_clients && !to.verifies_clients).then_some(What::WithoutClientCertificate),
    ];
    found.into_iter().flatten().map(Widening::from)
}

fn of_cors(old: Option<&CorsRecord>, new: &CorsRecord) -> Option<What> {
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
        Some(What::EveryOrigin)
    } else if !added.is_empty() && !old.is_some_and(allows_all) {
        Some(What::MoreOrigins(added.into_iter().map(str::to_owned).collect()))
    } else {
        gains_cookies.then_some(What::OriginsWithCookies)
    }
}

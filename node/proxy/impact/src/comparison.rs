//! Compares how a request is handled by its route before a change and by its route, possibly a different one, after the
//! change. Every field that differs between the two routes and their services is accounted for. Whom a change lets in is
//! computed by `troop_access`.

use crate::{
    destinations::Destinations,
    effect::{Check, Effect, Only, Outcome, Unchecked, What},
    fields::{Context, Rules, judge, tree},
    plugins::{PluginComparison, ends_requests, is_cors},
    side::{Plugins, Side},
};
use troop_model::{Plugin, Scope, Share};
use troop_schema::{Bounds, Effect as PluginKind, Meaning, TrafficEffect, TrafficRule, differences};
use uuid::Uuid;

pub(crate) struct Comparison<'r> {
    pub(crate) before: Side<'r>,
    pub(crate) after: Side<'r>,
    pub(crate) rules: &'r Rules,
    /// Whether the role may compare secrets. If not, every masked field of a written entity counts as changed, because
    /// reporting "unchanged" would confirm a guess.
    pub(crate) compares_secrets: bool,
}

impl<'r> Comparison<'r> {
    /// Returns the harm to a route that is reported without any sampled request.
    pub(crate) fn of_route(&self, route: Uuid) -> Vec<Effect> {
        let compare = |from: &Share, to: &Share| {
            let (old, new) = self.plugins(from, to);
            let mut effects = self.of_plugins().newly_answering(&old, &new);
            effects.extend(lost_cors((from, &old), (to, &new), None).filter(|_| !ends_requests(&new)));
            Outcome {
                effects,
                checks: Vec::new(),
            }
        };
        self.of_shares(route, route, compare).effects
    }

    /// Compares requests that match route `from` before the change and route `to` after it.
    pub(crate) fn of_requests(&self, from: Uuid, to: Uuid) -> Outcome {
        let mut outcome = self.of_shares(from, to, |from, to| self.of_share(from, to));
        let parts =
            |shares: Vec<Share>| Vec::from_iter(shares.iter().map(|share| (share.service, share.part)));
        let (old, new) = (
            parts(self.before.model.shares(from)),
            parts(self.after.model.shares(to)),
        );
        if old != new && old.len().max(new.len()) > 1 {
            outcome.add(What::OtherSplit);
        }
        outcome
    }

    /// Returns the limits that requests which got 404 would begin to share with other requests.
    pub(crate) fn of_new_requests(&self, to: Uuid) -> Outcome {
        let mut outcome = Outcome::default();
        for share in self.after.model.shares(to) {
            for plugin in self.after.model.plugins_of_share(&share).into_values() {
                let bounds = self.of_plugins().bounds(plugin);
                if let Some(limit) = bounds.concurrency {
                    outcome.add(Effect::from(Unchecked::Field(None, limit.field)).by(&plugin.name));
                }
                (0..bounds.rates.len()).for_each(|at| {
                    outcome.ask(Check::Rate {
                        instance: plugin.id,
                        at,
                        continues: false,
                    })
                });
            }
        }
        outcome
    }

    pub(crate) fn of_plugins(&self) -> PluginComparison<'r> {
        PluginComparison {
            model: self.after.model,
            compares_secrets: self.compares_secrets,
        }
    }

    pub(crate) fn destinations(&self) -> Destinations<'_, 'r> {
        Destinations {
            before: &self.before,
            after: &self.after,
            rules: self.rules,
            compares_secrets: self.compares_secrets,
        }
    }

    /// Returns whether the two routes may turn a path into different upstream paths.
    pub(crate) fn may_change_path(&self, from: Uuid, to: Uuid) -> bool {
        let inputs = |side: &Side<'r>, id: Uuid| {
            let route = side.model.route(id)?;
            let of_share = |share: &Share| {
                let rewrites = share
                    .filters
                    .iter()
                    .flatten()
                    .filter_map(|filters| filters.rewrite.as_ref()?.path.as_ref());
                (
                    side.service(share.service)
                        .and_then(|service| service.path.as_ref()),
                    Vec::from_iter(rewrites.map(tree)),
                )
            };
            let mut shares = Vec::from_iter(side.model.shares(id).iter().map(of_share));
            shares.dedup();
            let matching = (&route.paths, route.rules(), &route.expression);
            Some((matching, route.strip_path, &route.path_handling, shares))
        };
        inputs(&self.before, from) != inputs(&self.after, to)
    }

    /// Compares each weighted backend of the new route with the old backends that its requests may come from.
    fn of_shares(&self, from: Uuid, to: Uuid, compare: impl Fn(&Share, &Share) -> Outcome) -> Outcome {
        let (old, new) = (self.before.model.shares(from), self.after.model.shares(to));
        if let ([one], [other]) = (&old[..], &new[..]) {
            return compare(one, other).sorted();
        }
        let mut outcome = Outcome::default();
        for (one, other) in pairs(&old, &new) {
            outcome.add_part(compare(one, other));
        }
        outcome.sorted()
    }

    /// Compares every request that moves from the weighted backend `from` to the weighted backend `to`.
    fn of_share(&self, from: &Share, to: &Share) -> Outcome {
        let redirects = [from, to].map(|share| share.filter(|filters| &filters.redirect));
        match redirects {
            [None, Some(_)] => return Outcome::of(What::Redirected),
            [Some(one), other] if Some(one) != other => return Outcome::of(What::OtherRedirect),
            _ => {}
        }
        let (old, new) = self.plugins(from, to);
        let is_same_route = from.route == to.route;
        let mut outcome = Outcome::default();
        let answering = self.of_plugins().newly_answering(&old, &new);
        if !answering.is_empty() {
            outcome.effects.extend(
                answering
                    .into_iter()
                    .map(|effect| effect.about_route(is_same_route)),
            );
            return outcome;
        }
        let moved_to = (!is_same_route).then(|| self.after.named(to.route).name_or_id());
        if !ends_requests(&new) {
            outcome
                .effects
                .extend(lost_cors((from, &old), (to, &new), moved_to.clone()));
        }
        self.of_plugins().compare(&old, &new, &mut outcome);
        self.of_consumers(from, to, &mut outcome);
        let is_forwarded = redirects[1].is_none() && !ends_requests(&new);
        self.of_fields(from, to, Context::of(&new, None), is_forwarded, &mut outcome);
        if is_forwarded {
            self.destinations()
                .compare((from, &old), (to, &new), &mut outcome);
            if paths(&old) != paths(&new) {
                outcome.add(What::PerhapsOtherPath);
            }
        }
        outcome.effects.extend(
            moved_to
                .filter(|_| from.service == to.service)
                .map(|name| What::OtherRoute(name).into()),
        );
        outcome
    }

    /// Compares the fields of the two routes and of the two services.
    fn of_fields(
        &self,
        from: &Share,
        to: &Share,
        context: Context<'_>,
        is_forwarded: bool,
        outcome: &mut Outcome,
    ) {
        let (Some(old), Some(new)) = (
            self.before.model.route(from.route),
            self.after.model.route(to.route),
        ) else {
            return;
        };
        let (old_service, new_service) = (self.before.service(from.service), self.after.service(to.service));
        let is_same_service = old_service.map(std::ptr::from_ref) == new_service.map(std::ptr::from_ref);
        if std::ptr::eq(old, new) && is_same_service && from.filters == to.filters {
            return;
        }
        let mut compare = |owner: &'static str,
                           rules: &[TrafficRule],
                           [old, new]: &[serde_json::Value; 2],
                           is_written: bool| {
            for difference in differences(rules, old, new, is_written && !self.compares_secrets) {
                if matches!(difference.effect, Some(TrafficEffect::Bounds(_))) {
                    outcome.add(What::OtherSettings);
                }
                outcome.effects.extend(judge(&difference, Some(owner), &context));
            }
        };
        let is_written = !std::ptr::eq(old, new);
        let routes = [old, new].map(|route| tree(&*route.record));
        compare("route", &self.rules.routes, &routes, is_written);
        let of_backends = [from, to].map(|share| serde_json::json!({"filters": share.filters[1]}));
        compare("backend", &self.rules.routes, &of_backends, is_written);
        let Some((old_service, new_service)) = old_service.zip(new_service).filter(|_| is_forwarded) else {
            return;
        };
        let services = [old_service, new_service].map(tree);
        compare("service", &self.rules.services, &services, false);
        let of_route = Bounds::of(&self.rules.routes, &routes[1]);
        let before = Bounds::of(&self.rules.services, &services[0])
            .overridden_by(Bounds::of(&self.rules.routes, &routes[0]));
        let after = Bounds::of(&self.rules.services, &services[1]).overridden_by(of_route.clone());
        let owner = |is_of_route: bool| if is_of_route { "route" } else { "service" };
        for (span, limit) in after
            .times_ms
            .into_iter()
            .filter(|(span, limit)| !limit.is_at_least(before.times_ms.get(span)))
        {
            outcome.ask(Check::Time {
                owner: owner(of_route.times_ms.contains_key(&span)),
                span,
                limit,
            });
        }
        if let Some(limit) = after
            .retries
            .filter(|limit| !limit.is_at_least(before.retries.as_ref()))
        {
            outcome.ask(Check::Retries {
                owner: owner(of_route.retries.is_some()),
                service: old_service.id,
                limit,
            });
        }
        match after.concurrency {
            // The requests would share the limit with those of the other service.
            Some(limit) if old_service.id != new_service.id => {
                outcome.add(Unchecked::Field(Some("service"), limit.field))
            }
            Some(limit) if !limit.is_at_least(before.concurrency.as_ref()) || after.queue < before.queue => {
                outcome.ask(Check::Concurrency {
                    service: new_service.id,
                    limit,
                    queue: after.queue,
                });
            }
            _ => {}
        }
    }

    /// Reports the instances for single consumers and groups that requests meet or leave by getting another route or service,
    /// or through an exemption.
    fn of_consumers(&self, from: &Share, to: &Share, outcome: &mut Outcome) {
        let is_relevant = |plugin: &Plugin| {
            plugin.enabled && !plugin.scope.is_for_all() && plugin.effect != PluginKind::Observes
        };
        let has_any = |side: &Side<'r>, own: &Share, other: &Share| {
            let scopes = |share: &Share| Scope::of(Some(share.route), share.service).preferred(&[]);
            let mut left = scopes(own)
                .into_iter()
                .filter(|scope| !scopes(other).contains(scope));
            left.any(|scope| side.model.plugins_of_any_client(scope).any(is_relevant))
        };
        let [old, new] = [from, to].map(|share| Scope::of(Some(share.route), share.service));
        let (before, after) = (
            self.before.model.exemptions(old),
            self.after.model.exemptions(new),
        );
        let mut differing = before
            .iter()
            .chain(after)
            .filter(|name| before.contains(name) != after.contains(name));
        let is_waived = differing.any(|name| {
            let mut waivable = self
                .before
                .model
                .waivable(old, name)
                .chain(self.after.model.waivable(new, name));
            waivable.any(is_relevant)
        });
        if is_waived || has_any(&self.before, from, to) || has_any(&self.after, to, from) {
            outcome.add(Unchecked::PluginsOfConsumers);
        }
    }

    fn plugins(&self, from: &Share, to: &Share) -> (Plugins<'r>, Plugins<'r>) {
        (
            self.before.model.plugins_of_share(from),
            self.after.model.plugins_of_share(to),
        )
    }
}

/// Pairs each new backend with the old backends that its requests may come from. A service may be listed several times with
/// different filters, and weight may move between those entries too.
fn pairs<'s>(old: &'s [Share], new: &'s [Share]) -> Vec<(&'s Share, &'s Share)> {
    let mut pairs = Share::pairs(old, new);
    let is_split_alike =
        old.len() == new.len() && old.iter().zip(new).all(|(one, other)| one.part == other.part);
    for other in new.iter().filter(|_| !is_split_alike) {
        pairs.extend(
            old.iter()
                .filter(|one| one.service == other.service)
                .map(|one| (one, other)),
        );
    }
    pairs
}

/// Returns the upstream paths that these plugins set.
fn paths(plugins: &Plugins<'_>) -> Vec<serde_json::Value> {
    plugins
        .values()
        .flat_map(|plugin| plugin.values(Meaning::Path))
        .collect()
}

/// Reports if requests would lose CORS. `moved_to` is the name of the new route if the requests move to a different route.
fn lost_cors(
    (from, old): (&Share, &Plugins<'_>),
    (to, new): (&Share, &Plugins<'_>),
    moved_to: Option<String>,
) -> Option<Effect> {
    // Losing CORS does not show in any response status, so a guard that watches error rates would miss it.
    (has_cors(from, old) && !has_cors(to, new)).then(|| Effect {
        plugin: old
            .values()
            .find(|plugin| is_cors(plugin))
            .map(|plugin| plugin.name.clone()),
        is_about_route: moved_to.is_none(),
        is_partial: false,
        only: Only::All,
        what: What::LosesCors(moved_to),
    })
}

fn has_cors(share: &Share, plugins: &Plugins<'_>) -> bool {
    plugins.values().any(|plugin| is_cors(plugin)) || share.filter(|filters| &filters.cors).is_some()
}

//! Compares how a request is handled by its route before a change and by its route, possibly a different one, after the
//! change. A difference is harmful if it ends the request early, or sends it to another application or path. Whom
//! a change lets in is computed by `troop_access`.

use crate::side::{Plugins, Side};
use serde_json::Value;
use troop_access::{Widening, keeps_admitting};
use troop_api_types::impact::{AccessChange, FindingKind};
use troop_entities::ServiceRecord;
use troop_model::{Plugin, Share};
use troop_schema::{Effect as PluginKind, Meaning};
use uuid::Uuid;

/// One way in which a change affects requests. Identical effects on several routes are merged into one finding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Effect {
    pub(crate) kind: FindingKind,
    pub(crate) harmful: bool,
    /// The predicate of the sentence that describes the effect, such as "would get 404".
    pub(crate) predicate: String,
    pub(crate) plugin: Option<String>,
    /// Whether the sentence's subject is the route, rather than a percentage of the requests.
    pub(crate) is_about_route: bool,
}

impl Effect {
    pub(crate) fn harm(kind: FindingKind, predicate: impl Into<String>) -> Self {
        Effect {
            harmful: true,
            ..Effect::notice(kind, predicate)
        }
    }

    pub(crate) fn notice(kind: FindingKind, predicate: impl Into<String>) -> Self {
        Effect {
            kind,
            harmful: false,
            predicate: predicate.into(),
            plugin: None,
            is_about_route: false,
        }
    }

    /// Converts a finding about access. `is_about_route` is false if the requests go from one route to another.
    pub(crate) fn of_access(widening: &Widening, is_about_route: bool) -> Self {
        Effect {
            kind: widening.kind(),
            harmful: widening.access() == AccessChange::Open,
            predicate: widening.to_string(),
            plugin: widening.plugin.clone(),
            is_about_route,
        }
    }

    /// Like [`Effect::of_access`], for requests that are known to be affected.
    pub(crate) fn of_used_access(widening: &Widening, is_about_route: bool) -> Self {
        Effect::of_access(&widening.used(), is_about_route)
    }

    fn by(self, plugin: &Plugin) -> Self {
        Effect {
            plugin: Some(plugin.name.clone()),
            ..self
        }
    }

    /// Marks the effect as applying to only some of a route's requests. Moving some requests to another service is not
    /// harmful, because that is what weights are for.
    fn in_part(self) -> Self {
        Effect {
            harmful: self.harmful && self.kind != FindingKind::OtherService,
            predicate: self.predicate.replacen("would ", "would in part ", 1),
            ..self
        }
    }

    fn about_route(self, is_about_route: bool) -> Self {
        Effect {
            is_about_route,
            ..self
        }
    }
}

pub(crate) struct Comparison<'r> {
    pub(crate) before: Side<'r>,
    pub(crate) after: Side<'r>,
    /// Whether the role may compare plugin configurations, including their secrets. If not, every written plugin counts
    /// as changed, because reporting "unchanged" would confirm a guessed secret.
    pub(crate) compares_secrets: bool,
}

impl Comparison<'_> {
    /// Returns the effects on a route that can be determined without any sampled request.
    pub(crate) fn of_route(&self, route: Uuid) -> Vec<Effect> {
        self.of_shares(route, route, |from, to| self.of_route_share(from, to))
    }

    /// Returns the effects on requests that match route `from` before the change and route `to` after it.
    pub(crate) fn of_requests(&self, from: Uuid, to: Uuid) -> Vec<Effect> {
        let mut effects = self.of_shares(from, to, |from, to| self.of_share(from, to));
        let parts =
            |shares: Vec<Share>| Vec::from_iter(shares.iter().map(|share| (share.service, share.part)));
        let (old, new) = (
            parts(self.before.model.shares(from)),
            parts(self.after.model.shares(to)),
        );
        if old != new && old.len().max(new.len()) > 1 {
            effects.push(Effect::notice(
                FindingKind::OtherService,
                "would be split differently between services",
            ));
        }
        effects
    }

    /// Compares each weighted backend of the new route with the old backends that its requests may come from.
    fn of_shares(
        &self,
        from: Uuid,
        to: Uuid,
        compare: impl Fn(&Share, &Share) -> Vec<Effect>,
    ) -> Vec<Effect> {
        let (old, new) = (self.before.model.shares(from), self.after.model.shares(to));
        if let ([one], [other]) = (&old[..], &new[..]) {
            return compare(one, other);
        }
        let pairs = Share::pairs(&old, &new).into_iter();
        let mut effects = Vec::from_iter(
            pairs
                .flat_map(|(one, other)| compare(one, other))
                .map(Effect::in_part),
        );
        effects.sort();
        effects.dedup();
        effects
    }

    fn of_route_share(&self, from: &Share, to: &Share) -> Vec<Effect> {
        let (old, new) = (
            self.before.model.plugins_of_share(from),
            self.after.model.plugins_of_share(to),
        );
        match (terminating(&old), terminating(&new)) {
            (None, Some(plugin)) => vec![terminated(plugin, true)],
            (_, Some(_)) => Vec::new(),
            (_, None) => Vec::from_iter(lost_cors((from, &old), (to, &new), None)),
        }
    }

    /// Returns the effects on every request that moves from the weighted backend `from` to the weighted backend `to`.
    fn of_share(&self, from: &Share, to: &Share) -> Vec<Effect> {
        match (
            from.filter(|filters| &filters.redirect),
            to.filter(|filters| &filters.redirect),
        ) {
            (None, Some(_)) => return vec![Effect::harm(FindingKind::Terminated, "would be redirected")],
            (Some(one), Some(other)) if one != other => {
                return vec![Effect::notice(
                    FindingKind::OtherPath,
                    "would be redirected differently",
                )];
            }
            (Some(_), Some(_)) => return Vec::new(),
            (_, None) => {}
        }
        let (old, new) = (
            self.before.model.plugins_of_share(from),
            self.after.model.plugins_of_share(to),
        );
        match (terminating(&old), terminating(&new)) {
            (None, Some(plugin)) => return vec![terminated(plugin, from.route == to.route)],
            (Some(one), Some(other)) if self.is_same(one, other) => return Vec::new(),
            _ => {}
        }
        let moved_to = (from.route != to.route).then(|| self.after.named(to.route).name_or_id());
        let mut effects = Vec::from_iter(self.other_filters(from, to));
        if terminating(&new).is_none() {
            effects.extend(lost_cors((from, &old), (to, &new), moved_to.as_deref()));
            if !new
                .values()
                .any(|plugin| plugin.likely_effect() == PluginKind::Forwards)
            {
                let was_diverted = old.values().any(|plugin| {
                    matches!(
                        plugin.likely_effect(),
                        PluginKind::Forwards | PluginKind::Reroutes
                    ) && !new.contains_key(plugin.name.as_str())
                });
                effects.extend(self.other_backend(from, to, was_diverted));
                effects.extend(
                    new.values()
                        .filter_map(|plugin| self.other_upstream(&old, plugin)),
                );
                if paths(&old) != paths(&new) {
                    effects.push(undecided_path());
                }
            }
        }
        if let Some(name) = moved_to.filter(|_| from.service == to.service) {
            effects.push(Effect::notice(
                FindingKind::OtherRoute,
                format!("would go to route {name}"),
            ));
        }
        effects.extend(new.values().filter_map(|plugin| self.other_plugin(&old, plugin)));
        let gone = old
            .values()
            .filter(|plugin| !new.contains_key(plugin.name.as_str()));
        let gone = gone
            .filter(|plugin| !plugin.likely_effect().protects() && (!is_cors(plugin) || has_cors(to, &new)));
        effects.extend(gone.map(|plugin| passes("would no longer pass", plugin)));
        effects
    }

    /// Returns whether the two routes send requests to the same service or address, in which case their upstream paths
    /// can be compared.
    pub(crate) fn is_same_application(&self, from: Uuid, to: Uuid) -> bool {
        let is_same = |from: &Share, to: &Share| {
            from.service == to.service
                || self.before.service(from.service).map(address)
                    == self.after.service(to.service).map(address)
        };
        let (old, new) = (self.before.model.shares(from), self.after.model.shares(to));
        old.iter().any(|from| new.iter().any(|to| is_same(from, to)))
    }

    /// Reports a difference in the route's filters, timeouts or retries. A changed path template is reported as
    /// undecided, because templates are not evaluated per request as other path rewrites are.
    fn other_filters(&self, from: &Share, to: &Share) -> Option<Effect> {
        if from.path_template() != to.path_template() {
            return Some(undecided_path());
        }
        let (old, new) = (
            self.before.model.route(from.route)?,
            self.after.model.route(to.route)?,
        );
        let is_written = !std::ptr::eq(old, new);
        // Header values in filters count as secrets.
        let has_secrets = to
            .filter(|filters| &filters.request_headers)
            .or(to.filter(|filters| &filters.response_headers))
            .is_some();
        let is_hidden = has_secrets && !self.compares_secrets && is_written;
        let differs = from.filters != to.filters || old.timeouts != new.timeouts || old.retry != new.retry;
        (is_hidden || differs).then(|| {
            Effect::notice(
                FindingKind::OtherPlugins,
                "would meet other filters, timeouts or retries",
            )
        })
    }

    /// Reports a difference in the service, address or targets that receive the requests. `was_diverted` is true if a
    /// plugin that the change removes used to send the requests elsewhere.
    fn other_backend(&self, from: &Share, to: &Share, was_diverted: bool) -> Option<Effect> {
        let no_backend = |reason: String| Some(Effect::harm(FindingKind::NoBackend, reason));
        let old = self.before.service(from.service);
        let Some(new) = self.after.service(to.service) else {
            let status = to.status;
            let reason = format!("would get {status}, because the route has no service");
            return no_backend(reason).filter(|_| old.is_some() || was_diverted);
        };
        let (old_targets, new_targets) = (
            old.and_then(|old| self.before.targets(&old.host)),
            self.after.targets(&new.host),
        );
        if new_targets.as_ref().is_some_and(|targets| targets.is_empty()) {
            let had_backend = old.is_some() && old_targets.is_none_or(|targets| !targets.is_empty());
            let reason = format!("would get 503, because upstream {} has no targets", new.host);
            return no_backend(reason).filter(|_| had_backend || was_diverted);
        }
        let id = to.service?;
        if from.service != Some(id) {
            let name = self
                .after
                .model
                .name(("services", id))
                .map_or_else(|| id.to_string(), str::to_owned);
            return Some(Effect {
                harmful: old.is_some_and(|old| address(old) != address(new)),
                ..Effect::notice(
                    FindingKind::OtherService,
                    format!("would go to another service, {name}"),
                )
            });
        }
        let old = old?;
        if old.host == new.host && old_targets.is_some() && new_targets.is_none() {
            return no_backend(format!(
                "would lose upstream {}, and its name would be sought in the DNS",
                new.host
            ));
        }
        let predicate = if address(old) != address(new) {
            format!("would go to {} instead of {}", address(new), address(old))
        } else if old_targets != new_targets {
            format!(
                "would be balanced over other targets or weights of upstream {}",
                new.host
            )
        } else {
            return None;
        };
        Some(Effect::notice(FindingKind::OtherAddress, predicate))
    }

    /// Reports if `plugin` would send requests to an upstream without targets. The message does not name the upstream,
    /// because the role may not be allowed to see the plugin.
    fn other_upstream(&self, old: &Plugins<'_>, plugin: &Plugin) -> Option<Effect> {
        let (name, hosts) = (plugin.name.as_str(), plugin.values(Meaning::Upstream));
        let is_changed = || old.get(name).is_none_or(|before| !self.is_same(before, plugin));
        let fails = |host: &str| {
            let had_targets = self.before.targets(host).map(|targets| !targets.is_empty());
            match self.after.targets(host) {
                Some(targets) => targets.is_empty() && (had_targets != Some(false) || is_changed()),
                None => had_targets == Some(true),
            }
        };
        let mut hosts = hosts.iter().filter_map(|host| host.as_str());
        let has_template = hosts.clone().any(|host| host.contains("$("));
        let effect = if hosts.any(fails) {
            let is_zero = |share: &Value| share.as_f64() == Some(0.0);
            // With a zero share or a fallback, the failure is not certain. But a header or a consumer group may still
            // send clients to that upstream.
            let is_avoided = plugin.values(Meaning::Share).iter().any(is_zero)
                || plugin.values(Meaning::Fallback).contains(&Value::Bool(true));
            let failure = format!("get 503 where {name} sends them to an upstream without targets");
            match is_avoided {
                true => Effect::notice(FindingKind::Undecided, format!("may {failure}")),
                false => Effect::harm(FindingKind::NoBackend, format!("would {failure}")),
            }
        } else if has_template && (is_changed() || self.before.upstreams().any(fails)) {
            let predicate = format!("may lack a backend, since {name} takes the host from a template");
            Effect::notice(FindingKind::Undecided, predicate)
        } else {
            return None;
        };
        Some(effect.by(plugin))
    }

    /// Reports the effect of a plugin that runs after the change, or returns `None` if the plugin is unchanged.
    fn other_plugin(&self, old: &Plugins<'_>, plugin: &Plugin) -> Option<Effect> {
        let name = plugin.name.as_str();
        let refuses = plugin.likely_effect().controls_access() && !admits_anonymous(plugin);
        let effect = match old.get(name) {
            Some(before) if self.is_same(before, plugin) => return None,
            Some(before) if refuses && self.keeps_admitting(before, plugin).is_some() => {
                passes("would meet a changed", plugin)
            }
            Some(before) if refuses && !admits_anonymous(before) => Effect::notice(
                FindingKind::Undecided,
                format!("would meet a changed {name}, and the sample cannot tell whether they pass"),
            ),
            _ if refuses => Effect::harm(FindingKind::GainsProtection, format!("would have to pass {name}")),
            Some(_) => passes("would meet a changed", plugin),
            None if plugin.likely_effect().protects() && !is_unknown(plugin) => {
                Effect::notice(FindingKind::GainsProtection, format!("would also pass {name}"))
            }
            None => passes("would also pass", plugin),
        };
        Some(effect.by(plugin))
    }

    /// Returns whether the change only makes the plugin instance `id` admit more clients, and so can make no request fail.
    pub(crate) fn only_admits_more(&self, id: Uuid) -> bool {
        let (Some(old), Some(new)) = (self.before.model.plugin(id), self.after.model.plugin(id)) else {
            return false;
        };
        (old.scope, old.enabled, old.traffic) == (new.scope, new.enabled, new.traffic)
            && (new.effect.controls_access() || is_cors(new))
            && self.keeps_admitting(old, new) == Some(true)
    }

    fn keeps_admitting(&self, old: &Plugin, new: &Plugin) -> Option<bool> {
        let (model, sees_secrets) = (self.after.model, self.compares_secrets);
        let mut rules = model.descriptors().access_rules(&new.name).iter();
        let keeps = rules.all(|rule| keeps_admitting(model, (old, new), rule.field, sees_secrets));
        (keeps && new.effect.controls_access() && old.ordering == new.ordering).then_some(false)
    }

    fn is_same(&self, one: &Plugin, other: &Plugin) -> bool {
        std::ptr::eq(one, other)
            || (self.compares_secrets && one.name == other.name && one.is_configured_like(other))
    }
}

/// Builds the effect for a plugin that is added, removed or changed in a way that is not known to be harmful.
fn passes(verb: &str, plugin: &Plugin) -> Effect {
    let (kind, remark) = match is_unknown(plugin) {
        true => (FindingKind::Undecided, ", whose effect is unknown"),
        false => (FindingKind::OtherPlugins, ""),
    };
    Effect::notice(kind, format!("{verb} {}{remark}", plugin.name)).by(plugin)
}

/// Returns the upstream paths that these plugins set.
fn paths(plugins: &Plugins<'_>) -> Vec<Value> {
    let all = plugins.values().copied();
    all.flat_map(|plugin| plugin.values(Meaning::Path)).collect()
}

fn undecided_path() -> Effect {
    Effect::notice(
        FindingKind::Undecided,
        "may reach their service with another path",
    )
}

fn address(service: &ServiceRecord) -> String {
    format!("{}://{}:{}", service.protocol, service.host, service.port)
}

fn terminating<'r>(plugins: &Plugins<'r>) -> Option<&'r Plugin> {
    let mut all = plugins.values().copied();
    all.find(|plugin| plugin.likely_effect() == PluginKind::Terminates)
}

fn terminated(plugin: &Plugin, is_about_route: bool) -> Effect {
    let predicate = format!("would be answered by {}", plugin.name);
    let effect = Effect::harm(FindingKind::Terminated, predicate);
    effect.by(plugin).about_route(is_about_route)
}

/// Reports if requests would lose CORS. `moved_to` is the name of the new route if the requests move to a different route.
fn lost_cors(
    (from, old): (&Share, &Plugins<'_>),
    (to, new): (&Share, &Plugins<'_>),
    moved_to: Option<&str>,
) -> Option<Effect> {
    // Losing CORS does not show in any response status, so a guard that watches error rates would miss it.
    (has_cors(from, old) && !has_cors(to, new)).then(|| {
        let way = moved_to
            .map(|route| format!(" by going to route {route}"))
            .unwrap_or_default();
        let predicate = format!("would lose cors{way}, which pages of other origins need");
        Effect {
            plugin: old
                .values()
                .find(|plugin| is_cors(plugin))
                .map(|plugin| plugin.name.clone()),
            ..Effect::harm(FindingKind::LosesProtection, predicate).about_route(moved_to.is_none())
        }
    })
}

fn has_cors(share: &Share, plugins: &Plugins<'_>) -> bool {
    plugins.values().any(|plugin| is_cors(plugin)) || share.filter(|filters| &filters.cors).is_some()
}

fn is_cors(plugin: &Plugin) -> bool {
    plugin.descriptor.paths(Meaning::Origins).next().is_some()
}

fn is_unknown(plugin: &Plugin) -> bool {
    plugin.effect == PluginKind::Unknown
}

/// Returns whether this access control plugin lets requests without valid credentials through as an anonymous consumer.
fn admits_anonymous(plugin: &Plugin) -> bool {
    plugin.likely_effect().controls_access() && plugin.has_anonymous
}

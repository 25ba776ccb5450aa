//! Compares the services, addresses and targets that receive a request before and after a change. Whether a server that gets
//! more requests can serve them is a question for the counted load.

use crate::{
    effect::{Check, Effect, Outcome, Unchecked, What},
    fields::{Context, Rules, judge, tree},
    side::{Plugins, Side},
};
use serde_json::Value;
use troop_entities::{ServiceRecord, UpstreamRecord};
use troop_model::{Plugin, Server, Share};
use troop_schema::{Effect as PluginKind, Meaning, TrafficEffect, differences};
use uuid::Uuid;

pub(crate) struct Destinations<'a, 'r> {
    pub(crate) before: &'a Side<'r>,
    pub(crate) after: &'a Side<'r>,
    pub(crate) rules: &'a Rules,
    pub(crate) compares_secrets: bool,
}

impl<'r> Destinations<'_, 'r> {
    pub(crate) fn compare(
        &self,
        (from, old): (&Share, &Plugins<'_>),
        (to, new): (&Share, &Plugins<'_>),
        outcome: &mut Outcome,
    ) {
        if new
            .values()
            .any(|plugin| plugin.likely_effect() == PluginKind::Forwards)
        {
            return;
        }
        let diverts = |plugin: &&Plugin| {
            matches!(
                plugin.likely_effect(),
                PluginKind::Forwards | PluginKind::Reroutes
            )
        };
        let was_diverted = old
            .values()
            .any(|plugin| diverts(plugin) && !new.contains_key(plugin.name.as_str()));
        match self.lost_backend(from, to, was_diverted) {
            Some(lost) => outcome.effects.extend(lost.map(Effect::from)),
            None => self.of_services(from, to, outcome),
        }
        for plugin in new.values() {
            outcome
                .effects
                .extend(self.of_plugin(old, plugin).map(|effect| effect.by(&plugin.name)));
        }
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

    /// Returns `None` if the requests have a backend after the change. Otherwise it returns the loss, unless they had none
    /// before either. `was_diverted` is true if a plugin that the change removes used to send the requests elsewhere.
    fn lost_backend(&self, from: &Share, to: &Share, was_diverted: bool) -> Option<Option<What>> {
        let old = self.before.service(from.service);
        let Some(new) = self.after.service(to.service) else {
            return Some((old.is_some() || was_diverted).then_some(What::NoService(to.status)));
        };
        let (old_targets, new_targets) = (
            old.and_then(|old| self.before.targets(&old.host)),
            self.after.targets(&new.host),
        );
        if new_targets.as_ref().is_some_and(|targets| targets.is_empty()) {
            let had_backend = old.is_some() && old_targets.is_none_or(|targets| !targets.is_empty());
            return Some((had_backend || was_diverted).then(|| What::NoTargets(new.host.clone())));
        }
        let is_lost =
            old.is_some_and(|old| old.host == new.host) && old_targets.is_some() && new_targets.is_none();
        is_lost.then(|| Some(What::LosesUpstream(new.host.clone())))
    }

    fn of_services(&self, from: &Share, to: &Share, outcome: &mut Outcome) {
        let (old, Some(new)) = (self.before.service(from.service), self.after.service(to.service)) else {
            return;
        };
        let has_other_address = old.is_some_and(|old| address(old) != address(new));
        if from.service != to.service {
            let name = new
                .name
                .as_deref()
                .map_or_else(|| new.id.to_string(), str::to_owned);
            outcome.add(What::OtherService {
                name,
                has_other_address,
            });
        }
        // Requests that had no service or no target cannot fare worse.
        let has_backend = |old: &&ServiceRecord| !self.before.shares_of_servers(old).is_empty();
        let Some(old) = old
            .filter(|_| from.service == to.service || !has_other_address)
            .filter(has_backend)
        else {
            return;
        };
        let (before, after) = (
            self.before.shares_of_servers(old),
            self.after.shares_of_servers(new),
        );
        if has_other_address {
            outcome.add(What::OtherAddress {
                from: address(old),
                to: address(new),
            });
        } else if before != after {
            outcome.add(What::OtherTargets(new.host.clone()));
        }
        let upstreams = (self.before.upstream(&old.host), self.after.upstream(&new.host));
        let is_rebalanced = self.of_upstreams(upstreams, old.id, outcome);
        let grows = |(server, share): &(&Server, &f64)| {
            before
                .get(*server)
                .is_none_or(|earlier| **share > *earlier || (is_rebalanced && **share > 0.0))
        };
        let servers = Vec::from_iter(after.iter().filter(grows).map(|(server, _)| server.clone()));
        if let Some(upstream) = upstreams
            .0
            .filter(|old| keeps_clients(old) && (is_rebalanced || before != after))
        {
            outcome.add(Unchecked::Affinity(upstream.name.to_string()));
        }
        if !servers.is_empty() {
            outcome.ask(Check::Servers {
                service: old.id,
                servers,
            });
        }
    }

    /// Compares the fields of two upstreams and of their targets, and returns whether requests are balanced in another way.
    fn of_upstreams(
        &self,
        upstreams: (Option<&UpstreamRecord>, Option<&UpstreamRecord>),
        service: Uuid,
        outcome: &mut Outcome,
    ) -> bool {
        let (old, new) = match upstreams {
            (Some(old), Some(new)) => (old, new),
            (None, None) => return false,
            _ => {
                outcome.add(Unchecked::Field(Some("service"), "host".to_owned()));
                return true;
            }
        };
        let (plugins, mut is_rebalanced) = (Plugins::new(), false);
        let context = Context::of(&plugins, None);
        let trees = (!std::ptr::eq(old, new)).then(|| [old, new].map(tree));
        for difference in trees
            .iter()
            .flat_map(|[old, new]| differences(&self.rules.upstreams, old, new, !self.compares_secrets))
        {
            match difference.effect {
                Some(TrafficEffect::Balances) => is_rebalanced = true,
                Some(TrafficEffect::ChecksHealth) => outcome.ask(Check::Health {
                    service,
                    upstream: new.id,
                }),
                _ => outcome
                    .effects
                    .extend(judge(&difference, Some("upstream"), &context)),
            }
        }
        let earlier = std::collections::HashMap::<_, _>::from_iter(
            self.before
                .model
                .targets_of(old.id)
                .map(|(_, one)| (&one.target, one)),
        );
        for (_, target) in self.after.model.targets_of(new.id) {
            let Some(before) = earlier
                .get(&target.target)
                .filter(|before| !std::ptr::eq(**before, target))
            else {
                continue;
            };
            let trees = [*before, target].map(tree);
            for difference in differences(&self.rules.targets, &trees[0], &trees[1], false) {
                // The weights are compared as shares, so that a target which gets fewer requests needs no evidence.
                is_rebalanced |=
                    difference.effect == Some(TrafficEffect::Balances) && !difference.new.is_number();
                outcome
                    .effects
                    .extend(judge(&difference, Some("target"), &context));
            }
        }
        is_rebalanced
    }

    /// Reports if `plugin` would send requests to an upstream that changes. The message does not name the upstream, because
    /// the role may not be allowed to see the plugin.
    fn of_plugin(&self, old: &Plugins<'_>, plugin: &Plugin) -> Option<Effect> {
        let hosts = plugin.texts(Meaning::Upstream);
        let is_changed = old.get(plugin.name.as_str()).is_none_or(|before| {
            !(std::ptr::eq(*before, plugin) || self.compares_secrets && before.is_configured_like(plugin))
        });
        let fails = |host: &String| {
            let had_targets = self.before.targets(host).map(|targets| !targets.is_empty());
            match self.after.targets(host) {
                Some(targets) => targets.is_empty() && (had_targets != Some(false) || is_changed),
                None => had_targets == Some(true),
            }
        };
        if hosts.iter().any(fails) {
            // With a zero share or a fallback, the failure is not certain. But a header or a consumer group may still
            // send clients to that upstream.
            let is_avoided = plugin
                .values(Meaning::Share)
                .iter()
                .any(|share| share.as_f64() == Some(0.0))
                || plugin.values(Meaning::Fallback).contains(&Value::Bool(true));
            return Some(
                What::EmptyUpstream {
                    is_certain: !is_avoided,
                }
                .into(),
            );
        }
        let has_template = hosts.iter().any(|host| host.contains("$("));
        let changed = &self.after.changed_upstreams;
        let is_affected = match plugin.effect {
            _ if has_template => !changed.is_empty(),
            // An upstream that no service names is there for the scripts.
            PluginKind::Unknown => changed.iter().any(|name| self.before.is_only_for_plugins(name)),
            _ => hosts.iter().any(|host| changed.contains(host)),
        };
        is_affected.then(|| Unchecked::UpstreamOfPlugin.into())
    }
}

/// Returns whether the upstream sends each client to the same target again and again.
fn keeps_clients(upstream: &UpstreamRecord) -> bool {
    !matches!(upstream.hashing.hash_on.as_str(), "" | "none") || upstream.sticky_sessions_cookie.is_some()
}

fn address(service: &ServiceRecord) -> String {
    format!("{}://{}:{}", service.protocol, service.host, service.port)
}

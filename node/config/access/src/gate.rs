//! The checks that the requests of one route must pass on their way to one service, and who passes them.

use crate::{
    caller::{Caller, Callers},
    fields::value,
    lists::{Extent, entries, extent, text},
};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use troop_api_types::route_access::Audience;
use troop_entities::FiltersRecord;
use troop_model::{Model, Plugin, Route, Scope, Share, Traffic};
use troop_schema::{Access, AccessRule, Effect, Entries, Meaning, Property, Record, handshake_protocol};
use uuid::Uuid;

pub(crate) struct Gate<'m> {
    pub(crate) model: &'m Model,
    pub(crate) scope: Scope,
    pub(crate) traffic: Traffic,
    /// The instances that run for requests without a consumer, by the name of their plugin.
    pub(crate) plugins: BTreeMap<&'m str, &'m Plugin>,
    /// The filters whose rules for CORS apply.
    pub(crate) cors: Option<Arc<FiltersRecord>>,
    pub(crate) is_redirected: bool,
    pub(crate) needs_tls: bool,
    /// Whether all listeners of the route demand a client certificate.
    pub(crate) verifies_clients: bool,
}

impl<'m> Gate<'m> {
    pub(crate) fn of(model: &'m Model, route: &'m Route, share: &Share) -> Self {
        let is_plain =
            |protocol: &String| matches!(handshake_protocol(protocol), "http" | "grpc" | "tcp" | "udp");
        let verifies = |name: &Arc<str>| {
            let listener = model.find("listeners", name).and_then(|id| model.listener(id));
            listener.is_none_or(|listener| listener.verifies_clients)
        };
        Gate {
            cors: share
                .filters
                .iter()
                .rev()
                .flatten()
                .find(|filters| filters.cors.is_some())
                .cloned(),
            is_redirected: share.filter(|filters| &filters.redirect).is_some(),
            needs_tls: !route.protocols.iter().any(is_plain),
            verifies_clients: route
                .listeners
                .as_ref()
                .is_some_and(|names| names.iter().all(verifies)),
            ..Gate::of_scope(
                model,
                Scope::of(Some(share.route), share.service),
                route.traffic(),
            )
        }
    }

    /// Returns the gate of a route in this scope that has no filters.
    pub(crate) fn of_scope(model: &'m Model, scope: Scope, traffic: Traffic) -> Self {
        Gate {
            model,
            scope,
            traffic,
            plugins: model.plugins_of(scope, &[], traffic),
            cors: None,
            is_redirected: false,
            needs_tls: false,
            verifies_clients: false,
        }
    }

    /// Returns whether the gateway responds to every request itself.
    pub(crate) fn ends_requests(&self) -> bool {
        self.is_redirected
            || (self.any(Plugin::answers_all) && !self.any(|one| one.effect == Effect::Forwards))
    }

    /// Returns whether the gateway responds to every request with a client error.
    pub(crate) fn refuses_everybody(&self) -> bool {
        self.any(|one| one.answers_all() && refuses(one))
    }

    pub(crate) fn audience(&self, callers: &Callers<'_>) -> Audience {
        if self.any(is_script) {
            Audience::Unknown
        } else {
            self.known_audience(callers)
        }
    }

    /// Like [`Gate::audience`], but scripts are taken to admit everybody.
    pub(crate) fn known_audience(&self, callers: &Callers<'_>) -> Audience {
        let has_login = self.verifies_clients
            || self.any(|one| one.effect == Effect::Authenticates || self.demands_credential(one));
        let route = self.scope.route.and_then(|id| self.model.route(id));
        let mut sources = route.into_iter().flat_map(|route| route.sources.iter().flatten());
        let is_named = |ip: &String| extent(Entries::Addresses, ip) == Extent::Named;
        let has_sources =
            sources.clone().next().is_some() && sources.all(|one| one.ip.as_ref().is_some_and(is_named));
        match self.admits_strangers(callers) {
            _ if self.ends_requests() && (self.is_redirected || self.any(closes_route)) => Audience::Nobody,
            // Such a plugin serves no anonymous consumer.
            _ if self.any(serves_callers) && has_login => Audience::Authenticated,
            true if has_sources || self.any(|plugin| self.restricts_clients(plugin)) => Audience::Restricted,
            true => Audience::Everybody,
            false if has_login => Audience::Authenticated,
            false => Audience::Nobody,
        }
    }

    pub(crate) fn any(&self, test: impl Fn(&Plugin) -> bool) -> bool {
        self.plugins.values().any(|plugin| test(plugin))
    }

    /// Returns the instances of this route or service that run only for some consumer or group.
    pub(crate) fn client_plugins(&self) -> impl Iterator<Item = &'m Plugin> {
        let scopes = self
            .scope
            .preferred(&[])
            .into_iter()
            .filter(|scope| *scope != Scope::default());
        let all = scopes.flat_map(|scope| self.model.plugins_of_any_client(scope));
        all.filter(|plugin| self.runs_for_client(plugin))
    }

    /// Returns the instances of `plugin` that run here for some consumer or group, and that name no route or service.
    pub(crate) fn global_client_plugins<'g>(
        &'g self,
        plugin: &'g str,
    ) -> impl Iterator<Item = &'m Plugin> + 'g {
        let all = self.model.plugins_of_any_client(Scope::default());
        all.filter(move |instance| instance.name == plugin && self.runs_for_client(instance))
    }

    pub(crate) fn exemptions(&self) -> &'m [String] {
        self.model.exemptions(self.scope)
    }

    fn runs_for_client(&self, plugin: &Plugin) -> bool {
        !plugin.scope.is_for_all()
            && plugin.runs_for(self.traffic)
            && !plugin.scope.is_waived(&plugin.name, self.exemptions())
    }

    /// Returns whether some client without a credential passes, whatever its address. Scripts are taken to admit it.
    pub(crate) fn admits_strangers(&self, callers: &Callers<'_>) -> bool {
        if self.verifies_clients || self.any(|plugin| self.demands_credential(plugin)) {
            return false;
        }
        let names: Vec<String> = self
            .plugins
            .values()
            .filter_map(|plugin| self.anonymous(plugin))
            .collect();
        if names.is_empty() {
            let may_name = |plugin: &Plugin| {
                plugin.effect == Effect::Authorizes && plugin.descriptor.has(Property::NamesCaller)
            };
            return !self.any(|plugin| plugin.descriptor.has(Property::NeedsCaller)) || self.any(may_name);
        }
        names
            .iter()
            .filter_map(|name| callers.find(name))
            .any(|caller| self.lets_pass(&caller))
    }

    /// Returns whether the consumer may pass with its own credentials. A plugin that asks another server who is calling is
    /// taken to recognize it.
    pub(crate) fn admits(&self, caller: &Caller) -> bool {
        let knows = |plugin: &Plugin| {
            plugin
                .descriptor
                .credentials
                .is_none_or(|entity| caller.has.contains(entity))
        };
        let logins = || {
            self.plugins
                .values()
                .filter(|plugin| plugin.effect == Effect::Authenticates)
        };
        (self.verifies_clients || logins().any(|plugin| knows(plugin)))
            && logins().all(|plugin| knows(plugin) || !self.demands_credential(plugin))
            && self.lets_pass(caller)
    }

    /// Returns whether the instance refuses every request that lacks a credential.
    pub(crate) fn demands_credential(&self, plugin: &Plugin) -> bool {
        let rules = self.rules(plugin);
        match plugin.effect {
            Effect::Authenticates if !plugin.has_anonymous => {
                let may_exempt = |rule: &&AccessRule| {
                    matches!(rule.access, Some(Access::Exemption | Access::Verification(_)))
                };
                let mut rules = rules.iter().filter(may_exempt).peekable();
                rules.peek().is_none() || {
                    let config = plugin.config.to_record();
                    !rules.any(|rule| is_relaxed(rule, &config))
                }
            }
            Effect::Authorizes => rules
                .iter()
                .any(|rule| matches!(rule.access, Some(Access::Credential(_)))),
            _ => false,
        }
    }

    /// Returns whether the instance admits only clients that it lists, or that another server approves.
    fn restricts_clients(&self, plugin: &Plugin) -> bool {
        if plugin.effect != Effect::Authorizes {
            return spares_only_some(plugin);
        }
        let config = plugin.config.to_record();
        let lists_some = |rule: &AccessRule| {
            let listed = entries(value(&config, rule));
            matches!(rule.access, Some(Access::AllowList(Entries::Addresses)))
                && listed.iter().map(|entry| extent(Entries::Addresses, entry)).max() == Some(Extent::Named)
        };
        plugin.descriptor.has(Property::NamesCaller) || self.rules(plugin).iter().any(lists_some)
    }

    pub(crate) fn rules(&self, plugin: &Plugin) -> &'m [AccessRule] {
        self.model.descriptors().access_rules(&plugin.name)
    }

    fn anonymous(&self, plugin: &Plugin) -> Option<String> {
        let is_anonymous =
            |rule: &&AccessRule| plugin.has_anonymous && matches!(rule.access, Some(Access::Anonymous));
        let rule = self.rules(plugin).iter().find(is_anonymous)?;
        Some(text(value(&plugin.config.to_record(), rule)))
    }

    /// Returns whether a request that was attributed to the consumer passes the lists of groups and the consumer's own
    /// plugins.
    fn lets_pass(&self, caller: &Caller) -> bool {
        let groups: Vec<Uuid> = caller.groups.values().copied().collect();
        let scope = Scope {
            consumer: Some(caller.id),
            ..self.scope
        };
        let passes = |plugin: &Plugin| match plugin.effect {
            Effect::Terminates => plugin.scope.is_for_all() || !closes_route(plugin),
            Effect::Authorizes => self.passes_groups(plugin, caller),
            _ => true,
        };
        !caller.is_blocked()
            && self
                .model
                .plugins_of(scope, &groups, self.traffic)
                .into_values()
                .all(passes)
    }

    fn passes_groups(&self, plugin: &Plugin, caller: &Caller) -> bool {
        let config = plugin.config.to_record();
        let with_consumer_groups = plugin
            .values(Meaning::ConsumerGroups)
            .contains(&Value::Bool(true));
        let is_member = |group: &String| {
            caller.acl_groups.contains(group) || (with_consumer_groups && caller.groups.contains_key(group))
        };
        self.rules(plugin).iter().all(|rule| {
            let listed = entries(value(&config, rule));
            match rule.access {
                Some(Access::AllowList(Entries::Groups)) => listed.is_empty() || listed.iter().any(is_member),
                Some(Access::DenyList(Entries::Groups)) => !listed.iter().any(is_member),
                _ => true,
            }
        })
    }
}

/// Returns whether the field exempts some requests, or makes a check less strict than it is by default.
pub(crate) fn is_relaxed(rule: &AccessRule, config: &Record) -> bool {
    let rank = |order: &[&str], value: &Value| order.iter().position(|one| *one == text(value));
    match rule.access {
        Some(Access::Exemption | Access::Anonymous) => !entries(value(config, rule)).is_empty(),
        Some(Access::Strictness(order) | Access::Verification(order)) => {
            rank(order, value(config, rule)) > rank(order, &rule.default)
        }
        _ => false,
    }
}

/// Returns whether the instance runs code whose effect on access is unknown. Code that only transforms the gateway's own
/// responses admits nobody.
pub(crate) fn is_script(plugin: &Plugin) -> bool {
    plugin.effect == Effect::Unknown
}

/// Returns whether the instance answers with a client error, and spares no more than the clients that it names. It then protects
/// its route, whereas another status belongs to a maintenance page or a redirect.
pub(crate) fn refuses(plugin: &Plugin) -> bool {
    let status = plugin.answered().and_then(|answered| answered.status);
    status.is_some_and(|status| (400..500).contains(&status)) && spares_only_some(plugin)
}

/// Returns whether the instance responds with a client error to the requests that carry its trigger. That is a protection if
/// a client needs the same header to reach a page, which may depend on the server.
pub(crate) fn refuses_on_trigger(plugin: &Plugin) -> bool {
    plugin.answered().is_some_and(|answered| {
        answered.trigger.is_some() && answered.status.is_some_and(|status| (400..500).contains(&status))
    })
}

/// Returns whether the instance responds instead of the service, at least to all clients that it does not name.
fn spares_only_some(plugin: &Plugin) -> bool {
    let is_named = |entry: &String| extent(Entries::Addresses, entry) == Extent::Named;
    plugin
        .answered()
        .is_some_and(|answered| answered.trigger.is_none() && answered.exceptions.iter().all(is_named))
}

/// Returns whether the instance is itself the application that authenticated callers come for.
fn serves_callers(plugin: &Plugin) -> bool {
    plugin.effect == Effect::Terminates && plugin.descriptor.has(Property::NeedsCaller)
}

fn closes_route(plugin: &Plugin) -> bool {
    plugin.answers_all() && !serves_callers(plugin)
}

/// Returns whether a request of the consumer passes the lists of groups and the consumer's own plugins on every way of a route.
pub fn passes_checks(model: &Model, id: Uuid, caller: &Caller) -> bool {
    let shares = model.shares(id);
    model.route(id).is_some_and(|route| {
        shares
            .iter()
            .all(|share| Gate::of(model, route, share).lets_pass(caller))
    })
}

/// Returns whether the instance has any influence on who is admitted.
pub(crate) fn concerns_access(model: &Model, plugin: &Plugin) -> bool {
    plugin.effect.protects()
        || plugin.effect == Effect::Terminates
        || is_script(plugin)
        || model.descriptors().access_rules(&plugin.name).iter().any(|rule| {
            rule.access
                .is_some_and(|access| !matches!(access, Access::Neutral | Access::Credential(_)))
        })
}

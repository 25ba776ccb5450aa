//! The ways by which a changed record can harm a request. Only harm that came by one of them undoes a change. What is
//! not known here has all ways.

use serde_json::Value;
use std::{collections::BTreeSet, ops::BitOr};
use troop_api_types::traffic::{ErrorSource, TrafficError};
use troop_schema::{Category, Descriptors, Effect, Meaning, Property, Record};

/// A record before and after a change.
pub(super) type Versions = [Option<Record>; 2];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Ways(u8);

impl Ways {
    pub(super) const NONE: Ways = Ways(0);
    /// A plugin refuses the request, fails, or holds up its worker.
    pub(super) const PLUGIN: Ways = Ways(1);
    /// It takes longer, or gets less time.
    pub(super) const TIME: Ways = Ways(2);
    /// The service gets another request, or the client another response.
    pub(super) const MESSAGE: Ways = Ways(4);
    /// The handshake with the service fails.
    pub(super) const TLS: Ways = Ways(8);
    /// It goes to another address, or to none.
    pub(super) const ADDRESS: Ways = Ways(16);
    /// A plugin does not accept the credentials of the request.
    pub(super) const AUTHENTICATION: Ways = Ways(32);
    /// Its harm grows with the traffic, so it may show only in a later burst. No error is of this way alone.
    pub(super) const LOAD: Ways = Ways(64);
    pub(super) const ALL: Ways = Ways(127);
    /// What happens after the plugins cannot make them refuse credentials.
    const OF_SERVICES: Ways = Ways(Ways::ALL.0 & !Ways::AUTHENTICATION.0);
    const SAME_ADDRESS: Ways = Ways(Ways::PLUGIN.0 | Ways::TIME.0 | Ways::MESSAGE.0 | Ways::TLS.0);

    pub(super) fn has_any(self, other: Ways) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn of_error(error: &TrafficError, plugins: &Descriptors) -> Ways {
        // A plugin that asks a server refuses whatever that server refuses.
        let checks_credentials = |name: &str| {
            let plugin = plugins.get(name);
            plugin.effect == Effect::Authenticates && plugin.paths(Meaning::Upstream).next().is_none()
        };
        match (error.source, error.cause.as_str()) {
            (_, "plugin_response")
                if error.status == 401 && error.plugin.as_deref().is_some_and(checks_credentials) =>
            {
                Ways::AUTHENTICATION
            }
            // No guarded change can add a block.
            (_, "blocked") => Ways::NONE,
            // A plugin may show a certificate to a server of its own.
            (_, "plugin_failed") => Ways::PLUGIN | Ways::TLS,
            (ErrorSource::Plugin, _) | (_, "route_shed") => Ways::PLUGIN,
            (
                _,
                "connect_timeout" | "response_timeout" | "client_closed" | "service_limit"
                | "connections_short",
            ) => Ways::TIME,
            (_, "tls_failed" | "no_client_certificate") => Ways::TLS,
            (_, "connection_refused" | "unreachable" | "no_address" | "no_target" | "retry_budget") => {
                Ways::ADDRESS
            }
            (ErrorSource::Upstream, _) => Ways::MESSAGE,
            _ => Ways::ALL,
        }
    }

    pub(super) fn of_change(plugins: &Descriptors, entity: &str, versions: &Versions) -> Ways {
        let fields = changed_fields(versions);
        let of_callers = Ways::PLUGIN | Ways::AUTHENTICATION;
        match (entity, versions) {
            _ if fields.is_empty() => Ways::NONE,
            (_, [None, _]) if entity == "consumers" || is_credential(entity) => Ways::NONE,
            // Services are told who calls, and in which groups it is.
            ("consumers" | "acls", [Some(_), Some(_)]) => of_callers | Ways::MESSAGE,
            _ if is_about_callers(entity) => of_callers,
            ("certificates" | "snis", _) => Ways::TLS,
            ("ca_certificates", _) => Ways::TLS | of_callers,
            ("upstreams" | "targets", _) => Ways::OF_SERVICES,
            ("services", [Some(before), Some(after)]) => {
                let of_field = |name: &str| {
                    let [old, new] = [before, after].map(|own| own.get(name).and_then(Value::as_u64));
                    match name {
                        "connect_timeout" | "read_timeout" | "write_timeout" | "retries" if new > old => {
                            Ways::NONE
                        }
                        "connect_timeout" | "read_timeout" | "write_timeout" => Ways::TIME,
                        "path" => Ways::SAME_ADDRESS,
                        "enabled" | "name" | "protocol" => Ways::ALL,
                        _ => Ways::OF_SERVICES,
                    }
                };
                fields.into_iter().map(of_field).fold(Ways::NONE, Ways::bitor)
            }
            ("routes", [Some(_), Some(_)])
                if fields.is_disjoint(&BTreeSet::from(["service", "backends", "filters", "retry"])) =>
            {
                Ways::SAME_ADDRESS | of_callers
            }
            ("plugins", [before, _]) => {
                let of_version = |plugin| Ways::of_plugin(plugins, plugin, before.is_none());
                let all = versions.iter().flatten().map(of_version);
                all.fold(Ways::NONE, Ways::bitor)
            }
            _ => Ways::ALL,
        }
    }

    fn of_plugin(plugins: &Descriptors, instance: &Record, is_new: bool) -> Ways {
        let plugin = plugins.of_instance(instance);
        let mut ways = match plugin.effect {
            Effect::Observes => return Ways::PLUGIN,
            _ if plugin.has(Property::ChangesOnlyResponses) => return Ways::PLUGIN | Ways::TIME,
            Effect::Limits if is_new => return Ways::PLUGIN | Ways::TIME | Ways::LOAD,
            Effect::Limits | Effect::Authorizes | Effect::Authenticates | Effect::Transforms => {
                Ways::SAME_ADDRESS
            }
            _ => return Ways::ALL,
        };
        // Other plugins of these effects run after those that authenticate, or leave the credentials alone.
        let concerns_credentials = plugin.has(Property::NamesCaller)
            || plugin.has(Property::AffectsHandshakes)
            || plugin.paths(Meaning::Origins).next().is_some()
            || instance.get("ordering").is_some_and(|order| !order.is_null());
        if concerns_credentials {
            ways = ways | Ways::AUTHENTICATION;
        }
        // Limits and caches keep requests from a service.
        if !is_new && (plugin.effect == Effect::Limits || plugin.category == Category::Traffic) {
            ways = ways | Ways::LOAD;
        }
        ways
    }
}

impl BitOr for Ways {
    type Output = Ways;

    fn bitor(self, other: Ways) -> Ways {
        Ways(self.0 | other.0)
    }
}

/// Whether its undo would let somebody in whom the change has shut out.
pub(super) fn revokes(entity: &str, versions: &Versions) -> bool {
    match (entity, versions) {
        (_, [None, _]) | ("consumers" | "consumer_groups", [_, Some(_)]) => false,
        _ => is_about_callers(entity) && !changed_fields(versions).is_empty(),
    }
}

pub(super) fn is_about_callers(entity: &str) -> bool {
    entity.starts_with("consumer") || matches!(entity, "acls" | "keys") || is_credential(entity)
}

fn is_credential(entity: &str) -> bool {
    entity.ends_with("_credentials") || matches!(entity, "jwt_secrets" | "oauth2_tokens" | "sessions")
}

/// Without those on which no request depends.
pub(super) fn changed_fields(versions: &Versions) -> BTreeSet<&str> {
    let differs = |name: &&str| {
        let [old, new] = versions
            .each_ref()
            .map(|own| own.as_ref()?.get(*name).filter(|value| !value.is_null()));
        old != new && !matches!(*name, "tags" | "created_at" | "updated_at")
    };
    let names = versions.iter().flatten().flat_map(|record| record.keys());
    names.map(String::as_str).filter(differs).collect()
}

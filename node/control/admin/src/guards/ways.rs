//! The ways by which a changed record can harm a request. Only harm that came by one of them undoes a change. What is
//! not known here has all ways.

use serde_json::Value;
use std::{collections::BTreeSet, ops::BitOr};
use troop_api_types::traffic::{ErrorSource, TrafficError};
use troop_schema::{Descriptors, Effect, Record};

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
    pub(super) const ALL: Ways = Ways(31);

    pub(super) fn has_any(self, other: Ways) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn of_error(error: &TrafficError) -> Ways {
        match (error.source, error.cause.as_str()) {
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
        let same_address = Ways::PLUGIN | Ways::TIME | Ways::MESSAGE | Ways::TLS;
        match (entity, versions) {
            _ if fields.is_empty() => Ways::NONE,
            (_, [None, _]) if entity == "consumers" || is_credential(entity) => Ways::NONE,
            // Services are told who calls, and in which groups it is.
            ("consumers" | "acls", [Some(_), Some(_)]) => Ways::PLUGIN | Ways::MESSAGE,
            _ if is_about_callers(entity) => Ways::PLUGIN,
            ("certificates" | "snis", _) => Ways::TLS,
            ("ca_certificates", _) => Ways::TLS | Ways::PLUGIN,
            ("services", [Some(before), Some(after)]) => {
                let of_field = |name: &str| {
                    let [old, new] = [before, after].map(|own| own.get(name).and_then(Value::as_u64));
                    match name {
                        "connect_timeout" | "read_timeout" | "write_timeout" | "retries" if new > old => {
                            Ways::NONE
                        }
                        "connect_timeout" | "read_timeout" | "write_timeout" => Ways::TIME,
                        "path" => same_address,
                        _ => Ways::ALL,
                    }
                };
                fields.into_iter().map(of_field).fold(Ways::NONE, Ways::bitor)
            }
            ("routes", [Some(_), Some(_)])
                if fields.is_disjoint(&BTreeSet::from(["service", "backends", "filters", "retry"])) =>
            {
                same_address
            }
            ("plugins", [before, _]) => {
                let of_version = |plugin: &Record| match plugins.of_instance(plugin).effect {
                    Effect::Observes => Ways::PLUGIN,
                    Effect::Limits if before.is_none() => Ways::PLUGIN | Ways::TIME,
                    Effect::Limits | Effect::Authorizes | Effect::Authenticates | Effect::Transforms => {
                        same_address
                    }
                    _ => Ways::ALL,
                };
                versions
                    .iter()
                    .flatten()
                    .map(of_version)
                    .fold(Ways::NONE, Ways::bitor)
            }
            _ => Ways::ALL,
        }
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

//! Lint checks that need only a single entity.

use crate::{
    origins::{about_literal_origin, about_origin},
    warning::{Warning, label},
};
use serde_json::Value;
use troop_entities::{
    PluginRecord, RouteRecord, ServiceRecord, Typed, UnhealthyRecord, Unreadable, UpstreamRecord,
};
use troop_model::Subject;
use troop_schema::{
    Code, Descriptor, Flavor, InstanceLint, Meaning, Record, Registry, managed,
    pattern::{BODY_STEPS_MAX, Pattern},
};

const ANY_ORIGIN: &str = "lets every website act as the user, because all origins are allowed";

/// A callback that reports a warning, given its code, the affected field and the message.
type Warn<'a> = &'a mut dyn FnMut(Code, &str, &str);

/// Lints an entity that is not in a model.
pub fn of_record(registry: &Registry, subject: Subject, record: &Value) -> Vec<Warning> {
    let (entity, id) = subject;
    let is_typed = ["routes", "services", "upstreams", "plugins"].contains(&entity);
    let typed = is_typed.then(|| Typed::of_tree(entity, id, record).unwrap_or_else(Unreadable::salvaged));
    let name = record["name"].as_str();
    of_entity(registry, subject, name, typed.as_ref(), record.as_object()).0
}

/// Lints an entity by its typed form. `tree` is needed only if some text of the entity may mention a vault. For a
/// plugin instance, it also returns the result of [`linted`], which is costly to compute again.
pub(crate) fn of_entity(
    registry: &Registry,
    subject: Subject,
    name: Option<&str>,
    typed: Option<&Typed>,
    tree: Option<&Record>,
) -> (Vec<Warning>, InstanceLint) {
    let (mut found, mut lint) = (Vec::new(), InstanceLint::default());
    let mut warn = |code: Code, field: &str, message: &str| {
        found.push(Warning::new(code, subject, &label(subject, name), field, message));
    };
    match typed {
        Some(Typed::Route(route)) => {
            paths(route, &mut warn);
            flavored(route, registry.flavor(), &mut warn);
            forwarding(route, &mut warn);
            crate::expression::traps(route, &mut warn);
        }
        Some(Typed::Service(service)) => verification(service, &mut warn),
        Some(Typed::Upstream(upstream)) => {
            health_checks(upstream, &mut warn);
            if upstream.algorithm == "consistent-hashing" && upstream.hashing.hash_on == "none" {
                warn(
                    Code::NoEffect,
                    "algorithm",
                    "has no key to hash, because `hash_on` is none",
                );
            }
        }
        Some(Typed::Plugin(plugin)) => {
            let descriptor = registry.descriptors().get(&plugin.name);
            patterns(descriptor, plugin, &mut warn);
            lint = linted(descriptor, plugin);
            if let Some((code, field, message)) = lint.warning {
                warn(code, field, message);
            }
        }
        _ => {}
    }
    let entity = registry.entity(subject.0).zip(tree);
    for field in entity
        .into_iter()
        .flat_map(|(entity, tree)| entity.literal_references(tree))
    {
        let message =
            "is not looked up in a vault: only some fields accept a reference, and only as the whole value";
        warn(Code::LiteralReference, &field, message);
    }
    (found, lint)
}

/// Asks the plugin what it has to say about one of its instances.
pub(crate) fn linted(descriptor: Descriptor, instance: &PluginRecord) -> InstanceLint {
    if !descriptor.has_lint() {
        return InstanceLint::default();
    }
    // Serializing the configuration would parse it and then copy it.
    let mut record = serde_json::json!(PluginRecord {
        config: Default::default(),
        ..instance.clone()
    });
    record["config"] = instance.config.get().into_owned();
    descriptor.linted(&record)
}

fn paths(route: &RouteRecord, warn: Warn<'_>) {
    for (at, path) in route.paths().iter().enumerate() {
        if let Some((code, message)) = about_path(path) {
            warn(code, &format!("paths.{at}"), message);
        }
    }
    for (at, rule) in route.rules().iter().enumerate() {
        if let Some((kind, path)) = rule.path.as_ref().and_then(|path| path.plain())
            && let Some((code, message)) = about_path(path)
        {
            warn(code, &format!("match.rules.{at}.path.{kind}"), message);
        }
    }
}

/// Warns about a plain route path that looks like a query, a wildcard or a regular expression. Real paths such as
/// `/$metadata`, `/Items(1)`, `/c++` and `/v1/jobs:run` get no warning.
fn about_path(path: &str) -> Option<(Code, &'static str)> {
    if path.starts_with('~') {
        None
    } else if path.contains('?') && path.contains('=') && !path.contains('(') {
        Some((
            Code::QueryInPath,
            "matches no request, because the query does not belong to the path",
        ))
    } else if path.contains("/:") || path.contains("/{") || path.contains("/*") {
        Some((
            Code::LiteralPath,
            "looks like a wildcard or a parameter but is compared literally",
        ))
    } else if path.contains(|sign: char| r"\^[]{}|*?".contains(sign))
        || path.contains(".+")
        || path.ends_with('$')
    {
        Some((
            Code::LiteralPath,
            "looks like a regular expression but is compared literally",
        ))
    } else {
        None
    }
}

fn flavored(route: &RouteRecord, flavor: Flavor, warn: Warn<'_>) {
    if flavor == Flavor::Traditional {
        if route.r#match.is_none() && route.snis.iter().flatten().any(|name| name.contains('*')) {
            warn(
                Code::NoEffect,
                "snis",
                "has a wildcard, which matches no name with `router_flavor = traditional`",
            );
        }
        return;
    }
    if route.path_handling.as_deref() == Some("v1") {
        let message =
            "has no effect without `router_flavor = traditional`; the same holds for all other routes";
        warn(Code::NoEffect, "path_handling", message);
    }
    let priority = route.regex_priority.unwrap_or(0);
    if !route.paths().iter().any(|path| path.starts_with('~')) {
        return;
    }
    // Kong: the number of headers, shifted left by one bit, shares bits with `regex_priority` in the route's overall
    // priority.
    let headers = route.headers.as_ref().map_or(0, |headers| headers.len());
    let lost = priority & i64::try_from(headers * 2).unwrap_or(0);
    if !(0..1024).contains(&priority) {
        let message = "overflows into the other rules of the order, as in Kong, so a smaller value may be tried before a greater one";
        warn(Code::RegexPriority, "regex_priority", message);
    } else if lost != 0 {
        let message = format!(
            "ranks no higher than {}, because it overlaps the number of `headers`, as in Kong",
            priority - lost
        );
        warn(Code::RegexPriority, "regex_priority", &message);
    }
}

fn forwarding(route: &RouteRecord, warn: Warn<'_>) {
    let backends = route.backends();
    if !backends.is_empty() && backends.iter().all(|backend| backend.weight == 0) {
        warn(
            Code::AlwaysFails,
            "backends",
            "all have the weight 0, so no request is forwarded",
        );
    }
    for (at, backend) in backends.iter().enumerate() {
        // Warn only for the default status 500, because any other status was set on purpose. Routes of the Kubernetes
        // controller are skipped, because it reports their backends in the resource's status.
        if backend.service.is_none()
            && backend.status == 500
            && backend.weight != 0
            && route
                .filters
                .iter()
                .chain(&backend.filters)
                .all(|filters| filters.redirect.is_none())
            && !managed::is_id(route.id)
        {
            let message = "is not set, so the requests in this backend's share get a 500";
            warn(Code::AlwaysFails, &format!("backends.{at}.service"), message);
        }
    }
    let has_any = |list: &Option<Vec<String>>| list.iter().flatten().any(|one| one == "*");
    for (field, filters) in route.all_filters() {
        let Some(cors) = filters.cors.as_ref().filter(|cors| cors.credentials) else {
            continue;
        };
        if has_any(&cors.origins) {
            warn(Code::AnyOrigin, &format!("{field}.cors.credentials"), ANY_ORIGIN);
        }
        if has_any(&cors.exposed_headers) {
            warn(
                Code::NoEffect,
                &format!("{field}.cors.exposed_headers"),
                "has *, which is no wildcard with `credentials`",
            );
        }
    }
}

/// Warns if a service has `ca_certificates` but disables verification. A null `tls_verify` gets no warning, because
/// each node's settings then decide.
fn verification(service: &ServiceRecord, warn: Warn<'_>) {
    if service.tls_verify == Some(false)
        && service
            .ca_certificates
            .as_ref()
            .is_some_and(|ids| !ids.is_empty())
    {
        warn(
            Code::NoEffect,
            "ca_certificates",
            "are not used: with `tls_verify: false`, any certificate is accepted",
        );
    }
}

fn counts_any(limits: &UnhealthyRecord) -> bool {
    limits.tcp_failures > 0 || limits.timeouts > 0 || limits.http_failures > 0
}

pub(crate) fn has_health_checks(upstream: &UpstreamRecord) -> bool {
    let checks = &upstream.healthchecks;
    checks.active.healthy.interval > 0.0 || counts_any(&checks.passive.unhealthy)
}

fn health_checks(upstream: &UpstreamRecord, warn: Warn<'_>) {
    let checks = &upstream.healthchecks;
    let (active, passive) = (&checks.active.unhealthy, &checks.passive.unhealthy);
    let (probes, probes_unhealthy) = (checks.active.healthy.interval > 0.0, active.interval > 0.0);
    let has_path = !["", "/"].contains(&checks.active.http_path.as_str());
    let ejects = upstream.ejection_time.is_some_and(|seconds| seconds > 0.0);
    // Active probes of only unhealthy targets are intentional if they serve to restore targets that passive checks have
    // marked unhealthy.
    let is_meant_to_probe = if probes_unhealthy {
        !counts_any(passive)
    } else {
        has_path
    };

    let mut of_active = |code: Code, message: &str| warn(code, "healthchecks.active", message);
    if probes && !counts_any(active) {
        of_active(
            Code::NeverUnhealthy,
            "never takes a target out, because all its limits of failures are 0",
        );
    } else if probes && active.tcp_failures == 0 && passive.tcp_failures == 0 {
        of_active(
            Code::NeverUnhealthy,
            "never takes out a target that refuses connections, because `unhealthy.tcp_failures` is 0",
        );
    } else if !probes && is_meant_to_probe {
        of_active(
            Code::NeverUnhealthy,
            "never probes a healthy target, because `healthy.interval` is 0",
        );
    }
    let comes_back = probes_unhealthy && checks.active.healthy.successes > 0;
    if !comes_back && probes && counts_any(active) {
        of_active(
            Code::NeverHealthy,
            "never brings back a target that it marks unhealthy",
        );
    } else if !comes_back && counts_any(passive) && upstream.ejection_time == Some(0.0) {
        warn(
            Code::NeverHealthy,
            "ejection_time",
            "is 0, so nothing brings back a target that passive checks mark unhealthy",
        );
    }
    if ejects && !counts_any(passive) {
        warn(
            Code::NoEffect,
            "ejection_time",
            "applies only to passive checks, whose limits of failures are all 0",
        );
    }
    if checks.threshold >= 100.0 {
        warn(
            Code::AlwaysFails,
            "healthchecks.threshold",
            "cannot be exceeded, so every request gets a 503",
        );
    }
}

fn patterns(plugin: Descriptor, instance: &PluginRecord, warn: Warn<'_>) {
    for &(field, meaning) in plugin.fields {
        let (code, about) = match meaning {
            Meaning::Origins => (Code::CorsOrigin, about_origin as fn(&str) -> Option<String>),
            Meaning::LiteralOrigins => (
                Code::CorsOrigin,
                about_literal_origin as fn(&str) -> Option<String>,
            ),
            Meaning::UncheckedPattern => (Code::AlwaysFails, about_pattern as fn(&str) -> Option<String>),
            _ => continue,
        };
        let config = &*instance.config.get();
        let is_single = config[field].is_string();
        for (at, value) in troop_schema::values_at(config, field).into_iter().enumerate() {
            if let Some(message) = value.as_str().and_then(about) {
                let place = if is_single {
                    format!("config.{field}")
                } else {
                    format!("config.{field}.{at}")
                };
                warn(code, &place, &message);
            }
        }
    }
}

fn about_pattern(text: &str) -> Option<String> {
    let is_invalid = Pattern::new(text, BODY_STEPS_MAX).is_err();
    is_invalid.then(|| "is not a regular expression, so every request gets a 500".to_owned())
}

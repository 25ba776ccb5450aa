//! What an Ingress loses to those that claimed a host or a path before it. Of equal rules, the router tries the
//! holder's first. A rule of another namespace that the router would prefer for its conditions is left out. Without
//! `kubernetes_shared_hosts`, a host belongs to the namespace that named it first.

use crate::{
    ingress_kinds::{BY_HOST, BY_LOCATION, Classes, Ingress, class_name, location_key},
    ingress_rule::{PathMatch, Rule},
    kong::route_annotations::{self, Matching},
    model::{Object, Output, View},
};

pub fn resolve(view: &View<'_>, ingress: &Object<Ingress>, rules: &mut Vec<Rule>, out: &mut Output) {
    rules.retain_mut(|rule| {
        let (host, mut aliases) = (rule.host.clone(), std::mem::take(&mut rule.aliases));
        let mut stays = |host: &str| {
            (host.is_empty() || may_use_host(view, ingress, host, out))
                && may_use_path(view, ingress, host, rule, out)
        };
        aliases.retain(|alias| stays(alias));
        let is_kept = stays(host.as_deref().unwrap_or_default());
        rule.aliases = aliases;
        is_kept
    });
}

/// If not, the Ingress gets an Event.
pub fn may_use_host(view: &View<'_>, ingress: &Object<Ingress>, host: &str, out: &mut Output) -> bool {
    let Some(owner) = foreign_owner(view, ingress, host) else {
        return true;
    };
    let message = format!(
        "the host {host} is left out: it belongs to the namespace of {}",
        owner.reference()
    );
    out.warning(ingress, "Conflict", message);
    false
}

/// The Ingress by which another namespace has the host, or a wildcard for it.
pub fn foreign_owner<'a>(
    view: &View<'a>,
    ingress: &Object<Ingress>,
    host: &str,
) -> Option<&'a Object<Ingress>> {
    if view.options().shared_hosts {
        return None;
    }
    let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    let names = [Some(host), wildcard.as_deref()].into_iter().flatten();
    let owners = names.filter_map(|name| Some((view.holder::<Ingress>(BY_HOST, name)?, name)));
    let (owner, _) = owners.min_by_key(|&(owner, name)| view.turn(owner, BY_HOST, name))?;
    (owner.meta.namespace != ingress.meta.namespace).then_some(owner)
}

/// Puts the rule behind those of earlier claims, and tells the Ingress of its rivals.
fn may_use_path(
    view: &View<'_>,
    ingress: &Object<Ingress>,
    host: &str,
    rule: &mut Rule,
    out: &mut Output,
) -> bool {
    let key = location_key(host, rule.as_written());
    let (what, mut claimants): (String, Vec<&Object<Ingress>>) = match rule.as_written() {
        Some((_, path)) => (format!("{host}{path}"), view.claimants(BY_LOCATION, &key)),
        None if rule.path == PathMatch::Fallback => (
            "the default backend".to_owned(),
            default_backend_holder(view, host).into_iter().collect(),
        ),
        // Of a snippet, which only the namespace of the host may have.
        None => return true,
    };
    claimants.retain(|other| host.is_empty() || foreign_owner(view, other, host).is_none());
    let is_neighbour = |other: &Object<Ingress>| other.meta.namespace != ingress.meta.namespace;
    let mut sides = claimants.split(|other| !is_neighbour(other) && other.meta.name == ingress.meta.name);
    let (earlier, later) = (sides.next().unwrap_or_default(), sides.next().unwrap_or_default());
    if earlier.is_empty() && later.is_empty() {
        return true;
    }
    let ages = earlier.iter().map(|other| other.meta.age_order());
    if !ages.chain([ingress.meta.age_order()]).is_sorted() {
        rule.earlier_claims = rule.earlier_claims.max(earlier.len());
    }
    // Those of the rule: a canary adds headers.
    let own = Matching {
        methods: rule.methods.clone(),
        headers: rule.headers.clone(),
        ..conditions(ingress, rule)
    };
    let mut holders = earlier.iter().copied();
    if let Some(holder) =
        holders.find(|other| is_neighbour(other) && overrides(&own, &conditions(other, rule)))
    {
        let message = format!(
            "{what} is left out: it would take requests from {}, which had it first",
            holder.reference()
        );
        out.warning(ingress, "Conflict", message);
        return false;
    }
    if !rule.suffix.is_empty() {
        return true;
    }
    let competes = |other: &Object<Ingress>| {
        let theirs = conditions(other, rule);
        ties(&own, &theirs) || (is_neighbour(other) && overrides(&theirs, &own))
    };
    if let Some(holder) = earlier.iter().find(|other| ties(&own, &conditions(other, rule))) {
        let message = format!(
            "{what} loses its requests to {}, which had it first",
            holder.reference()
        );
        out.warning(ingress, "Conflict", message);
    } else if let Some(rival) = later.iter().find(|other| competes(other)) {
        let message = format!(
            "{what} keeps its requests, but {} claims it too",
            rival.reference()
        );
        out.warning(ingress, "Conflict", message);
    }
    true
}

/// An Ingress claims it both for its hosts and for any host. Its class decides which of these it serves.
fn default_backend_holder<'a>(view: &View<'a>, host: &str) -> Option<&'a Object<Ingress>> {
    let (classes, key) = (Classes::of(view), location_key(host, None));
    let serves = |other: &&Object<Ingress>| {
        let is_nginx = classes
            .find(class_name(other))
            .is_some_and(|class| class.is_nginx);
        if is_nginx && !other.spec.rules.is_empty() {
            other.spec.rules.iter().any(|rule| rule.host == host)
        } else {
            host.is_empty()
        }
    };
    // Thousands may have one, and must not all depend on each other.
    let first = view.holder::<Ingress>(BY_LOCATION, &key).filter(serves);
    first.or_else(|| {
        view.claimants::<Ingress>(BY_LOCATION, &key)
            .into_iter()
            .find(serves)
    })
}

/// What the annotations of an Ingress add to the path of this rule. With an invalid one, the whole path is closed.
fn conditions(ingress: &Object<Ingress>, rule: &Rule) -> Matching {
    let matching = route_annotations::matching(&ingress.reference(), &ingress.meta, &mut Output::default());
    let mut matching = matching.unwrap_or_default();
    if !matches!(rule.path, PathMatch::Regex(_)) {
        matching.regex_priority = None;
    }
    matching
}

/// Whether `one` is tried first whatever the claims are, and may match requests of `other`.
fn overrides(one: &Matching, other: &Matching) -> bool {
    rank(one) > rank(other) && overlap(one, other)
}

/// Whether only the claims decide about some requests.
fn ties(one: &Matching, other: &Matching) -> bool {
    rank(one) == rank(other) && one.headers == other.headers && overlap(one, other)
}

/// As the router orders rules with the same host and path.
fn rank(matching: &Matching) -> (i64, bool, usize) {
    let priority = matching.regex_priority.unwrap_or_default();
    (priority, !matching.methods.is_empty(), matching.headers.len())
}

/// Headers do not keep rules apart: a request can have several values of one.
fn overlap(one: &Matching, other: &Matching) -> bool {
    let meet = |one: &[String], other: &[String]| {
        let is_open = |list: &[String]| list.is_empty() || list.iter().any(|value| value.starts_with('*'));
        is_open(one) || is_open(other) || one.iter().any(|value| other.contains(value))
    };
    meet(&one.methods, &other.methods) && meet(&one.snis, &other.snis)
}

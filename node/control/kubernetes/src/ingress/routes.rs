//! Converts the rules of an Ingress into route entities. Kong: paths with the same host and backend form one route,
//! named `NAMESPACE.INGRESS.SERVICE.HOST.PORT`, so they share their rate limits and metrics.

use crate::{
    ingress_kinds::Ingress,
    ingress_rule::{PathMatch, Rule},
    kong::{
        backend::{self, Backend},
        plugins::{self, Attached, Scope},
    },
    model::{Object, Output, View},
};
use serde_json::{Value, json};
use std::{collections::HashMap, mem};
use troop_expression::{Flavor, RouteRegex};

/// The maximum number of rules in the `match` field of a route.
const RULES_MAX: usize = 128;
/// The lowest `priority` that a rule in a route's `match` can have. It is used for default backends.
const FALLBACK_PRIORITY: i64 = -8_000_000;
const CLOSED_STATUS: u16 = 503;

/// A group of rules that differ only in their match conditions, and therefore become one route.
struct Group {
    /// The fields that the rules share. Its path, priority, methods and headers are cleared.
    common: Rule,
    conditions: Vec<Value>,
    /// The paths of the group's rules, for use in Event messages.
    paths: Vec<String>,
}

pub fn add(view: &View<'_>, ingress: &Object<Ingress>, rules: Vec<Rule>, out: &mut Output) {
    if rules.is_empty() {
        return;
    }
    let meta = &ingress.meta;
    let attached = plugins::attached(view, &ingress.reference(), meta, &[], out);
    let mut names: HashMap<String, usize> = HashMap::new();
    for (position, group) in groups(rules).into_iter().enumerate() {
        let Group {
            common,
            conditions,
            paths,
        } = group;
        let mut name = name(ingress, &common);
        let earlier = names.entry(name.clone()).or_default();
        if *earlier > 0 {
            name = format!("{name}~{earlier}");
        }
        *earlier += 1;
        // `~` sorts after every creation date, so a rule with earlier claims against it is tried later.
        let since = match common.earlier_claims {
            0 => meta.created.clone(),
            count => format!("~{count:06}"),
        };
        let mut route = json!({
            "name": name,
            "protocols": ["http", "https"],
            "strip_path": false,
            "preserve_host": true,
            "match": {
                "wildcard": "one_label",
                "order": format!("{since} {} {position:04}", meta.key()),
                "rules": conditions,
            },
        });
        if let Some(host) = &common.host {
            let mut hosts = vec![host];
            for alias in &common.aliases {
                if !hosts.contains(&alias) {
                    hosts.push(alias);
                }
            }
            route["hosts"] = json!(hosts);
        }
        let key = format!("{} {name}", ingress.reference());
        match destination(view, ingress, &common, &attached, out) {
            Ok((field, value)) => {
                route[field] = value;
                for (field, value) in &common.route {
                    route[field] = value.clone();
                }
                let id = out.entity(ingress, "routes", &key, common.with_dialect(route));
                for plugin in &common.plugins {
                    let mut record =
                        json!({ "name": plugin.name, "config": plugin.config, "route": { "id": id } });
                    if plugin.is_external_only {
                        record["external_only"] = true.into();
                    }
                    if !plugin.ordering.is_null() {
                        record["ordering"] = plugin.ordering.clone();
                    }
                    out.entity(ingress, "plugins", &format!("{} {id}", plugin.name), record);
                }
                if let Ok(attached) = &attached {
                    attached.add_to(Scope::Route(id), out);
                }
            }
            Err(reason) => {
                route["backends"] = json!([{ "status": CLOSED_STATUS }]);
                out.entity(ingress, "routes", &key, common.with_dialect(route));
                let message = format!("{} answers {CLOSED_STATUS}: {reason}", paths.join(", "));
                out.warning(ingress, "RouteClosed", message);
            }
        }
    }
}

fn groups(rules: Vec<Rule>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for mut rule in rules {
        let host = rule.host.as_deref().unwrap_or_default();
        let path = match rule.written.take() {
            Some((_, path)) if host.is_empty() && path.is_empty() => "/".to_owned(),
            Some((_, path)) => format!("{host}{path}"),
            None => "the default backend".to_owned(),
        };
        let condition = take_condition(&mut rule);
        let fits = |group: &Group| group.common == rule && group.conditions.len() < RULES_MAX;
        match groups.iter().position(fits) {
            Some(at) => {
                groups[at].conditions.push(condition);
                groups[at].paths.push(path);
            }
            None => groups.push(Group {
                common: rule,
                conditions: vec![condition],
                paths: vec![path],
            }),
        }
    }
    groups
}

/// Removes the match conditions from `rule` and returns them as an entry for a route's `match.rules`. If a regex does
/// not compile, the rule responds with 503 and is widened to match every request that the regex could have matched.
fn take_condition(rule: &mut Rule) -> Value {
    let mut priority = mem::take(&mut rule.priority);
    let path = match mem::take(&mut rule.path) {
        PathMatch::Exact(path) => json!({ "exact": path }),
        PathMatch::Segments(path) => json!({ "prefix": path }),
        PathMatch::Prefix(path) => json!({ "starts_with": path }),
        PathMatch::Regex(regex) if compiles(&regex) => json!({ "regex": regex }),
        PathMatch::Regex(regex) => {
            rule.close(format!(
                "{regex:?} is not a valid regex; lookaround and backreferences are not supported"
            ));
            priority = 0;
            json!({ "starts_with": literal_start(&regex) })
        }
        PathMatch::Fallback => {
            priority = FALLBACK_PRIORITY;
            json!({ "prefix": "/" })
        }
    };
    let mut condition = json!({ "path": path, "priority": priority });
    let mut methods = mem::take(&mut rule.methods);
    if !methods.is_empty() {
        methods.sort();
        methods.dedup();
        condition["methods"] = methods.into();
    }
    let (headers, invalid): (Vec<Value>, Vec<Value>) = mem::take(&mut rule.headers)
        .into_iter()
        .partition(|header| header["regex"].as_str().is_none_or(compiles));
    if let Some(header) = invalid.first() {
        rule.close(format!(
            "the regex for the header {} is not valid",
            header["name"]
        ));
    }
    if !headers.is_empty() {
        condition["headers"] = headers.into();
    }
    condition
}

fn compiles(regex: &str) -> bool {
    RouteRegex::new(regex, Flavor::Traditional).is_ok()
}

fn literal_start(regex: &str) -> &str {
    let regex = regex.trim_start_matches("(?i)").trim_start_matches('^');
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/-_".contains(letter);
    let start = regex.split(|letter| !is_plain(letter)).next();
    start.filter(|start| start.starts_with('/')).unwrap_or("/")
}

fn name(ingress: &Object<Ingress>, rule: &Rule) -> String {
    let meta = &ingress.meta;
    let host = rule.host.as_deref().unwrap_or_default().replace('*', "_");
    let backend = rule
        .backend
        .as_ref()
        .or(rule.split.first().map(|(_, backend)| backend));
    let name = match backend {
        Some(Backend { service, port, .. }) => {
            format!("{}.{}.{service}.{host}.{port}", meta.namespace, meta.name)
        }
        None => format!("{}.{}..{host}", meta.namespace, meta.name),
    };
    match rule.suffix.as_str() {
        "" => name,
        suffix => format!("{name}.{suffix}"),
    }
}

/// Returns the name and value of the route field that selects the backend (`service` or `backends`). An error gives the
/// reason why the route must respond with 503.
fn destination(
    view: &View<'_>,
    ingress: &Object<Ingress>,
    rule: &Rule,
    attached: &Result<Attached<'_>, String>,
    out: &mut Output,
) -> Result<(&'static str, Value), String> {
    if let Some(reason) = &rule.closed {
        return Err(reason.clone());
    }
    let mut names = attached.as_ref().map_err(String::clone)?.names();
    if let Some(name) = names.find(|name| rule.plugins.iter().any(|plugin| plugin.name == *name)) {
        return Err(format!(
            "annotations need the plugin {name}, and konghq.com/plugins names one too"
        ));
    }
    let namespace = &ingress.meta.namespace;
    if rule.split.is_empty() {
        let Some(backend) = &rule.backend else {
            return Ok(("service", Value::Null));
        };
        let id = backend::service(view, namespace, backend, out).map_err(|error| error.to_string())?;
        return Ok(("service", json!({ "id": id })));
    }
    let share = |(weight, backend): &(u32, Backend)| match backend::service(view, namespace, backend, out) {
        Ok(id) => json!({ "service": id, "weight": weight }),
        Err(error) => {
            let message = format!("a share of the requests is answered with {CLOSED_STATUS}: {error}");
            out.warning(ingress, "RouteClosed", message);
            json!({ "status": CLOSED_STATUS, "weight": weight })
        }
    };
    Ok(("backends", rule.split.iter().map(share).collect()))
}

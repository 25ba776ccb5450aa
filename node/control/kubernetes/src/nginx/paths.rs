//! Which requests a rule matches, and the path that its backend gets.
//! `use-regex` or `rewrite-target` makes all paths of a host regular expressions that ignore case and are anchored only
//! at their start, and the longest is tried first. Unlike in ingress-nginx, paths of other namespaces keep their meaning.

use super::{
    annotations::{Annotations, problem},
    context::{Context, Host, field},
    headers, lookahead, variables,
};
use crate::{
    ingress_kinds::{BY_HOST, BY_PATH, Ingress, path_key},
    ingress_rule::{PathMatch, Rule},
};
use serde_json::json;
use troop_expression::{Flavor, RouteRegex};

/// Kong tries its regular expressions before all prefixes. No path is this long.
pub const BEFORE_ALL_PATHS: i64 = 1_000_000;

pub fn select(cx: &Context<'_, '_>, host: &Host<'_>, rule: &mut Rule) {
    let Some(path) = written(rule).map(str::to_owned) else {
        return;
    };
    if matches!(rule.path, PathMatch::Regex(_)) {
        rule.priority += if host.has_regex { BEFORE_ALL_PATHS } else { 0 };
    } else if host.is_regex || cx.annotations.is_on("use-regex") || target(cx.annotations, rule).is_some() {
        let pattern = format!("(?i){}", lookahead::remove(&path).as_deref().unwrap_or(&path));
        if RouteRegex::new(&pattern, Flavor::Traditional).is_ok() {
            (rule.path, rule.priority) = (PathMatch::Regex(pattern), regex_priority(cx, rule, &path));
        } else {
            // What it was meant for must not go to a shorter path, which may have less protection.
            let is_literal = |letter: &char| letter.is_ascii_alphanumeric() || "/_-".contains(*letter);
            let start: String = path.chars().take_while(is_literal).collect();
            (rule.path, rule.priority) = (PathMatch::Regex(format!("(?i){start}")), length(&start) + 1);
            rule.close(format!(
                "the path {path} is no regular expression that troop supports: there are no backreferences, and the only lookaround is like (?!a|b).* at the end"
            ));
        }
    } else if host.has_regex {
        // The order among such paths stays what it is without a priority.
        let is_segments = matches!(rule.path, PathMatch::Segments(_));
        rule.priority = length(if is_segments {
            path.trim_end_matches('/')
        } else {
            &path
        });
    }
}

/// The router prefers a regex to a prefix, but an older Ingress of another namespace must keep the same path.
fn regex_priority(cx: &Context<'_, '_>, rule: &Rule, path: &str) -> i64 {
    let meta = &cx.ingress.meta;
    let as_written = rule.as_written();
    let key = path_key(meta, rule.host.as_deref().unwrap_or_default(), as_written);
    match cx.view.holder::<Ingress>(BY_PATH, &key) {
        Some(oldest) if oldest.meta.namespace != meta.namespace => length(path.trim_end_matches('/')) - 1,
        _ => length(path),
    }
}

/// `rewrite-target`, unless it is the path itself.
pub fn target<'v>(annotations: Annotations<'v>, rule: &Rule) -> Option<&'v str> {
    let path = written(rule)?;
    annotations
        .text("rewrite-target")
        .filter(|target| *target != path)
}

/// The target replaces the whole path, not only what the regex matched.
pub fn rewrite(cx: &Context<'_, '_>, rule: &mut Rule) -> Result<(), String> {
    let Some(target) = target(cx.annotations, rule) else {
        return Ok(());
    };
    let template = variables::replace(target, |name| variables::of_objects(&cx.ingress.meta, rule, name));
    if !variables::has_only_groups(&template) {
        return Err(problem("rewrite-target", "has a variable other than $1 to $9"));
    }
    field(rule, "filters")["rewrite"]["path"] = json!({ "template": template });
    if let Some(prefix) = cx.annotations.text("x-forwarded-prefix") {
        if prefix.contains('$') {
            return Err(problem("x-forwarded-prefix", "has a variable"));
        }
        headers::set(rule, "request_headers", "X-Forwarded-Prefix", prefix);
    }
    Ok(())
}

/// `server-alias`. A name that another Ingress has as its host, or that another namespace had first, is left out.
pub fn add_aliases(cx: &mut Context<'_, '_>, host: &Host<'_>, rule: &mut Rule) {
    let Some(owner) = host.aliases.filter(|_| rule.host.is_some()) else {
        return;
    };
    for alias in Annotations::of(&owner.meta).list("server-alias") {
        let alias = alias.to_ascii_lowercase();
        let name = alias.strip_prefix("*.").unwrap_or(&alias);
        if !name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
        {
            cx.warn(
                "server-alias",
                "has an element that is no host name, which is ignored",
            );
            continue;
        }
        let users = cx.view.claimants::<Ingress>(BY_HOST, &alias);
        let is_host = users
            .iter()
            .any(|other| other.spec.rules.iter().any(|rule| rule.host == alias));
        let is_foreign = users
            .first()
            .is_some_and(|first| first.meta.namespace != owner.meta.namespace);
        if !is_host && !is_foreign && !rule.aliases.contains(&alias) {
            rule.aliases.push(alias);
        } else if is_foreign {
            cx.warn(
                "server-alias",
                &format!("names {alias}, which another namespace has"),
            );
        }
    }
}

/// `None` for the default backend.
pub fn written(rule: &Rule) -> Option<&str> {
    let (_, path) = rule.written.as_ref()?;
    Some(if path.is_empty() { "/" } else { path })
}

fn length(path: &str) -> i64 {
    i64::try_from(path.len()).map_or(BEFORE_ALL_PATHS, |length| length.min(BEFORE_ALL_PATHS - 1))
}

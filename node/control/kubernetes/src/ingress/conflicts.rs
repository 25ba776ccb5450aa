//! What an Ingress loses to older ones. Of equal paths, the router itself prefers the older, so here the younger only
//! gets an Event. Without `kubernetes_shared_hosts`, a host belongs to the namespace that named it first.

use crate::{
    ingress_kinds::{BY_HOST, BY_PATH, Classes, Ingress, path_key},
    ingress_rule::Rule,
    model::{Object, Output, View},
};

pub fn resolve<'a>(
    view: &View<'a>,
    classes: &Classes<'a>,
    ingress: &Object<Ingress>,
    rules: &mut Vec<Rule>,
    out: &mut Output,
) {
    rules.retain_mut(|rule| {
        rule.aliases
            .retain(|alias| may_use_host(view, classes, ingress, alias, out));
        let host = rule.host.as_deref();
        host.is_none_or(|host| may_use_host(view, classes, ingress, host, out))
    });
    for rule in rules.iter().filter(|rule| rule.suffix.is_empty()) {
        let host = rule.host.as_deref().unwrap_or_default();
        let path = rule.as_written();
        let oldest = classes.oldest::<Ingress>(view, BY_PATH, &path_key(&ingress.meta, host, path));
        if let Some(older) = oldest.filter(|oldest| oldest.meta.age_order() < ingress.meta.age_order()) {
            let what = path.map_or("the default backend".to_owned(), |(_, path)| {
                format!("{host}{path}")
            });
            let message = format!(
                "{what} gets no requests: the older {} has it too",
                older.reference()
            );
            out.warning(ingress, "Conflict", message);
        }
    }
}

/// If not, the Ingress gets an Event.
pub fn may_use_host<'a>(
    view: &View<'a>,
    classes: &Classes<'a>,
    ingress: &Object<Ingress>,
    host: &str,
    out: &mut Output,
) -> bool {
    let Some(owner) = foreign_owner(view, classes, ingress, host) else {
        return true;
    };
    let message = format!(
        "the host {host} is left out: it belongs to the namespace of the older {}",
        owner.reference()
    );
    out.warning(ingress, "Conflict", message);
    false
}

/// The Ingress by which another namespace has the host, or a wildcard for it.
pub fn foreign_owner<'a>(
    view: &View<'a>,
    classes: &Classes<'a>,
    ingress: &Object<Ingress>,
    host: &str,
) -> Option<&'a Object<Ingress>> {
    if view.options().shared_hosts {
        return None;
    }
    let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    let names = [Some(host), wildcard.as_deref()].into_iter().flatten();
    let owners = names.filter_map(|name| classes.oldest::<Ingress>(view, BY_HOST, name));
    owners
        .min_by(|one, other| one.meta.age_order().cmp(&other.meta.age_order()))
        .filter(|owner| owner.meta.namespace != ingress.meta.namespace)
}

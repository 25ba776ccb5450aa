//! Circles in the `ordering` of plugins.

use crate::index::{Index, Plugin};
use std::{collections::BTreeSet, ptr};

/// Whether it has to run before itself, among the instances of its scope and the wider ones.
pub(crate) fn is_in_circle(index: &Index, plugin: &Plugin) -> bool {
    if plugin.before.is_empty() && plugin.after.is_empty() {
        return false;
    }
    let route = plugin.route.and_then(|id| index.routes.get(&id));
    let chain = index.chain(plugin.route, route.map_or(plugin.service, |route| route.service));
    let (mut open, mut seen) = (vec![plugin], BTreeSet::new());
    while let Some(first) = open.pop() {
        for (&name, &next) in &chain {
            let follows = first.before.contains(&next.name) || next.after.contains(&first.name);
            if follows && name != first.name && seen.insert(name) {
                if ptr::eq(next, plugin) {
                    return true;
                }
                open.push(next);
            }
        }
    }
    false
}

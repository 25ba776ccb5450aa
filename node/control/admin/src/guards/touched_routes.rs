//! The routes whose requests a change may affect, from the events of its revision. What belongs to no route, service
//! or upstream, such as a global plugin or a credential, touches all routes that the role of the author sees.

use crate::{
    error::ApiError,
    history::{ChangedRecords, RecordFilter},
};
use serde_json::Value;
use std::collections::HashSet;
use troop_catalog::{Catalog, parent_id};
use troop_schema::{Record, backend_services};
use troop_stdx::clock::now_ms;
use troop_store::{ReadView, Revision};
use troop_writer::{
    guards::StoredGuard,
    roles::{Role, VisibleView},
};
use uuid::Uuid;

/// A request must match one value of each of these lists, unless the list is empty.
const MATCHED_LISTS: [&str; 5] = ["protocols", "methods", "hosts", "paths", "snis"];
/// Any change of these may make a route match less.
const MATCHED_VALUES: [&str; 5] = ["headers", "expression", "match", "listeners", "service"];

#[derive(Debug, Default)]
pub(super) struct TouchedRoutes {
    /// Every route, also those that `routes` does not have.
    pub(super) is_all: bool,
    /// Whether nodes compile a configuration for the revision of the change. They do not for consumers and credentials.
    pub(super) is_compiled: bool,
    pub(super) routes: HashSet<Uuid>,
    pub(super) created: HashSet<Uuid>,
    /// Those that may match less than before, or nothing.
    pub(super) narrowed: HashSet<Uuid>,
}

/// What the changed records name beside routes.
#[derive(Default)]
struct Parents {
    services: HashSet<Uuid>,
    /// Also the former ones.
    service_names: HashSet<String>,
    disabled_services: HashSet<Uuid>,
    upstreams: HashSet<Uuid>,
    upstream_names: HashSet<String>,
}

impl TouchedRoutes {
    pub(super) fn of(catalog: &Catalog, view: &dyn ReadView, guard: &StoredGuard) -> Result<Self, ApiError> {
        let (history, registry) = (view.history(), catalog.registry());
        let range = (
            Revision::new(guard.revision.get().saturating_sub(1)),
            guard.revision,
        );
        let (mut touched, mut parents) = (TouchedRoutes::default(), Parents::default());
        for record in ChangedRecords::between(history, registry, range, &RecordFilter::default())?.records {
            if matches!(
                record.entity,
                "routes" | "services" | "plugins" | "upstreams" | "targets"
            ) {
                touched.is_compiled = true;
                let versions = [record.before(history)?, record.after(history)?];
                touched.add(&mut parents, record.entity, record.id, &versions);
            } else {
                touched.is_all = true;
            }
        }
        // The reason of an undo names a route, and the author reads it.
        let role = Role::find(view, &guard.row.role)?.unwrap_or_else(Role::none);
        if let Some(rights) = role.limits().filter(|rights| !rights.all) {
            let visible = VisibleView::with_secrets(view, registry, rights);
            touched.add_routes_of(parents, catalog, &visible)?;
            if std::mem::take(&mut touched.is_all) {
                catalog.each(&visible, "routes", now_ms(), &mut |id, _| {
                    touched.routes.insert(id);
                    Ok(())
                })?;
            }
        } else {
            touched.add_routes_of(parents, catalog, view)?;
        }
        Ok(touched)
    }

    pub(super) fn contains(&self, route: Uuid) -> bool {
        self.is_all || self.routes.contains(&route)
    }

    fn add(&mut self, parents: &mut Parents, entity: &str, id: Uuid, versions: &[Option<Record>; 2]) {
        for record in versions.iter().flatten() {
            match (entity, parent_id(record, "route"), parent_id(record, "service")) {
                ("routes", ..) => self.routes.extend([id]),
                ("services", ..) => {
                    parents.services.insert(id);
                    parents.service_names.extend(text(record, "name"));
                }
                ("upstreams", ..) => parents.upstream_names.extend(text(record, "name")),
                ("targets", ..) => parents.upstreams.extend(parent_id(record, "upstream")),
                (_, Some(route), _) => self.routes.extend([route]),
                (_, None, Some(service)) => parents.services.extend([service]),
                (_, None, None) => self.is_all = true,
            }
        }
        match (entity, versions) {
            ("routes", [None, _]) => self.created.extend([id]),
            ("routes", [Some(before), after])
                if after.as_ref().is_none_or(|after| matches_less(before, after)) =>
            {
                self.narrowed.extend([id]);
            }
            ("services", [_, Some(after)]) if after.get("enabled") == Some(&Value::Bool(false)) => {
                parents.disabled_services.extend([id]);
            }
            _ => {}
        }
    }

    fn add_routes_of(
        &mut self,
        mut parents: Parents,
        catalog: &Catalog,
        view: &dyn ReadView,
    ) -> Result<(), ApiError> {
        let now_ms = now_ms();
        for id in &parents.upstreams {
            let upstream = catalog.stored(view, "upstreams", *id, now_ms)?;
            let name = upstream.and_then(|upstream| text(&upstream, "name"));
            parents.upstream_names.extend(name);
        }
        if !parents.upstream_names.is_empty() {
            catalog.each(view, "services", now_ms, &mut |id, service| {
                if text(&service, "host").is_some_and(|host| parents.upstream_names.contains(&host)) {
                    parents.services.insert(id);
                }
                Ok(())
            })?;
        }
        for id in &parents.services {
            let service = catalog.stored(view, "services", *id, now_ms)?;
            parents
                .service_names
                .extend(service.and_then(|service| text(&service, "name")));
            parents.service_names.insert(id.to_string());
        }
        if !parents.services.is_empty() {
            catalog.each(view, "routes", now_ms, &mut |id, route| {
                let service = parent_id(&route, "service").unwrap_or_default();
                let is_touched = |name: &str| parents.service_names.contains(&name.to_ascii_lowercase());
                if parents.services.contains(&service) || backend_services(&route).any(is_touched) {
                    self.routes.insert(id);
                }
                if parents.disabled_services.contains(&service) {
                    self.narrowed.insert(id);
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn matches_less(before: &Record, after: &Record) -> bool {
    let is_shorter = |name: &&str| {
        let [old, new] = [before, after].map(|route| {
            let list = route.get(*name).and_then(Value::as_array);
            list.map_or(&[][..], Vec::as_slice)
        });
        !new.is_empty() && (old.is_empty() || old.iter().any(|value| !new.contains(value)))
    };
    let differs = |name: &&str| {
        let [old, new] = [before, after].map(|route| route.get(*name).filter(|value| !value.is_null()));
        old != new
    };
    MATCHED_LISTS.iter().any(is_shorter) || MATCHED_VALUES.iter().any(differs)
}

/// Host names are compared without case.
fn text(record: &Record, field: &str) -> Option<String> {
    record.get(field)?.as_str().map(str::to_ascii_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_route_matches_less_if_it_loses_a_value_or_gets_a_condition() {
        let before = json!({"paths": ["/a", "/b"], "hosts": null, "strip_path": true});
        for (after, expected) in [
            (json!({"paths": ["/b", "/c", "/a"], "strip_path": false}), false),
            (json!({"paths": null, "headers": null}), false),
            (json!({"paths": ["/a"]}), true),
            (json!({"paths": ["/a", "/b"], "hosts": ["h"]}), true),
            (json!({"paths": ["/a", "/b"], "headers": {"v": ["1"]}}), true),
        ] {
            let found = matches_less(before.as_object().unwrap(), after.as_object().unwrap());
            assert_eq!(found, expected, "{after}");
        }
    }
}

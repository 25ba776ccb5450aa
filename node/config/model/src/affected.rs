//! Finds the requests that depend on an entity, by following the references to it.
//!
//! A change affects whatever depends on its entities in the model before the change and in the model after it. If a
//! change moves a request to another route, at least one of the two routes is reported as affected.

use crate::{
    model::Model,
    references::{ANY_UPSTREAM, Subject},
};
use std::collections::BTreeSet;
use uuid::Uuid;

#[derive(Clone, Debug, Default)]
pub struct Affected {
    /// Whether the change affects every request, through a global plugin or an entity that is not in the model, such as
    /// a credential.
    pub is_all: bool,
    /// Whether TLS handshakes and other connections that have no route yet are affected.
    pub handshakes: bool,
    /// The services whose requests are all affected.
    pub services: BTreeSet<Uuid>,
    /// The routes for which the change may affect any request.
    pub routes: BTreeSet<Uuid>,
}

impl Model {
    /// Returns the services and routes that depend on the given entities. The routes of an affected service are not
    /// listed, so the cost does not grow with the number of its routes.
    pub fn affected_by(&self, entities: impl IntoIterator<Item = Subject>) -> Affected {
        let (mut affected, mut seen) = (Affected::default(), BTreeSet::new());
        let mut open = Vec::from_iter(entities);
        while let Some(subject @ (entity, id)) = open.pop() {
            let is_modelled = crate::model::ENTITIES.contains(&entity);
            if !seen.insert(subject) || (is_modelled && self.modified(subject).is_none()) {
                continue;
            }
            match entity {
                "routes" => _ = affected.routes.insert(id),
                "services" => _ = affected.services.insert(id),
                "plugins" => match self
                    .plugin(id)
                    .map(|plugin| (plugin.scope.route, plugin.scope.service))
                {
                    Some((Some(route), _)) => _ = affected.routes.insert(route),
                    Some((None, Some(service))) => _ = affected.services.insert(service),
                    _ => affected.is_all = true,
                },
                "targets" => open.extend(self.target(id).map(|target| ("upstreams", target.upstream.id))),
                "upstreams" => open.extend(
                    self.referrers_of(subject)
                        .chain(self.referrers(entity, ANY_UPSTREAM)),
                ),
                // A change to one listener also affects which connections the other listeners on its port receive.
                "snis" | "listeners" => affected.handshakes = true,
                _ if is_modelled => open.extend(self.referrers_of(subject)),
                _ => affected.is_all = true,
            }
        }
        affected
    }

    /// Returns what [`Model::affected_by`] returns, and adds every route of each affected service.
    pub fn routes_affected_by(&self, entities: impl IntoIterator<Item = Subject>) -> Affected {
        let mut affected = self.affected_by(entities);
        affected.routes.extend(
            affected
                .services
                .iter()
                .flat_map(|service| self.routes_of(*service)),
        );
        affected
    }
}

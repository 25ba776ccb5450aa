//! Checks that a plugin shares at least one protocol with the routes that it is attached to, because otherwise it could
//! never run. The check needs other records, so the schema cannot express it. Kong: the check runs when the plugin is
//! written, but not when the route is. A service without routes accepts any protocols, and a new plugin's default
//! protocols are not checked.

use crate::{
    catalog::{Catalog, Parent},
    error::CatalogError,
    layout,
    page::PageQuery,
};
use serde_json::Value;
use troop_schema::{Record, ValidationError, handshake_protocol};
use troop_store::ReadView;

const ROUTES_PER_READ: usize = 100;

impl Catalog {
    /// Compares `protocols`, if given, with those of the plugin's route or of its service's routes.
    pub(crate) fn compare_protocols(
        &self,
        view: &dyn ReadView,
        protocols: Option<&Value>,
        plugin: &Record,
        now_ms: u64,
    ) -> Result<(), CatalogError> {
        let Some(protocols) = protocols.and_then(Value::as_array) else {
            return Ok(());
        };
        let parent = |field: &str| plugin.get(field).and_then(layout::reference);
        let shares = |route: &Record| {
            let route_protocols = route.get("protocols").and_then(Value::as_array);
            route_protocols.is_some_and(|route_protocols| {
                route_protocols
                    .iter()
                    .any(|one| protocols.iter().any(|other| are_alike(one, other)))
            })
        };
        if let Some(id) = parent("route") {
            let route = self.load(view, self.entity("routes")?, id, now_ms)?;
            return match route {
                Some(route) if !shares(&route.record) => {
                    Err(mismatch("must match the associated route's protocols"))
                }
                _ => Ok(()),
            };
        }
        match parent("service") {
            Some(id) => self.compare_with_service(view, id, shares, now_ms),
            None => Ok(()),
        }
    }

    fn compare_with_service(
        &self,
        view: &dyn ReadView,
        id: uuid::Uuid,
        shares: impl Fn(&Record) -> bool,
        now_ms: u64,
    ) -> Result<(), CatalogError> {
        let mut query = PageQuery {
            size: ROUTES_PER_READ,
            parent: Some(Parent { field: "service", id }),
            ..PageQuery::default()
        };
        loop {
            let page = self.page(view, "routes", &query, now_ms)?;
            let none = page.data.is_empty() && query.offset.is_none();
            if none || page.data.iter().any(&shares) {
                return Ok(());
            }
            query.offset = page.offset;
            if query.offset.is_none() {
                let text = "must match the protocols of at least one route pointing to this Plugin's service";
                return Err(mismatch(text));
            }
        }
    }
}

/// Returns whether two protocols match. `ws` and `wss` count as `http` and `https`, because HTTP plugins also run for a
/// WebSocket handshake.
fn are_alike(one: &Value, other: &Value) -> bool {
    one.as_str().map(handshake_protocol) == other.as_str().map(handshake_protocol)
}

fn mismatch(text: &'static str) -> CatalogError {
    CatalogError::Schema(ValidationError::of("protocols", text))
}

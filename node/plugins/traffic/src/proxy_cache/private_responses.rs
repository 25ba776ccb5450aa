//! Kong: without `cache_control`, a private response is stored like any other. That stays, but the verdict names its route.

use troop_plugin_api::Matched;
use troop_telemetry::incident::{self, IncidentKind};

/// Called whenever such a response is stored or sent.
#[cold]
pub(super) fn report(route: Option<Matched<'_>>) {
    if let Some(Matched { id, name, .. }) = route {
        incident::report(IncidentKind::PrivateCached, id, || match name {
            Some(name) => format!("route {name}"),
            None => format!("route {id}"),
        });
    }
}

//! Requests for some hosts and paths.

use super::{name_pattern::NamePattern, path_pattern::PathPattern};

/// Combinations of a host and a path in one route. Each is compared by itself; a route with more counts as one for
/// any traffic.
pub(super) const AREAS_MAX: usize = 4_096;

/// Requests for some hosts and paths. The default is all requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Area {
    pub host: NamePattern,
    pub path: PathPattern,
}

impl Area {
    /// False only if no request is in both.
    pub fn overlaps(&self, other: &Area) -> bool {
        self.host.overlaps(&other.host) && self.path.overlaps(&other.path)
    }
}

pub(super) fn limited(areas: impl Iterator<Item = Area>) -> Vec<Area> {
    let areas: Vec<Area> = areas.take(AREAS_MAX + 1).collect();
    if areas.len() <= AREAS_MAX {
        areas
    } else {
        vec![Area::default()]
    }
}

//! Refuses a path that the service might read differently than the router, if the difference matters: the path hides a `..`
//! segment, or another reading of it belongs to a route that protects the same server with a plugin that this route lacks.
//! If only letter case differs, the request takes that route where it can. Every other path is forwarded with its escapes, as in `/projects/group%2Fname`.

use std::{borrow::Cow, collections::BTreeSet};
use troop_compiled::{CompiledConfig, Route};
use troop_http::Ambiguity;
use troop_model::{Model, Plugin, Server, Share};
use troop_router::{
    Match, PathMatch, can_be_folded, hides_parent_segment, normalize_path, other_readings,
    path_after_authority, preserved_path,
};
use troop_schema::Effect;
use uuid::Uuid;

/// The path of a request, with the route that it has matched.
pub(super) struct MatchedPath<'a> {
    pub config: &'a CompiledConfig,
    pub found: &'a Match<'a, Route>,
    /// The path exactly as the client sent it.
    pub raw: &'a str,
    /// The result of [`normalize_path`].
    pub normalized: &'a Cow<'a, str>,
}

impl MatchedPath<'_> {
    /// Whether the path may have another reading. This test is cheap, and false for most requests.
    #[inline(always)]
    pub fn may_be_ambiguous(&self) -> bool {
        matches!(self.normalized, Cow::Owned(_))
            || (!self.config.instances.is_empty() && can_be_folded(self.normalized, &self.found.path))
    }

    /// Checks the other readings of the path. `route_of` finds the route that the same request would get with another path.
    /// Returns a better protected route if the request must take that one instead of its own.
    #[inline(never)]
    pub fn check<'r>(
        &self,
        route_of: &dyn Fn(&str) -> Option<Match<'r, Route>>,
    ) -> Result<Option<Match<'r, Route>>, Ambiguity> {
        if self.found.payload.settings.record.allow_ambiguous_paths == Some(true) {
            return Ok(None);
        }
        if self.hides_parent_segment() {
            return Err(Ambiguity::ParentSegment);
        }
        let mut readings = other_readings(self.normalized, &self.found.path);
        if let Some(shorter) = self.without_authority() {
            readings.extend(other_readings(&shorter, &self.found.path));
            readings.push(shorter);
        }
        let model = &self.config.model;
        let own = self.found.route;
        let others = readings.iter().filter_map(|reading| route_of(reading));
        let mut bypassed = others.filter(|other| other.route != own && is_bypassed(model, other.route, own));
        let Some(first) = bypassed.next() else {
            return Ok(None);
        };
        if bypassed.all(|other| other.route == first.route) && self.can_take(&first) {
            return Ok(Some(first));
        }
        Err(Ambiguity::ProtectedPath)
    }

    /// Whether the request can take the route `other`: its path differs only in letter case, the service would get the same
    /// request, and no protection is lost. So `/Search` is served by a server that minds case, even if `/search` has a limit.
    fn can_take(&self, other: &Match<'_, Route>) -> bool {
        let forwarding = |found: &Match<'_, Route>| {
            let Route {
                settings,
                service,
                policy,
                ..
            } = &**found.payload;
            let keeps_path = !settings.strip_path || found.path.length() <= 1;
            let service = service.as_ref().filter(|_| keeps_path && policy.is_none())?;
            Some((
                service.id,
                settings.preserved_hosts.is_some(),
                settings.path_handling,
            ))
        };
        matches!(
            (self.normalized, &other.path),
            (Cow::Borrowed(_), PathMatch::Prefix { .. })
        ) && forwarding(other).is_some_and(|same| Some(same) == forwarding(self.found))
            && !is_bypassed(&self.config.model, self.found.route, other.route)
    }

    /// Looks at the whole path, and at the parts that `strip_path` or a rewrite can move to the start of a segment.
    fn hides_parent_segment(&self) -> bool {
        let path: &str = self.normalized;
        if !path.contains("..") {
            return false;
        }
        let captures = self.found.path.captures(path);
        let rest = path.get(self.found.path.length()..).unwrap_or_default();
        let mut parts = [path, rest]
            .into_iter()
            .chain(captures.iter().map(|capture| capture.value));
        parts.any(hides_parent_segment)
    }

    /// Returns the path as a server reads it that takes `//x/admin` for the page `/admin` of the host `x`. Only a route with
    /// `preserve_path` sends two slashes.
    fn without_authority(&self) -> Option<String> {
        let route = self.found.payload;
        if !route.settings.preserve_path {
            return None;
        }
        let stripped_length = if route.settings.strip_path {
            self.found.path.length()
        } else {
            0
        };
        let service_path = route.service.as_ref().and_then(|service| service.path.as_deref());
        let sent = preserved_path(service_path, self.raw, self.normalized, stripped_length)?;
        let stripped = self.normalized.get(..stripped_length)?;
        let path = format!("{stripped}/{}", path_after_authority(&sent)?);
        normalize_path(&path).ok().map(Cow::into_owned)
    }
}

/// Whether the route `own` may reach a server of the route `other` without one of that route's protections.
fn is_bypassed(model: &Model, other: Uuid, own: Uuid) -> bool {
    let own_shares = model.shares(own);
    model.shares(other).iter().any(|protected| {
        let bypasses =
            |share: &Share| lacks_protection(model, share, protected) && may_meet(model, share, protected);
        own_shares.iter().filter(|share| !is_refused(share)).any(bypasses)
    })
}

fn lacks_protection(model: &Model, share: &Share, protected: &Share) -> bool {
    let plugins = model.plugins_of_share(share);
    let is_missing = |plugin: &Plugin| {
        let namesake = plugins.get(plugin.name.as_str());
        !namesake.is_some_and(|namesake| namesake.id == plugin.id || namesake.is_configured_like(plugin))
    };
    let mut required = model.plugins_of_share(protected).into_values();
    is_refused(protected) || required.any(|plugin| may_refuse(plugin) && is_missing(plugin))
}

/// Whether an entry of `backends` refuses its requests with a status such as 403.
fn is_refused(share: &Share) -> bool {
    share.service.is_none() && (400..500).contains(&share.status)
}

fn may_refuse(plugin: &Plugin) -> bool {
    let responds_with_error = || {
        plugin
            .answered()
            .is_some_and(|answered| answered.status.is_none_or(|status| status >= 400))
    };
    plugin.effect.protects() || plugin.effect == Effect::Unknown || responds_with_error()
}

/// Whether the requests of two shares may go to the same server.
fn may_meet(model: &Model, one: &Share, other: &Share) -> bool {
    match (servers(model, one), servers(model, other)) {
        (Some(ours), Some(theirs)) => ours.is_empty() || !ours.is_disjoint(&theirs),
        _ => true,
    }
}

/// Returns the servers of a share's service, or `None` if it has no service or a plugin may choose other servers.
fn servers(model: &Model, share: &Share) -> Option<BTreeSet<Server>> {
    let service = model.service(share.service?)?;
    let mut plugins = model.plugins_of_share(share).into_values();
    let is_rerouted = plugins.any(|plugin| matches!(plugin.effect, Effect::Reroutes | Effect::Forwards));
    (!is_rerouted).then(|| model.servers_of(&service.host, service.port))
}

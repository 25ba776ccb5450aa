//! Decides whether a file may make a change only with its user's consent. That is so if the change opens access, and if it
//! removes a check whose effect cannot be computed. Editing or adding a script or a schema needs no consent, because pipelines
//! that had to consent to each such edit would consent to everything.

use crate::{
    gate::Gate,
    lists::Extent,
    report::{Comparand, CredentialChange, FieldChange, Report, ScriptChange, What, Widening},
    sides::Sides,
};
use troop_api_types::{
    impact::{AccessChange, FindingKind},
    route_access::Audience,
};
use uuid::Uuid;

pub(crate) fn is_needed(sides: &Sides<'_>, report: &Report) -> bool {
    let mut of_entities = report.of_entities.keys().map(|(widening, _)| widening);
    let before = sides.proposal.before;
    // An empty cluster has no protection to lose, but it may have revoked a credential.
    if before.ids("routes").next().is_none() && before.ids("plugins").next().is_none() {
        return of_entities.any(|widening| widening.kind() == FindingKind::RevivesCredential);
    }
    of_entities.any(may_open)
        || report.of_requests.iter().any(|(routes, found)| {
            found.iter().any(|widening| {
                may_open_route(sides, routes.1, widening) && !is_declared(sides, *routes, widening)
            })
        })
}

fn may_open(widening: &Widening) -> bool {
    match widening.access() {
        AccessChange::NotWider | AccessChange::Wider => false,
        AccessChange::Open => true,
        AccessChange::Unknown => {
            widening.what.access() == AccessChange::Open
                || matches!(
                    widening.what,
                    What::Unreadable
                        | What::TooManyRoutes
                        | What::Script(ScriptChange::Removed)
                        | What::Credential(_, CredentialChange::PerhapsRevived)
                        | What::Field(
                            _,
                            FieldChange::Listed {
                                extent: Extent::Pattern,
                                ..
                            }
                        )
                )
        }
    }
}

/// Like [`may_open`], for the requests that `route` serves after the change. If the route has other checks than the route that it
/// was compared with, and the two cannot be compared, it is enough that the route demands a login.
fn may_open_route(sides: &Sides<'_>, route: Uuid, widening: &Widening) -> bool {
    let is_with_other_route = matches!(
        widening.compared_with,
        Some(Comparand::Pages { .. } | Comparand::Service(_))
    );
    may_open(widening)
        && !(widening.access() == AccessChange::Unknown && is_with_other_route && demands_login(sides, route))
}

fn demands_login(sides: &Sides<'_>, id: Uuid) -> bool {
    let model = sides.proposal.after;
    model.route(id).is_some_and(|route| {
        model.shares(id).iter().all(|share| {
            let audience = Gate::of(model, route, share).known_audience(&sides.callers_after);
            matches!(audience, Audience::Nobody | Audience::Authenticated)
        })
    })
}

/// Returns whether the tag of a public route consents to a finding about the requests that go from one route to the other.
fn is_declared(sides: &Sides<'_>, (from, to): (Uuid, Uuid), widening: &Widening) -> bool {
    let (before, after) = (sides.proposal.before, sides.proposal.after);
    let Some(route) = after.route(to).filter(|route| route.is_declared_public()) else {
        return false;
    };
    let is_covered = match widening.compared_with {
        // These comparisons have already left out what the tag excuses.
        Some(Comparand::Pages { .. } | Comparand::Service(_)) => false,
        // A public catch-all must not excuse a file that has lost the protected routes in front of it.
        Some(Comparand::Successor(_)) => !before.route(to).is_some_and(|old| old.matches_alike(route)),
        None => from == to && widening.what != What::TakesFromHiddenRoute,
    };
    is_covered && widening.is_missing_check() && widening.what != What::TooManyRoutes
}

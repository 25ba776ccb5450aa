//! Evaluates the changed routes of which the sample has no request. Such a route is not always idle: its requests may be rare,
//! or the node that sampled them may have stopped. The counts tell, unless that node has lost them in a restart.

use crate::{
    callers::for_any_request,
    comparison::Comparison,
    effect::{Outcome, Unchecked},
    findings::Findings,
    load::Load,
};
use uuid::Uuid;

pub(crate) struct Unsampled<'a, 'r> {
    pub(crate) comparison: &'a Comparison<'r>,
    pub(crate) routes: &'a [Uuid],
}

impl Unsampled<'_, '_> {
    /// Adds the effects on the requests that were counted on the routes.
    pub(crate) fn evaluate(&self, load: &Load<'_>, findings: &mut Findings) {
        for route in self.routes {
            let requests = load.responses(*route).admitted();
            if requests > 0 {
                findings.add_counted(self.of_requests(*route), (*route, requests), None, requests);
            }
        }
    }

    /// Returns whether the change is harmless only if some of the routes are really idle.
    pub(crate) fn must_be_idle(&self) -> bool {
        self.routes
            .iter()
            .any(|route| !self.of_requests(*route).is_harmless())
    }

    fn of_requests(&self, id: Uuid) -> Outcome {
        let Comparison { before, after, .. } = self.comparison;
        let routes = before.model.route(id).zip(after.model.route(id));
        let keeps_requests = after.serves(id) && routes.is_some_and(|(old, new)| old.matches_alike(new));
        if !keeps_requests || self.comparison.may_change_path(id, id) {
            return Outcome::of(Unchecked::Unsampled);
        }
        let mut outcome = self.comparison.of_requests(id, id);
        outcome.effects = outcome.effects.into_iter().map(for_any_request).collect();
        outcome.sorted()
    }
}

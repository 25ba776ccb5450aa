//! The routes of the configuration before or after a change, in the forms that are compared. Each form is computed once.

use crate::{
    conditions::{Methods, Part},
    gate::Gate,
    ways::{ANY_REST, Way},
};
use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap},
    rc::Rc,
};
use troop_model::{Model, Route, Server};
use troop_schema::Flavor;
use uuid::Uuid;

pub(crate) struct Side<'a> {
    pub(crate) model: &'a Model,
    pub(crate) flavor: Flavor,
    parts: RefCell<HashMap<Uuid, Rc<[Rc<Part>]>>>,
    ways: RefCell<HashMap<Uuid, Rc<[Rc<Way>]>>>,
}

/// The methods with which a page is reached for certain, and those with which it may be reached.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reach {
    pub(crate) certain: Methods,
    pub(crate) possible: Methods,
}

impl<'a> Side<'a> {
    pub(crate) fn new(model: &'a Model, flavor: Flavor) -> Self {
        Side {
            model,
            flavor,
            parts: RefCell::default(),
            ways: RefCell::default(),
        }
    }

    pub(crate) fn served(&self, id: Uuid) -> Option<&'a Route> {
        self.model.route(id).filter(|route| self.model.is_served(route))
    }

    pub(crate) fn parts(&self, id: Uuid) -> Rc<[Rc<Part>]> {
        let parts = || {
            let all = self.served(id).map(|route| Part::all_of(route, self.flavor));
            all.into_iter().flatten().map(Rc::new).collect()
        };
        Rc::clone(self.parts.borrow_mut().entry(id).or_insert_with(parts))
    }

    pub(crate) fn ways(&self, id: Uuid) -> Rc<[Rc<Way>]> {
        let ways = || {
            let all = Way::all_of(self.model, id, &self.parts(id), self.flavor);
            all.into_iter().map(Rc::new).collect()
        };
        Rc::clone(self.ways.borrow_mut().entry(id).or_insert_with(ways))
    }

    pub(crate) fn servers(&self, id: Uuid) -> BTreeSet<Server> {
        let ways = self.ways(id);
        ways.iter().flat_map(|way| &way.target.servers).cloned().collect()
    }

    /// Returns the hosts and ports of a route's services, as they are written.
    pub(crate) fn addresses(&self, id: Uuid) -> BTreeSet<(&'a str, u16)> {
        let shares = self.model.shares(id).into_iter();
        let services = shares.filter_map(|share| self.model.service(share.service?));
        services
            .map(|service| (service.host.as_str(), service.port))
            .collect()
    }

    /// Returns the checks on a way of this side.
    pub(crate) fn gate(&self, way: &Way) -> Option<Gate<'a>> {
        let shares = self.model.shares(way.route);
        Some(Gate::of(
            self.model,
            self.served(way.route)?,
            shares.get(way.share)?,
        ))
    }

    /// Returns the other routes that may take a request of `way` first, if its path begins with `prefix`.
    pub(crate) fn competing_routes(&self, way: &Way, prefix: &str) -> BTreeSet<Uuid> {
        let route = self.served(way.route).filter(|_| !way.part.is_stream());
        let mut near = route
            .map(|route| self.model.routes_on_path(route, prefix))
            .unwrap_or_default();
        near.remove(&way.route);
        near
    }

    /// Returns the other routes that may take the requests of `way` for `page` first, each with the path of such a request
    /// and its methods.
    pub(crate) fn perhaps_taken(&self, way: &Way, page: &str) -> HashMap<(Uuid, String), Methods> {
        let mut taken = HashMap::<_, Methods>::new();
        for path in way.requests_for(page) {
            for id in self.competing_routes(way, &format!("{path}{ANY_REST}")) {
                for part in self
                    .parts(id)
                    .iter()
                    .filter(|part| way.may_be_taken_by(part, &path))
                {
                    let methods = taken.entry((id, path.clone())).or_default();
                    *methods = methods.with(part.methods());
                }
            }
        }
        taken
    }

    /// Returns the methods with which a client can fetch `page` on `way`, although other routes may take its requests first.
    pub(crate) fn reach(&self, way: &Way, page: &str) -> Reach {
        if way.part.is_stream() {
            return Reach {
                certain: Methods::ALL,
                possible: Methods::ALL,
            };
        }
        let mut reach = Reach::default();
        for path in way.requests_for(page) {
            let (mut taken, mut perhaps_taken) = (Methods::default(), Methods::default());
            // The longer path finds the same routes as the path itself, without all those below it.
            let others = self
                .competing_routes(way, &format!("{path}{ANY_REST}"))
                .into_iter()
                .chain([way.route]);
            for parts in others.map(|id| self.parts(id)) {
                for part in parts.iter().filter(|part| way.may_be_taken_by(part, &path)) {
                    let is_certain = part.precedes(&way.part)
                        && part.matches_path(&path)
                        && part.may_take(&way.part, &path);
                    // Of two parts of one route with the same rank, either leads to the route's own pages.
                    if is_certain || !self.parts(way.route).iter().any(|own| Rc::ptr_eq(own, part)) {
                        perhaps_taken = perhaps_taken.with(part.methods());
                    }
                    if is_certain {
                        taken = taken.with(part.methods().known());
                    }
                }
            }
            reach.certain = reach.certain.with(way.methods().known().without(perhaps_taken));
            reach.possible = reach.possible.with(way.methods().without(taken));
        }
        reach
    }
}

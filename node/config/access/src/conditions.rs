//! The requests that a route matches, as a list of parts that can be compared with each other. A part has one host, one
//! path and one rank in the order of routes. In doubt, two parts may meet, and neither covers the other.

use std::{cmp::Ordering, collections::BTreeSet};
use troop_entities::{EndpointRecord, RouteRecord, RuleFields, Traffic, ValueFields};
use troop_router::{Area, NamePattern, PathKind, Reach, RoutePart};
use troop_schema::{Flavor, handshake_protocol};
use troop_stdx::Network;

pub(crate) struct Part {
    place: Place,
    /// The conditions other than host and path. All of them must hold.
    conditions: Vec<Condition>,
}

enum Place {
    Http(RoutePart),
    Expression {
        text: String,
        priority: u64,
        areas: Vec<Area>,
    },
    /// A stream route, with its `match.order`.
    Stream(Option<String>),
}

/// A condition that holds if one of its values fits.
#[derive(Clone)]
struct Condition {
    /// The name of the route's field, such as `methods` or `headers.x-tier`.
    field: String,
    values: Vec<Accepted>,
    /// Whether a request has only one such value. A header can be sent twice, and so meet two conditions.
    is_single: bool,
}

#[derive(Clone, PartialEq)]
enum Accepted {
    Text(String),
    Regex(String),
    AnyValue,
    Name(NamePattern),
    Endpoint(Option<Network>, Option<u16>),
}

/// Whether two parts have a request in common. A greater value is more certain.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Overlap {
    None,
    /// Only a request that no ordinary client sends matches both, such as one that repeats a header with two values.
    Contrived,
    /// One of the parts is an expression, whose conditions are not evaluated.
    Unknown,
    Likely,
}

/// A set of HTTP methods. One member stands for all methods that are not in [`KNOWN_METHODS`].
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Methods(u8);

const KNOWN_METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

impl Methods {
    pub(crate) const ALL: Methods = Methods(u8::MAX);

    fn of(name: &str) -> Methods {
        let known = KNOWN_METHODS.iter().position(|known| *known == name);
        Methods(1 << known.unwrap_or(KNOWN_METHODS.len()))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn with(self, other: Methods) -> Methods {
        Methods(self.0 | other.0)
    }

    pub(crate) fn within(self, other: Methods) -> Methods {
        Methods(self.0 & other.0)
    }

    pub(crate) fn without(self, other: Methods) -> Methods {
        Methods(self.0 & !other.0)
    }

    /// Returns the methods that are in the set for certain.
    pub(crate) fn known(self) -> Methods {
        if self == Methods::ALL {
            self
        } else {
            self.without(Methods::of(""))
        }
    }
}

impl Part {
    /// Returns the parts of a route, or no part if the route does not compile.
    pub(crate) fn all_of(route: &RouteRecord, flavor: Flavor) -> Vec<Part> {
        let (conditions, is_stream) = (conditions(route, flavor), route.traffic() == Traffic::Stream);
        if let Some(text) = route.expression.clone() {
            let areas = if is_stream {
                vec![Area::default()]
            } else {
                Reach::of_expression(&text, None).requests
            };
            let priority = route.priority.unwrap_or(0);
            return vec![Part {
                place: Place::Expression {
                    text,
                    priority,
                    areas,
                },
                conditions,
            }];
        }
        if is_stream {
            let order = route.r#match.as_ref().and_then(|matching| matching.order.clone());
            return vec![Part {
                place: Place::Stream(order),
                conditions,
            }];
        }
        let mut all = Vec::new();
        for (at, parts) in RoutePart::of_route(route, flavor)
            .unwrap_or_default()
            .into_iter()
            .enumerate()
        {
            let conditions = [
                conditions.clone(),
                route.rules().get(at).map(of_rule).unwrap_or_default(),
            ]
            .concat();
            all.extend(parts.into_iter().map(|part| Part {
                place: Place::Http(part),
                conditions: conditions.clone(),
            }));
        }
        all
    }

    pub(crate) fn is_expression(&self) -> bool {
        matches!(self.place, Place::Expression { .. })
    }

    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.place, Place::Stream(_))
    }

    /// Returns the text with which every matching path begins, and what may follow it.
    pub(crate) fn path(&self) -> (&str, PathKind) {
        match &self.place {
            Place::Http(part) => part.path(),
            Place::Expression { .. } => ("/", PathKind::Regex),
            Place::Stream(_) => ("/", PathKind::Prefix),
        }
    }

    pub(crate) fn matches_path(&self, path: &str) -> bool {
        self.place
            .http()
            .is_some_and(|part| part.matches_path(path) == Some(true))
    }

    pub(crate) fn may_match_path(&self, path: &str) -> bool {
        self.place
            .http()
            .is_none_or(|part| part.matches_path(path) != Some(false))
    }

    /// Returns whether this part matches all paths that `other` matches.
    pub(crate) fn covers_path_of(&self, other: &Part) -> bool {
        match (&self.place, &other.place) {
            (Place::Http(ours), Place::Http(theirs)) => ours.covers_path(theirs),
            (Place::Expression { text, .. }, Place::Expression { text: theirs, .. }) => text == theirs,
            _ => self.is_stream() && other.is_stream(),
        }
    }

    pub(crate) fn has_path_of(&self, other: &Part) -> bool {
        self.covers_path_of(other) && other.covers_path_of(self)
    }

    pub(crate) fn covers_host(&self, other: &Part) -> bool {
        match (self.place.http(), other.place.http()) {
            (Some(ours), Some(theirs)) => ours.covers_host(theirs),
            (ours, _) => ours.is_some_and(RoutePart::has_any_host),
        }
    }

    pub(crate) fn may_share_host(&self, other: &Part) -> bool {
        let both = self.place.http().zip(other.place.http());
        both.is_none_or(|(ours, theirs)| ours.area().host.overlaps(&theirs.area().host))
    }

    pub(crate) fn methods(&self) -> Methods {
        let of_value = |value: &Accepted| match value {
            Accepted::Text(name) => Methods::of(name),
            _ => Methods::ALL,
        };
        let of_list = |list: &Condition| {
            list.values
                .iter()
                .map(of_value)
                .fold(Methods::default(), Methods::with)
        };
        self.named("methods")
            .map(of_list)
            .fold(Methods::ALL, Methods::within)
    }

    /// Returns whether this part has a condition on the header or the query argument with this name.
    pub(crate) fn needs_argument(&self, name: &str) -> bool {
        let fields = [header_field(name), format!("query.{name}")];
        self.conditions.iter().any(|one| fields.contains(&one.field))
    }

    /// Returns whether this part is served on every listener of `other`.
    pub(crate) fn is_on_listeners_of(&self, other: &Part) -> bool {
        self.named("listeners").all(|ours| other.implies(ours))
    }

    /// Returns whether this part admits every client address that `other` admits.
    pub(crate) fn has_sources_of(&self, other: &Part) -> bool {
        let is_restricted = |ours: &&Condition| !ours.values.iter().any(Accepted::is_everybody);
        self.named("sources")
            .filter(is_restricted)
            .all(|ours| other.implies(ours))
    }

    /// Returns whether this part may take the requests of `other` for `path` that have one of its methods, and no client can
    /// avoid that by choosing another host or other headers.
    pub(crate) fn may_take(&self, other: &Part, path: &str) -> bool {
        let mut conditions = self.conditions.iter().filter(|one| one.field != "methods");
        self.competes_with(other, path)
            && match self.is_expression() {
                true => self.overlap(other) > Overlap::None,
                false => self.covers_host(other) && conditions.all(|ours| other.implies(ours)),
            }
    }

    /// Returns whether this part may match `path` before the router tries `other`.
    pub(crate) fn competes_with(&self, other: &Part, path: &str) -> bool {
        !self.is_stream() && !other.precedes(self) && self.may_match_path(path)
    }

    /// Returns whether every request of this part meets the condition.
    fn implies(&self, condition: &Condition) -> bool {
        let is_covered = |value: &Accepted| condition.values.iter().any(|one| one.covers(value));
        self.named(&condition.field)
            .any(|own| own.values.iter().all(is_covered))
    }

    pub(crate) fn overlap(&self, other: &Part) -> Overlap {
        let mut overlap = match (&self.place, &other.place) {
            (Place::Http(ours), Place::Http(theirs)) if !ours.may_meet(theirs) => return Overlap::None,
            (Place::Http(_), Place::Http(_)) | (Place::Stream(_), Place::Stream(_)) => Overlap::Likely,
            (ours, theirs) => {
                let theirs = theirs.areas();
                match ours
                    .areas()
                    .iter()
                    .any(|area| theirs.iter().any(|other| area.overlaps(other)))
                {
                    true => Overlap::Unknown,
                    false => return Overlap::None,
                }
            }
        };
        for ours in &self.conditions {
            let is_disjoint = |theirs: &Condition| {
                !ours
                    .values
                    .iter()
                    .any(|one| theirs.values.iter().any(|other| one.may_meet(other)))
            };
            if other.named(&ours.field).any(is_disjoint) {
                overlap = overlap.min(if ours.is_single {
                    Overlap::None
                } else {
                    Overlap::Contrived
                });
            }
        }
        overlap
    }

    /// Returns whether this part matches every request that both `one` and `other` match.
    pub(crate) fn covers_common(&self, one: &Part, other: &Part) -> bool {
        let has_place = match &self.place {
            Place::Http(ours) => {
                let theirs = || [one, other].into_iter().filter_map(|part| part.place.http());
                (ours.has_any_host() || theirs().any(|part| ours.covers_host(part)))
                    && (ours.has_any_path() || theirs().any(|part| ours.covers_path(part)))
            }
            Place::Expression { text, .. } => [one, other]
                .iter()
                .any(|part| matches!(&part.place, Place::Expression { text: theirs, .. } if theirs == text)),
            Place::Stream(_) => true,
        };
        let holds = |ours: &Condition| {
            [(one, other), (other, one)].into_iter().any(|(part, second)| {
                let is_possible = |value: &&Accepted| {
                    let fits = |theirs: &Condition| theirs.values.iter().any(|other| other.may_meet(value));
                    !ours.is_single || second.named(&ours.field).all(fits)
                };
                part.named(&ours.field).any(|theirs| {
                    let mut possible = theirs.values.iter().filter(is_possible);
                    possible.all(|value| ours.values.iter().any(|own| own.covers(value)))
                })
            })
        };
        has_place && self.conditions.iter().all(holds)
    }

    /// Returns whether the router certainly tries this part before `other`.
    pub(crate) fn precedes(&self, other: &Part) -> bool {
        match (&self.place, &other.place) {
            (Place::Http(ours), Place::Http(theirs)) => ours.order(theirs) == Ordering::Greater,
            (Place::Expression { priority, .. }, Place::Expression { priority: theirs, .. }) => {
                priority > theirs
            }
            (Place::Expression { .. }, _) | (Place::Stream(None), Place::Stream(Some(_))) => true,
            (Place::Stream(Some(ours)), Place::Stream(Some(theirs))) => ours < theirs,
            (Place::Stream(None), Place::Stream(None)) => {
                let (ours, theirs) = (self.restrictions(), other.restrictions());
                ours.len() > theirs.len() && ours.is_superset(&theirs)
            }
            _ => false,
        }
    }

    /// Returns the names of the fields that restrict this part.
    pub(crate) fn restrictions(&self) -> BTreeSet<&str> {
        let http = self.place.http();
        let hosts = http.filter(|part| !part.has_any_host()).map(|_| "hosts");
        let paths = http.filter(|part| !part.has_any_path()).map(|_| "paths");
        let others = self
            .conditions
            .iter()
            .filter(|one| !one.values.iter().any(Accepted::is_everybody));
        let others = others
            .map(|one| one.field.as_str())
            .filter(|field| !["listeners", "protocols"].contains(field));
        others.chain(hosts).chain(paths).collect()
    }

    fn named<'p>(&'p self, field: &'p str) -> impl Iterator<Item = &'p Condition> {
        self.conditions.iter().filter(move |one| one.field == field)
    }
}

impl Place {
    fn http(&self) -> Option<&RoutePart> {
        match self {
            Place::Http(part) => Some(part),
            Place::Expression { .. } | Place::Stream(_) => None,
        }
    }

    fn areas(&self) -> Vec<Area> {
        match self {
            Place::Http(part) => vec![part.area()],
            Place::Expression { areas, .. } => areas.clone(),
            Place::Stream(_) => vec![Area::default()],
        }
    }
}

impl Accepted {
    fn covers(&self, other: &Accepted) -> bool {
        match (self, other) {
            (Accepted::AnyValue, _) => true,
            (Accepted::Name(ours), Accepted::Name(theirs)) => ours.covers(theirs),
            (Accepted::Endpoint(network, port), Accepted::Endpoint(their_network, their_port)) => {
                network.is_none_or(|ours| their_network.is_some_and(|theirs| ours.covers(theirs)))
                    && (port.is_none() || port == their_port)
            }
            _ => self == other,
        }
    }

    fn may_meet(&self, other: &Accepted) -> bool {
        match (self, other) {
            (Accepted::Text(ours), Accepted::Text(theirs)) => ours.eq_ignore_ascii_case(theirs),
            (Accepted::Name(ours), Accepted::Name(theirs)) => ours.overlaps(theirs),
            (Accepted::Endpoint(network, port), Accepted::Endpoint(their_network, their_port)) => {
                network
                    .zip(*their_network)
                    .is_none_or(|(ours, theirs)| ours.covers(theirs) || theirs.covers(ours))
                    && port.zip(*their_port).is_none_or(|(ours, theirs)| ours == theirs)
            }
            _ => true,
        }
    }

    fn is_everybody(&self) -> bool {
        matches!(self, Accepted::Endpoint(network, None) if network.is_none_or(Network::is_vast))
    }
}

impl Condition {
    /// Returns the condition, or `None` if it has no values and therefore always holds.
    fn of(
        field: impl Into<String>,
        is_single: bool,
        values: impl Iterator<Item = Accepted>,
    ) -> Option<Condition> {
        let values: Vec<Accepted> = values.collect();
        (!values.is_empty()).then(|| Condition {
            field: field.into(),
            values,
            is_single,
        })
    }
}

fn conditions(route: &RouteRecord, flavor: Flavor) -> Vec<Condition> {
    let text = |text: &str| Accepted::Text(text.to_owned());
    let endpoints = |field: &str, list: &Option<Vec<EndpointRecord>>| {
        let endpoint = |one: &EndpointRecord| {
            Accepted::Endpoint(one.ip.as_ref().and_then(|ip| ip.parse().ok()), one.port)
        };
        Condition::of(field, true, list.iter().flatten().map(endpoint))
    };
    let is_stream = route.traffic() == Traffic::Stream;
    let listeners = route.listeners.iter().flatten().map(|name| text(name));
    let snis = route
        .snis
        .iter()
        .flatten()
        .map(|name| Accepted::Name(NamePattern::parse(name)));
    let has_tls = route
        .protocols
        .iter()
        .any(|one| matches!(handshake_protocol(one), "https" | "grpcs"));
    // Kong: only with the `expressions` flavor does the protocol of an HTTP route affect matching. One port of streams can
    // serve TCP and TLS alike.
    let protocols: Vec<&str> = match is_stream {
        true => route.protocols.iter().map(String::as_str).collect(),
        false if flavor == Flavor::Expressions && route.r#match.is_none() && !has_tls => vec!["http"],
        false => vec!["http", "https"],
    };
    let has_tcp = protocols.contains(&"tcp").then_some("tls");
    let headers = route.matched_headers().into_iter().map(|(name, values)| {
        let value = |one: &String| {
            if one.starts_with("~*") {
                Accepted::Regex(one.clone())
            } else {
                text(one)
            }
        };
        Condition::of(header_field(&name), false, values.iter().map(value))
    });
    let fields = [
        Condition::of(
            "listeners",
            true,
            listeners.chain(route.listeners.is_none().then(|| text(""))),
        ),
        Condition::of(
            "protocols",
            true,
            protocols
                .into_iter()
                .chain(has_tcp)
                .map(|one| text(one.trim_end_matches("_passthrough"))),
        ),
        Condition::of(
            "methods",
            true,
            route.methods.iter().flatten().map(|method| text(method)),
        ),
        // A request without TLS matches an HTTP route whatever its `snis` are.
        Condition::of("snis", is_stream, snis),
        endpoints("sources", &route.sources),
        endpoints("destinations", &route.destinations),
    ];
    fields.into_iter().chain(headers).flatten().collect()
}

fn of_rule(rule: &RuleFields) -> Vec<Condition> {
    let value = |fields: &ValueFields| match (&fields.value, &fields.regex) {
        (Some(text), _) => Accepted::Text(text.to_string()),
        (None, Some(regex)) => Accepted::Regex(regex.clone()),
        (None, None) => Accepted::AnyValue,
    };
    let methods = rule
        .methods
        .iter()
        .flatten()
        .map(|method| Accepted::Text(method.to_string()));
    let headers = rule
        .headers
        .iter()
        .flatten()
        .map(|one| Condition::of(header_field(&one.name), false, [value(one)].into_iter()));
    let query = rule
        .query
        .iter()
        .flatten()
        .map(|one| Condition::of(format!("query.{}", one.name), true, [value(one)].into_iter()));
    [Condition::of("methods", true, methods)]
        .into_iter()
        .chain(headers)
        .chain(query)
        .flatten()
        .collect()
}

fn header_field(name: &str) -> String {
    format!("headers.{}", name.to_ascii_lowercase().replace('_', "-"))
}

//! Declares how a change of a field or an entity can make requests fail. A roll-out aborts sooner if these declarations
//! explain a failure. It never ignores a failure that they do not explain.

/// A way in which a change can make requests fail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// An instance of the plugin with this name, or its code, has changed.
    Plugin(String),
    /// The change includes plugin code, or entities whose effect is unknown.
    Unknown,
    /// Authentication or authorization plugins may reject a caller that they accepted before.
    Credentials,
    /// The route matches or accepts different requests than before.
    Rules,
    /// Requests go to different backend addresses, or the connections to them are configured differently.
    Backend,
    /// The service may get more load, because a rate limit or a cache that shielded it has changed.
    Load,
    /// The request that is sent to the service may be different.
    Request,
    /// The response that is sent to the client may be different.
    Response,
    /// A timeout has been shortened.
    Timeout,
    /// Clients may be presented with different TLS certificates.
    Certificates,
}

/// What a change of one field can cause. A field that declares nothing carries the risks of its entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// Any change carries these risks, instead of the entity's.
    Risks(Vec<Risk>),
    /// The field is a number that is safe to raise. Any other change carries the risks of the entity.
    UnlessRaised,
    /// The field is a timeout in milliseconds, or a record of such timeouts. Only shortening a timeout is a risk.
    Timeout,
    /// The field lists values of which a request must have one, unless the list is empty. A change carries the risks of
    /// the route, and its values say whether the route matches more requests or fewer.
    MatchedList,
    /// Any change may make the route match other requests, and carries the risks of the route.
    MatchedValue,
    /// The field is the number of requests that a plugin allows in a window of this many seconds.
    RateLimit { window_s: u64 },
    /// The field is a list of such numbers, and the sibling field `windows` has the length of each window.
    RateLimits { windows: &'static str },
}

/// The risks that a change of an entity carries, unless the changed field declares others.
#[derive(Clone, Debug)]
pub struct EntityRisks {
    pub created: Vec<Risk>,
    pub updated: Vec<Risk>,
    pub deleted: Vec<Risk>,
}

impl EntityRisks {
    pub(crate) fn always(risks: &[Risk]) -> Self {
        EntityRisks {
            created: risks.to_vec(),
            updated: risks.to_vec(),
            deleted: risks.to_vec(),
        }
    }
}

/// An entity that declares nothing, such as one of a plugin, is assumed to carry most of the risks.
impl Default for EntityRisks {
    fn default() -> Self {
        use Risk::{Credentials, Request, Response, Rules, Unknown};
        EntityRisks::always(&[Unknown, Credentials, Rules, Request, Response])
    }
}

/// The part that an entity plays in deciding which callers are admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The entity is a caller or a group of callers. Only its deletion takes access away.
    Caller,
    /// The entity gives a caller access, as a credential or a membership does. Any change of it may take access away.
    Grant,
}

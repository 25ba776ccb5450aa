//! Declares what a change of a field does to requests. The crate `troop-impact` compares two versions of a configuration by
//! these declarations. A field that declares nothing makes the impact of its change unknown.

use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficEffect {
    /// No request fares differently, whatever the value is. Examples are tags, the address of a log server, and the text of
    /// a refusal.
    None,
    /// The value matters only to the entities that refer to this entity by it.
    Name,
    /// The value decides which route, plugin instance, address or path a request gets. The preview finds that out by
    /// replaying the recent requests, so the replay must read the field.
    Routes,
    /// The value decides which of an upstream's targets gets a request.
    Balances,
    /// The value decides when health checks take a target out of service.
    ChecksHealth,
    /// The value is a limit, or says what a limit applies to.
    Bounds(Bound),
    /// The value decides who is admitted, in the way that its [`Access`](crate::Access) describes.
    Admits,
    /// The value edits the headers or the query that the service gets.
    EditsRequests,
    /// Each entry of the list, or the value `true`, adds a header to responses.
    AddsToResponses,
    /// The value `true` leaves out headers that the plugin adds to responses otherwise.
    HidesInResponses,
    /// Only the requests that pages of other origins send can notice the value.
    AffectsCrossOrigin,
    /// The value belongs to the response that a plugin sends instead of the service, or selects the requests that get it.
    Answers,
}

/// What a number limits. A lower number refuses more requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// A timeout in milliseconds. A route's timeout replaces the timeout of its service for the same span.
    Time(Span),
    /// The number of further attempts after a failed one.
    Retries,
    /// The number of requests that each node sends to a service at once. Null lifts the limit.
    Concurrency,
    /// The number of requests that may wait while the limit on concurrency is reached.
    Queue,
    /// The size of a request's body, in the unit of the field that declares [`Bound::SizeUnit`].
    Size,
    /// The unit of [`Bound::Size`]. The list has the number of bytes for each value.
    SizeUnit(&'static [(&'static str, u64)]),
    /// The number of requests in a window of this many seconds. Null lifts the limit.
    Rate { window_s: u64 },
    /// A list of numbers of requests, whose windows are in the field that declares [`Bound::Windows`].
    Rates,
    /// The length in seconds of each window of [`Bound::Rates`].
    Windows,
    /// What the requests of one counter have in common, or a list of such properties, which takes precedence.
    CountedBy,
    /// The header whose values have their own counters, if requests are counted by a header.
    CountedHeader,
    /// The number of leading bits that the IPv6 addresses of one counter have in common.
    CountedPrefix,
    /// Where the counters are: `local`, `cluster` or `redis`.
    CountedIn,
    /// The name under which several instances share their counters.
    CountedWith,
    /// A limit on something that the nodes do not measure. Only raising it is known to refuse nobody.
    Unmeasured,
}

/// The part of an exchange that a timeout limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Span {
    Connect,
    /// The time between two writes to the service.
    Write,
    /// The time between two reads from the service.
    Read,
    /// One attempt, including its response body.
    Attempt,
    /// The whole exchange.
    Request,
}

/// What one field of an entity or of a plugin's `config` declares about traffic.
#[derive(Clone, Debug)]
pub struct TrafficRule {
    pub field: &'static str,
    /// The declaration, which covers all that is nested in the field, or `None` if the field has none.
    pub effect: Option<TrafficEffect>,
    /// The value that applies while the field is null.
    pub default: Value,
    /// Whether the value may contain a secret.
    pub is_masked: bool,
    /// Whether the store fills in a value that the client leaves out.
    pub is_generated: bool,
    /// Whether a record without a value still consists of the defaults of its fields.
    pub is_required: bool,
    /// The rules for the fields of a record that declares nothing as a whole.
    pub nested: Vec<TrafficRule>,
}

//! Finds the route of a request, or of a TCP or UDP connection.
//!
//! All routes have one strict order (`rank.rs`); the first one that matches wins. An index by host and path
//! prefix only narrows down the candidates and never changes who wins: a property test compares it with
//! sorting all routes and taking the first that matches.
//!
//! ```text
//!            host                 path                        order
//! request ─► exact ────┐
//!            *.suffix ─┼─► tree of path prefixes ─► buckets ─► highest rank whose other
//!            prefix.* ─┤   (plain paths and the                conditions hold
//!            any ──────┘    literal start of regexes)
//! ```
//!
//! | file | subject |
//! |---|---|
//! | `fields.rs`, `spec.rs`, `candidate.rs` | a route as configured and as parsed, and its parts of equal rank |
//! | `rank.rs`, `rank/` | the order of routes |
//! | `condition.rs`, `endpoint.rs` | methods, headers, SNIs, source and destination |
//! | `rule.rs` | the rules of the field `match` |
//! | `evaluate.rs`, `index_hints.rs` | expressions: evaluation and indexing |
//! | `host.rs`, `literal.rs`, `prefix_tree.rs`, `label.rs`, `bucket.rs`, `ranked_list.rs` | the index |
//! | `keys.rs`, `key_index.rs` | the index within a large bucket |
//! | `router.rs`, `search.rs`, `explain.rs` | all routes, one lookup, and why it found its route |
//! | `partial.rs` | the lookup of a request without its header values, query and source |
//! | `stream.rs`, `stream/` | routes for TCP, TLS and UDP |
//! | `reach.rs`, `reach/` | the hosts and paths that a route can match, without a request |
//! | `route_hosts.rs` | the hosts of a route as names in the certificate of its service |
//! | `cover.rs` | whether one route takes all requests of another |
//! | `normalize.rs`, `upstream_path.rs`, `preserved_path.rs` | the path before matching, and after it |
//! | `readings.rs` | the other paths for which servers take a path |

mod bucket;
mod candidate;
mod condition;
mod cover;
mod endpoint;
mod evaluate;
mod explain;
mod fields;
mod host;
mod index_hints;
mod key_index;
mod keys;
mod label;
mod literal;
mod matched;
mod normalize;
mod partial;
mod prefix_tree;
mod preserved_path;
mod rank;
mod ranked_list;
mod reach;
mod readings;
mod request;
mod route_hosts;
mod router;
mod rule;
mod search;
mod spec;
mod stream;
mod upstream_path;

pub use crate::condition::Attribute;
pub use crate::cover::{PathKind, RoutePart};
pub use crate::endpoint::{Channel, Endpoint};
pub use crate::explain::{EvaluatedRoute, ExplainRequest, ExplainResult};
pub use crate::fields::{RouteError, RouteFields};
pub use crate::host::{port_number, split_host};
pub use crate::matched::{Capture, Group, Match, PathMatch};
pub use crate::normalize::{PathError, normalize_path};
pub use crate::partial::{PartialHeaders, PartialRequest, PossibleRoute};
pub use crate::preserved_path::{has_parent_segment, preserved_path};
pub use crate::reach::{Area, NamePattern, PathPattern, Reach};
pub use crate::readings::{can_be_folded, hides_parent_segment, other_readings, path_after_authority};
pub use crate::request::{Headers, NoHeaders, RequestHead, Tls, UNSPECIFIED_ADDRESS};
pub use crate::route_hosts::RouteHosts;
pub use crate::router::Router;
pub use crate::spec::RouteSpec;
pub use crate::stream::{ConnectionInfo, Protocols, StreamFields, StreamRouter, StreamSpec};
pub use crate::upstream_path::{PathHandling, upstream_path};

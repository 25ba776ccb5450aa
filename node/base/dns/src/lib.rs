//! The node's DNS resolver, which services, health checks and all calls to other servers share.
//!
//! | file | subject |
//! |---|---|
//! | `resolver.rs` | the cache, which renews the names that are in use in the background |
//! | `resolution.rs` | the addresses of a name, and which of them take connections |
//! | `search.rs` | one lookup: the hosts file, search domains, both address families and `SRV` records |
//! | `sources.rs` | the current content of `resolv.conf` and `hosts` |
//! | `servers.rs` | the order in which name servers are asked |
//! | `large_answers.rs` | EDNS, and TCP for answers that may have been cut |
//! | `failures.rs` | the counts of lookups, and the names whose lookups keep failing |
//! | `machine.rs` | files and sockets, which tests replace |

mod address;
mod failures;
mod large_answers;
mod machine;
mod options;
mod reply;
mod resolution;
mod resolv_conf;
mod resolver;
mod search;
mod servers;
mod sources;

pub use address::{AddressOrigin, PortMap, ResolvedAddress};
pub use failures::LookupCounts;
pub use hickory_resolver::proto::rr::RecordType;
pub use machine::{Files, Machine, Transport};
pub use options::DnsOptions;
pub use resolution::{Mark, NameError, NameOrigin, Resolution};
pub use resolver::Resolver;

//! Test harness for real processes and real sockets. The tests are in `it/`.
//!
//! * [`node`], [`cluster`], [`program`]: processes under test
//! * [`admin`], [`wire`], [`load`], [`browser`], [`cookie_jar`], [`curl`]: clients
//! * [`release`], [`removals`]: what earlier releases offered and stored, and what the changelog has withdrawn
//! * [`origin`], [`http_server`], [`tls_server`], [`kong`], [`postgres`], [`redis`], [`s3`], [`collector`],
//!   [`identity_provider`], [`kubernetes`]: servers that nodes talk to
//! * [`deadline`], [`background`], [`permits`], [`ports`], [`relay`], [`link`], [`hanging_disk`], [`shifted_clock`],
//!   [`tls_files`]: waiting, work in other threads, limiting parallel processes, free ports, slow and cut connections,
//!   disks, clocks, certificates
//!
//! Tests never sleep and hope: they wait for a condition with a deadline. They must pass on a machine that is ten times
//! slower: a time that proves something is compared with one that was measured in the same run. The harness is
//! blocking, and shares no code with the program under test, not even an HTTP parser.
//! Failures are panics that carry the facts.

pub mod admin;
pub mod allocations;
pub mod background;
pub mod browser;
pub mod cluster;
pub mod collector;
pub mod cookie_jar;
pub mod curl;
pub mod hanging_disk;
pub mod identity_provider;
pub mod kong;
pub mod kubernetes;
pub mod link;
pub mod load;
pub mod node;
pub mod permits;
pub mod postgres;
pub mod preload;
pub mod program;
mod queued_log;
pub mod relay;
pub mod release;
pub mod removals;
pub mod s3;
pub mod shifted_clock;
pub mod small_disk;
pub mod tls_server;

pub use troop_test_kit::{
    countries, deadline, http_server, http3, listener, origin, ports, received, redis, redis_groups,
    response, seeds, tls_files, wire,
};

//! Traffic events beyond response statuses, such as broken bodies or failed handshakes. The cluster uses their counts
//! to evaluate guarded changes and roll-outs. Nodes exchange each signal as a number and also sum up numbers that they
//! do not know, so the meaning of a number must never change.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The thresholds for slow requests, in milliseconds. A request is counted each time it passes a threshold while still
/// open, so even a request that never ends is counted.
pub const LATE_MS: [u32; 10] = [
    500, 1_000, 1_500, 2_000, 3_000, 4_000, 6_000, 8_000, 16_000, 32_000,
];
/// The thresholds by which the times of finished responses are compared, in milliseconds. Each is twice the one before,
/// except that the first one is passed by every response.
pub const SLOW_MS: [u32; 10] = [0, 25, 50, 100, 200, 400, 800, 1_600, 3_200, 6_400];
/// The number of buckets in which TLS handshakes are counted by server name, because clients can send arbitrary names.
/// Bucket 0 is for handshakes without a name.
pub const NAME_GROUPS: u8 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    BrokenBody,
    /// The service returned a `grpc-status` other than 0.
    GrpcError,
    /// A TCP session was connected or has failed.
    Session,
    /// A plugin refused a TCP session.
    SessionRefused,
    SessionFailed,
    /// A TCP session ended without the service sending a single byte.
    SessionUnanswered,
    /// The watchdog found a worker thread that is stuck or blocked by a plugin.
    BusyWorker,
    /// A request that had been counted as slow (`Late`) has ended.
    LateEnded,
    /// A response had a 3xx status other than 304.
    Redirect,
    /// A WebSocket upgrade request succeeded.
    Upgraded,
    /// The service responded to a WebSocket upgrade request with a status below 500 instead of upgrading.
    UpgradeRefused,
    /// A browser would refuse the response to a cross-origin request or to its preflight.
    CorsRefused,
    /// An active health check has marked a target as unhealthy.
    MarkedUnhealthy,
    /// The service ended a WebSocket without a close frame, or reset a TCP session.
    BrokenTunnel,
    /// A WebSocket or a TCP session was silent for the service's `read_timeout`.
    IdleTunnel,
    /// A response took at least the time with this index in [`SLOW_MS`]. Nodes derive this from their histograms, and do
    /// not exchange it.
    Slow(u8),
    /// A request is still open after the threshold with this index in [`LATE_MS`].
    Late(u8),
    /// A TLS handshake, with the bucket of its server name (see `NAME_GROUPS`).
    Handshake(u8),
    HandshakeFailed(u8),
    /// An active health check of a healthy target has failed. The number is the status of the response, or 0 if the check
    /// got no HTTP response.
    FailedProbe(u16),
}

/// The base of the wire numbers for [`Signal::FailedProbe`]. The HTTP status, which has at most three digits, is added
/// to it.
const FAILED_PROBE: u16 = 0x400;

impl Signal {
    fn number(self) -> u16 {
        match self {
            Signal::BrokenBody => 0,
            Signal::GrpcError => 1,
            Signal::Session => 2,
            Signal::SessionRefused => 3,
            Signal::SessionFailed => 4,
            Signal::SessionUnanswered => 5,
            Signal::BusyWorker => 6,
            Signal::LateEnded => 7,
            Signal::Redirect => 8,
            Signal::Upgraded => 9,
            Signal::UpgradeRefused => 10,
            Signal::CorsRefused => 11,
            Signal::MarkedUnhealthy => 12,
            Signal::BrokenTunnel => 13,
            Signal::IdleTunnel => 14,
            Signal::Slow(step) => 0x80 + u16::from(step),
            Signal::Late(step) => 0x100 + u16::from(step),
            Signal::Handshake(group) => 0x200 + u16::from(group),
            Signal::HandshakeFailed(group) => 0x300 + u16::from(group),
            Signal::FailedProbe(status) => FAILED_PROBE + status,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signals(BTreeMap<u16, u64>);

impl Signals {
    pub fn count(&mut self, signal: Signal) {
        self.add(signal, 1);
    }

    pub fn add(&mut self, signal: Signal, count: u64) {
        if count > 0 {
            *self.0.entry(signal.number()).or_default() += count;
        }
    }

    pub fn add_all(&mut self, other: &Signals) {
        for (number, count) in &other.0 {
            *self.0.entry(*number).or_default() += count;
        }
    }

    pub fn get(&self, signal: Signal) -> u64 {
        self.0.get(&signal.number()).copied().unwrap_or(0)
    }

    /// Returns each status of [`Signal::FailedProbe`] with its count.
    pub fn failed_probes(&self) -> impl Iterator<Item = (u16, u64)> {
        let counts = self.0.range(FAILED_PROBE..FAILED_PROBE + 1_000);
        counts.map(|(number, count)| (number - FAILED_PROBE, *count))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Estimates the heap usage of the map. A B-tree node takes 128 bytes and may be half empty.
    pub fn heap_bytes(&self) -> usize {
        self.0.len().div_ceil(5) * 128
    }
}

//! Traffic events beyond response statuses, such as broken bodies or failed handshakes. The cluster uses their counts
//! to evaluate guarded changes and roll-outs. Nodes exchange each signal as a number and also sum up numbers that they
//! do not know, so the meaning of a number must never change.

mod cors_fault;
mod media_class;

pub use cors_fault::CorsFault;
pub use media_class::MediaClass;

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

/// Defines [`Signal`] with the number of each variant. A variant with a value has a range of numbers.
macro_rules! signals {
    (
        $($(#[$plain_doc:meta])* $plain:ident = $number:literal,)+
        ;
        $($(#[$ranged_doc:meta])* $ranged:ident($value:ty) = $first:literal..$end:literal,)+
    ) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Signal {
            $($(#[$plain_doc])* $plain,)+
            $($(#[$ranged_doc])* $ranged($value),)+
        }

        impl Signal {
            fn number(self) -> u16 {
                match self {
                    $(Signal::$plain => $number,)+
                    $(Signal::$ranged(value) => $first + u16::from(value),)+
                }
            }

            /// Returns `None` for a number that only a later release knows.
            fn of_number(number: u16) -> Option<Signal> {
                match number {
                    $($number => Some(Signal::$plain),)+
                    $($first..$end => (number - $first).try_into().ok().map(Signal::$ranged),)+
                    _ => None,
                }
            }
        }
    };
}

signals! {
    BrokenBody = 0,
    /// The service returned a `grpc-status` other than 0.
    GrpcError = 1,
    /// A TCP session was connected or has failed.
    Session = 2,
    /// A plugin refused a TCP session.
    SessionRefused = 3,
    SessionFailed = 4,
    /// A TCP session ended without the service sending a single byte.
    SessionUnanswered = 5,
    /// The watchdog found a worker thread that is stuck or blocked by a plugin.
    BusyWorker = 6,
    /// A request that had been counted as slow (`Late`) has ended.
    LateEnded = 7,
    /// A response had a 3xx status other than 304.
    Redirect = 8,
    /// A WebSocket upgrade request succeeded.
    Upgraded = 9,
    /// The service responded to a WebSocket upgrade request with a status below 500 instead of upgrading.
    UpgradeRefused = 10,
    /// A browser would refuse the response to a cross-origin request or to its preflight.
    CorsRefused = 11,
    /// An active health check has marked a target as unhealthy.
    MarkedUnhealthy = 12,
    /// The service ended a WebSocket without a close frame, or reset a TCP session.
    BrokenTunnel = 13,
    /// A WebSocket or a TCP session was silent for the service's `read_timeout`.
    IdleTunnel = 14,
    /// An attempt could not connect, and the exchange went on. This and the next two signals count an exchange once each.
    AttemptUnsent = 15,
    /// An attempt timed out after it had been sent, and the exchange went on.
    AttemptTimedOut = 16,
    /// An attempt failed in another way after it had been sent, and the exchange went on.
    AttemptFailed = 17,
    /// A request whose method may change data was copied to a mirror.
    MirroredWrite = 18,
    /// A response that [`Signal::Media`] counts had no body.
    EmptyBody = 19,
    /// A response that [`Signal::Media`] counts had no `Set-Cookie` header.
    WithoutCookie = 20,
    /// The service closed a WebSocket with a code other than 1000 and 1001.
    AbnormalClose = 21,
    /// A response that [`Signal::Media`] counts came from a backend, and not from a cache or a plugin.
    FromBackend = 22,
    /// A response had the status 304.
    NotModified = 23,
    /// A response that [`Signal::Media`] counts had the status 206.
    Partial = 24,
    /// A response that [`Signal::Media`] counts had another status than 206.
    Whole = 25,
    /// A response with a status such as 302 had no `Location` header.
    WithoutLocation = 26,
    /// A plugin removed `Content-Encoding` from a response, and nothing decoded the body.
    LostEncoding = 27,
    ;
    /// The reason for a [`Signal::CorsRefused`], as the index of a [`CorsFault`].
    CorsFault(u8) = 0x20..0x26,
    /// A 2xx response to a method other than `HEAD`, with the index of its [`MediaClass`].
    Media(u8) = 0x40..0x4b,
    /// The first byte of a response's body took at least the time with this index in [`SLOW_MS`]. Nodes exchange only the
    /// responses whose heads came sooner, and a report adds the others from its histogram.
    Slow(u8) = 0x80..0x8a,
    /// An exchange lasted at least the time with this index in [`SLOW_MS`]. It is exchanged like [`Signal::Slow`].
    Long(u8) = 0x90..0x9a,
    /// The body of a response paused for at least the time with this index in [`SLOW_MS`].
    Paused(u8) = 0xa0..0xaa,
    /// A request is still open after the threshold with this index in [`LATE_MS`].
    Late(u8) = 0x100..0x10a,
    /// A TLS handshake, with the bucket of its server name (see `NAME_GROUPS`).
    Handshake(u8) = 0x200..0x280,
    HandshakeFailed(u8) = 0x300..0x380,
    /// An active health check of a healthy target has failed. The number is the status of the response, or 0 if the check
    /// got no HTTP response.
    FailedProbe(u16) = 0x400..0x7e8,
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

    /// Returns the signals that this release knows, each with its count.
    pub fn iter(&self) -> impl Iterator<Item = (Signal, u64)> {
        let known = |(number, count): (&u16, &u64)| Some((Signal::of_number(*number)?, *count));
        self.0.iter().filter_map(known)
    }

    /// Returns each status of [`Signal::FailedProbe`] with its count.
    pub fn failed_probes(&self) -> impl Iterator<Item = (u16, u64)> {
        self.iter().filter_map(|(signal, count)| match signal {
            Signal::FailedProbe(status) => Some((status, count)),
            _ => None,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Estimates the heap usage of the map. A B-tree node takes 128 bytes and may be half empty.
    pub fn heap_bytes(&self) -> usize {
        self.0.len().div_ceil(5) * 128
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signal_has_a_number_of_its_own_and_each_step_has_a_number() {
        for number in 0..=u16::MAX {
            assert!(Signal::of_number(number).is_none_or(|signal| signal.number() == number));
        }
        for last in [
            Signal::CorsFault(CorsFault::ALL.len() as u8 - 1),
            Signal::Media(MediaClass::ALL.len() as u8 - 1),
            Signal::Slow(SLOW_MS.len() as u8 - 1),
            Signal::Long(SLOW_MS.len() as u8 - 1),
            Signal::Paused(SLOW_MS.len() as u8 - 1),
            Signal::Late(LATE_MS.len() as u8 - 1),
            Signal::HandshakeFailed(NAME_GROUPS - 1),
            Signal::FailedProbe(999),
        ] {
            assert_eq!(Signal::of_number(last.number()), Some(last));
        }
    }
}

//! The phases of a request as a set of flags.
//! A handler declares its phases once. The gateway sorts handlers by phase when it compiles the
//! configuration, so a phase without handlers costs nothing.

use std::ops::BitOr;

/// A set of phases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Phases(u16);

impl Phases {
    /// The empty set.
    pub const NONE: Phases = Phases(0);
    /// While the TLS handshake selects a certificate.
    pub const CERTIFICATE: Phases = Phases(1);
    /// Before routing. Only global instances take part.
    pub const REWRITE: Phases = Phases(1 << 1);
    /// After routing, before a backend is selected. The handler may respond itself.
    pub const ACCESS: Phases = Phases(1 << 2);
    /// When the response head is known.
    pub const HEADER_FILTER: Phases = Phases(1 << 3);
    /// For each chunk of the response body.
    pub const BODY_FILTER: Phases = Phases(1 << 4);
    /// When the request has ended.
    pub const LOG: Phases = Phases(1 << 5);
    /// Before a backend is selected for a TCP, TLS or UDP session. The handler may end the session.
    pub const PREREAD: Phases = Phases(1 << 6);
    /// When a TCP, TLS or UDP session has ended.
    pub const SESSION_LOG: Phases = Phases(1 << 7);
    /// When the whole response has been read, before `HEADER_FILTER`.
    pub const RESPONSE: Phases = Phases(1 << 8);
    /// For each chunk of the response body, without changing it. The response keeps its `Content-Length`.
    pub const BODY_READ: Phases = Phases(1 << 9);
    /// When every handler has let the request pass in `ACCESS`. The handler may respond itself.
    pub const AFTER_ACCESS: Phases = Phases(1 << 10);
    /// For the head and each chunk of the body of the upstream's response, before any filter has changed them. Only
    /// together with `HEADER_FILTER` and `BODY_READ`.
    pub const UNFILTERED: Phases = Phases(1 << 11);
    /// When `ACCESS` has ended, also if a handler before this one responded or failed.
    pub const PREPARE_FILTERS: Phases = Phases(1 << 12);
    /// When the gateway or a plugin has made the response, before `HEADER_FILTER`.
    pub const EXIT: Phases = Phases(1 << 13);
    /// After routing, before any handler runs in `ACCESS`.
    pub const BEFORE_ACCESS: Phases = Phases(1 << 14);
    /// When the upstream has failed, and the client has got nothing yet.
    pub const FAIL_OVER: Phases = Phases(1 << 15);

    /// Whether the set contains all phases of `other`.
    pub const fn has(self, other: Phases) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether the set contains any phase of `other`.
    pub const fn has_any(self, other: Phases) -> bool {
        self.0 & other.0 != 0
    }

    /// The set without the phases of `other`.
    #[must_use]
    pub const fn without(self, other: Phases) -> Phases {
        Phases(self.0 & !other.0)
    }

    /// The union of both sets. Unlike `|` it can be used in constants.
    #[must_use]
    pub const fn and(self, other: Phases) -> Phases {
        Phases(self.0 | other.0)
    }
}

impl BitOr for Phases {
    type Output = Phases;

    fn bitor(self, other: Phases) -> Phases {
        self.and(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_contains_only_the_phases_put_in() {
        let set = Phases::ACCESS | Phases::LOG;
        assert!(set.has(Phases::ACCESS) && set.has(Phases::LOG) && set.has(Phases::NONE));
        assert!(!set.has(Phases::HEADER_FILTER) && !set.has(Phases::ACCESS | Phases::REWRITE));
    }
}

//! The addresses of a name, and which of them take connections. A resolution never changes. The resolver replaces it
//! after each lookup, and when a connection shows that an address has failed or works again.

use crate::{
    address::ResolvedAddress,
    search::{Answer, Replies},
};
use std::{
    borrow::Cow,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use thiserror::Error;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum NameError {
    /// The name does not exist or has no addresses.
    #[error("dns server error: 3 name error")]
    NotFound,
    /// No usable answer from any name server.
    #[error("{0}")]
    Failed(String),
    #[error("this node has no socket left for the lookup")]
    Shortage,
}

/// Where a name comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameOrigin {
    /// The name is that of a service or target. The configuration bounds the number of these, so all are cached.
    Configuration,
    /// A plugin has chosen the name, perhaps from a request.
    Plugin,
}

/// What connections have shown about an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// A caller gave up before its connection was accepted.
    Suspected,
    Failed,
    /// This address of the other family has accepted a connection.
    Reached,
}

#[derive(Clone)]
pub struct Resolution {
    outcome: Result<Arc<[ResolvedAddress]>, NameError>,
    fallbacks: Arc<[ResolvedAddress]>,
    pub(crate) marks: Vec<(SocketAddr, Mark)>,
    pub(crate) replies: Arc<Replies>,
    pub(crate) found_at: Instant,
    pub(crate) ttl: Duration,
    /// Whether the TTL has run out and the name is not being renewed.
    pub(crate) is_expired: bool,
    pub(crate) is_idle: bool,
    pub(crate) origin: NameOrigin,
    pub(crate) usage: Arc<Usage>,
    pub(crate) replaced: CancellationToken,
}

/// The state that all resolutions of one name share.
#[derive(Default)]
pub(crate) struct Usage {
    /// Whether a caller has asked for the name since its last lookup.
    pub is_used: AtomicBool,
    turns: AtomicUsize,
}

impl Resolution {
    pub(crate) fn of(answer: Answer, ttl: Duration) -> Self {
        let has_addresses = !answer.addresses.is_empty();
        Resolution {
            outcome: has_addresses
                .then(|| answer.addresses.into())
                .ok_or(NameError::NotFound),
            fallbacks: answer.fallbacks.into(),
            marks: Vec::new(),
            replies: Arc::new(answer.replies),
            found_at: Instant::now(),
            ttl,
            is_expired: false,
            is_idle: false,
            origin: NameOrigin::Plugin,
            usage: Arc::default(),
            replaced: CancellationToken::new(),
        }
    }

    pub(crate) fn failed(error: NameError, ttl: Duration) -> Self {
        Resolution {
            outcome: Err(error),
            ..Resolution::of(Answer::default(), ttl)
        }
    }

    /// Returns the addresses of the preferred family, or those of the other family if it is the only one.
    pub fn addresses(&self) -> Result<&[ResolvedAddress], &NameError> {
        self.outcome.as_deref()
    }

    /// Returns the addresses of the other family, which are used only while all of [`Resolution::addresses`] fail.
    pub fn fallbacks(&self) -> &[ResolvedAddress] {
        &self.fallbacks
    }

    pub fn contains(&self, address: SocketAddr) -> bool {
        let mut all = self
            .addresses()
            .unwrap_or_default()
            .iter()
            .chain(self.fallbacks());
        all.any(|own| {
            own.ip == address.ip()
                && own
                    .service()
                    .is_none_or(|record| [0, address.port()].contains(&record.port))
        })
    }

    pub fn marks(&self) -> &[(SocketAddr, Mark)] {
        &self.marks
    }

    pub fn mark_of(&self, address: SocketAddr) -> Option<Mark> {
        self.marks
            .iter()
            .find(|(marked, _)| *marked == address)
            .map(|(_, mark)| *mark)
    }

    /// Returns the addresses that new connections to `port` should use: those that have not failed, or else the
    /// fallbacks that were reached, or else the failed ones.
    #[inline]
    pub fn usable(&self, port: u16) -> Cow<'_, [ResolvedAddress]> {
        let addresses = self.addresses().unwrap_or_default();
        if self.marks.is_empty() {
            return Cow::Borrowed(addresses);
        }
        let working = self.with_mark(addresses, port, |mark| mark != Some(Mark::Failed));
        working.map_or_else(|| self.usable_family(port), Cow::Owned)
    }

    /// Like [`Resolution::usable`], but keeps single failed addresses. This is for upstreams, whose health checks
    /// decide about those.
    #[cold]
    pub fn usable_family(&self, port: u16) -> Cow<'_, [ResolvedAddress]> {
        let addresses = self.addresses().unwrap_or_default();
        let have_failed = addresses
            .iter()
            .all(|address| self.mark_of(address.at(port)) == Some(Mark::Failed));
        let reached = self.with_mark(&self.fallbacks, port, |mark| {
            have_failed && mark == Some(Mark::Reached)
        });
        reached.map_or(Cow::Borrowed(addresses), Cow::Owned)
    }

    #[cold]
    fn with_mark(
        &self,
        addresses: &[ResolvedAddress],
        port: u16,
        is_wanted: impl Fn(Option<Mark>) -> bool,
    ) -> Option<Vec<ResolvedAddress>> {
        let wanted = addresses
            .iter()
            .filter(|address| is_wanted(self.mark_of(address.at(port))));
        Some(Vec::from_iter(wanted.cloned())).filter(|wanted| !wanted.is_empty())
    }

    /// Returns the next usable address by weighted round robin, or another address if that one is in `tried`. `port` is
    /// used for addresses that have no port from an `SRV` record.
    pub fn next_untried(&self, port: u16, tried: &[SocketAddr]) -> Result<SocketAddr, NameError> {
        let (addresses, usable) = (self.addresses().map_err(Clone::clone)?, self.usable(port));
        let turn = self.usage.turns.fetch_add(1, Relaxed);
        let next = weighted_round_robin(&usable, turn)
            .ok_or(NameError::NotFound)?
            .at(port);
        if !tried.contains(&next) {
            return Ok(next);
        }
        let mut all = usable.iter().chain(addresses).map(|address| address.at(port));
        Ok(all.find(|other| !tried.contains(other)).unwrap_or(next))
    }

    /// Returns all addresses in the order in which a connection should try them. The other family has the second turn
    /// (RFC 8305 §4), and failed addresses come last.
    pub fn candidates(&self, port: u16) -> Result<Vec<SocketAddr>, NameError> {
        let first = self.next_untried(port, &[])?;
        let (early, late) = self.fallbacks.split_at(self.fallbacks.len().min(1));
        let others = early
            .iter()
            .chain(self.addresses().unwrap_or_default())
            .chain(late);
        let mut all = vec![first];
        all.extend(
            others
                .map(|address| address.at(port))
                .filter(|other| *other != first),
        );
        all[1..].sort_by_key(|address| self.mark_of(*address) == Some(Mark::Failed));
        Ok(all)
    }

    /// Returns the time since the lookup.
    pub fn age(&self) -> Duration {
        self.found_at.elapsed()
    }

    pub fn ttl_left(&self) -> Duration {
        self.ttl.saturating_sub(self.age())
    }

    /// Whether no caller has asked for the name for some time.
    pub fn is_idle(&self) -> bool {
        self.is_idle || self.is_expired
    }

    /// Waits until the cache has a newer resolution of the name. The wait counts as a use of the name.
    pub async fn replaced(&self) {
        self.note_use();
        self.replaced.cancelled().await;
    }

    /// Only the first use after a lookup writes, so that workers do not contend for the cache line.
    #[inline]
    pub(crate) fn note_use(&self) {
        if !self.usage.is_used.load(Relaxed) {
            self.usage.is_used.store(true, Relaxed);
        }
    }
}

/// Returns the address for pick number `turn` in a round robin. Addresses from `SRV` records are picked in proportion
/// to their weights.
pub(crate) fn weighted_round_robin(addresses: &[ResolvedAddress], turn: usize) -> Option<&ResolvedAddress> {
    let weight = |address: &ResolvedAddress| address.weight().unwrap_or(1) as usize;
    let total: usize = addresses.iter().map(weight).sum();
    let mut left = turn.checked_rem(total)?;
    addresses.iter().find(|address| {
        let address_weight = weight(address);
        let is_it = left < address_weight;
        left = left.saturating_sub(address_weight);
        is_it
    })
}

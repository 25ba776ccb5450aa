//! Connects to the addresses of names, and treats failed connections as evidence about those names.
//!
//! An address that fails is marked in the resolver, so that all callers prefer the others. While a name in use has such an
//! address, one task looks the name up again and probes the address, at a rate that does not depend on the traffic.

use crate::{egress::Egress, race::race};
use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join},
    stream,
};
use nix::errno::Errno;
use std::{
    collections::HashSet,
    io,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use troop_dns::{Mark, Resolution, Resolver};

/// An address counts as failed if it has not accepted a connection within this time, although the attempt goes on. It is
/// longer than a round trip over a satellite, and the kernel repeats a lost `SYN` only now.
pub const SLOW_CONNECT: Duration = Duration::from_secs(1);

/// How long the caller that finds the last address of a name failed waits for a replacement.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(1);

/// The time between two rounds of lookups and probes for a name with failed addresses.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// A probe may take long enough for one repeated `SYN`.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The maximum number of concurrent probes for all names. Each takes a socket.
const PROBES_MAX: usize = 128;

/// Opens a connection to an address and closes it again.
type Probe = dyn Fn(SocketAddr) -> BoxFuture<'static, io::Result<()>> + Send + Sync;

pub struct Connector {
    resolver: Arc<Resolver>,
    probe: Box<Probe>,
    probes: Semaphore,
    /// The names whose failed addresses a task is reviewing.
    reviewed: Mutex<HashSet<(Box<str>, Egress)>>,
}

/// A host name, and the policy of the caller that connects to it. Probes obey that policy too.
#[derive(Clone, Copy, Debug)]
pub struct Host<'a> {
    pub name: &'a str,
    pub egress: Egress,
}

/// Marks an address as suspected if its connection attempt is dropped, because callers may all give up before a timeout.
struct Pending<'a> {
    connector: &'a Arc<Connector>,
    host: Host<'a>,
    address: Option<SocketAddr>,
}

impl Connector {
    /// Creates a connector that probes failed addresses with `dial`.
    pub fn new<S, F>(
        resolver: Arc<Resolver>,
        dial: impl Fn(SocketAddr) -> F + Send + Sync + 'static,
    ) -> Arc<Self>
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        Arc::new(Connector {
            resolver,
            probe: Box::new(move |address| {
                let connecting = dial(address);
                async move { connecting.await.map(drop) }.boxed()
            }),
            probes: Semaphore::new(PROBES_MAX),
            reviewed: Mutex::default(),
        })
    }

    pub fn resolver(&self) -> &Arc<Resolver> {
        &self.resolver
    }

    /// Connects to the first of a host's `addresses` that accepts, or to an address that the host gets meanwhile.
    pub async fn connect<S, F>(
        self: &Arc<Self>,
        host: Host<'_>,
        port: u16,
        addresses: &[SocketAddr],
        dial: impl Fn(SocketAddr) -> F,
    ) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        let next = |tried: &[SocketAddr]| {
            let is_open = |address: &SocketAddr| !tried.contains(address) && host.egress.allows(address.ip());
            addresses.iter().copied().find(is_open).or_else(|| {
                let resolution = self.resolver.last(host.name)?;
                let all = resolution.addresses().ok()?.iter().chain(resolution.fallbacks());
                all.map(|address| address.at(port)).find(is_open)
            })
        };
        race(next, |address| self.attempt(host, address, dial(address))).await
    }

    /// Awaits a connection to one of a host's addresses, and records how it went. If that was the last address that
    /// worked, the error is returned only after a short search for another one, so that a retry can succeed.
    pub async fn attempt<S>(
        self: &Arc<Self>,
        host: Host<'_>,
        address: SocketAddr,
        connecting: impl Future<Output = io::Result<S>>,
    ) -> io::Result<S> {
        let (mut connecting, mut pending) = (
            pin!(connecting),
            Pending {
                connector: self,
                host,
                address: Some(address),
            },
        );
        let result = match timeout(SLOW_CONNECT, &mut connecting).await {
            Ok(result) => result,
            // The future is boxed, because most attempts do not need its memory.
            Err(_) => tokio::select! {
                result = &mut connecting => result,
                () = self.note_failure(host, address).boxed() => connecting.await,
            },
        };
        pending.address = None;
        match result {
            Ok(stream) => {
                self.note_success(host, address);
                Ok(stream)
            }
            Err(error) => {
                if !is_own_fault(&error) {
                    self.note_failure(host, address).boxed().await;
                }
                Err(error)
            }
        }
    }

    fn note_success(&self, host: Host<'_>, address: SocketAddr) {
        if let Some(resolution) = self
            .resolver
            .last(host.name)
            .filter(|last| !last.marks().is_empty())
        {
            self.resolver.mark(
                host.name,
                address,
                is_fallback(&resolution, address).then_some(Mark::Reached),
            );
        }
    }

    /// Marks an address as failed, or takes the mark off a fallback. Returns whether that is news.
    fn mark_failed(&self, host: Host<'_>, address: SocketAddr) -> bool {
        let last = self.resolver.last(host.name);
        let mark = last
            .filter(|last| !is_fallback(last, address))
            .map(|_| Mark::Failed);
        self.resolver.mark(host.name, address, mark)
    }

    async fn note_failure(self: &Arc<Self>, host: Host<'_>, address: SocketAddr) {
        if !self.mark_failed(host, address) {
            return;
        }
        self.start_review(host);
        let lookup = self.resolver.refresh(host.name);
        let has_working = || {
            let Some(last) = self.resolver.last(host.name) else {
                return false;
            };
            last.usable(address.port())
                .iter()
                .any(|other| last.mark_of(other.at(address.port())) != Some(Mark::Failed))
        };
        let searching = async {
            let probing = async { self.probe_all(host, self.needed_fallbacks(host)).await };
            let mut steps = stream::iter([lookup.boxed(), probing.boxed()]).buffer_unordered(2);
            while !has_working() && steps.next().await.is_some() {}
        };
        _ = timeout(REPLACEMENT_WAIT, searching).await;
    }

    fn start_review(self: &Arc<Self>, host: Host<'_>) {
        if self.reviewed().insert((host.name.into(), host.egress)) {
            let (this, name, egress) = (Arc::clone(self), host.name.to_owned(), host.egress);
            self.resolver
                .runtime()
                .spawn(async move { this.review(Host { name: &name, egress }).await });
        }
    }

    async fn review(&self, host: Host<'_>) {
        sleep(SLOW_CONNECT).await;
        while let Some(mut addresses) = self.failed_addresses(host) {
            drop(self.resolver.refresh(host.name));
            addresses.extend(self.needed_fallbacks(host));
            join(self.probe_all(host, addresses), sleep(REVIEW_INTERVAL)).await;
        }
    }

    /// Returns the failed and suspected addresses of a host. If there are none or the host is no longer in use, this
    /// removes all marks and ends the review.
    fn failed_addresses(&self, host: Host<'_>) -> Option<Vec<SocketAddr>> {
        let (mut reviewed, last) = (self.reviewed(), self.resolver.last(host.name));
        let marks = last.as_ref().map_or(&[][..], |last| last.marks());
        let failed = Vec::from_iter(
            marks
                .iter()
                .filter(|(_, mark)| *mark != Mark::Reached)
                .map(|(address, _)| *address),
        );
        if !failed.is_empty() && last.as_ref().is_some_and(|last| !last.is_idle()) {
            return Some(failed);
        }
        for (address, _) in marks {
            self.resolver.mark(host.name, *address, None);
        }
        reviewed.remove(&(host.name.into(), host.egress));
        None
    }

    /// Returns the untested addresses of the other family, for each port on which no preferred address is known to work.
    fn needed_fallbacks(&self, host: Host<'_>) -> Vec<SocketAddr> {
        let Some(last) = self.resolver.last(host.name) else {
            return Vec::new();
        };
        let preferred = last.addresses().unwrap_or_default();
        let ports = last.marks().iter().map(|(address, _)| address.port());
        let ports = ports.filter(|port| {
            preferred
                .iter()
                .all(|address| last.mark_of(address.at(*port)).is_some())
        });
        let mut needed = Vec::from_iter(
            ports.flat_map(|port| last.fallbacks().iter().map(move |address| address.at(port))),
        );
        needed.retain(|address| last.mark_of(*address) != Some(Mark::Reached));
        needed
    }

    async fn probe_all(&self, host: Host<'_>, mut addresses: Vec<SocketAddr>) {
        addresses.retain(|address| host.egress.allows(address.ip()));
        addresses.sort_unstable();
        addresses.dedup();
        let probe = |address| async move {
            let _permit = self.probes.acquire().await;
            match timeout(PROBE_TIMEOUT, (self.probe)(address)).await {
                Ok(Ok(())) => self.note_success(host, address),
                Ok(Err(error)) if is_own_fault(&error) => {}
                _ => _ = self.mark_failed(host, address),
            }
        };
        stream::iter(addresses).for_each_concurrent(None, probe).await;
    }

    fn reviewed(&self) -> MutexGuard<'_, HashSet<(Box<str>, Egress)>> {
        self.reviewed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_fallback(resolution: &Resolution, address: SocketAddr) -> bool {
    resolution
        .fallbacks()
        .iter()
        .any(|fallback| fallback.ip == address.ip())
}

/// Whether this node lacks a resource, which says nothing about the address.
fn is_own_fault(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM)
    )
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let resolver = &self.connector.resolver;
        if let Some(address) = self.address
            && let Some(last) = resolver.last(self.host.name)
            && last.mark_of(address) == is_fallback(&last, address).then_some(Mark::Reached)
            && resolver.mark(self.host.name, address, Some(Mark::Suspected))
        {
            self.connector.start_review(self.host);
        }
    }
}

//! Admission control: decides which connections and requests a worker accepts, so that one service cannot starve the
//! rest.
//!
//! A worker has a capacity for client and upstream connections, and each service gets a share of it. When the process
//! runs short of file descriptors or memory for any reason, the capacity shrinks to slightly more than is in use. If a
//! node has only one service, that service may use the whole capacity.

pub(crate) mod connections;
pub(crate) mod held_input;
pub(crate) mod memory;
pub(crate) mod shares;
pub(crate) mod transfer_memory;
pub(crate) mod udp_sessions;

use crate::{
    observe::metrics::WorkerMetrics,
    options::GatewayOptions,
    protections::admission::{
        connections::Connections,
        held_input::HeldInput,
        memory::{MemoryWatch, WorkerUsage},
        shares::{FACTOR, Load, Share, Shares},
        transfer_memory::TransferMemory,
        udp_sessions::UdpSessions,
    },
};
use std::{cell::Cell, rc::Rc, sync::Arc};
use troop_compiled::Service;
use troop_http::{Limits, Refusal};
use troop_plugin_api::Matched;
use troop_stdx::memory::{Part, Sizes};
use troop_telemetry::incident::{self, IncidentKind};

/// How long a shortage of file descriptors is assumed to last (ten seconds). Nothing signals when descriptors are free
/// again, so the worker simply tries again after this time.
const FILES_SHORT_TICKS: u64 = 100;
/// The minimum to which a worker's connection and request capacity shrinks when file descriptors are short.
const CAPACITY_MIN_FILES: u64 = 32;
/// The minimum to which a worker's connection and request capacity shrinks when memory is short. This many take only a
/// few megabytes, so refusing them would not help a node whose memory is used by other things.
const CAPACITY_MIN_MEMORY: u64 = 256;
/// How many batches of unused connections are closed per tick while memory is critically short. Together they are about
/// an eighth of the connections.
const CRITICAL_BATCHES: usize = 4;
const TICKS_PER_SECOND: u64 = 10;

pub(crate) struct Admission {
    pub connections: Rc<Connections>,
    pub udp_sessions: UdpSessions,
    pub held_input: Rc<HeldInput>,
    pub transfer_memory: Rc<TransferMemory>,
    shares: Shares,
    memory: MemoryWatch,
    sizes: Sizes,
    reported_usage: Cell<WorkerUsage>,
    usual: Capacity,
    room: Cell<Capacity>,
    /// While fewer requests than this are open, every request is admitted without checking its service's share.
    unchecked_requests_max: Cell<u64>,
    /// The resource shortage that has reduced the worker's capacity, if any.
    shortage: Cell<Option<Refusal>>,
    files_short_until: Cell<u64>,
    /// The tick until which the worker counts as crowded, which means that new connections are waiting and no idle
    /// connection can be closed for them.
    crowded_until: Cell<u64>,
    ticks: Cell<u64>,
    /// The number of admitted requests that are queued for a slow plugin and have not used any resources yet.
    queued: Cell<u64>,
    /// Whether all routes lead to the same service. It is computed only while at least half of the capacity is in use,
    /// and is false otherwise.
    has_one_service: Cell<bool>,
    protects_connections: Cell<bool>,
    protects_memory: Cell<bool>,
}

#[derive(Clone, Copy)]
struct Capacity {
    connections: u64,
    sockets: u64,
    requests: u64,
}

/// The service or route whose share of the worker's capacity a request counts against.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    /// The kind of entity, which is `service`, or `route` for a route that has no service.
    pub kind: &'static str,
    pub entity: Matched<'a>,
    /// Whether each request needs a dedicated upstream connection.
    pub needs_socket: bool,
}

/// A guard that counts an admitted request as queued until it is dropped.
pub(crate) struct Queued<'a>(&'a Admission);

impl Admission {
    pub fn new(options: &GatewayOptions, metrics: &Arc<WorkerMetrics>, memory: MemoryWatch) -> Self {
        let usual = Capacity {
            connections: options.limits.connections_per_worker_max,
            sockets: options.limits.upstream_connections_per_worker_max,
            requests: u64::MAX,
        };
        let sizes = Sizes {
            workers: options.workers.get(),
            ..Sizes::within(options.limits.memory_max_bytes)
        };
        let input_bytes = sizes.max_bytes(Part::ClientInput) / sizes.workers;
        let transfer_bytes = sizes.max_bytes(Part::TransferBuffers) / sizes.workers;
        Admission {
            held_input: HeldInput::new(input_bytes, options.limits.protects_memory),
            transfer_memory: TransferMemory::new(transfer_bytes, options.limits.protects_memory),
            sizes,
            reported_usage: Cell::default(),
            connections: Connections::new(Arc::clone(metrics)),
            udp_sessions: UdpSessions::default(),
            shares: Shares::default(),
            memory,
            usual,
            room: Cell::new(usual),
            unchecked_requests_max: Cell::new(usual.unchecked_requests_max()),
            shortage: Cell::new(None),
            files_short_until: Cell::new(0),
            crowded_until: Cell::new(0),
            ticks: Cell::new(0),
            queued: Cell::new(0),
            has_one_service: Cell::new(false),
            protects_connections: Cell::new(options.limits.protects_connections),
            protects_memory: Cell::new(options.limits.protects_memory),
        }
    }

    pub fn reload(&self, limits: &Limits) {
        self.protects_connections.set(limits.protects_connections);
        self.protects_memory.set(limits.protects_memory);
        self.held_input.set_enforced(limits.protects_memory);
        self.transfer_memory.set_enforced(limits.protects_memory);
    }

    #[inline(always)]
    pub fn admit(&self, holder: Holder<'_>) -> Result<Share, Refusal> {
        let load = self.shares.load(holder.entity.id, &|| holder.name());
        if self.shares.totals.requests.get() >= self.unchecked_requests_max.get() {
            self.check_share(&load, holder.needs_socket)?;
        }
        Ok(load.take(holder.needs_socket))
    }

    #[cold]
    fn check_share(&self, load: &Load, needs_socket: bool) -> Result<(), Refusal> {
        if self.fits(load, needs_socket) {
            return Ok(());
        }
        let (name, service_requests, all) =
            (&load.name, load.requests.get(), self.shares.totals.requests.get());
        let is_refused = match self.shortage.get() {
            Some(Refusal::MemoryShort) => true,
            _ => self.protects_connections.get(),
        };
        let refusal = self.report(name, || {
            let effect = if is_refused {
                ", and further ones get 503"
            } else {
                ""
            };
            format!("{name} has {service_requests} of the {all} open requests of a worker{effect}")
        });
        if is_refused { Err(refusal) } else { Ok(()) }
    }

    /// Whether one more request of a service stays within its share.
    fn fits(&self, load: &Load, needs_socket: bool) -> bool {
        let (room, totals) = (self.room.get(), &self.shares.totals);
        let is_alone = self.has_one_service.get() && self.shortage.get().is_none();
        let may_take = |used, capacity| (is_alone && used < capacity) || load.may_take(used, capacity);
        // Subtract one, because this request's connection already counts as busy.
        may_take(self.connections.busy().saturating_sub(1), room.connections)
            && may_take(totals.requests.get(), room.requests)
            && (!needs_socket || may_take(totals.sockets.get(), room.sockets))
    }

    /// Whether `holder` could have one more request within its share. Unlike [`admit`](Self::admit), this reports no
    /// incident.
    pub fn has_room_for(&self, holder: Holder<'_>) -> bool {
        let load = self.shares.load(holder.entity.id, &|| holder.name());
        self.fits(&load, holder.needs_socket)
    }

    /// Whether more than three quarters of the connections to clients or to backends are in use.
    pub fn is_nearly_full(&self) -> bool {
        let room = self.room.get();
        self.connections.open() > room.connections / 4 * 3
            || self.shares.totals.sockets.get() > room.sockets.min(room.requests) / 4 * 3
    }

    /// Whether more than one service has open or recent requests.
    pub fn has_several_services(&self) -> bool {
        self.shares.active_services() > 1
    }

    /// Marks an admitted request as queued. Queued requests are not counted when a shortage shrinks the capacity to the
    /// current usage. So if the worker [`is_short`](Self::is_short) when the request leaves the queue, the request must
    /// be admitted again.
    pub fn queue(&self) -> Queued<'_> {
        self.queued.update(|count| count + 1);
        Queued(self)
    }

    /// Whether the worker's capacity is reduced because the process is short of file descriptors or memory.
    pub fn is_short(&self) -> bool {
        self.shortage.get().is_some()
    }

    pub fn is_full(&self) -> bool {
        self.connections.open() >= self.room.get().connections
    }

    /// Tries to close idle connections to make room for a new one. Returns true if some will close as soon as the
    /// caller yields.
    pub fn make_room(&self) -> bool {
        let (open, busy) = (self.connections.open(), self.connections.busy());
        self.report("connections", || {
            let idle = open - busy;
            format!(
                "a worker is full with {open} client connections, and closes the oldest of {idle} idle ones"
            )
        });
        let closes = self.connections.close_unused();
        self.crowded_until
            .set(if closes { 0 } else { self.ticks.get() + 2 });
        closes
    }

    /// Whether new connections are waiting for a free slot, so that current clients must not keep their connections
    /// alive.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.ticks.get() < self.crowded_until.get()
    }

    /// Returns how many idle upstream connections fit into the capacity besides the connections in use.
    pub fn idle_sockets_max(&self) -> u64 {
        let room = self.room.get();
        room.sockets
            .min(room.requests)
            .saturating_sub(self.shares.totals.sockets.get())
    }

    pub fn files_are_short(&self) {
        self.files_short_until.set(self.ticks.get() + FILES_SHORT_TICKS);
        self.follow_shortage();
    }

    /// Updates the admission state at each worker tick. `has_one_service` may be slow, so it is called only while at
    /// least half of the capacity is in use.
    pub fn tick(&self, has_one_service: impl FnOnce() -> bool) {
        let is_half_used = self.shares.totals.requests.get() >= self.unchecked_requests_max.get();
        self.has_one_service.set(is_half_used && has_one_service());
        self.ticks.update(|ticks| ticks + 1);
        self.connections.tick();
        self.follow_shortage();
        self.follow_memory();
        if self.ticks.get().is_multiple_of(TICKS_PER_SECOND) {
            self.shares.each_second();
        }
    }

    fn follow_memory(&self) {
        self.held_input
            .follow_free_memory(&self.memory, self.sizes.limit_bytes, self.sizes.workers);
        let usage = WorkerUsage {
            input_bytes: self.held_input.bytes(),
            transfer_bytes: self.transfer_memory.bytes(),
        };
        self.memory
            .report_usage(self.reported_usage.replace(usage), usage);
        let has_many = self.connections.open() > CAPACITY_MIN_MEMORY;
        if has_many && self.memory.is_critical() && self.protects_memory.get() {
            for _ in 0..CRITICAL_BATCHES {
                self.connections.close_unused();
            }
        }
    }

    fn follow_shortage(&self) {
        let are_files_short = self.ticks.get() < self.files_short_until.get();
        let (shortage, least) = if are_files_short && self.protects_connections.get() {
            (Some(Refusal::ConnectionsShort), CAPACITY_MIN_FILES)
        } else if self.memory.is_short() && self.protects_memory.get() {
            (Some(Refusal::MemoryShort), CAPACITY_MIN_MEMORY)
        } else {
            (None, u64::MAX)
        };
        if self.shortage.replace(shortage) != shortage {
            // Choose the capacity so that a service which holds everything currently in use is just at its limit.
            let around = |used: u64| (used + used / FACTOR).max(least);
            let room = Capacity {
                connections: around(self.connections.open()).min(self.usual.connections),
                requests: around(
                    self.shares
                        .totals
                        .requests
                        .get()
                        .saturating_sub(self.queued.get()),
                ),
                ..self.usual
            };
            self.room.set(room);
            self.unchecked_requests_max.set(room.unchecked_requests_max());
        }
    }

    fn report(&self, subject: &str, detail: impl Fn() -> String) -> Refusal {
        let refusal = self.shortage.get().unwrap_or(Refusal::ConnectionsShort);
        let kind = match refusal {
            Refusal::MemoryShort => IncidentKind::MemoryShort,
            _ => IncidentKind::ConnectionsShort,
        };
        incident::report(kind, subject, detail);
        refusal
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.queued.update(|count| count - 1);
    }
}

impl Capacity {
    fn unchecked_requests_max(self) -> u64 {
        self.connections.min(self.sockets).min(self.requests) / 2
    }
}

impl<'a> Holder<'a> {
    #[inline]
    pub fn of(service: &'a Service) -> Self {
        Holder {
            kind: "service",
            entity: service.matched(),
            needs_socket: !service.http2,
        }
    }

    fn name(&self) -> String {
        match self.entity.name {
            Some(name) => format!("{} {name}", self.kind),
            None => format!("{} {}", self.kind, self.entity.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(service: u128) -> Holder<'static> {
        Holder {
            kind: "service",
            entity: Matched {
                id: uuid::Uuid::from_u128(service),
                name: None,
                host: None,
            },
            needs_socket: false,
        }
    }

    fn admit(admission: &Admission, service: u128) -> Result<Share, Refusal> {
        admission.admit(holder(service))
    }

    fn loaded(memory: &MemoryWatch) -> (Admission, Vec<Share>) {
        let admission = Admission::new(&GatewayOptions::default(), &Arc::default(), memory.clone());
        let held = (0..700).map(|_| admit(&admission, 1).unwrap()).collect();
        (admission, held)
    }

    #[test]
    fn near_the_memory_limit_only_the_largest_service_is_refused() {
        let memory = MemoryWatch::default();
        let (admission, _held) = loaded(&memory);
        let short = Some(Refusal::MemoryShort);
        for (percent, refusal) in [(79, None), (80, short), (76, short), (74, None)] {
            memory.record(percent, 100, false);
            admission.tick(|| false);
            assert_eq!(admit(&admission, 1).err(), refusal, "{percent}");
            let others: Vec<_> = (0..50).map(|_| admit(&admission, 2)).collect();
            assert!(others.iter().all(Result::is_ok));
        }
    }

    #[test]
    fn a_service_may_fill_the_worker_if_it_is_the_only_one_or_the_protection_is_off() {
        for (has_one_service, protects_connections, expected) in
            [(false, true, 700), (true, true, 800), (false, false, 1_000)]
        {
            let mut options = GatewayOptions::default();
            options.limits.upstream_connections_per_worker_max = 800;
            options.limits.protects_connections = protects_connections;
            let admission = Admission::new(&options, &Arc::default(), MemoryWatch::default());
            let take = |_| {
                admission.tick(|| has_one_service);
                let holder = Holder {
                    needs_socket: true,
                    ..holder(1)
                };
                admission.admit(holder).ok()
            };
            let held: Vec<Share> = (0..1_000).filter_map(take).collect();
            assert_eq!(held.len(), expected);
        }
    }

    #[test]
    fn after_a_shortage_of_files_the_largest_service_is_refused_for_a_while() {
        let (admission, _held) = loaded(&MemoryWatch::default());
        admission.files_are_short();
        assert_eq!(admit(&admission, 1).err(), Some(Refusal::ConnectionsShort));
        assert!(admit(&admission, 2).is_ok());
        (0..FILES_SHORT_TICKS).for_each(|_| admission.tick(|| false));
        assert!(admit(&admission, 1).is_ok());
    }
}

//! Decides which connections and requests a worker takes, so that one service cannot use up what all need.
//!
//! A worker has room for a number of connections to clients and to backends, of which each service gets a share. When
//! the process runs short of files or memory, whatever has taken them, that room shrinks to a little more than is in use.

pub(crate) mod connections;
pub(crate) mod memory;
pub(crate) mod shares;

use crate::{
    admission::{
        connections::Connections,
        memory::MemoryWatch,
        shares::{FACTOR, Load, Share, Shares},
    },
    config::compile::Service,
    http::error::Refusal,
    observe::metrics::WorkerMetrics,
    options::GatewayOptions,
};
use std::{cell::Cell, rc::Rc, sync::Arc};
use troop_plugin_api::Matched;
use troop_telemetry::incident::{self, IncidentKind};

/// Nothing tells when files are free again, so after ten seconds a worker tries.
const FILES_SHORT_TICKS: u64 = 100;
/// The least room when files are short.
const ROOM_MIN_FILES: u64 = 32;
/// The same for memory. These take some megabytes, so refusing them would not help a node that is full of other things.
const ROOM_MIN_MEMORY: u64 = 256;
const TICKS_PER_SECOND: u64 = 10;

pub(crate) struct Admission {
    pub connections: Rc<Connections>,
    shares: Shares,
    memory: MemoryWatch,
    usual: Room,
    room: Cell<Room>,
    /// With fewer open requests than this, nothing is short.
    plenty: Cell<u64>,
    /// Why the room is smaller than usual.
    shortage: Cell<Option<Refusal>>,
    files_short_until: Cell<u64>,
    /// New connections wait, and none can be closed for them.
    crowded_until: Cell<u64>,
    ticks: Cell<u64>,
}

#[derive(Clone, Copy)]
struct Room {
    connections: u64,
    sockets: u64,
    requests: u64,
}

/// Whose share a request takes.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    /// `service`, or `route` for one without a service.
    pub kind: &'static str,
    pub entity: Matched<'a>,
    /// Each request has a connection to a backend for itself.
    pub needs_socket: bool,
}

impl Admission {
    pub fn new(options: &GatewayOptions, metrics: &Arc<WorkerMetrics>, memory: MemoryWatch) -> Self {
        let usual = Room {
            connections: options.limits.connections_per_worker_max,
            sockets: options.limits.upstream_connections_per_worker_max,
            requests: u64::MAX,
        };
        Admission {
            connections: Connections::new(Arc::clone(metrics)),
            shares: Shares::new(options.workers.get() as u64),
            memory,
            usual,
            room: Cell::new(usual),
            plenty: Cell::new(usual.plenty()),
            shortage: Cell::new(None),
            files_short_until: Cell::new(0),
            crowded_until: Cell::new(0),
            ticks: Cell::new(0),
        }
    }

    #[inline(always)]
    pub fn admit(&self, holder: Holder<'_>) -> Result<Share, Refusal> {
        let load = self.shares.load(holder.entity.id, &|| holder.name());
        if self.shares.totals.requests.get() >= self.plenty.get() {
            self.check_share(&load, holder.needs_socket)?;
        }
        Ok(load.take(holder.needs_socket))
    }

    #[cold]
    fn check_share(&self, load: &Load, needs_socket: bool) -> Result<(), Refusal> {
        let (room, totals) = (self.room.get(), &self.shares.totals);
        // The connection of this request is busy already.
        if load.may_take(self.connections.busy().saturating_sub(1), room.connections)
            && load.may_take(totals.requests.get(), room.requests)
            && (!needs_socket || load.may_take(totals.sockets.get(), room.sockets))
        {
            return Ok(());
        }
        let (name, own, all) = (&load.name, load.requests.get(), totals.requests.get());
        Err(self.report(name, || {
            format!("{name} has {own} of the {all} open requests of a worker, and further ones get 503")
        }))
    }

    pub fn is_full(&self) -> bool {
        self.connections.open() >= self.room.get().connections
    }

    /// A new connection waits. True if others close for it as soon as the caller yields.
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

    /// Whether clients have to take turns, and so cannot keep their connections.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.ticks.get() < self.crowded_until.get()
    }

    /// How many idle connections to backends fit beside those in use.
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

    pub fn tick(&self) {
        self.ticks.update(|ticks| ticks + 1);
        self.connections.tick();
        self.follow_shortage();
        if self.ticks.get().is_multiple_of(TICKS_PER_SECOND) {
            self.shares.each_second();
        }
    }

    fn follow_shortage(&self) {
        let (shortage, least) = if self.ticks.get() < self.files_short_until.get() {
            (Some(Refusal::ConnectionsShort), ROOM_MIN_FILES)
        } else if self.memory.is_short() {
            (Some(Refusal::MemoryShort), ROOM_MIN_MEMORY)
        } else {
            (None, u64::MAX)
        };
        if self.shortage.replace(shortage) != shortage {
            // Who has all that is in use now is at its limit.
            let around = |used: u64| (used + used / FACTOR).max(least);
            let room = Room {
                connections: around(self.connections.open()).min(self.usual.connections),
                requests: around(self.shares.totals.requests.get()),
                ..self.usual
            };
            self.room.set(room);
            self.plenty.set(room.plenty());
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

impl Room {
    fn plenty(self) -> u64 {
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

    fn admit(admission: &Admission, service: u128) -> Result<Share, Refusal> {
        admission.admit(Holder {
            kind: "service",
            entity: Matched {
                id: uuid::Uuid::from_u128(service),
                name: None,
                host: None,
            },
            needs_socket: false,
        })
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
            memory.record(percent, 100);
            admission.tick();
            assert_eq!(admit(&admission, 1).err(), refusal, "{percent}");
            let others: Vec<_> = (0..50).map(|_| admit(&admission, 2)).collect();
            assert!(others.iter().all(Result::is_ok));
        }
    }

    #[test]
    fn after_a_shortage_of_files_the_largest_service_is_refused_for_a_while() {
        let (admission, _held) = loaded(&MemoryWatch::default());
        admission.files_are_short();
        assert_eq!(admit(&admission, 1).err(), Some(Refusal::ConnectionsShort));
        assert!(admit(&admission, 2).is_ok());
        (0..FILES_SHORT_TICKS).for_each(|_| admission.tick());
        assert!(admit(&admission, 1).is_ok());
    }
}

//! One worker's traffic counters. The table has a tally for each pair of route and backend that has had a request since
//! the last flush, so its size does not depend on the configuration. Each tally also counts clients and consumers. A
//! full table is flushed to the collector early.

use super::usage::UsageTable;
use foldhash::HashMap;
use std::{
    cell::RefCell,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::{self, ThreadId},
};
use tokio::sync::mpsc;
use troop_api_types::signals::Signal;
use troop_stdx::{CLIENT_PREFIX, Network};
use troop_traffic::{Caller, CallerCounts, ErrorKind, Routing, Tally, Wait, WaitingRequests};
use uuid::Uuid;

const SLOT_BITS: u32 = 11;
const SLOTS: usize = 1 << SLOT_BITS;
/// The maximum number of tallies, which take about half a megabyte. Only half of the slots are used, so that a lookup needs
/// one or two probes.
const TALLIES_MAX: usize = SLOTS / 2;
/// The maximum number of per-client and per-consumer counters across all tallies. Their maps take at most about a
/// megabyte.
const CALLERS_MAX: usize = 3_500;
/// The marker for an empty slot. It is greater than any tally index.
const FREE: u16 = u16::MAX;
/// The number of worker ticks between two flushes to the collector.
const TICKS: u8 = 5;

/// The channel through which workers send their tallies to the collector.
#[derive(Clone)]
pub(crate) struct TallySender {
    pub batches: mpsc::Sender<Vec<Tally>>,
    /// The requests that wait for their backends on the worker with this thread.
    pub waiting: mpsc::Sender<(ThreadId, WaitingRequests)>,
    /// Set when a batch was dropped because the queue was full.
    pub has_lost: Arc<AtomicBool>,
    /// The number of previews that wait for the latest counts. Meanwhile the workers flush at every tick.
    pub waiting_readers: Arc<AtomicUsize>,
}

pub(crate) struct TrafficTable(RefCell<Table>);

struct Table {
    /// A hash table with open addressing. Each used slot holds an index into `tallies`.
    slots: [u16; SLOTS],
    tallies: Vec<Tally>,
    /// The counts per caller, keyed by tally index and caller. Each kind of caller has a separate map, because plain
    /// numbers are faster to hash.
    ipv4_clients: HashMap<(u16, u32), CallerCounts>,
    ipv6_clients: HashMap<(u16, IpAddr), CallerCounts>,
    consumers: HashMap<(u16, u128), CallerCounts>,
    ticks: u8,
    sender: Option<TallySender>,
    usage: Option<Rc<UsageTable>>,
}

impl TrafficTable {
    /// Creates an empty table. Without a `sender`, as for test requests, the counts are discarded.
    pub fn new(sender: Option<TallySender>) -> Self {
        TrafficTable(RefCell::new(Table {
            slots: [FREE; SLOTS],
            tallies: Vec::new(),
            ipv4_clients: HashMap::default(),
            ipv6_clients: HashMap::default(),
            consumers: HashMap::default(),
            ticks: 0,
            sender,
            usage: None,
        }))
    }

    /// Makes the table also count the traffic of each service for the ledger, and drive the ticks of `usage`.
    pub fn with_usage(mut self, usage: Option<Rc<UsageTable>>) -> Self {
        self.0.get_mut().usage = usage;
        self
    }

    #[inline]
    pub fn count(&self, routing: &Routing, backend: &Option<SocketAddr>, count: impl FnOnce(&mut Tally)) {
        count(self.0.borrow_mut().find(routing, backend).1);
    }

    /// Counts a request for its route and backend, and for its client address and its consumer.
    #[inline]
    pub fn count_request(
        &self,
        (routing, backend): (&Routing, &Option<SocketAddr>),
        (client, consumer): (Option<IpAddr>, Option<Uuid>),
        count: impl FnOnce(&mut Tally),
        count_caller: impl Fn(&mut CallerCounts),
    ) {
        let table = &mut *self.0.borrow_mut();
        let (index, tally) = table.find(routing, backend);
        count(tally);
        match client {
            Some(IpAddr::V4(address)) => {
                count_caller(table.ipv4_clients.entry((index, address.to_bits())).or_default())
            }
            Some(address @ IpAddr::V6(_)) => count_caller(
                table
                    .ipv6_clients
                    .entry((index, first_of_client(address)))
                    .or_default(),
            ),
            None => {}
        }
        if let Some(id) = consumer {
            count_caller(table.consumers.entry((index, id.as_u128())).or_default());
        }
        if table.ipv4_clients.len() + table.ipv6_clients.len() + table.consumers.len() >= CALLERS_MAX {
            table.flush();
        }
    }

    /// Counts the failed attempts of an exchange for their backends. The route counts those after which the exchange went on,
    /// because `result`, the cause of its end, already stands for the last attempt.
    #[cold]
    pub fn count_failed_attempts(
        &self,
        routing: &Routing,
        failures: &[(SocketAddr, ErrorKind)],
        result: Option<&ErrorKind>,
    ) {
        for (backend, kind) in failures {
            self.count(routing, &Some(*backend), |tally| tally.count_failed_attempt(kind));
        }
        let earlier = match failures.split_last() {
            Some(((_, last), earlier))
                if result.is_some_and(|end| end.is_server_error() && end.status == last.status) =>
            {
                earlier
            }
            _ => failures,
        };
        if !earlier.is_empty() {
            self.count(routing, &None, |tally| {
                tally.count_earlier_attempts(earlier.iter().map(|(_, kind)| kind));
            });
        }
    }

    #[cold]
    #[inline(never)]
    pub fn signal(&self, routing: &Routing, signal: Signal) {
        self.count(routing, &None, |tally| tally.signals.count(signal));
    }

    #[inline]
    pub fn end_wait(&self, wait: &Wait) {
        if wait.end() {
            self.signal(&wait.routing(), Signal::LateEnded);
        }
    }

    /// `waiting` samples the requests that wait for their backends. It is called as often as the tallies are flushed.
    pub fn tick(&self, waiting: impl FnOnce() -> WaitingRequests) {
        let mut table = self.0.borrow_mut();
        table.ticks = (table.ticks + 1) % TICKS;
        if table.ticks == 0
            && let Some(sender) = &table.sender
            && let Some(waiting) = Some(waiting()).filter(|waiting| !waiting.is_empty())
        {
            // If the queue is full, the next sample takes the place of this one.
            _ = sender.waiting.try_send((thread::current().id(), waiting));
        }
        let is_awaited = |sender: &TallySender| sender.waiting_readers.load(Relaxed) > 0;
        if (table.ticks == 0 || table.sender.as_ref().is_some_and(is_awaited)) && !table.tallies.is_empty() {
            table.flush();
        }
        table.usage.iter().for_each(|usage| usage.offer());
    }

    /// Hands over the last counts, after all connections of the worker have ended.
    pub fn finish(&self) {
        let mut table = self.0.borrow_mut();
        table.flush();
        table.usage.iter().for_each(|usage| usage.finish());
    }
}

impl Table {
    /// Returns the tally for this route and backend together with its index, adding the tally if it is missing.
    #[inline(always)]
    fn find(&mut self, routing: &Routing, backend: &Option<SocketAddr>) -> (u16, &mut Tally) {
        let mut slot = first_slot(routing, backend);
        let index = loop {
            let index = self.slots[slot];
            match self.tallies.get(usize::from(index)) {
                Some(tally) if tally.routing == *routing && tally.backend == *backend => break index,
                Some(_) => slot = (slot + 1) % SLOTS,
                None => break self.insert(slot, routing, backend),
            }
        };
        (index, &mut self.tallies[usize::from(index)])
    }

    #[cold]
    fn insert(&mut self, mut slot: usize, routing: &Routing, backend: &Option<SocketAddr>) -> u16 {
        if self.tallies.len() == TALLIES_MAX {
            self.flush();
            slot = first_slot(routing, backend);
        }
        let index = self.tallies.len() as u16;
        self.slots[slot] = index;
        self.tallies.push(Tally::new(*routing, *backend));
        index
    }

    #[cold]
    fn flush(&mut self) {
        let mut add =
            |index: u16, caller, counts| self.tallies[usize::from(index)].callers.push((caller, counts));
        for ((index, bits), counts) in self.ipv4_clients.drain() {
            add(index, Caller::Client(IpAddr::V4(bits.into())), counts);
        }
        for ((index, address), counts) in self.ipv6_clients.drain() {
            add(index, Caller::Client(address), counts);
        }
        for ((index, bits), counts) in self.consumers.drain() {
            add(index, Caller::Consumer(Uuid::from_u128(bits)), counts);
        }
        let next = Vec::with_capacity(self.tallies.len());
        let batch = std::mem::replace(&mut self.tallies, next);
        self.slots.fill(FREE);
        self.usage.iter().for_each(|usage| usage.count_traffic(&batch));
        if let Some(sender) = &self.sender
            && sender.batches.try_send(batch).is_err()
        {
            sender.has_lost.store(true, Relaxed);
        }
    }
}

/// Returns the address under which a client is counted. An IPv6 client could otherwise hide behind ever new addresses.
#[inline(never)]
fn first_of_client(address: IpAddr) -> IpAddr {
    Network::of_client(address, CLIENT_PREFIX).bounds().0
}

/// Returns the first slot to probe. It uses Fibonacci hashing, because hand-chosen ids and addresses often differ in
/// only one digit.
#[inline]
fn first_slot(routing: &Routing, backend: &Option<SocketAddr>) -> usize {
    let id = routing.route.to_u128_le();
    let address = match backend {
        Some(SocketAddr::V4(address)) => {
            u32::from_le_bytes(address.ip().octets()) ^ u32::from(address.port())
        }
        Some(SocketAddr::V6(address)) => address.ip().to_bits() as u32 ^ u32::from(address.port()),
        None => 0,
    };
    let bits = id as u64 ^ ((id >> 64) as u64).swap_bytes() ^ u64::from(address);
    (bits.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_api_types::traffic::{TrafficGroup, TrafficQuery};
    use troop_traffic::{NodeCounts, Question, report};
    use uuid::Uuid;

    fn table(batches_max: usize) -> (TrafficTable, mpsc::Receiver<Vec<Tally>>, Arc<AtomicBool>) {
        let ((batches, received), has_lost) = (mpsc::channel(batches_max), Arc::default());
        let sender = TallySender {
            waiting_readers: Arc::default(),
            waiting: mpsc::channel(1).0,
            batches,
            has_lost: Arc::clone(&has_lost),
        };
        (TrafficTable::new(Some(sender)), received, has_lost)
    }

    fn count(table: &TrafficTable, route: u128) {
        let routing = Routing {
            route: Uuid::from_u128(route),
            ..Routing::default()
        };
        let backend = Some(([10, 0, 0, 1], 80).into());
        table.count(&routing, &backend, |tally| tally.count_response(1));
    }

    #[test]
    fn a_hundred_thousand_routes_fit_in_the_table_by_turns_and_no_request_is_lost() {
        let (table, mut received, has_lost) = table(1);
        let mut counts = NodeCounts::new(0);
        let mut collect = || {
            if let Ok(batch) = received.try_recv() {
                assert!(batch.capacity() <= TALLIES_MAX);
                counts.add_tallies(&batch, 0);
            }
        };
        for route in 1..=100_000 {
            count(&table, route);
            count(&table, 1);
            collect();
        }
        (0..TICKS).for_each(|_| table.tick(WaitingRequests::default));
        collect();
        let query = TrafficQuery {
            group: TrafficGroup::Routes,
            window_s: 1,
            ..TrafficQuery::default()
        };
        let question = Question::new(query, 1);
        let report = report(&question, &[counts.answer(&question).answer]);
        assert_eq!(
            (report.total.requests, report.rows[0].stats.requests),
            (200_000, 100_001)
        );
        assert!(!has_lost.load(Relaxed));
    }

    #[test]
    fn a_worker_does_not_wait_for_a_full_queue_and_says_that_it_lost_counts() {
        let (table, _unread, has_lost) = table(1);
        (1..=3 * TALLIES_MAX as u128).for_each(|route| count(&table, route));
        assert!(has_lost.load(Relaxed));
    }
}

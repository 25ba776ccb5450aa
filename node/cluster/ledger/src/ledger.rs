//! The ledger of a running node: its book, the accounts and the usage that go into it, and what it knows of other nodes.

use crate::{
    accounts::Table,
    book::Book,
    calendar::Day,
    marker::Marker,
    peers::Peers,
    quotas::Quotas,
    runs::{State, Unfinished},
    storage::Storage,
    usage::{Intake, Unwritten},
};
use futures_util::future::BoxFuture;
use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};
use troop_stdx::clock::TrustedTime;
use troop_telemetry::{Exposition, metric};
use troop_topics::Channel;
use uuid::Uuid;

/// An operator's question takes longer than this only if the disk hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// What the ledger needs from the cluster.
pub trait Host: Send + Sync {
    fn channel(&self) -> Channel<'_>;

    /// Returns a time that has certainly passed, however wrong the wall clock is. Nothing is deleted or folded by a later one.
    fn trusted_time(&self) -> TrustedTime;

    /// Returns a trusted time that the clocks of a majority have reached too, or the start of 1970 if there is no majority.
    fn agreed_time(&self) -> BoxFuture<'_, TrustedTime>;

    /// Returns whether a member has been shown not to run at this moment.
    fn is_down(&self, member: u64) -> BoxFuture<'_, bool>;

    /// Whether this node has learnt that an operator has removed it.
    fn is_removed(&self) -> bool;

    /// Whether this node is the leader and has a quorum, so that its list of nodes is current.
    fn leads(&self) -> bool;
}

pub struct Options {
    pub cluster: Uuid,
    pub node_name: String,
    /// How long usage is kept. With `None`, this node counts no usage.
    pub retention: Option<Duration>,
    pub disk_max_bytes: Option<u64>,
    /// The limit for each kind of row that waits in memory for the disk.
    pub waiting_rows_max: usize,
}

pub struct Ledger {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) options: Options,
    pub(crate) book: Book,
    pub(crate) peers: Peers,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) tables: Vec<Arc<dyn Table>>,
    pub(crate) intake: Arc<Intake>,
    pub(crate) writing: Mutex<Writing>,
    pub(crate) marker: Mutex<Marker>,
    /// The gaps that the book does not know of yet, such as those of nodes that have left the list without a word.
    pub(crate) unrecorded: Mutex<Vec<Unfinished>>,
    /// The latest day under which usage was counted by mistake, and when that was found.
    pub(crate) misdated: Mutex<Option<(Day, Instant)>>,
    /// Notified after this node has written counts of its own.
    pub(crate) written: Notify,
    pub(crate) has_heard_all: AtomicBool,
    pub(crate) is_closed: AtomicBool,
    /// The size on disk at the last upkeep.
    pub(crate) bytes: AtomicU64,
}

#[derive(Default)]
pub(crate) struct Writing {
    /// The usage that is being written.
    pub unwritten: Unwritten,
    /// The time and the state of this process's last note about itself.
    pub noted: Option<(u64, State)>,
    pub counted_at: Option<Instant>,
}

impl Ledger {
    /// Opens the ledger with blocking I/O, and fills the tables whose accounts are always in memory.
    pub fn open(
        host: Arc<dyn Host>,
        storage: Arc<dyn Storage>,
        options: Options,
        quotas: Arc<Quotas>,
        mut tables: Vec<Arc<dyn Table>>,
    ) -> io::Result<Arc<Ledger>> {
        let marker = Marker::read(&*storage)?;
        let book = Book::open(storage, options.waiting_rows_max)?;
        if options.retention.is_some() {
            marker.record(&book)?;
        }
        tables.push(quotas.accounts.clone());
        tables.iter().for_each(|table| table.trust(host.trusted_time()));
        tables.iter().try_for_each(|table| table.attach(&book))?;
        let ledger = Arc::new(Ledger {
            intake: Arc::new(Intake::new(options.waiting_rows_max)),
            host,
            options,
            book,
            peers: Peers::default(),
            quotas,
            tables,
            writing: Mutex::default(),
            marker: Mutex::new(marker),
            unrecorded: Mutex::default(),
            misdated: Mutex::default(),
            written: Notify::new(),
            has_heard_all: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            bytes: AtomicU64::new(0),
        });
        ledger.read_secrets()?;
        Ok(ledger)
    }

    /// Returns where workers put their usage, or `None` if this node counts none.
    pub fn intake(&self) -> Option<Arc<Intake>> {
        self.options.retention.map(|_| Arc::clone(&self.intake))
    }

    pub fn book(&self) -> &Book {
        &self.book
    }

    pub fn channel(&self) -> Channel<'_> {
        self.host.channel()
    }

    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Writes the ledger's metrics.
    pub fn report(&self, out: &mut Exposition) {
        self.intake.report(out);
        out.number(metric::LEDGER_BYTES, self.bytes.load(SeqCst));
    }

    /// Whether every node of the cluster has recently sent all its changes.
    pub fn has_heard_all(&self) -> bool {
        self.has_heard_all.load(SeqCst)
    }

    pub fn is_edge(&self) -> bool {
        self.host.channel().network.is_edge()
    }

    pub(crate) fn other_members(&self) -> Vec<u64> {
        let network = self.host.channel().network;
        network
            .members()
            .into_iter()
            .filter(|member| *member != network.me())
            .collect()
    }

    /// Runs work for an operator, who is told if the disk hangs.
    pub async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Ledger) -> T + Send + 'static,
    ) -> Result<T, &'static str> {
        let result = tokio::time::timeout(READ_TIMEOUT, self.blocking(move |ledger| Ok(work(ledger)))).await;
        result
            .ok()
            .and_then(Result::ok)
            .ok_or("the disk of this node does not answer")
    }

    /// Runs work that may wait for the disk.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Ledger) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let ledger = Arc::clone(self);
        troop_runtime::blocking::spawn(move || work(&ledger)).await?
    }
}

//! What a TCP socket of a script consists of.

use super::stream::{Failed, Stream};
use bytes::BytesMut;
use mlua::{Error, Result};
use rustls::sign::CertifiedKey;
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::Duration,
};
use tokio::sync::OwnedSemaphorePermit;

/// Where a socket is connected to, and the pool for its connection.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub address: Address,
    pub pool: String,
    /// How many idle connections the pool keeps, if `connect` was told.
    pub pool_size: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) enum Address {
    Host(String, u16),
    Unix(String),
}

/// A connection's place in a pool with a limit.
pub(super) struct Slot {
    pub _permit: OwnedSemaphorePermit,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    pub connect: Duration,
    pub send: Duration,
    pub read: Duration,
}

/// nginx's defaults.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            connect: DEFAULT_TIMEOUT,
            send: DEFAULT_TIMEOUT,
            read: DEFAULT_TIMEOUT,
        }
    }
}

/// A socket of a script. Light threads may read and write at the same time, so nothing is borrowed while
/// waiting.
#[derive(Default)]
pub(super) struct TcpSocket {
    pub stream: RefCell<Option<Stream>>,
    /// Bytes that were read from the connection and not yet by the script.
    pub buffer: RefCell<BytesMut>,
    pub timeouts: Cell<Timeouts>,
    pub target: RefCell<Option<Target>>,
    /// How often the connection was taken from the pool.
    pub reused: Cell<u32>,
    pub client_certificate: RefCell<Option<Arc<CertifiedKey>>>,
    /// The place in a pool with a limit on its connections.
    pub slot: RefCell<Option<Slot>>,
}

impl TcpSocket {
    pub fn close(&self) -> bool {
        self.slot.take();
        // nginx: it is set for one connection. The next server must not see it.
        self.client_certificate.take();
        self.buffer.borrow_mut().clear();
        self.stream.take().is_some()
    }
}

/// 1, or nil and the error.
pub(super) fn success(result: std::result::Result<(), Failed>) -> (Option<u8>, Option<Failed>) {
    match result {
        Ok(()) => (Some(1), None),
        Err(error) => (None, Some(error)),
    }
}

/// A time limit in milliseconds; 0 and nothing mean the default.
pub(super) fn time_limit(milliseconds: Option<f64>) -> Result<Duration> {
    match milliseconds {
        None | Some(0.0) => Ok(DEFAULT_TIMEOUT),
        Some(milliseconds) => Duration::try_from_secs_f64(milliseconds / 1000.0)
            .map_err(|_| Error::runtime("bad timeout value")),
    }
}

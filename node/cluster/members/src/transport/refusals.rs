//! Reports refused certificates in the health verdict, both on the calling and on the called node.
//!
//! Only repeated refusals are reported, because a single refusal may come from a mistyped address. Anyone who can reach
//! the peer port can cause refusals, so they never fail a health check.

use crate::credentials::tls;
use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{Mutex, PoisonError},
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use troop_telemetry::incident::{self, IncidentKind::HandshakeRefused};

/// How long refusals must keep occurring before they are reported. Nodes retry at least this often.
const LASTING: Duration = Duration::from_secs(2);
/// How long reports are suppressed after `excuse`. This is longer than a round of probes takes when another address
/// does not respond.
const EXCUSED_FOR: Duration = Duration::from_secs(10);
/// The most addresses whose refusals are tracked, which is more than the health verdict shows. Refusals from further
/// addresses are ignored until an entry expires.
const ADDRESSES_MAX: usize = 64;

/// The times of the first and the last refusal, keyed by direction and address.
static RECENT: Mutex<BTreeMap<String, (Instant, Instant)>> = Mutex::new(BTreeMap::new());

pub(crate) fn incoming(from: IpAddr, error: &io::Error) {
    record(&format!("from {from}"), error, Instant::now());
}

pub(crate) fn outgoing(address: &str, error: &io::Error) {
    record(&format!("to {address}"), error, Instant::now());
}

/// Returns the addresses at which a handshake of this node has failed lately.
pub(crate) fn called_addresses() -> Vec<String> {
    let recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    let current = recent
        .iter()
        .filter(|(_, (_, last))| last.elapsed() < incident::HOLD);
    current
        .filter_map(|(subject, _)| Some(subject.strip_prefix("to ")?.to_owned()))
        .collect()
}

/// Marks the refusals at this address as harmless. They are not reported as long as this function keeps being called.
pub(crate) fn excuse(address: &str) {
    let subject = format!("to {address}");
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((first, _)) = recent.get_mut(&subject) {
        *first = Instant::now() + EXCUSED_FOR;
    }
    incident::resolve(HandshakeRefused, subject.as_str());
}

fn record(subject: &str, error: &io::Error, now: Instant) {
    let Some(cause) = tls::explain(error).filter(|_| tls::is_refusal(error)) else {
        return;
    };
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    recent.retain(|_, (_, last)| now < *last + incident::HOLD);
    if recent.len() >= ADDRESSES_MAX && !recent.contains_key(subject) {
        return;
    }
    let (first, last) = recent.entry(subject.to_owned()).or_insert((now, now));
    *last = now;
    if now >= *first + LASTING {
        incident::report(HandshakeRefused, subject, || format!("{subject}: {cause}"));
    }
}

/// An outgoing connection that records a refusal of this node's certificate. In TLS 1.3, a client learns of the refusal
/// only at its first read. The connection is closed as soon as this node refuses the other one.
pub(crate) struct Outgoing<S> {
    stream: S,
    /// The address of the other node. It is cleared at the first read.
    address: Option<String>,
    /// Fails with the reason once this node refuses the other one.
    may_stay: Box<dyn Fn() -> Result<(), String> + Send>,
}

impl<S> Outgoing<S> {
    pub(crate) fn new(
        stream: S,
        address: String,
        may_stay: impl Fn() -> Result<(), String> + Send + 'static,
    ) -> Self {
        Outgoing {
            stream,
            address: Some(address),
            may_stay: Box::new(may_stay),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Outgoing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        (self.may_stay)().map_err(io::Error::other)?;
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if let (Some(address), Err(error)) = (self.address.take(), &read) {
            outgoing(&address, error);
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Outgoing<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

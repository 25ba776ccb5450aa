//! Connections to log collectors.

use futures_util::FutureExt;
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Poll, ready},
    time::Duration,
};
use tokio::{io::ReadBuf, task::yield_now, time::timeout};
use troop_client::{Egress, Peer, Remedies, ServerStream, ServerTls};
use troop_export::SendError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub host: String,
    pub port: u16,
    /// The SNI, if the connection uses TLS.
    pub tls: Option<String>,
    pub ssl_verify: Option<bool>,
    pub egress: Egress,
}

/// Connects within a time limit that includes the TLS handshake.
pub(super) async fn connect(
    destination: &Destination,
    within: Duration,
) -> Result<(Box<dyn ServerStream>, Peer), SendError> {
    let tls = destination.tls.clone();
    let tls = tls.map(|name| ServerTls {
        name,
        verify: destination.ssl_verify != Some(false),
    });
    let connecting = troop_client::connect(
        &destination.host,
        destination.port,
        tls.as_ref(),
        destination.egress,
    );
    let connected = timeout(within, connecting).await;
    let connected = connected.map_err(|_| SendError::Timeout)?;
    let remedies = Remedies {
        name: Some("tls_sni"),
        ..Remedies::SSL_VERIFY
    };
    Ok(connected.map_err(|error| remedies.explain(error))?)
}

/// Whether the collector has closed the connection. A write does not detect that: the operating system still
/// accepts data that will never be read.
pub(super) async fn is_closed(stream: &mut dyn ServerStream) -> bool {
    // Lets the async runtime update the state of its sockets.
    yield_now().await;
    let ended = poll_fn(|cx| {
        let mut bytes = [0; 256];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer));
            // Data from the collector is ignored.
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    });
    ended.now_or_never().is_some()
}

//! Sends lines over a TCP connection that is kept open while it is used.

use super::connection::{Destination, connect, is_closed};
use bytes::Bytes;
use std::time::{Duration, Instant};
use tokio::{io::AsyncWriteExt as _, time::timeout};
use troop_client::{Peer, ServerStream};
use troop_export::SendError;

/// A check of the collector takes four system calls, which is too much for each batch of lines.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Lines {
    destination: Destination,
    timeout: Duration,
    keepalive: Duration,
    open: Option<(Box<dyn ServerStream>, Peer, Instant)>,
    /// When the kernel was last asked whether the collector acknowledges the lines.
    checked_at: Instant,
}

impl Lines {
    pub fn new(destination: Destination, timeout: Duration, keepalive: Duration) -> Self {
        Lines {
            destination,
            timeout,
            keepalive,
            open: None,
            checked_at: Instant::now(),
        }
    }

    /// Sends lines over the open connection, or over a new one if that has been closed. Lines are not
    /// acknowledged: if the collector closes the connection during the write, the lines are sent again, so
    /// they may arrive twice rather than not at all.
    pub async fn send(&mut self, lines: &[Bytes]) -> Result<(), SendError> {
        let mut text = lines.join(&b'\n');
        text.push(b'\n');
        let reusable = self
            .open
            .take()
            .filter(|(_, peer, used)| used.elapsed() < self.keepalive && !self.is_gone(peer));
        if let Some((mut conn, peer, _)) = reusable
            && !is_closed(&mut *conn).await
            && write(&mut *conn, &text, self.timeout).await.is_ok()
            && !is_closed(&mut *conn).await
        {
            self.open = Some((conn, peer, Instant::now()));
            return Ok(());
        }
        let (mut conn, peer) = connect(&self.destination, self.timeout).await?;
        write(&mut *conn, &text, self.timeout).await?;
        self.open = Some((conn, peer, Instant::now()));
        Ok(())
    }

    /// Whether the collector has moved, or has vanished without closing the connection. Writes would succeed for minutes.
    fn is_gone(&mut self, peer: &Peer) -> bool {
        let is_due = self.checked_at.elapsed() >= CHECK_INTERVAL;
        if is_due {
            self.checked_at = Instant::now();
        }
        is_due && (peer.has_moved() || peer.is_unreachable())
    }
}

async fn write(conn: &mut dyn ServerStream, text: &[u8], within: Duration) -> Result<(), SendError> {
    let written = timeout(within, async {
        conn.write_all(text).await?;
        conn.flush().await
    });
    Ok(written.await.map_err(|_| SendError::Timeout)??)
}

//! A response of JSON lines that a thread produces only as fast as the client reads them.

use crate::{
    error::{ApiError, ApiResult},
    response,
};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use serde::Serialize;
use std::{io, mem, time::Duration};
use tokio::{runtime::Handle, sync::mpsc};
use troop_runtime::blocking;
use troop_writer::joined;

const PIECE_BYTES: usize = 256 << 10;
/// How long a client may take for one piece. The producer holds a snapshot of the store, which keeps old files on disk.
const PIECE_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct JsonLines {
    piece: Vec<u8>,
    pieces: mpsc::Sender<Bytes>,
}

impl JsonLines {
    /// Adds a line, and waits if the client is behind.
    pub(crate) fn add(&mut self, line: &impl Serialize) -> Result<(), ApiError> {
        let start = self.piece.len();
        serde_json::to_writer(&mut self.piece, line).expect("invariant: a line has string keys only");
        self.end_line(start)
    }

    /// Adds a line that consists of these pieces of JSON.
    pub(crate) fn add_text(&mut self, parts: &[&[u8]]) -> Result<(), ApiError> {
        let start = self.piece.len();
        parts.iter().for_each(|part| self.piece.extend_from_slice(part));
        self.end_line(start)
    }

    fn end_line(&mut self, start: usize) -> Result<(), ApiError> {
        self.piece.push(b'\n');
        if start < PIECE_BYTES {
            return Ok(());
        }
        // A piece ends within a line. A response that is cut is therefore invalid even over HTTP/1.0, which does not
        // mark the end of a body.
        let rest = self.piece.split_off(start + 1);
        let sending = self
            .pieces
            .send_timeout(mem::replace(&mut self.piece, rest).into(), PIECE_TIMEOUT);
        let sent = Handle::current().block_on(sending);
        sent.map_err(|_| ApiError::other(StatusCode::REQUEST_TIMEOUT, "the client has stopped reading"))
    }
}

/// Responds with the lines of `produce`. Its error becomes the response if nothing has been sent yet, and otherwise
/// closes the connection.
pub(crate) async fn respond(
    produce: impl FnOnce(&mut JsonLines) -> Result<(), ApiError> + Send + 'static,
) -> ApiResult {
    let (pieces, mut produced) = mpsc::channel(1);
    let producer = blocking::spawn(move || {
        let mut lines = JsonLines {
            piece: Vec::new(),
            pieces,
        };
        produce(&mut lines).map(|()| Bytes::from(lines.piece))
    });
    let Some(first) = produced.recv().await else {
        return Ok(response::lines(
            stream::iter([Ok(joined(producer.await)?)]).boxed(),
        ));
    };
    let last = async {
        joined(producer.await).map_err(|error| {
            tracing::warn!(%error, "a download of the configuration was cut");
            io::Error::other("the download was cut")
        })
    };
    let pieces = stream::iter([first]).chain(stream::poll_fn(move |cx| produced.poll_recv(cx)));
    Ok(response::lines(pieces.map(Ok).chain(stream::once(last)).boxed()))
}

//! Writes the data of an HTTP/2 stream within its flow-control windows.

use bytes::Bytes;
use h2::SendStream;
use std::task::{Context, Poll, ready};

/// Waits for send capacity and returns how many of the reserved bytes may be sent now (at least one). Returns `None` if
/// the stream has ended.
pub(super) fn poll_room(sender: &mut SendStream<Bytes>, cx: &mut Context<'_>) -> Poll<Option<usize>> {
    let mut room = sender.capacity();
    while room == 0 {
        match ready!(sender.poll_capacity(cx)) {
            Some(Ok(bytes)) => room = bytes,
            Some(Err(_)) | None => return Poll::Ready(None),
        }
    }
    Poll::Ready(Some(room))
}

//! The flow-control windows of a QUIC connection, which limit what it buffers.
//!
//! They start small, and grow for large transfers while the memory budget has room. Without room a transfer is slower,
//! and nothing is refused.

use crate::proxy::client::body_budget::Http3Memory;
use quinn::{Connection, VarInt};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// What one stream may have unread. It is the same as over HTTP/2.
pub(crate) const STREAM_RECEIVE_BYTES: u32 = 256 * 1024;
/// What all streams together may have unread while there is no upload: several heads of the largest size.
pub(crate) const FIRST_RECEIVE_BYTES: u32 = 128 * 1024;
/// What may be unacknowledged at first: five times the initial congestion window.
pub(crate) const FIRST_SEND_BYTES: u64 = 64 * 1024;
/// This is enough for 100 MB/s with a round trip of 80 ms.
const SEND_MAX_BYTES: u64 = 8 << 20;

pub(super) struct Windows {
    connection: Connection,
    memory: RefCell<Http3Memory>,
    uploads: Cell<u32>,
    /// For how many uploads the receive window has grown. It never shrinks, because QUIC cannot take credit back.
    granted_uploads: Cell<u32>,
    send_bytes: Cell<u64>,
    responses: Cell<u32>,
}

/// A large request body counts as an upload until this is dropped.
pub(super) struct Upload(Rc<Windows>);

/// The send window keeps its size while one of these exists.
pub(super) struct OpenResponse(Rc<Windows>);

impl Windows {
    pub fn new(connection: Connection, memory: Http3Memory) -> Rc<Self> {
        Rc::new(Windows {
            connection,
            memory: RefCell::new(memory),
            uploads: Cell::new(0),
            granted_uploads: Cell::new(0),
            send_bytes: Cell::new(FIRST_SEND_BYTES),
            responses: Cell::new(0),
        })
    }

    /// Adds the window of one stream to that of the connection, so that an upload which stands still stops no other.
    pub fn open_upload(self: &Rc<Self>) -> Upload {
        self.uploads.update(|count| count + 1);
        let uploads = self.uploads.get();
        if uploads > self.granted_uploads.get() && self.reserve(uploads, self.send_bytes.get()) {
            self.granted_uploads.set(uploads);
            let bytes = STREAM_RECEIVE_BYTES.saturating_mul(uploads);
            self.connection
                .set_receive_window(VarInt::from_u32(bytes.saturating_add(FIRST_RECEIVE_BYTES)));
        }
        Upload(Rc::clone(self))
    }

    pub fn open_response(self: &Rc<Self>) -> OpenResponse {
        self.responses.update(|count| count + 1);
        OpenResponse(Rc::clone(self))
    }

    /// Makes the charge fit these windows. Returns false if the budget has no room for that.
    fn reserve(&self, uploads: u32, send_bytes: u64) -> bool {
        let bytes = u64::from(uploads) * u64::from(STREAM_RECEIVE_BYTES) + send_bytes - FIRST_SEND_BYTES;
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.memory.borrow_mut().resize_optional(bytes)
    }

    fn resize_send_window(&self, bytes: u64) -> bool {
        let fits = self.reserve(self.granted_uploads.get(), bytes);
        if fits {
            self.send_bytes.set(bytes);
            self.connection.set_send_window(bytes);
        }
        fits
    }
}

impl OpenResponse {
    /// To be called when a write is blocked. Returns whether the send window has grown. It follows the congestion
    /// window, so what waits in it leaves within a few round trips, however slow the link is.
    pub fn grow_window(&self) -> bool {
        let (windows, bytes) = (&self.0, self.0.send_bytes.get());
        bytes < SEND_MAX_BYTES
            && windows.connection.stats().path.cwnd > bytes / 2
            && windows.resize_send_window(bytes * 2)
    }
}

impl Drop for OpenResponse {
    fn drop(&mut self) {
        let windows = &self.0;
        windows.responses.update(|count| count - 1);
        if windows.responses.get() == 0 && windows.send_bytes.get() > FIRST_SEND_BYTES {
            windows.resize_send_window(FIRST_SEND_BYTES);
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.0.uploads.update(|count| count - 1);
    }
}

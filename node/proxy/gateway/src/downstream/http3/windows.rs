//! The flow-control windows of a QUIC connection, which limit how much data it buffers.
//!
//! The windows start small, and grow for large transfers while the memory budget has room. When the budget is
//! exhausted, transfers are slower, but no request is rejected.

use crate::proxy::client::body_budget::Http3Memory;
use quinn::{Connection, VarInt};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// The receive window of one stream, which is the same as for HTTP/2.
pub(crate) const STREAM_RECEIVE_BYTES: u32 = 256 * 1024;
/// The receive window of a connection that has had few request bodies at a time. It fits several request heads of the maximum size.
pub(crate) const FIRST_RECEIVE_BYTES: u32 = 128 * 1024;
/// The initial send window, which limits unacknowledged data. It is five times the initial congestion window.
pub(crate) const FIRST_SEND_BYTES: u64 = 64 * 1024;
/// The maximum send window. It is enough for 100 MB/s at a round-trip time of 80 ms.
const SEND_MAX_BYTES: u64 = 8 << 20;

pub(super) struct Windows {
    connection: Connection,
    memory: RefCell<Http3Memory>,
    /// How much the open request bodies can hold of the receive window if nothing reads them.
    upload_bytes: Cell<u64>,
    /// By how much the receive window has been enlarged. It never decreases, because QUIC cannot revoke flow-control
    /// credit.
    granted_bytes: Cell<u64>,
    send_bytes: Cell<u64>,
    responses: Cell<u32>,
}

/// A guard that counts a request body against the receive window until it is dropped.
pub(super) struct Upload {
    windows: Rc<Windows>,
    bytes: u64,
}

/// A guard for a response in progress. The send window shrinks back to its initial size when the last guard is dropped.
pub(super) struct OpenResponse(Rc<Windows>);

impl Windows {
    pub fn new(connection: Connection, memory: Http3Memory) -> Rc<Self> {
        Rc::new(Windows {
            connection,
            memory: RefCell::new(memory),
            upload_bytes: Cell::new(0),
            granted_bytes: Cell::new(0),
            send_bytes: Cell::new(FIRST_SEND_BYTES),
            responses: Cell::new(0),
        })
    }

    /// Registers a request body of this length, and enlarges the connection's receive window if needed, so that bodies
    /// which wait for their service cannot block other streams.
    pub fn open_upload(self: &Rc<Self>, length: Option<u64>) -> Upload {
        let stream_bytes = u64::from(STREAM_RECEIVE_BYTES);
        let bytes = length.map_or(stream_bytes, |length| length.min(stream_bytes));
        self.upload_bytes.update(|sum| sum + bytes);
        // One half of the first window is for bodies, and the other half stays free for request heads.
        let missing = self
            .upload_bytes
            .get()
            .saturating_sub(u64::from(FIRST_RECEIVE_BYTES / 2));
        let wanted = missing.next_multiple_of(stream_bytes);
        if wanted > self.granted_bytes.get() && self.reserve(wanted, self.send_bytes.get()) {
            self.granted_bytes.set(wanted);
            let window = VarInt::from_u64(wanted + u64::from(FIRST_RECEIVE_BYTES));
            self.connection.set_receive_window(window.unwrap_or(VarInt::MAX));
        }
        Upload {
            windows: Rc::clone(self),
            bytes,
        }
    }

    pub fn open_response(self: &Rc<Self>) -> OpenResponse {
        self.responses.update(|count| count + 1);
        OpenResponse(Rc::clone(self))
    }

    /// Adjusts the reservation in the memory budget to cover this enlargement of the receive window and this send
    /// window. Returns false if the budget has no room.
    fn reserve(&self, granted_bytes: u64, send_bytes: u64) -> bool {
        let bytes = granted_bytes + send_bytes - FIRST_SEND_BYTES;
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.memory.borrow_mut().resize_optional(bytes)
    }

    fn resize_send_window(&self, bytes: u64) -> bool {
        let fits = self.reserve(self.granted_bytes.get(), bytes);
        if fits {
            self.send_bytes.set(bytes);
            self.connection.set_send_window(bytes);
        }
        fits
    }
}

impl OpenResponse {
    /// Tries to double the send window after a blocked write, and returns whether it did. The send window follows the
    /// congestion window, so buffered data leaves within a few round trips, however slow the link is.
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
        self.windows.upload_bytes.update(|sum| sum - self.bytes);
    }
}

//! The receive window of an HTTP/2 connection, and the memory for the uploads that wait in its codec.
//!
//! The window grows with the open uploads while the worker has [transfer memory](TransferCharge) for it, so that stalled
//! uploads cannot block the others. Without that memory, uploads share the first window, and none is refused. The first
//! window is not reserved, because most connections never fill it. What waits in it is charged as held input.

use crate::{
    protections::admission::{held_input::InputCharge, transfer_memory::TransferCharge},
    proxy::client::Client,
};
use bytes::Bytes;
use h2::{FlowControl, RecvStream, StreamId};
use rustc_hash::FxHashMap;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::{Context, Poll, ready},
};
use troop_http::Limits;
use troop_stdx::budget::UNCHARGED_MAX_BYTES;

/// The initial flow-control window of a stream. It lets a request body of typical size arrive without waiting for a
/// `WINDOW_UPDATE`.
pub(super) const STREAM_WINDOW_BYTES: usize = 256 * 1024;
/// The first window is the memory limit divided by this, but at least the windows of two streams. Parallel uploads that
/// exceed it wait one round trip for a larger one.
const FIRST_WINDOW_DIVISOR: u64 = 256;
/// The largest window that RFC 9113 §6.9.1 allows.
const WINDOW_MAX_BYTES: usize = (1 << 31) - 1;
/// The waiting data is measured again after this much input. Measuring takes the codec's lock once for each upload.
const MEASURED_EVERY_BYTES: usize = 16 * 1024;

pub(super) struct Uploads {
    client: Rc<Client>,
    /// Whether [`review`](Self::review) has anything to do.
    is_active: Cell<bool>,
    state: RefCell<State>,
}

struct State {
    windows: Windows,
    open: FxHashMap<StreamId, FlowControl>,
    /// How much of the connection's window the open uploads can hold if nothing reads them.
    wanted_bytes: usize,
    /// The reservation for the part of the window that exceeds the first window.
    granted: TransferCharge,
    /// The data that waits in the codec, as last measured, without what has been taken since.
    waiting_bytes: usize,
    /// The number of bytes that the codec had read at that measurement.
    measured_at: usize,
    /// The charge for the waiting data that `granted` does not cover.
    excess: Option<InputCharge>,
}

/// The bounds of a connection's receive window.
#[derive(Clone, Copy)]
pub(super) struct Windows {
    pub first_bytes: usize,
    /// The window that covers the windows of all streams.
    pub full_bytes: usize,
}

/// The receiving side of a stream. It counts towards the connection's window until it is dropped.
pub(super) struct Upload {
    pub stream: RecvStream,
    /// The connection's uploads and this one's part of their window, or `None` if the body is too small to count.
    counted: Option<(Rc<Uploads>, usize)>,
}

impl Windows {
    pub fn new(limits: &Limits) -> Self {
        let all_streams = STREAM_WINDOW_BYTES.saturating_mul(limits.http2_streams_max as usize);
        let full_bytes = all_streams.clamp(STREAM_WINDOW_BYTES, WINDOW_MAX_BYTES);
        let share = usize::try_from(limits.memory_max_bytes / FIRST_WINDOW_DIVISOR).unwrap_or(usize::MAX);
        Windows {
            first_bytes: share.max(2 * STREAM_WINDOW_BYTES).min(full_bytes),
            full_bytes,
        }
    }
}

impl Uploads {
    pub fn new(client: Rc<Client>) -> Rc<Self> {
        let state = State {
            windows: Windows::new(&client.worker.options.limits),
            open: FxHashMap::default(),
            wanted_bytes: 0,
            granted: client.worker.admission.transfer_memory.charge(),
            waiting_bytes: 0,
            measured_at: 0,
            excess: None,
        };
        Rc::new(Uploads {
            client,
            is_active: Cell::new(false),
            state: RefCell::new(state),
        })
    }

    pub fn windows(&self) -> Windows {
        self.state.borrow().windows
    }

    /// Registers the body of a stream, which has `length` if its client has declared one.
    pub fn open(self: &Rc<Self>, mut stream: RecvStream, length: Option<u64>) -> Upload {
        let bytes = length.map_or(STREAM_WINDOW_BYTES, |length| {
            length.min(STREAM_WINDOW_BYTES as u64) as usize
        });
        if bytes <= UNCHARGED_MAX_BYTES {
            return Upload {
                stream,
                counted: None,
            };
        }
        let mut state = self.state.borrow_mut();
        state
            .open
            .insert(stream.stream_id(), stream.flow_control().clone());
        state.wanted_bytes += bytes;
        self.is_active.set(true);
        Upload {
            stream,
            counted: Some((Rc::clone(self), bytes)),
        }
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// Adjusts the window to the open uploads, and charges the data that waits. Call this after each poll of the codec,
    /// which has read `read_bytes` so far. Returns false if the connection must end for lack of memory.
    pub fn review(&self, read_bytes: usize, set_window: impl FnOnce(u32)) -> bool {
        let state = &mut *self.state.borrow_mut();
        self.is_active.set(!state.open.is_empty());
        if let Some(window) = state.resize_window() {
            set_window(window as u32);
        }
        let has_read_much = read_bytes - state.measured_at >= MEASURED_EVERY_BYTES;
        if has_read_much {
            state.measured_at = read_bytes;
            state.waiting_bytes = state.open.values().map(FlowControl::used_capacity).sum();
        }
        state.charge_excess(&self.client);
        !has_read_much || !state.excess.as_ref().is_some_and(InputCharge::is_overrun)
    }

    fn count_taken(&self, bytes: usize) {
        let mut state = self.state.borrow_mut();
        state.waiting_bytes = state.waiting_bytes.saturating_sub(bytes);
        // A new charge is the youngest, so a connection whose uploads make progress is closed after those that stall.
        state.excess = None;
        state.charge_excess(&self.client);
    }
}

impl State {
    /// Reserves as much of the wanted window as there is room for. Returns the new window if it has changed.
    fn resize_window(&mut self) -> Option<usize> {
        let Windows {
            first_bytes,
            full_bytes,
        } = self.windows;
        // The window of one stream stays free for small bodies, and for the next upload.
        let window = (self.wanted_bytes + STREAM_WINDOW_BYTES).next_multiple_of(STREAM_WINDOW_BYTES);
        let wanted = window.min(full_bytes).saturating_sub(first_bytes);
        let before = self.granted.bytes();
        while self.granted.bytes() != wanted
            && self
                .granted
                .resize(wanted.min(self.granted.bytes() + STREAM_WINDOW_BYTES))
        {}
        (self.granted.bytes() != before).then(|| first_bytes + self.granted.bytes())
    }

    fn charge_excess(&mut self, client: &Client) {
        match self.waiting_bytes.saturating_sub(self.granted.bytes()) {
            0..=UNCHARGED_MAX_BYTES => self.excess = None,
            bytes => self
                .excess
                .get_or_insert_with(|| client.input_charge())
                .resize(bytes),
        }
    }
}

impl Upload {
    /// Returns the next non-empty piece of request data, and releases the same amount of flow-control window to the
    /// client.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, h2::Error>> {
        while let Some(data) = ready!(self.stream.poll_data(cx)).transpose()? {
            if !data.is_empty() {
                // Releasing fails only if the stream has ended, and then no more window is needed.
                _ = self.stream.flow_control().release_capacity(data.len());
                if let Some((uploads, _)) = &self.counted {
                    uploads.count_taken(data.len());
                }
                return Poll::Ready(Ok(Some(data)));
            }
        }
        Poll::Ready(Ok(None))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Some((uploads, bytes)) = &self.counted else {
            return;
        };
        uploads.count_taken(self.stream.flow_control().used_capacity());
        let mut state = uploads.state.borrow_mut();
        state.open.remove(&self.stream.stream_id());
        state.wanted_bytes -= bytes;
        if state.granted.bytes() > 0 {
            // Only the connection's task can shrink the window.
            uploads.client.timer.wake();
        }
    }
}

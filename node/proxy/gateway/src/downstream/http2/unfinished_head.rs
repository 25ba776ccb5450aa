//! Limits the time and the memory of a head that has partly arrived on an HTTP/2 connection. No other frame may come
//! between the frames of a head, so the whole connection ends when a limit is reached.

use crate::{
    downstream::{http2::targets::PartialHead, multiplexed::HEAD_FACTOR},
    protections::admission::held_input::{InputCharge, SMALL_HEAD_BYTES},
    proxy::{client::Client, log::refused_head::log_unfinished_request},
};
use http::Version;
use std::{io, rc::Rc, task::Context};
use troop_http::{ConnectionState, ConnectionTimer};

/// The memory that one byte of a decoded frame can take. A single byte can refer to a field in HPACK's table, and then
/// becomes a whole entry of a header map.
const DECODED_BYTES_PER_BYTE: usize = 100;
/// The memory that a head can take for each byte of the codec's limit. The codec counts at least 32 bytes for a field.
const DECODED_BYTES_PER_LIMIT_BYTE: usize = 4;

pub(super) struct UnfinishedHead {
    number: u64,
    /// The connection's own timer cannot be used, because it has no deadline while streams are open.
    timer: Rc<ConnectionTimer>,
    memory: InputCharge,
}

/// Brings `watched` up to date with the head that has partly arrived. Returns an error if the connection must end.
#[cold]
pub(super) fn follow(
    watched: &mut Option<Box<UnfinishedHead>>,
    partial: Option<PartialHead>,
    client: &Rc<Client>,
    cx: &Context<'_>,
) -> io::Result<()> {
    watched.take_if(|head| partial.is_none_or(|partial| partial.number != head.number));
    let Some(partial) = partial else {
        return Ok(());
    };
    let head = watched.get_or_insert_with(|| Box::new(UnfinishedHead::new(partial.number, client)));
    if head.timer.is_overdue() {
        log_unfinished_request(client, Version::HTTP_2);
        return Err(io::ErrorKind::TimedOut.into());
    }
    head.timer.register_waker(cx);
    let head_max_bytes = client.worker.options.limits.head_max_bytes;
    let decoded_max = head_max_bytes.saturating_mul(HEAD_FACTOR * DECODED_BYTES_PER_LIMIT_BYTE);
    let decoded = decoded_max.min(partial.decoded_bytes * DECODED_BYTES_PER_BYTE);
    // A growing buffer can have a capacity of up to twice its content.
    head.memory.resize(decoded + 2 * partial.held_bytes);
    if decoded + partial.held_bytes > SMALL_HEAD_BYTES && head.memory.is_overrun() {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    Ok(())
}

impl UnfinishedHead {
    fn new(number: u64, client: &Client) -> Self {
        let timer = client.worker.timers.register();
        timer.wait(ConnectionState::Head, client.worker.options.limits.head_timeout);
        UnfinishedHead {
            number,
            timer,
            memory: client.input_charge(),
        }
    }
}

//! The last step of closing a connection: wait until the client has received everything, or a limit has passed.
//!
//! Input that reaches a closed socket makes the kernel reset the connection, which discards the rest of the response. So
//! input is read and discarded meanwhile. A lingering connection has no request, so a worker that is full evicts it.

use crate::{
    downstream::{client_io::ClientIo, listener::UNSENT_MAX_BYTES},
    proxy::worker::Worker,
};
use std::{
    future::poll_fn,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWriteExt, ReadBuf},
    time::{Instant, sleep_until, timeout},
};

/// The maximum total time of a lingering close. Kong: this is nginx's `lingering_time`.
const TOTAL_MAX: Duration = Duration::from_secs(30);

/// How long the client may be silent during a lingering close. Kong: this is nginx's `lingering_timeout`.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The maximum lingering time once the node is draining. It is short because the shutdown waits for lingering
/// connections.
const DRAINING_MAX: Duration = Duration::from_secs(2);

/// How much input a closing connection discards at most. Some clients read the response to a refused upload only after
/// they have sent all of it, and a gigabit line carries this much in ten seconds.
const DISCARDED_MAX_BYTES: u64 = 1 << 30;

/// How much of the kernel's unsent data a client must take within each `send_timeout`. This is one segment on loopback,
/// where the kernel cannot show finer progress.
const STEP_BYTES: u32 = 64 * 1024;

/// How long a client may take to accept the few bytes that end a TLS session.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// What a client may still do after the last response has been written.
#[derive(Clone, Copy)]
pub(crate) enum LastInput {
    /// The client has no reason to send anything.
    Unexpected,
    /// The client may send more. It may need `unread` to read what it has already been sent, and the limits of lingering
    /// begin only after that time.
    Expected { unread: Duration },
}

/// Closes a connection whose last response has been flushed. It first waits until the kernel has sent that response,
/// because the network of a container ends with its process.
pub(crate) async fn close(worker: &Worker, stream: &mut ClientIo, expected: LastInput) {
    let mut input = Input::default();
    let is_sent = poll_fn(|cx| Poll::Ready(stream.socket().poll_unsent_at_most(0, cx).is_ready())).await;
    let steps = if is_sent { 0 } else { UNSENT_MAX_BYTES / STEP_BYTES };
    for mark in (0..steps).rev().map(|step| step * STEP_BYTES) {
        let sending = poll_fn(|cx| {
            while input.poll_discard(stream, cx) == Poll::Ready(true) {}
            stream.socket().poll_unsent_at_most(mark, cx)
        });
        if timeout(worker.options.limits.send_timeout, sending)
            .await
            .is_err()
        {
            return;
        }
    }
    if !matches!(timeout(SHUTDOWN_TIMEOUT, stream.shutdown()).await, Ok(Ok(()))) {
        return;
    }
    match expected {
        LastInput::Expected { unread } => input.linger(worker, stream, unread).await,
        LastInput::Unexpected if input.bytes > 0 => input.linger(worker, stream, Duration::ZERO).await,
        LastInput::Unexpected => {}
    }
}

/// Discards the input of a stream whose sending side has been shut down, until the client closes it too.
pub(crate) async fn linger<S: AsyncRead + Unpin>(worker: &Worker, stream: &mut S) {
    Input::default().linger(worker, stream, Duration::ZERO).await;
}

/// The input that a closing connection has discarded.
#[derive(Default)]
struct Input {
    bytes: u64,
    has_ended: bool,
}

impl Input {
    async fn linger<S: AsyncRead + Unpin>(&mut self, worker: &Worker, stream: &mut S, unread: Duration) {
        let read_at = Instant::now() + unread;
        let pause_end = || Instant::now().max(read_at) + PAUSE_MAX;
        let reading = async {
            loop {
                let discarding = poll_fn(|cx| self.poll_discard(stream, cx));
                if tokio::time::timeout_at(pause_end(), discarding).await != Ok(true) {
                    break;
                }
            }
        };
        let draining = async {
            worker.until_draining().await;
            sleep_until(Instant::now().max(read_at) + DRAINING_MAX).await;
        };
        tokio::select! {
            () = reading => {}
            () = draining => {}
            () = sleep_until(read_at + TOTAL_MAX) => {}
        }
    }

    /// Reads once. Returns false if the input has ended, or has exceeded its limit.
    fn poll_discard<S: AsyncRead + Unpin>(&mut self, stream: &mut S, cx: &mut Context<'_>) -> Poll<bool> {
        if !self.has_ended {
            let mut buffer = [MaybeUninit::uninit(); 16 * 1024];
            let mut buffer = ReadBuf::uninit(&mut buffer);
            let read = ready!(Pin::new(stream).poll_read(cx, &mut buffer));
            self.bytes += buffer.filled().len() as u64;
            self.has_ended = read.is_err() || buffer.filled().is_empty() || self.bytes > DISCARDED_MAX_BYTES;
        }
        Poll::Ready(!self.has_ended)
    }
}

/// Spawns a task that reads and discards the rest of an HTTP/2 or HTTP/3 request body, within the time limits of a
/// lingering close. The task ends with the connection at the latest.
pub(crate) fn read_in_background<T, E>(
    mut poll_part: impl FnMut(&mut Context<'_>) -> Poll<Option<Result<T, E>>> + 'static,
) {
    let reading =
        async move { while let Ok(Some(Ok(_))) = timeout(PAUSE_MAX, poll_fn(&mut poll_part)).await {} };
    // The timeout is created inside the task, because a body is also dropped during worker shutdown, when the runtime's
    // timer is no longer available.
    tokio::task::spawn_local(async move { timeout(TOTAL_MAX, reading).await });
}

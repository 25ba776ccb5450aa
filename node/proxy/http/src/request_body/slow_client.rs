//! Buffers a request body of declared length while its client is slow, so that the service does not wait for the
//! client.
//!
//! The upload speed is measured on the start of the body. The rest is streamed if the client is fast, or if memory and
//! disk have no room. Lack of room is neither an error nor reported, unless the route requires the whole body first.

use super::{RequestBody, RequestBodyError};
use crate::{
    body_files::Purpose,
    error::{ProxyError, Refusal},
    pace::is_fast,
    replay_buffer::PART_BYTES,
    timer::ConnectionState,
};
use std::{
    cell::Cell,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};
use troop_stdx::budget::UNCHARGED_MAX_BYTES;

/// An upload that has lasted longer than this is really slow, and not just delayed by a busy node or by TCP slow start.
const LASTING: Duration = Duration::from_secs(1);

impl RequestBody {
    /// Whether [`buffer_while_slow`](Self::buffer_while_slow) would have to wait for the client. Most small bodies
    /// arrive together with their head, and are buffered right here.
    pub fn awaits_client(&mut self) -> Result<bool, RequestBodyError> {
        if self.rules.is_paced {
            return Ok(false);
        }
        if self
            .declared
            .is_some_and(|bytes| bytes <= UNCHARGED_MAX_BYTES as u64)
        {
            // A no-op waker is enough, because any later read polls again with the task's waker.
            let mut cx = Context::from_waker(Waker::noop());
            while self.left_bytes() > 0
                && let Poll::Ready(Some(chunk)) = self.poll_incoming(&mut cx)
            {
                self.replay_buffer.push(chunk?);
            }
        }
        Ok(self.left_bytes() > 0)
    }

    /// Buffers the body until it is complete, or until the rest should be streamed.
    ///
    /// A slow client may start with a burst, so its speed is normally evaluated only once the replay buffer is full.
    /// But streaming a fast upload through one reused buffer is cheaper. So `was_fast` remembers whether the
    /// connection's last large upload was fast, in which case a shorter start is enough.
    pub async fn buffer_while_slow(&mut self, was_fast: &Cell<bool>) -> Result<(), RequestBodyError> {
        self.rules.is_paced = true;
        self.replay_buffer.purpose = Purpose::SlowClient;
        let (files, memory_max_bytes) = (self.client.body_files().cloned(), self.rules.replay_max_bytes);
        if self.declared > Some(self.room_bytes()) {
            return Ok(());
        }
        let judged_from = if was_fast.take() {
            PART_BYTES
        } else {
            memory_max_bytes
        };
        let (started, received_before) = (Instant::now(), self.received);
        loop {
            let (held, left) = (self.replay_buffer.memory_bytes(), self.left_bytes());
            let (bytes, time) = (self.received - received_before, started.elapsed());
            let has_room = self.memory.try_keep(held);
            let is_lasting = time > LASTING;
            // Ignore how little is left if the upload has already taken long, because such a client may pause again.
            let counted_left = (!is_lasting).then_some(left);
            if left == 0 || (self.received >= judged_from as u64 && is_fast(bytes, time, counted_left)) {
                // With nothing left, every client would count as fast, so evaluate how long one more part would take.
                was_fast.set(bytes >= PART_BYTES as u64 && is_fast(bytes, time, Some(PART_BYTES as u64)));
                return Ok(());
            }
            // Slow clients stay long and can be numerous, so each keeps only `PART_BYTES` in memory if a file can be
            // used.
            let is_due = held >= memory_max_bytes || (held >= PART_BYTES && is_lasting && files.is_some());
            if !has_room || is_due {
                // Suspend the client's timeout during the disk write, which has a separate timeout and is not the
                // client's fault.
                self.client
                    .timer()
                    .wait_without_timeout(ConnectionState::Exchange);
                let Some(files) = &files else { return Ok(()) };
                if !self.replay_buffer.move_to_file(files).await {
                    return Ok(());
                }
                self.memory.shrink(0);
            }
            // This waits for one more chunk.
            let buffered = self
                .buffer_in_memory(true, self.replay_buffer.memory_bytes() + 1)
                .await;
            self.client
                .timer()
                .wait_without_timeout(ConnectionState::Exchange);
            buffered?;
        }
    }

    /// Buffers the whole body, however fast the client is. Unlike with other buffering, a body that does not fit is
    /// rejected, because the route requires that its service never waits for a client.
    pub async fn buffer_whole(&mut self) -> Result<(), ProxyError> {
        self.rules.is_paced = true;
        if self.input.is_some() && self.declared > Some(self.room_bytes()) {
            return Err(ProxyError::BodyTooLarge);
        }
        let buffered = self.buffer_body(true).await;
        self.client
            .timer()
            .wait_without_timeout(ConnectionState::Exchange);
        buffered?;
        match self.declared {
            Some(_) if self.left_bytes() == 0 => Ok(()),
            None if self.received >= self.room_bytes() => Err(ProxyError::BodyTooLarge),
            _ => Err(ProxyError::Refused(Refusal::MemoryShort)),
        }
    }

    /// The size of the largest body that can be buffered.
    fn room_bytes(&self) -> u64 {
        let file_max_bytes = self.client.body_files().map_or(0, |files| files.file_max_bytes);
        file_max_bytes.max(self.limits().replay_max_bytes) as u64
    }

    /// Returns the number of bytes that the client has yet to send, or 0 if the body has no declared length.
    fn left_bytes(&self) -> u64 {
        let declared = self.declared.filter(|_| self.input.is_some());
        declared.map_or(0, |bytes| bytes.saturating_sub(self.received))
    }
}

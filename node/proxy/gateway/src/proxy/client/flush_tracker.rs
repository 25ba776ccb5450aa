//! Tracks when everything that was passed to the HTTP/2 codec has been written to the socket.
//!
//! When the codec gets a body error, it drops unsent data such as the response head. So the error is delayed until the
//! next flush, for as long as the client may take to read.

use std::{
    cell::{Cell, RefCell},
    task::{Context, Poll, Waker},
};

/// Counts the complete flushes of one connection, so that its streams can wait for the next flush.
#[derive(Default)]
pub(crate) struct FlushTracker {
    /// Whether the last write or flush of the socket would have blocked.
    blocked: Cell<bool>,
    flushes: Cell<u64>,
    waiting: RefCell<Vec<Waker>>,
    /// The waker of the task that polls the codec.
    driver: RefCell<Option<Waker>>,
}

impl FlushTracker {
    /// Records whether the socket is blocked. Call this after each write and each flush.
    pub fn record_write(&self, blocked: bool) {
        self.blocked.set(blocked);
    }

    pub fn is_blocked(&self) -> bool {
        self.blocked.get()
    }

    /// Counts a complete flush and wakes the waiting streams, unless the socket is blocked. Call this after each poll
    /// of the codec, which has then written all earlier data.
    pub fn poll_completed(&self, cx: &Context<'_>) {
        let mut driver = self.driver.borrow_mut();
        if !driver.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            *driver = Some(cx.waker().clone());
        }
        drop(driver);
        if self.blocked.get() {
            return;
        }
        self.flushes.set(self.flushes.get() + 1);
        if !self.waiting.borrow().is_empty() {
            self.waiting.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Returns the number of the next complete flush, which can be awaited with `poll_flush_number`.
    pub fn next_flush(&self) -> u64 {
        self.flushes.get() + 1
    }

    pub fn poll_flush_number(&self, flush_number: u64, cx: &Context<'_>) -> Poll<()> {
        if self.flushes.get() >= flush_number {
            return Poll::Ready(());
        }
        self.waiting.borrow_mut().push(cx.waker().clone());
        // Wake the codec's task, because an idle codec would not be polled. A blocked codec is woken by its socket.
        if !self.blocked.get()
            && let Some(driver) = &*self.driver.borrow()
        {
            driver.wake_by_ref();
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering::SeqCst},
        },
        task::Wake,
    };

    #[derive(Default)]
    struct CountingWaker(AtomicUsize);

    impl Wake for CountingWaker {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    #[test]
    fn an_idle_codec_is_woken_to_flush() {
        let (flushed, woken) = (FlushTracker::default(), Arc::new(CountingWaker::default()));
        let waker = Waker::from(Arc::clone(&woken));
        flushed.poll_completed(&Context::from_waker(&waker));
        let cx = Context::from_waker(Waker::noop());
        assert!(flushed.poll_flush_number(flushed.next_flush(), &cx).is_pending());
        assert_eq!(woken.0.load(SeqCst), 1);
        flushed.record_write(true);
        assert!(flushed.poll_flush_number(flushed.next_flush(), &cx).is_pending());
        assert_eq!(woken.0.load(SeqCst), 1, "a blocked codec is woken by its socket");
    }

    #[test]
    fn a_flush_is_complete_when_the_socket_accepted_everything() {
        let flushed = FlushTracker::default();
        let cx = Context::from_waker(Waker::noop());
        let flush_number = flushed.next_flush();
        assert!(flushed.poll_flush_number(flush_number, &cx).is_pending());
        flushed.record_write(true);
        flushed.poll_completed(&cx);
        assert!(flushed.poll_flush_number(flush_number, &cx).is_pending());
        flushed.record_write(false);
        flushed.poll_completed(&cx);
        assert!(flushed.poll_flush_number(flush_number, &cx).is_ready());
        assert!(flushed.poll_flush_number(flushed.next_flush(), &cx).is_pending());
    }
}

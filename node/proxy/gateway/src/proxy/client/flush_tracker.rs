//! Tells when everything that was handed to the HTTP codec has been written to the socket.
//!
//! A codec that gets an error drops what it has not sent yet, such as a response head. So an error waits here
//! for a flush, for as long as the client may take to read. Lost is at most what an HTTP/2 client has left no
//! window for: one frame per stream.

use std::{
    cell::{Cell, RefCell},
    task::{Context, Poll, Waker},
};

/// One per connection, shared by its streams.
#[derive(Default)]
pub(crate) struct FlushTracker {
    /// The socket accepts nothing now.
    blocked: Cell<bool>,
    flushes: Cell<u64>,
    waiting: RefCell<Vec<Waker>>,
    /// Wakes the task that polls the codec.
    driver: RefCell<Option<Waker>>,
}

impl FlushTracker {
    /// To be called after each write and flush of the socket.
    pub fn record_write(&self, blocked: bool) {
        self.blocked.set(blocked);
    }

    /// To be called after each poll of the codec. If the socket is not blocked, everything handed over before
    /// has been written.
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

    /// The number of the next complete flush, to wait for.
    pub fn next_flush(&self) -> u64 {
        self.flushes.get() + 1
    }

    pub fn poll_flush_number(&self, flush_number: u64, cx: &Context<'_>) -> Poll<()> {
        if self.flushes.get() >= flush_number {
            return Poll::Ready(());
        }
        self.waiting.borrow_mut().push(cx.waker().clone());
        // An idle codec is not polled by itself. A blocked one is woken by its socket.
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

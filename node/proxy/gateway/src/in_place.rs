//! Futures on the heap that are created there.
//!
//! `Box::pin` creates a future on the stack and then copies all of it. For one that serves a request these are
//! several kilobytes, most of which are not in use yet.

use std::{future::Future, pin::Pin};

/// `make` only creates the future; its body runs when it is polled.
#[inline(always)]
pub(crate) fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}

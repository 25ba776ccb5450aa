//! How a function tells the runtime that it must do something before the script goes on, or that the script
//! ends here. A signal is raised and taken within one poll, so one place per thread is enough.

use crate::phase::Phase;
use std::cell::{Cell, RefCell};
use troop_plugin_api::Reply;

#[derive(Debug)]
pub(crate) enum Signal {
    /// The request ends with this response.
    Respond(Box<Reply>),
    /// The phase of this plugin ends.
    EndPhase,
    /// The script waits for the request body.
    ReadBody,
}

thread_local! {
    static SIGNAL: RefCell<Option<Signal>> = const { RefCell::new(None) };
    static PRINTED: Cell<bool> = const { Cell::new(false) };
}

/// The first signal counts: what runs after it are other light threads of the same request.
pub(crate) fn raise(signal: Signal) {
    SIGNAL.with_borrow_mut(|current| _ = current.get_or_insert(signal));
}

/// In `response`, a script ends with its response; in `header_filter` it goes on. Returns whether it ends.
pub(crate) fn ends_response_phase(phase: Phase) -> bool {
    let ends = phase == Phase::RESPONSE;
    if ends {
        raise(Signal::EndPhase);
    }
    ends
}

pub(crate) fn take() -> Option<Signal> {
    SIGNAL.take()
}

/// The script printed a part of the response body.
pub(crate) fn printed() {
    PRINTED.set(true);
}

pub(crate) fn take_printed() -> bool {
    PRINTED.take()
}

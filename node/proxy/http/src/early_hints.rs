//! Early hints (`103`) from the upstream to the client.
//!
//! RFC 8297 §3: many HTTP/1.1 clients take a 103 for the response, Python's among them. So only requests of
//! navigating browsers get them, as nginx advises. HTTP/2 clients do not get them.

use crate::{client_request::ClientRequest, header_table::HeaderTable, known_header::KnownHeader};
use http::Version;
use std::cell::RefCell;

#[derive(Default)]
pub struct EarlyHints(RefCell<Vec<u8>>);

impl EarlyHints {
    /// Browsers send `Sec-Fetch-Mode: navigate`, and proxies in front of the gateway pass it on.
    #[inline]
    pub fn are_supported(request: &ClientRequest) -> bool {
        request.version == Version::HTTP_11
            && request.headers.get(KnownHeader::SecFetchMode) == Some(b"navigate")
    }

    pub fn push(&self, headers: &HeaderTable) {
        let mut text = self.0.borrow_mut();
        text.extend_from_slice(b"HTTP/1.1 103 Early Hints\r\n");
        headers.write(&mut text);
        text.extend_from_slice(b"\r\n");
    }

    #[inline]
    pub fn are_waiting(&self) -> bool {
        !self.0.borrow().is_empty()
    }

    /// Moves them behind what is to be sent.
    pub fn move_to(&self, out: &mut Vec<u8>) {
        out.append(&mut self.0.borrow_mut());
    }
}

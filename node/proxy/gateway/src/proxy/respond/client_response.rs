//! A response as the codecs get it: its head, and the body that is still to come.

use crate::{
    proxy::respond::{response_body::ResponseBody, response_headers::AfterResponse},
    upstream::http1::response_head::Framing,
};
use http::StatusCode;
use troop_http::HeaderTable;

pub(crate) struct ClientResponse {
    pub status: StatusCode,
    /// Length of the reason phrase in front of the headers; 0 if it is the standard one.
    pub reason_length: usize,
    pub headers: HeaderTable,
    /// Over HTTP/1.1.
    pub framing: Framing,
    pub body: ResponseBody,
    pub after: AfterResponse,
}

//! Ends an HTTP/1.1 connection: sends a final error response, hands the socket to a tunnel, or closes the socket so
//! that no response data is lost.

use crate::{
    downstream::{
        client_io::ClientIo,
        http1::{
            close_reason::CloseReason,
            connection::Http1Connection,
            io::Http1Io,
            response::{is_small, set_length},
            response_head::write_head,
        },
        lingering::{self, LastInput},
        tunnel,
    },
    proxy::{
        client::Client,
        log::refused_head::log_refused_head,
        respond::response_headers::{AfterResponse, ResponseOrigin, add_gateway_headers, into_parts},
    },
};
use futures_util::future::LocalBoxFuture;
use std::{future::poll_fn, rc::Rc, time::Duration};
use tokio::{io::AsyncWriteExt, time::timeout};
use troop_http::{AcceptedFormat, ProxyError};

/// How long a client may take to read the last response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Closes the connection or turns it into a tunnel. Each case gets a separate boxed future, so that a long-lived tunnel
/// does not hold the memory that the other cases need.
pub(super) fn close(connection: Rc<Http1Connection>, reason: CloseReason) -> LocalBoxFuture<'static, ()> {
    let client = Rc::clone(connection.client());
    let has_unread_body = connection.has_unread_body();
    // This is the last reference to the connection. The request bodies that shared it were dropped with their
    // exchanges.
    let Some(io) = Rc::into_inner(connection).map(Http1Connection::into_io) else {
        return Box::pin(async {});
    };
    if let Some(tunnel) = client.tunnel.take() {
        if let CloseReason::Done = reason {
            // The service's pings keep the tunnel from being idle, and fit into the kernel's buffer for hours.
            let send_timeout = client.worker.options.limits.send_timeout;
            io.stream.socket().close_if_unacknowledged_for(send_timeout);
            return Box::pin(tunnel::run(client, io.stream, io.input.freeze(), tunnel));
        }
        tunnel.give_up(&client);
    }
    Box::pin(shut_down(client, io, reason, has_unread_body))
}

async fn shut_down(client: Rc<Client>, mut io: Http1Io, reason: CloseReason, has_unread_body: bool) {
    let error = match reason {
        CloseReason::Stalled | CloseReason::Aborted => return io.stream.reset_on_drop(),
        CloseReason::Gone => return,
        CloseReason::Done => None,
        CloseReason::SlowHead => Some(ProxyError::RequestTimeout),
        CloseReason::Refused(error) => Some(error),
    };
    if let Some(error) = &error {
        tracing::debug!(client = %client.address_text, ?error, "request head refused");
        write_error(&client, &mut io, error);
    }
    let may_be_sending = error.is_some() || has_unread_body || !io.input.is_empty();
    // The input is no longer charged, so it must not stay in memory while the connection lingers.
    drop(std::mem::take(&mut io.input));
    // Errors are ignored: the connection ends in any case.
    let flushed = timeout(CLOSE_TIMEOUT, poll_fn(|cx| io.poll_flush(&client, cx))).await;
    if !matches!(flushed, Ok(Ok(()))) {
        return;
    }
    if may_be_sending || !is_small(&client) {
        let expected = match may_be_sending {
            true => LastInput::Expected {
                unread: Duration::ZERO,
            },
            false => LastInput::Unexpected,
        };
        Box::pin(lingering::close(&client.worker, &mut io.stream, expected)).await;
    } else if let ClientIo::Tls(stream) = &mut io.stream {
        // Without TLS, closing the socket has the same effect as a shutdown.
        _ = timeout(CLOSE_TIMEOUT, stream.shutdown()).await;
    }
}

fn write_error(client: &Rc<Client>, io: &mut Http1Io, error: &ProxyError) {
    let options = &client.worker.options;
    let id = client.worker.request_ids.next();
    let response = error.response(AcceptedFormat::default(), &options.error_pages, id.as_str());
    let (status, mut headers, body) = into_parts(response);
    let origin = ResponseOrigin::Gateway { gateway_ms: 0 };
    add_gateway_headers(&mut headers, client, &id, origin, AfterResponse::Close);
    set_length(&mut headers, body.len() as u64);
    let out = io.output();
    write_head(out, status, b"", &headers);
    out.extend_from_slice(&body);
    log_refused_head(client, &io.input, id, status, body.len() as u64);
}

//! Serves one HTTP/1.1 client connection, from its first request until it closes. A single task reads each request,
//! runs the proxy phases and sends the response.
//!
//! An idle connection holds no buffers. As in nginx, a request is aborted if the client closes its side.
//!
//! hyper's server is not used, because it was measured to be slower than nginx (`docs/internals/decisions/0012`).

mod buffers;
mod close;
mod close_reason;
mod connection;
mod exchange;
mod io;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod response_head;

use crate::{
    downstream::{
        client_io::ClientIo,
        http1::{close::close, close_reason::CloseReason, connection::Http1Connection, exchange::Exchange},
    },
    proxy::{client::Client, respond::response_headers::AfterResponse},
};
use std::{future::poll_fn, rc::Rc, task::Poll};

pub(crate) async fn serve_connection(client: Rc<Client>, stream: ClientIo) {
    // Register this task's waker, so that the connection's timer can wake the task.
    poll_fn(|cx| {
        client.timer.register_waker(cx);
        Poll::Ready(())
    })
    .await;
    let connection = Rc::new(Http1Connection::new(client, stream));
    let reason = loop {
        match poll_fn(|cx| connection.poll_request(cx)).await {
            // Clients retry after a silent close only if they have used the connection before. Others get a 421.
            Ok(_) if connection.client().is_port_closed() && connection.client().requests.get() > 0 => {
                break CloseReason::Done;
            }
            Ok(request) => match Exchange::start(&connection, request).await {
                Ok(AfterResponse::KeepAlive) => {}
                Ok(_) => break CloseReason::Done,
                Err(reason) => break reason,
            },
            Err(reason) => break reason,
        }
    };
    close(connection, reason).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size_of_future<A, B, F>(_: fn(A, B) -> F) -> usize {
        size_of::<F>()
    }

    /// Ten thousand idle connections should use about 30 MB, including the per-client state and the runtime's overhead.
    #[test]
    fn an_idle_connection_holds_no_memory_for_requests() {
        assert!(
            size_of_future(serve_connection) < 512,
            "{}",
            size_of_future(serve_connection)
        );
    }
}

//! Sends a request on a connection and reads the response head. Both happen concurrently, because an upstream may
//! respond before it has read the whole request body.

use crate::upstream::http1::{
    self,
    connection::UpstreamConnection,
    request_body::Http1RequestBody,
    response_head::{Expected, HeadError, Parsed, ResponseHead},
};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use thiserror::Error;
use troop_client::{Rejection, Remedies};
use troop_http::{
    ConnectionState, ConnectionTimer, InterimResponses, Limits, ProxyError, RequestBodyError, Timeouts,
};
use troop_plugin_api::UpstreamFailure;
use troop_traffic::{Cause, ErrorKind};

#[derive(Debug, Error)]
pub(crate) enum UpstreamError {
    #[error("connect failed: {}", connect_failure(.0))]
    Connect(#[source] io::Error),
    #[error("upstream connection broke: {0}")]
    Broken(#[source] io::Error),
    #[error("upstream closed the connection without a response")]
    Closed,
    /// The upstream closed an idle connection just as it was reused. This says nothing about the backend's health.
    #[error("upstream closed an idle connection while the request was sent on it")]
    Stale,
    #[error(transparent)]
    Head(#[from] HeadError),
    #[error("too many interim responses")]
    TooManyInterimResponses,
    #[error("upstream timed out")]
    TimedOut,
    /// Reading the client's request body failed, so the upstream is not at fault.
    #[error(transparent)]
    Client(#[from] RequestBodyError),
}

/// Says why a connection could not be opened. For a rejected certificate, the text names the service's fields.
fn connect_failure(error: &io::Error) -> String {
    let remedies = Remedies {
        authorities: Some("the service's ca_certificates"),
        name: Some("the service's tls_server_name or tls_sans"),
        switch: Some("tls_verify=false"),
    };
    Rejection::find(error, remedies).map_or_else(|| error.to_string(), |rejection| rejection.to_string())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitingFor {
    Client,
    UpstreamReading,
    UpstreamResponding,
}

/// Sends the head in the write buffer and the body after it, and waits for the response head.
pub(crate) struct Http1Exchange<'a> {
    connection: &'a mut UpstreamConnection,
    request_body: &'a mut Http1RequestBody,
    timer: &'a ConnectionTimer,
    timeouts: Timeouts,
    limits: &'a Limits,
    expected: Expected,
    waiting: WaitingFor,
    /// Whether there has been progress since the last wait began, so that the next wait starts a fresh timeout.
    has_progress: bool,
    sent: bool,
    /// The error from a failed write. It is not returned at once, because the upstream may have responded before it
    /// closed.
    broken: Option<io::Error>,
    interim_responses: usize,
    hints: Option<&'a InterimResponses>,
}

impl<'a> Http1Exchange<'a> {
    pub fn new(
        connection: &'a mut UpstreamConnection,
        request_body: &'a mut Http1RequestBody,
        expected: Expected,
        timer: &'a ConnectionTimer,
        timeouts: Timeouts,
        limits: &'a Limits,
        hints: Option<&'a InterimResponses>,
    ) -> Self {
        Http1Exchange {
            connection,
            request_body,
            timer,
            timeouts,
            limits,
            expected,
            waiting: WaitingFor::UpstreamReading,
            has_progress: true,
            sent: false,
            broken: None,
            interim_responses: 0,
            hints,
        }
    }
}

impl Future for Http1Exchange<'_> {
    type Output = Result<ResponseHead, UpstreamError>;

    /// Polls the sockets before checking the deadline, so that a response that arrived in time counts even if the
    /// worker polls late.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = self.poll_both(cx);
        if response.is_ready() {
            return response;
        }
        if std::mem::take(&mut self.has_progress) {
            let timeout = match self.waiting {
                WaitingFor::Client => self.limits.body_pause_timeout,
                WaitingFor::UpstreamReading => self.timeouts.write,
                WaitingFor::UpstreamResponding => self.timeouts.read,
            };
            self.timer.wait(ConnectionState::Exchange, timeout);
            self.timer
                .request
                .set_awaits_client(self.waiting == WaitingFor::Client);
        } else if self.timer.is_overdue() {
            return Poll::Ready(Err(match self.waiting {
                WaitingFor::Client => RequestBodyError::TooSlow.into(),
                WaitingFor::UpstreamReading | WaitingFor::UpstreamResponding => UpstreamError::TimedOut,
            }));
        }
        Poll::Pending
    }
}

impl Http1Exchange<'_> {
    fn poll_both(&mut self, cx: &mut Context<'_>) -> Poll<Result<ResponseHead, UpstreamError>> {
        if !self.sent {
            match self.poll_send(cx) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.await_response(),
                Poll::Ready(Err(UpstreamError::Broken(error))) => {
                    self.broken = Some(error);
                    self.await_response();
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            }
        }
        self.poll_response(cx)
    }

    fn await_response(&mut self) {
        self.sent = true;
        self.waiting = WaitingFor::UpstreamResponding;
        self.has_progress = true;
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), UpstreamError>> {
        loop {
            let needs_client = self.fill_write_buffer(cx)?;
            match self.connection.poll_send(cx, &mut self.has_progress) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(UpstreamError::Broken(error))),
                Poll::Pending => {
                    self.waiting = WaitingFor::UpstreamReading;
                    return Poll::Pending;
                }
            }
            if self.request_body.is_done() {
                return Poll::Ready(Ok(()));
            }
            if needs_client {
                self.waiting = WaitingFor::Client;
                return Poll::Pending;
            }
        }
    }

    /// Queues as much of the body as there is room for. Returns whether the client has to send more first.
    fn fill_write_buffer(&mut self, cx: &mut Context<'_>) -> Result<bool, UpstreamError> {
        while !self.request_body.is_done() && self.connection.has_room() {
            match self.request_body.poll_queue(cx, self.connection) {
                Poll::Ready(result) => {
                    result?;
                    self.has_progress = true;
                }
                Poll::Pending => return Ok(true),
            }
        }
        Ok(false)
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<ResponseHead, UpstreamError>> {
        loop {
            let count = match ready!(self.connection.poll_fill(cx)) {
                Ok(count) => count,
                Err(error) => {
                    return Poll::Ready(Err(UpstreamError::Broken(self.broken.take().unwrap_or(error))));
                }
            };
            if count == 0 {
                let broken = self
                    .broken
                    .take()
                    .map_or(UpstreamError::Closed, UpstreamError::Broken);
                return Poll::Ready(Err(broken));
            }
            self.has_progress |= self.sent;
            if let Some(head) = self.parse()? {
                return Poll::Ready(Ok(head));
            }
        }
    }

    fn parse(&mut self) -> Result<Option<ResponseHead>, UpstreamError> {
        loop {
            match http1::response_head::parse(
                &mut self.connection.read_buffer,
                self.expected,
                self.limits.response_head_max_bytes,
            )? {
                Parsed::Partial => return Ok(None),
                Parsed::Final(head) => return Ok(Some(head)),
                Parsed::Interim(hints) => {
                    self.interim_responses += 1;
                    if let (Some(headers), Some(hints)) = (hints, self.hints) {
                        hints.push(http::StatusCode::EARLY_HINTS, headers);
                    }
                }
            }
            if self.interim_responses > self.limits.interim_responses_max {
                return Err(UpstreamError::TooManyInterimResponses);
            }
            if self.connection.read_buffer.is_empty() {
                return Ok(None);
            }
        }
    }
}

pub(crate) struct FailedAttempt {
    pub error: UpstreamError,
    /// Whether a byte of the request was sent.
    pub sent: bool,
}

impl FailedAttempt {
    pub fn to_proxy_error(&self) -> ProxyError {
        match &self.error {
            UpstreamError::TimedOut => ProxyError::UpstreamTimeout,
            UpstreamError::Client(error) => (*error).into(),
            _ => ProxyError::UpstreamFailed,
        }
    }

    /// Returns the failure in the form that retry rules and plugins use, or `None` if the client caused it.
    pub fn failure(&self) -> Option<UpstreamFailure> {
        let was_sent = self.sent;
        match self.error {
            UpstreamError::Client(_) => None,
            UpstreamError::Head(_) | UpstreamError::TooManyInterimResponses => {
                Some(UpstreamFailure::InvalidHead)
            }
            UpstreamError::TimedOut => Some(UpstreamFailure::Timeout { was_sent }),
            _ => Some(UpstreamFailure::Error { was_sent }),
        }
    }

    /// Classifies the failure for traffic statistics and logs. Returns `None` if the backend is not at fault.
    pub fn kind(&self) -> Option<ErrorKind> {
        let cause = match &self.error {
            UpstreamError::Connect(error) => match error.kind() {
                io::ErrorKind::ConnectionRefused => Cause::ConnectionRefused,
                // rustls reports its errors as `InvalidData`, and a connection that closes during the handshake gives
                // `UnexpectedEof`.
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Cause::TlsFailed,
                _ => Cause::Unreachable,
            },
            UpstreamError::Broken(_) | UpstreamError::Closed | UpstreamError::Stale => {
                Cause::ConnectionClosed
            }
            UpstreamError::Head(_) | UpstreamError::TooManyInterimResponses => Cause::InvalidResponse,
            UpstreamError::TimedOut if self.sent => Cause::ResponseTimeout,
            UpstreamError::TimedOut => Cause::ConnectTimeout,
            UpstreamError::Client(_) => return None,
        };
        let kind = ErrorKind::new(self.to_proxy_error().status().as_u16(), cause);
        Some(match &self.error {
            UpstreamError::Connect(_) if cause == Cause::ConnectionRefused => kind,
            UpstreamError::Connect(error) => kind.because(&connect_failure(error)),
            UpstreamError::Broken(error) => kind.because(&error.to_string()),
            UpstreamError::Head(error) => kind.because(&error.to_string()),
            _ => kind,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::io::UpstreamIo;
    use std::{io::Write, pin::pin, thread, time::Duration};
    use tokio::net::TcpStream;
    use troop_http::Timers;

    #[tokio::test]
    async fn a_response_in_time_counts_even_if_the_worker_polls_late() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let stream = TcpStream::connect(address).await.expect("a connection");
        let (mut backend, _) = listener.accept().expect("a connection");
        let (timers, short) = (Timers::default(), Duration::from_millis(1));
        let (timer, mut connection, mut request_body) = (
            timers.register(),
            UpstreamConnection::new(UpstreamIo::Plain(stream)),
            Http1RequestBody::none(),
        );
        connection
            .begin_request()
            .extend_from_slice(b"GET / HTTP/1.1\r\n\r\n");
        let timeouts = Timeouts {
            connect: short,
            write: short,
            read: short,
        };
        let limits = Limits::default();
        let response = Http1Exchange::new(
            &mut connection,
            &mut request_body,
            Expected::default(),
            &timer,
            timeouts,
            &limits,
            None,
        );
        let mut response = pin!(response);
        assert!(futures_util::poll!(&mut response).is_pending());
        backend
            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            .expect("a gateway");
        while !timer.is_overdue() {
            thread::sleep(short);
            timers.tick();
        }
        // The reactor needs a moment to notice the response.
        tokio::time::sleep(short).await;
        let head = response.await.expect("a response");
        assert_eq!(head.status, 204);
    }
}

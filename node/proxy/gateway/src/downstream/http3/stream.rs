//! Serves one request stream of an HTTP/3 connection, from its first byte until the client has acknowledged the
//! response.

use crate::{
    downstream::{
        http3::{
            errors::{INTERNAL_ERROR, MESSAGE_ERROR, REQUEST_INCOMPLETE, REQUEST_REJECTED, Violation},
            frames::{Frame, FrameReader},
            qpack::SectionError,
            request_body::Http3Body,
            request_head,
            transport::{Broken, Receiver, Sender, Transport},
        },
        stream_request::request_body,
        stream_response::{StreamResponse, await_response},
    },
    proxy::{
        client::Client,
        log::refused_head::{log_unfinished_request, log_unreadable_request},
    },
};
use futures_util::FutureExt;
use http::{Method, StatusCode, Version};
use http_body::Body as _;
use quinn::{RecvStream, SendStream};
use std::{
    cell::RefCell,
    future::poll_fn,
    pin::{Pin, pin},
    rc::Rc,
    task::Poll,
};
use troop_http::{ClientRequest, ConnectionState, HeaderTable};

/// A shared request body, or `None` if the request has no body. When the last reference is dropped, the client is told
/// to stop sending.
type HeldBody = Option<Rc<RefCell<Http3Body>>>;

pub(super) fn serve(
    client: Rc<Client>,
    send: SendStream,
    receive: RecvStream,
    transport: &Rc<Transport>,
) -> impl Future<Output = ()> + use<> {
    // This future resolves when the client has acknowledged the whole response, has cancelled the request, or has
    // disconnected.
    let end = send.stopped();
    let mut sender = Sender::new(send, &client, transport);
    let receiver = Receiver::new(
        receive,
        FrameReader::for_request(transport.section_max_bytes),
        transport,
    );
    async move {
        let mut end = pin!(end);
        let result = tokio::select! {
            biased;
            result = exchange(&client, &mut sender, receiver) => result,
            _ = &mut end => return,
        };
        // Keep the stream open until the client has acknowledged the response, because closing the connection would
        // discard unacknowledged data.
        if let Ok(_body) = result {
            client.all_written();
            client
                .timer
                .wait(ConnectionState::Idle, client.worker.options.limits.send_timeout);
            client.timer.until_deadline(end).await;
        }
    }
}

/// Reads the request, proxies it and sends the response. Returns `Ok` if the whole response was passed to the QUIC
/// layer.
async fn exchange(client: &Rc<Client>, sender: &mut Sender, receiver: Receiver) -> Result<HeldBody, Broken> {
    client.request_head_started();
    let reading = read_request(client, sender, receiver);
    let Some(read) = client.timer.until_deadline(reading).await else {
        log_unfinished_request(client, Version::HTTP_3);
        sender.queue_fields(Some(StatusCode::REQUEST_TIMEOUT), &HeaderTable::default());
        // Do not wait for a client that has already timed out. If flow control blocks the 408, the stream is reset.
        _ = sender.finish().now_or_never();
        return Err(Broken);
    };
    let (head, declared, input) = read?;
    // A body with a declared length of 0 is never read. Treat that length as unknown, so that a stream which sends data
    // anyway does not pass as an empty body.
    let body = request_body(client, &head, declared.filter(|bytes| *bytes > 0), input.clone());
    let response = await_response(client, head, body, |interim, cx| {
        for (status, headers) in interim {
            sender.queue_fields(Some(status), &headers);
        }
        !matches!(sender.poll_flush(cx), Poll::Ready(Err(Broken)))
    });
    let response = response.await.ok_or(Broken)?;
    send_response(client, sender, response).await?;
    Ok(input)
}

/// Reads the request head. Returns the head, its `Content-Length` if any, and a reader for the body.
async fn read_request(
    client: &Rc<Client>,
    sender: &mut Sender,
    mut receiver: Receiver,
) -> Result<(ClientRequest, Option<u64>, HeldBody), Broken> {
    let transport = Rc::clone(&receiver.transport);
    let decoded = loop {
        let Ok(frame) = receiver.next_frame().await else {
            // Nothing of the request has been processed, so the client may repeat it (RFC 9114 §4.1.1).
            receiver.stop(REQUEST_REJECTED);
            sender.reset(REQUEST_REJECTED);
            return Err(Broken);
        };
        match frame {
            Some(Frame::Headers(section)) => {
                break request_head::read_head(&section, transport.section_max_bytes);
            }
            Some(Frame::HeadersTooLarge) => break Err(SectionError::TooLarge),
            Some(Frame::Unknown) => {}
            Some(_) => return Err(transport.refuse(Violation::UnexpectedFrame)),
            None => {
                sender.reset(REQUEST_INCOMPLETE);
                return Err(Broken);
            }
        }
    };
    let (head, declared) = match decoded {
        Ok(Some(head)) => head,
        Ok(None) => {
            log_unreadable_request(client, Version::HTTP_3);
            receiver.stop(MESSAGE_ERROR);
            sender.reset(MESSAGE_ERROR);
            return Err(Broken);
        }
        Err(SectionError::TooLarge) => {
            log_unreadable_request(client, Version::HTTP_3);
            sender.queue_fields(
                Some(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
                &HeaderTable::default(),
            );
            sender.finish().await?;
            return Err(Broken);
        }
        Err(SectionError::Undecodable) => return Err(transport.refuse(Violation::UndecodableFields)),
    };
    let mut body = Http3Body::new(receiver, declared);
    // The end of the stream may arrive in a later packet than the head. Wait for it only if the request is unlikely to
    // have a body.
    let is_awaited = declared.map_or(matches!(head.method, Method::GET | Method::HEAD), |bytes| {
        bytes == 0
    });
    let is_empty = poll_fn(|cx| match body.poll_is_empty(cx) {
        Poll::Pending if !is_awaited => Poll::Ready(false),
        polled => polled,
    });
    if is_empty.await {
        return Ok((head, declared, None));
    }
    body.upload = Some(transport.windows.open_upload(declared));
    Ok((head, declared, Some(Rc::new(RefCell::new(body)))))
}

async fn send_response(client: &Client, sender: &mut Sender, response: StreamResponse) -> Result<(), Broken> {
    let StreamResponse {
        status,
        headers,
        mut body,
    } = response;
    sender.queue_fields(Some(status), &headers);
    drop(headers);
    while !body.is_end_stream() {
        let next = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            // Whenever the upstream pauses, flush the queued data to the client.
            Poll::Pending => match sender.poll_flush(cx) {
                Poll::Ready(Err(broken)) => Poll::Ready(Err(broken)),
                _ => Poll::Pending,
            },
        });
        let Some(frame) = next.await? else { break };
        match frame.map(http_body::Frame::into_data) {
            Ok(Ok(data)) if data.is_empty() => {}
            Ok(Ok(data)) => sender.send_data(&data).await?,
            Ok(Err(frame)) => {
                let trailers = frame.into_trailers().map_err(|_| Broken)?;
                sender.queue_fields(None, &trailers.iter().collect());
            }
            Err(_) => {
                // A reset discards unsent data, so flush and let the QUIC task run first.
                poll_fn(|cx| sender.poll_flush(cx)).await?;
                tokio::task::yield_now().await;
                sender.reset(INTERNAL_ERROR);
                return Err(Broken);
            }
        }
    }
    client.timer.wait(
        ConnectionState::Response,
        client.worker.options.limits.send_timeout,
    );
    sender.finish().await
}

//! One request stream of an HTTP/3 connection, from its first byte until the client has the response.

use crate::{
    downstream::{
        http3::{
            request::{Http3Body, Http3Reader, Malformed, check_headers},
            transport::{QuicConnection, Sender, StreamEnd, Transport},
        },
        multiplexed::{join_cookies, stream_response},
        stream_body::StreamBody,
    },
    proxy::{self, client::Client, log::refused_head::log_unreadable_request},
};
use bytes::Bytes;
use h3::{
    error::{Code, StreamError},
    server::{RequestResolver, RequestStream},
};
use http::{Method, Response, Version, header};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use std::{future::poll_fn, pin::pin, rc::Rc, task::Poll};
use troop_http::{
    BodyInput, ClientConnection, ClientRequest, ConnectionState, KnownHeader, OptionalBody, RequestBody,
    grpc::is_grpc,
};
use troop_stdx::budget::UNCHARGED_MAX_BYTES;

pub(super) type Resolver = RequestResolver<QuicConnection, Bytes>;

/// The two directions of a stream. The client is told to stop sending when nothing holds its body any more.
struct Stream {
    sender: RequestStream<Sender, Bytes>,
    _body: Rc<Http3Body>,
}

pub(super) async fn serve(
    client: Rc<Client>,
    resolver: Resolver,
    mut end: StreamEnd,
    transport: Rc<Transport>,
) {
    let answered = tokio::select! {
        biased;
        answered = exchange(&client, resolver, &transport) => answered,
        () = &mut end => None,
    };
    // Closing the connection would discard what the client has not acknowledged, so the stream stays open until then.
    if let Some(stream) = answered {
        client.all_written();
        let timeout = client.worker.options.limits.send_timeout;
        client.timer.wait(ConnectionState::Idle, timeout);
        client.timer.until_deadline(end).await;
        drop(stream);
    }
}

/// Returns the stream if the whole response was handed to QUIC.
async fn exchange(client: &Rc<Client>, resolver: Resolver, transport: &Transport) -> Option<Stream> {
    client.request_head_started();
    let reading = read_head(client, resolver, transport);
    let (head, body, mut stream) = client.timer.until_deadline(reading).await??;
    let response = pin!(proxy::serve(client, head, body)).await;
    let sent = send_response(&mut stream.sender, stream_response(response, client, false)).await;
    sent.map(|()| stream)
}

async fn read_head(
    client: &Rc<Client>,
    resolver: Resolver,
    transport: &Transport,
) -> Option<(ClientRequest, OptionalBody, Stream)> {
    let resolved = resolver.resolve_request().await;
    let (request, mut stream) = resolved.inspect_err(|error| log_error(client, error)).ok()?;
    let (mut parts, ()) = request.into_parts();
    let declared = match check_headers(&parts.headers) {
        Ok(declared) => declared,
        Err(Malformed) => {
            stream.stop_stream(Code::H3_MESSAGE_ERROR);
            log_unreadable_request(client, Version::HTTP_3);
            return None;
        }
    };
    join_cookies(&mut parts.headers);
    let head = ClientRequest::from_stream(&parts, None);
    let (sender, receiver) = stream.split();
    let input = Rc::new(Http3Body::new(receiver, declared));
    // The end of the stream may come in a later packet. A request that is unlikely to have a body waits for that.
    let is_awaited = declared.map_or(matches!(head.method, Method::GET | Method::HEAD), |bytes| {
        bytes == 0
    });
    let is_empty = poll_fn(|cx| match input.poll_is_empty(cx) {
        Poll::Pending if !is_awaited => Poll::Ready(false),
        polled => polled,
    });
    let owner: Rc<dyn ClientConnection> = Rc::clone(client) as _;
    let body = (!is_empty.await).then(|| {
        if declared.is_none_or(|bytes| bytes > UNCHARGED_MAX_BYTES as u64) {
            input.upload.get_or_init(|| transport.windows.open_upload());
        }
        let reader = BodyInput::Reader(Rc::new(Http3Reader {
            body: Rc::clone(&input),
            // A gRPC call may have no end on the client's side, and its clients expect to be stopped.
            lingers: !is_grpc(&head.headers),
        }));
        // A body that is known to be empty is not read, so data beyond a length of 0 must not count as one.
        let declared = declared.filter(|bytes| *bytes > 0);
        let expects_continue = head.headers.contains(KnownHeader::Expect);
        RequestBody::new(Some(reader), declared, expects_continue, Rc::clone(&owner))
    });
    Some((
        head,
        OptionalBody::new(body, owner),
        Stream { sender, _body: input },
    ))
}

fn log_error(client: &Rc<Client>, error: &StreamError) {
    // The text of the error may quote a header, so it is not logged.
    if matches!(
        error,
        StreamError::StreamError { .. } | StreamError::HeaderTooBig { .. }
    ) {
        log_unreadable_request(client, Version::HTTP_3);
    }
}

/// Returns `None` if the stream has failed, or the body has ended early.
async fn send_response(
    sender: &mut RequestStream<Sender, Bytes>,
    response: Response<StreamBody>,
) -> Option<()> {
    let (mut head, mut body) = response.into_parts();
    if let Some(length) = body.size_hint().exact().filter(|_| !body.is_end_stream()) {
        head.headers
            .entry(header::CONTENT_LENGTH)
            .or_insert_with(|| length.into());
    }
    sender.send_response(Response::from_parts(head, ())).await.ok()?;
    while !body.is_end_stream()
        && let Some(frame) = body.frame().await
    {
        match frame.map(http_body::Frame::into_data) {
            Ok(Ok(data)) if data.is_empty() => {}
            Ok(Ok(data)) => sender.send_data(data).await.ok()?,
            Ok(Err(frame)) => sender.send_trailers(frame.into_trailers().ok()?).await.ok()?,
            Err(_) => {
                // A reset discards what is unsent, so QUIC gets a turn first.
                tokio::task::yield_now().await;
                sender.stop_stream(Code::H3_INTERNAL_ERROR);
                return None;
            }
        }
    }
    sender.finish().await.ok()
}

//! Serves one stream of an HTTP/2 connection, from its request head until the whole response has been passed to the
//! codec.

use crate::{
    downstream::{
        http2::{
            flow_control::poll_room, io::Http2Io, request_body::Http2Body, response_headers::response_map,
            uploads::Uploads, websocket,
        },
        multiplexed::{ConnectionHold, MultiplexedConnection, StreamFuture},
        stream_request::{HeadBuilder, request_body},
        stream_response::{StreamBody, StreamResponse, await_response},
    },
    in_place::boxed,
    proxy::{client::Client, log::refused_head::log_unreadable_request},
};
use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use http::{HeaderMap, Request, Response, StatusCode, Version, request::Parts};
use http_body::Body as _;
use std::{cell::RefCell, future::poll_fn, pin::Pin, rc::Rc, task::Poll};
use tokio::task::spawn_local;
use troop_http::{ClientRequest, KnownHeader};

/// The client has reset the stream, or the connection has ended.
struct Gone;

/// Spawns a task that serves the request.
pub(super) fn spawn(
    connection: &Rc<MultiplexedConnection>,
    io: &Http2Io,
    uploads: &Rc<Uploads>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
) {
    if connection.client.is_port_closed() {
        return respond.send_reset(Reason::REFUSED_STREAM);
    }
    let is_first = connection.client.requests.get() == 0;
    let (client, hold) = connection.open_stream();
    // The codec's request head is freed immediately, so that the next request reuses its memory while it is still in
    // the CPU cache.
    let (parts, stream) = request.into_parts();
    let Some((mut head, declared)) = read_head(&parts, io) else {
        log_unreadable_request(&client, Version::HTTP_2);
        connection
            .resets
            .count(client.timer.now_ms(), client.timer.now_ms());
        return respond.send_reset(Reason::PROTOCOL_ERROR);
    };
    let (mut input, mut upgrade) = (None, None);
    if websocket::is_requested(&parts) {
        websocket::make_http1_upgrade(&mut head);
        upgrade = Some((uploads.open(stream, None), ConnectionHold::new(connection)));
    } else if !stream.is_end_stream() {
        input = Some(Rc::new(RefCell::new(Http2Body::new(
            uploads.open(stream, declared),
        ))));
    }
    let stream_client = Rc::clone(&client);
    let task = boxed(|| async move {
        let body = request_body(&stream_client, &head, declared, input);
        let response = await_response(&stream_client, head, body, |interim, cx| {
            for (status, headers) in interim {
                // Sending fails if the stream was reset, which `poll_reset` detects below.
                _ = respond.send_informational(codec_head(status, headers.into_map()));
            }
            respond.poll_reset(cx).is_pending()
        });
        let response = response.await.ok_or(Gone)?;
        if let Some((tunnel, (stream, hold))) = stream_client.tunnel.take().zip(upgrade) {
            let StreamResponse {
                status, mut headers, ..
            } = response;
            headers.remove_known(KnownHeader::ContentLength);
            // A plugin may have replaced the status.
            let is_open = status.is_success();
            match respond.send_response(codec_head(status, headers.into_map()), !is_open) {
                Ok(sender) if is_open => websocket::open(stream_client, tunnel, (sender, stream), hold),
                _ => tunnel.give_up(&stream_client),
            }
            return Ok(());
        }
        let (sender, body) = send_head(&mut respond, response, is_first)?;
        send_body(&stream_client, sender, body).await
    });
    spawn_local(StreamFuture::new(task, client, hold));
}

/// Returns the request head and its `Content-Length`, if any. Returns `None` if the request is malformed.
fn read_head(parts: &Parts, io: &Http2Io) -> Option<(ClientRequest, Option<u64>)> {
    let (uri, replaced) = (&parts.uri, io.replaced_target(&parts.uri));
    let mut head = HeadBuilder::new(ClientRequest::of_stream(
        parts.method.clone(),
        Version::HTTP_2,
        uri.scheme_str().unwrap_or("").as_bytes(),
        uri.authority().map_or("", |host| host.as_str()),
        replaced
            .as_deref()
            .unwrap_or_else(|| uri.path_and_query().map_or("", |target| target.as_str())),
    ));
    for (name, value) in &parts.headers {
        head.push(name.as_ref(), value.as_bytes());
    }
    head.finish()
}

fn codec_head(status: StatusCode, headers: HeaderMap) -> Response<()> {
    let mut head = Response::new(());
    (*head.status_mut(), *head.headers_mut()) = (status, headers);
    head
}

fn send_head(
    respond: &mut SendResponse<Bytes>,
    response: StreamResponse,
    is_first: bool,
) -> Result<(SendStream<Bytes>, StreamBody), Gone> {
    let headers = response_map(response.headers, is_first);
    let sender = respond.send_response(
        codec_head(response.status, headers),
        response.body.is_end_stream(),
    );
    Ok((sender.map_err(|_| Gone)?, response.body))
}

/// Sends the response body and its trailers. If `sender` is dropped before the end of the body, the codec resets the
/// stream.
async fn send_body(client: &Client, mut sender: SendStream<Bytes>, mut body: StreamBody) -> Result<(), Gone> {
    while !body.is_end_stream() {
        let next = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            Poll::Pending => sender.poll_reset(cx).map(|_| Err(Gone)),
        });
        let sent = match next.await?.map(|frame| frame.map(http_body::Frame::into_data)) {
            Some(Ok(Ok(mut data))) => {
                let bytes = data.len();
                // The codec would buffer any amount of data. It gets only what fits into the flow-control window, so that
                // the stream stays open, and keeps its connection open, while the client withholds window.
                while !data.is_empty() {
                    sender.reserve_capacity(data.len());
                    let room = poll_fn(|cx| poll_room(&mut sender, cx)).await.ok_or(Gone)?;
                    if room >= data.len() {
                        break;
                    }
                    sender.send_data(data.split_to(room), false).map_err(|_| Gone)?;
                }
                client.count_sent(bytes);
                sender.send_data(data, body.is_end_stream()).map_err(|_| Gone)?;
                continue;
            }
            Some(Ok(Err(frame))) => sender.send_trailers(frame.into_trailers().map_err(|_| Gone)?),
            Some(Err(_)) => {
                sender.send_reset(Reason::INTERNAL_ERROR);
                Ok(())
            }
            None => sender.send_data(Bytes::new(), true),
        };
        return sent.map_err(|_| Gone);
    }
    Ok(())
}

//! What a client of HTTP/3 can make a worker hold: frames, heads, windows, resets and handshakes.

use crate::{
    harness::TestGateway,
    http3::{client, endpoint, gateway, status},
    raw_client::{TIMEOUT, until},
};
use quinn::{ReadError, ReadToEndError};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{net::UdpSocket, time::timeout};
use troop_gateway::Limits;
use troop_stdx::budget::{Charge, Need};
use troop_telemetry::incident::{self, IncidentKind};
use troop_test_kit::{
    http3::{DATA, HEADERS, Http3Client, closed, frame, frame_head, headers_frame, receive},
    wire::Request,
};

const FRAME_ERROR: u64 = 0x106;
const EXCESSIVE_LOAD: u64 = 0x107;
const REQUEST_REJECTED: u32 = 0x10b;
const GIGABYTE: u64 = 1 << 30;

fn head(method: &str, path: &str) -> Vec<u8> {
    headers_frame(&[
        (":method", method),
        (":scheme", "https"),
        (":authority", "a"),
        (":path", path),
    ])
}

fn with_memory(memory_max_bytes: u64) -> Limits {
    Limits {
        memory_max_bytes,
        // The process of the tests has more than that.
        protects_memory: false,
        ..Limits::default()
    }
}

fn charged_bytes(harness: &TestGateway) -> usize {
    harness.gateway.status().body_budget.used_bytes()
}

/// Reserves the whole memory budget until the result is dropped. No client can connect in that time.
async fn use_up_budget(harness: &TestGateway) -> Charge {
    until("the memory of the handshakes is given back", async || {
        charged_bytes(harness) == 0
    })
    .await;
    let budget = &harness.gateway.status().body_budget;
    budget.set_enforced(true);
    let mut charge = budget.charge(1);
    assert!(charge.grow(budget.max_bytes(), Need::Unshared));
    charge
}

/// Sends a request stream in two parts, and returns the bytes of the response. A whole request is served between the
/// parts, so that they arrive in different packets.
async fn send_split(client: &Http3Client, (first, second): (&[u8], &[u8])) -> Result<String, ReadToEndError> {
    let (mut send, mut receive) = client.quic.open_bi().await.expect("a stream");
    // Writing fails if the gateway has refused the stream, and reading then returns the reason.
    _ = send.write_all(first).await;
    assert_eq!(status(client, &Request::get("/")).await, 200);
    _ = (send.write_all(second).await, send.finish());
    let response = timeout(TIMEOUT, receive.read_to_end(1 << 20)).await;
    Ok(String::from_utf8_lossy(&response.expect("the stream ends in time")?).into_owned())
}

/// Returns the frames of a POST with the body `hello` and a trailer. A header of `padding_bytes` enlarges its head.
fn upload(padding_bytes: usize) -> Vec<u8> {
    let head = headers_frame(&[
        (":method", "POST"),
        (":scheme", "https"),
        (":authority", "a"),
        (":path", "/"),
        ("x-a", &"a".repeat(padding_bytes)),
    ]);
    [head, frame(DATA, b"hello"), headers_frame(&[("x-sum", "1")])].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_that_declares_a_gigabyte_is_refused_before_its_payload() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    let trailers = [head("POST", "/"), frame_head(HEADERS, GIGABYTE)].concat();
    // On a request stream, the frame ends only its own request.
    let client = client(harness.address()).await;
    for (start, status) in [(frame_head(HEADERS, GIGABYTE), b"431"), (trailers, b"400")] {
        let (mut send, mut receive) = client.quic.open_bi().await.unwrap();
        send.write_all(&start).await.unwrap();
        let response = receive.read_to_end(4_096).await.unwrap();
        assert!(
            response.windows(3).take(10).any(|bytes| bytes == status),
            "{response:?}"
        );
        assert_eq!(client.send(&Request::get("/")).await.unwrap().status, 200);
    }
    // A careless reader would take the second payload for a GOAWAY and the head of an unknown frame.
    let hidden = [
        frame(4, &[]),
        frame(7, &[&[0][..], &frame_head(0x21, GIGABYTE)].concat()),
    ]
    .concat();
    for (control, expected) in [(frame_head(4, GIGABYTE), EXCESSIVE_LOAD), (hidden, FRAME_ERROR)] {
        let quic = endpoint()
            .connect(harness.address(), "a.test")
            .unwrap()
            .await
            .unwrap();
        let mut send = quic.open_uni().await.unwrap();
        send.write_all(&[&[0], &control[..]].concat()).await.unwrap();
        assert_eq!(closed(&quic).await, expected);
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_frame_is_skipped_without_being_kept() {
    let (harness, _origin) = gateway(1, with_memory(16 << 20)).await;
    let client = client(harness.address()).await;
    let stream = [
        head("POST", "/"),
        frame(0x21, &vec![0; 20 << 20]),
        frame(DATA, b"hello"),
    ]
    .concat();
    assert!(client.send_raw(&stream).await.unwrap().contains("body hello"));
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_is_limited_by_its_decoded_size() {
    let (harness, origin) = gateway(1, Limits::default()).await;
    let client = client(harness.address()).await;
    let large = Request::get("/").header("x-a", &"a".repeat(40_000));
    assert_eq!(status(&client, &large).await, 400);
    // Each of these bytes stands for a field of the static table that has a hundred.
    let section = [&head("GET", "/")[9..], &[0xc0 | 58; 100_000]].concat();
    assert_eq!(client.send_raw(&frame(HEADERS, &section)).await, None);
    assert_eq!(
        (origin.hits(), status(&client, &Request::get("/")).await),
        (0, 200)
    );
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_heads_draw_on_the_budget_and_end_at_their_timeout() {
    let limits = Limits {
        head_timeout: Duration::from_secs(3),
        ..with_memory(16 << 20)
    };
    let (harness, _origin) = gateway(1, limits).await;
    let share = harness.gateway.status().body_budget.max_bytes() / 4;
    let (client, mut streams, mut most) = (client(harness.address()).await, Vec::new(), 0);
    for _ in 0..40 {
        let (mut send, receive) = client.quic.open_bi().await.unwrap();
        // It fails for the streams that find no room.
        _ = send
            .write_all(&[frame_head(HEADERS, 120_000), vec![0; 110_000]].concat())
            .await;
        streams.push((send, receive));
        most = most.max(charged_bytes(&harness));
    }
    assert!(most > share / 2 && most <= share, "{most} of {share}");
    let mut timed_out = 0;
    for (_, receive) in &mut streams {
        match timeout(TIMEOUT, receive.read_to_end(1_000)).await.unwrap() {
            Ok(response) if response.ends_with(b"408") => timed_out += 1,
            other => assert_eq!(other, Err(ReadError::Reset(REQUEST_REJECTED.into()).into())),
        }
    }
    assert!(timed_out > 0);
    until("the memory is given back", async || charged_bytes(&harness) == 0).await;
    assert_eq!(status(&client, &Request::get("/")).await, 200);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_served_without_room_in_the_budget_wherever_its_packets_end() {
    let (harness, _origin) = gateway(1, with_memory(16 << 20)).await;
    let client = client(harness.address()).await;
    let _others = use_up_budget(&harness).await;
    for (stream, step) in [(upload(1), 1), (upload(30_000), 3_000)] {
        for at in (1..stream.len()).step_by(step) {
            let response = send_split(&client, stream.split_at(at)).await;
            assert!(
                response.as_ref().is_ok_and(|text| text.contains("body hello")),
                "split at {at} of {}: {response:?}",
                stream.len()
            );
        }
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_arrive_byte_by_byte_need_no_room_in_the_budget() {
    let (harness, _origin) = gateway(1, with_memory(16 << 20)).await;
    let quic = endpoint()
        .connect(harness.address(), "a.test")
        .unwrap()
        .await
        .unwrap();
    let _others = use_up_budget(&harness).await;
    let mut control = quic.open_uni().await.unwrap();
    for byte in [vec![0], frame(4, &[6, 1])].concat() {
        control.write_all(&[byte]).await.unwrap();
        let (mut send, mut receive) = quic.open_bi().await.unwrap();
        send.write_all(&upload(1)).await.unwrap();
        send.finish().unwrap();
        let response = receive.read_to_end(1 << 20).await.unwrap();
        assert!(String::from_utf8_lossy(&response).contains("body hello"));
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_that_finds_no_room_is_rejected_so_that_the_client_may_repeat_it() {
    let (harness, origin) = gateway(1, with_memory(16 << 20)).await;
    let client = client(harness.address()).await;
    let _others = use_up_budget(&harness).await;
    let stream = upload(30_000);
    let (first, second) = stream.split_at(25_000);
    let mut one = client.quic.open_bi().await.unwrap();
    let mut other = client.quic.open_bi().await.unwrap();
    _ = (one.0.write_all(first).await, other.0.write_all(first).await);
    // Only one of these heads fits into what a connection may buffer without a charge. Either may be rejected.
    let (ended, (mut send, mut receive)) = tokio::select! {
        ended = one.1.read_to_end(1_000) => (ended, other),
        ended = other.1.read_to_end(1_000) => (ended, one),
    };
    assert_eq!(ended, Err(ReadError::Reset(REQUEST_REJECTED.into()).into()));
    send.write_all(second).await.unwrap();
    send.finish().unwrap();
    receive.read_to_end(1 << 20).await.unwrap();
    assert_eq!(origin.hits(), 1);
    let refused = harness.gateway.status().counters().requests_refused_total;
    assert!(refused.contains(&("memory_short", 1)), "{refused:?}");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_that_finds_no_room_is_reported_as_a_shortage_of_memory() {
    let (harness, _origin) = gateway(1, with_memory(16 << 20)).await;
    let _others = use_up_budget(&harness).await;
    // The gateway drops a report if another thread holds the list of incidents, so connect until a report arrives.
    until("the shortage is reported", async || {
        let refused = Http3Client::connect(endpoint(), harness.address(), "a.test").await;
        assert!(refused.is_err());
        let kinds: Vec<_> = incident::current()
            .into_iter()
            .filter(|found| found.detail.contains("HTTP/3"))
            .map(|found| found.kind)
            .collect();
        assert!(!kinds.contains(&IncidentKind::ConnectionsShort));
        kinds.contains(&IncidentKind::MemoryShort)
    })
    .await;
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_go_on_when_the_budget_has_no_room_for_larger_windows() {
    let (harness, _origin) = gateway(1, with_memory(2 << 20)).await;
    let client = client(harness.address()).await;
    let upload = Request::new("POST", "/big").header("content-length", "2000000");
    let response = client.send(&upload.body(vec![b'x'; 2_000_000])).await.unwrap();
    assert_eq!(response.body.len(), 1 << 20);
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_is_not_read_is_reset_and_stops_no_other() {
    let limits = Limits {
        send_timeout: Duration::from_secs(1),
        ..Limits::default()
    };
    let (harness, _origin) = gateway(1, limits).await;
    let client = client(harness.address()).await;
    let mut unread = client.open(&Request::new("POST", "/")).await.unwrap();
    unread.send_data(vec![b'x'; 4 << 20].into()).await.unwrap();
    unread.finish().await.unwrap();
    assert_eq!(
        client.send(&Request::get("/big")).await.unwrap().body.len(),
        1 << 20
    );
    let open = || harness.gateway.status().counters().connections_writing;
    until("the stream is given up", async || open() == 0).await;
    receive(&mut unread).await.expect_err("the stream was reset");
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_keeps_resetting_new_streams_loses_its_connection() {
    let limits = Limits {
        http2_resets_per_s_max: Some(5),
        http2_streams_max: 16,
        // The gateway waits this long after `GOAWAY` before it closes. The default would make the test spin for a minute.
        send_timeout: Duration::from_secs(1),
        ..Limits::default()
    };
    let (harness, _origin) = gateway(1, limits).await;
    let client = client(harness.address()).await;
    let resetting = async {
        while let Ok((mut send, mut receive)) = client.quic.open_bi().await {
            _ = send.write_all(&head("GET", "/hang")).await;
            _ = (send.finish(), receive.stop(0x10c_u32.into()));
        }
    };
    timeout(TIMEOUT, resetting).await.expect("the connection ends");
    let requests = harness.gateway.status().counters().requests_total;
    assert!(requests < 500, "{requests}");
    harness.close().await;
}

/// Forwards the datagrams of one client, and counts those of the server that ask it to prove its address. The client
/// gets those if `proves` is set, and no others, so none of its handshakes ever ends.
async fn lossy_relay(server: SocketAddr, proves: bool) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let (address, retries) = (
        socket.local_addr().expect("a port"),
        Arc::new(AtomicUsize::new(0)),
    );
    let counted = Arc::clone(&retries);
    tokio::spawn(async move {
        let (mut buffer, mut client) = ([0; 2_000], None);
        while let Ok((count, from)) = socket.recv_from(&mut buffer).await {
            let is_retry = buffer[0] & 0xb0 == 0xb0;
            if from != server {
                client = Some(from);
                _ = socket.send_to(&buffer[..count], server).await;
            } else if let Some(client) = client.filter(|_| is_retry) {
                counted.fetch_add(1, SeqCst);
                if proves {
                    _ = socket.send_to(&buffer[..count], client).await;
                }
            }
        }
    });
    (address, retries)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_handshakes_takes_a_limited_share_of_the_memory() {
    const HANDSHAKE_BYTES: usize = 64 << 10;
    // With 40 MiB, the memory for handshakes runs out before their number makes the gateway send a Retry.
    for (memory_mib, proves) in [(40, false), (160, false), (80, true)] {
        let limits = Limits {
            head_timeout: Duration::from_secs(600),
            ..with_memory(memory_mib << 20)
        };
        let (harness, _origin) = gateway(1, limits).await;
        let share = harness.gateway.status().body_budget.max_bytes() / 4 * 3 / 4;
        let established = client(harness.address()).await;
        let ((relay, retries), flooding) = (lossy_relay(harness.address(), proves).await, endpoint());
        let mut pending = Vec::new();
        until("the flood has reached the limit", async || {
            pending.extend((0..10).map(|_| flooding.connect(relay, "a.test").unwrap()));
            assert!(charged_bytes(&harness) <= share);
            retries.load(SeqCst) >= 150 && (!proves || charged_bytes(&harness) + HANDSHAKE_BYTES > share)
        })
        .await;
        if !proves {
            // Handshakes from forged addresses hold only a little memory, and a real client can still connect.
            assert!(charged_bytes(&harness) <= 65 * HANDSHAKE_BYTES);
            let real = Http3Client::connect(endpoint(), harness.address(), "a.test")
                .await
                .unwrap();
            assert_eq!(status(&real, &Request::get("/")).await, 200);
        }
        // These heads together exceed what a connection may buffer without a charge, so they need room in the budget.
        let (stream, mut open) = (upload(30_000), Vec::new());
        let (first, second) = stream.split_at(25_000);
        for _ in 0..4 {
            let (mut send, receive) = established.quic.open_bi().await.unwrap();
            send.write_all(first).await.unwrap();
            open.push((send, receive));
        }
        assert_eq!(status(&established, &Request::get("/")).await, 200);
        for (mut send, mut receive) in open {
            send.write_all(second).await.unwrap();
            send.finish().unwrap();
            let response = receive.read_to_end(1 << 20).await.unwrap();
            assert!(String::from_utf8_lossy(&response).contains("body hello"));
        }
        harness.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_on_a_unidirectional_stream_ends_the_connection_with_its_code() {
    let (harness, _origin) = gateway(1, Limits::default()).await;
    let control = |frames: &[Vec<u8>]| [vec![0], frame(4, &[]), frames.concat()].concat();
    for (streams, expected) in [
        (vec![vec![1]], 0x103),
        (vec![control(&[]), control(&[])], 0x103),
        (vec![control(&[frame(4, &[])])], 0x105),
        (vec![control(&[frame(DATA, &[])])], 0x105),
        (vec![control(&[frame(7, &[1]), frame(7, &[2])])], 0x108),
        (vec![control(&[frame(3, &[0])])], 0x108),
        (vec![[vec![0], frame(4, &[2, 0])].concat()], 0x109),
        (vec![[vec![0], frame(0x21, &[])].concat()], 0x10a),
        (vec![vec![2, 0x20, 0x21]], 0x201),
        // The first instruction cancels a stream, which is allowed.
        (vec![vec![0x21], vec![3, 0x7f, 0x81, 0x01, 0x80]], 0x202),
    ] {
        let quic = endpoint()
            .connect(harness.address(), "a.test")
            .unwrap()
            .await
            .unwrap();
        let mut open = Vec::new();
        for bytes in &streams {
            let mut send = quic.open_uni().await.unwrap();
            send.write_all(bytes).await.unwrap();
            open.push(send);
        }
        assert_eq!(closed(&quic).await, expected, "{streams:?}");
    }
    harness.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_has_ended_is_granted_again_while_most_others_stay_open() {
    let limits = Limits {
        http2_streams_max: 32,
        ..Limits::default()
    };
    let (harness, _origin) = gateway(1, limits).await;
    let client = client(harness.address()).await;
    let mut hanging = Vec::new();
    for _ in 0..31 {
        let mut stream = client.open(&Request::get("/hang")).await.unwrap();
        stream.finish().await.unwrap();
        hanging.push(stream);
    }
    for _ in 0..5 {
        let served = timeout(TIMEOUT, status(&client, &Request::get("/"))).await;
        assert_eq!(served, Ok(200));
    }
    harness.close().await;
}

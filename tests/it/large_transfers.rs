//! Large bodies and TCP streams arrive unchanged at any pace of the receiver. Without TLS the kernel moves most of their
//! bytes, and the node copies what a receiver does not accept at once, so each transfer changes between the two ways.

use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;
use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    sync::LazyLock,
    thread,
    time::Duration,
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    listener::Listener,
    node::Node,
    ports,
    received::Requests,
    wire::Request,
};

const CLIENTS: u64 = 4;
const TRANSFERS: usize = 12;

static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut bytes = vec![0; 8 << 20];
    SmallRng::seed_from_u64(0).fill_bytes(&mut bytes);
    bytes
});

/// Returns the start and the length of a part of [`BYTES`]. Lengths lie around the sizes of the node's buffers.
fn some_part(random: &mut SmallRng) -> (usize, usize) {
    let length = (1 << random.random_range(14..23)) + random.random_range(0..3) - 1;
    (random.random_range(0..BYTES.len() - length), length)
}

/// Reads the expected bytes in pieces, with pauses in which the sockets fill.
fn expect(mut read: impl FnMut(usize) -> io::Result<Vec<u8>>, mut expected: &[u8], random: &mut SmallRng) {
    while !expected.is_empty() {
        if random.random_ratio(1, 4) {
            thread::sleep(Duration::from_millis(20));
        }
        let (piece, rest) = expected.split_at(random.random_range(1..=expected.len().min(1 << 20)));
        assert!(
            read(piece.len()).expect("more bytes") == piece,
            "wrong bytes before the last {}",
            rest.len()
        );
        expected = rest;
    }
}

#[test]
fn responses_arrive_unchanged_and_are_counted() {
    // The target has the start and the length of the body, and how many bytes the head promises beyond it.
    let origin = Listener::start(|mut stream, _| {
        let mut requests = Requests::new(stream);
        loop {
            let numbers = Vec::from_iter(
                requests
                    .read()?
                    .path()
                    .split('/')
                    .filter_map(|text| text.parse::<usize>().ok()),
            );
            let [start, length, missing] = numbers[..] else {
                panic!("{numbers:?}")
            };
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
                length + missing
            )?;
            stream.write_all(&BYTES[start..][..length])?;
            if missing > 0 {
                return Ok(());
            }
        }
    });
    let node = Node::single(&[("workers", "1")]);
    node.admin().create(
        "/services",
        &json!({"name": "s", "url": format!("http://{}", origin.address())}),
    );
    node.admin()
        .create("/services/s/routes", &json!({"paths": ["/"]}));
    let download = |seed| {
        let (random, mut connection) = (&mut SmallRng::seed_from_u64(seed), node.connect());
        for left in (0..TRANSFERS).rev() {
            let (start, length) = some_part(random);
            let target = format!("/{start}/{length}/{}", if left == 0 { 100_000 } else { 0 });
            connection.send(&Request::get(&target)).expect("a connection");
            connection.receive_head().expect("a response").expecting(200);
            expect(|count| connection.read(count), &BYTES[start..][..length], random);
            if left <= 1 {
                let line = format!("{target} HTTP/1.1\" 200 {length} ");
                eventually(DEADLINE, "the log has the length", || {
                    let log = node.access_log();
                    log.iter()
                        .any(|own| own.contains(&line))
                        .then_some(())
                        .ok_or(log.join("\n"))
                });
            }
        }
        assert!(connection.is_closed(), "the last body is incomplete");
    };
    thread::scope(|scope| (0..CLIENTS).for_each(|seed| _ = scope.spawn(move || download(seed))));
}

#[test]
fn tcp_streams_arrive_unchanged_in_both_directions() {
    let (echo, address) = (
        Listener::start(|stream, _| io::copy(&mut &*stream, &mut &*stream).map(drop)),
        ports::free(),
    );
    let node = Node::single(&[("workers", "1"), ("stream_listen", &address.to_string())]);
    node.admin().create(
        "/services",
        &json!({"name": "s", "url": format!("tcp://{}", echo.address())}),
    );
    node.admin().create(
        "/services/s/routes",
        &json!({"protocols": ["tcp"], "destinations": [{"port": address.port()}]}),
    );
    let transfer = |seed| {
        let random = &mut SmallRng::seed_from_u64(seed);
        for _ in 0..TRANSFERS {
            let ((start, length), mut stream) = (
                some_part(random),
                &TcpStream::connect(address).expect("a connection"),
            );
            stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
            let sent = &BYTES[start..][..length];
            thread::scope(|scope| {
                scope.spawn(move || {
                    stream
                        .write_all(sent)
                        .and_then(|()| stream.shutdown(Shutdown::Write))
                        .expect("a receiver")
                });
                let read = |count| {
                    let mut piece = vec![0; count];
                    stream.read_exact(&mut piece).map(|()| piece)
                };
                expect(read, sent, random);
            });
            assert_eq!(stream.read(&mut [0]).expect("the end"), 0);
        }
    };
    thread::scope(|scope| (0..CLIENTS).for_each(|seed| _ = scope.spawn(move || transfer(seed))));
}

//! One HTTP/1.1 connection through a real gateway to a backend that echoes. Each line of the input is a request.
//!
//! However the bytes are split, each request gets its own response, in order. The connection ends where it must, stays
//! where it can, and nothing is read as a request after its end.

mod message;
mod request;
mod servers;

use message::Message;
use request::Request;
use servers::connect;
use std::{
    io::{BufReader, Write},
    os::unix::net::UnixStream,
};

/// So many fit into the socket's buffer, so that the client never waits in a write.
const REQUESTS_MAX: usize = 8;

pub fn check(bytes: &[u8]) {
    let mut client = Client {
        stream: connect(),
        other: connect(),
        unsent: Vec::new(),
        unanswered: Vec::new(),
    };
    let lines = bytes.split(|byte| *byte == b'\n').take(REQUESTS_MAX);
    let mut is_after_end = false;
    for (number, line) in lines.chain([request::LAST]).enumerate() {
        let request = Request::parse(number, line, is_after_end);
        is_after_end |= request.must_close();
        if client.send(request).is_err() {
            break;
        }
    }
    assert_eq!(message::rest(&mut client.stream), b"", "after the last response");
}

struct Client {
    stream: BufReader<UnixStream>,
    /// A second connection to the only worker.
    other: BufReader<UnixStream>,
    unsent: Vec<u8>,
    unanswered: Vec<Request>,
}

/// A response has announced the end of the connection.
struct Closed;

impl Client {
    fn send(&mut self, request: Request) -> Result<(), Closed> {
        let (head, body) = (request.head(), request.framed_body());
        if request.waits_for_continue() {
            self.queue(&head, &request.pieces);
            self.receive_all()?;
            let response = self.receive(&request);
            if response.status() != "100" {
                assert!(request.check(&response), "a body or a request could follow");
                return Err(Closed);
            }
            self.queue(&body, &request.pieces);
        } else {
            self.queue(&[head, body].concat(), &request.pieces);
        }
        let waits = request.waits_for_response();
        self.unanswered.push(request);
        if waits { self.receive_all() } else { Ok(()) }
    }

    /// What is left after the pieces goes out with the next bytes.
    fn queue(&mut self, mut bytes: &[u8], pieces: &[usize]) {
        for length in pieces {
            let Some((piece, rest)) = bytes.split_at_checked(*length) else {
                break;
            };
            bytes = rest;
            self.unsent.extend_from_slice(piece);
            self.flush();
            // A worker that answers this has had its turn to read the piece. No sleep is needed.
            let probe = b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n";
            self.other.get_mut().write_all(probe).expect("an open connection");
            let response = Message::read(&mut self.other, true).expect("a response");
            assert_eq!(response.status(), "404");
        }
        self.unsent.extend_from_slice(bytes);
    }

    fn flush(&mut self) {
        // If the gateway has closed the connection, its responses show whether it was right to.
        let _ = self.stream.get_mut().write_all(&self.unsent);
        self.unsent.clear();
    }

    fn receive_all(&mut self) -> Result<(), Closed> {
        self.flush();
        for request in std::mem::take(&mut self.unanswered) {
            let mut response = self.receive(&request);
            if response.status() == "100" && request.expects_continue() && !request.waits_for_continue() {
                response = self.receive(&request);
            }
            if request.check(&response) {
                return Err(Closed);
            }
        }
        Ok(())
    }

    fn receive(&mut self, request: &Request) -> Message {
        let response = Message::read(&mut self.stream, request.method() == "HEAD");
        response.unwrap_or_else(|| panic!("no complete response to {}", request.head().escape_ascii()))
    }
}

//! A client of one node's Admin API.

use crate::{
    deadline::{DEADLINE, LOOK_INTERVAL, eventually},
    response::Response,
    wire::{self, Request},
};
use serde_json::{Value, json};
use std::{io, net::SocketAddr, thread, time::Instant};

/// How the messages begin by which a node says that nothing happened, because it found no leader for some seconds.
const NO_QUORUM: [&str; 2] = ["the change was not made: no quorum", "this read needs a quorum"];
/// Parts of the messages by which a node refuses to begin a change, because a member that it needs took more than half
/// a second to respond.
const LATE_MEMBER: [&str; 8] = [
    "do not respond",
    "does not respond",
    "no other voter responds",
    "voters would respond",
    "start the others first",
    "is not connected: start it",
    "does not answer the leader in time",
    "leadership was not transferred",
];
/// The longest that a node allows. It waits 5 s if a request does not say how long, which is little on a busy machine.
const WAIT_TIMEOUT: &str = "60s";

#[derive(Clone, Copy, Debug)]
pub struct Admin {
    address: SocketAddr,
}

impl Admin {
    pub fn at(address: SocketAddr) -> Self {
        Admin { address }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn try_send(&self, request: &Request) -> io::Result<Response> {
        wire::send(self.address, request)
    }

    /// Like [`Admin::try_send`], but panics if the node does not respond.
    #[track_caller]
    pub fn send(&self, request: &Request) -> Response {
        match self.try_send(request) {
            Ok(response) => response,
            Err(error) => panic!("{request:?} at {}: {error}", self.address),
        }
    }

    /// Sends a request again while there is no quorum. On a busy machine, a leader may be elected at any time.
    ///
    /// A test that wants to see the refusal uses [`Admin::send`].
    #[track_caller]
    fn send_patiently(&self, method: &str, path: &str, body: Option<&Value>) -> Response {
        let request = Request::new(method, &with_timeout(path));
        let request = match body {
            Some(body) => request.json(body),
            None => request,
        };
        let mut response = self.send(&request);
        let until = Instant::now() + DEADLINE;
        while lacks_quorum(&response) && Instant::now() < until {
            thread::sleep(LOOK_INTERVAL);
            response = self.send(&request);
        }
        response
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        self.send_patiently("GET", path, None)
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Response {
        self.send_patiently("POST", path, Some(body))
    }

    #[track_caller]
    pub fn put(&self, path: &str, body: &Value) -> Response {
        self.send_patiently("PUT", path, Some(body))
    }

    #[track_caller]
    pub fn patch(&self, path: &str, body: &Value) -> Response {
        self.send_patiently("PATCH", path, Some(body))
    }

    #[track_caller]
    pub fn delete(&self, path: &str) -> Response {
        self.send_patiently("DELETE", path, None)
    }

    /// Creates a service `name` for the backend at `address` and a route of the same name for `path`. When it
    /// returns, every node serves them. Returns the revision of the route.
    #[track_caller]
    pub fn publish(&self, name: &str, address: SocketAddr, path: &str) -> u64 {
        let service = json!({"name": name, "url": format!("http://{address}")});
        self.post("/services", &service).expecting(201);
        let route = json!({"name": name, "paths": [path]});
        let response = self
            .post(&format!("/services/{name}/routes?wait=all"), &route)
            .expecting(201);
        assert_eq!(response.header("X-Troop-Wait"), Some("complete"), "{response:?}");
        response.revision()
    }

    /// Removes a member, once the others respond in time.
    #[track_caller]
    pub fn remove_member(&self, id: u64) {
        let response = eventually(DEADLINE, "the voters respond in time", || {
            let response = self.delete(&format!("/troop/nodes/{id}"));
            let text = response.text();
            (!names_a_late_member(&text)).then_some(response).ok_or(text)
        });
        response.expecting(204);
    }

    pub fn status(&self) -> Result<Value, String> {
        self.document("/troop/status")
    }

    /// Revision, digest of the records and digest of their history.
    pub fn digest(&self) -> Result<Value, String> {
        self.document("/troop/digest")
    }

    fn document(&self, path: &str) -> Result<Value, String> {
        let response = self
            .try_send(&Request::get(path))
            .map_err(|error| error.to_string())?;
        match response.status {
            200 => Ok(response.json()),
            status => Err(format!("{status} for {path}: {}", response.text())),
        }
    }
}

pub(crate) fn names_a_late_member(error: &str) -> bool {
    LATE_MEMBER.iter().any(|words| error.contains(words))
}

fn lacks_quorum(response: &Response) -> bool {
    let document: Value = match response.status {
        503 => serde_json::from_slice(&response.body).unwrap_or_default(),
        _ => return false,
    };
    let message = document["message"].as_str().unwrap_or_default();
    NO_QUORUM.iter().any(|start| message.starts_with(start))
}

/// The path, with a timeout if the request waits for other nodes and does not say how long.
fn with_timeout(path: &str) -> String {
    let waits = path.contains("wait=all") || path.contains("wait=quorum");
    if waits && !path.contains("timeout=") {
        format!("{path}&timeout={WAIT_TIMEOUT}")
    } else {
        path.to_owned()
    }
}

/// An object with the members of `changes` in place of its own.
pub fn merged(mut object: Value, changes: Value) -> Value {
    let Value::Object(changes) = changes else {
        panic!("{changes} is no object");
    };
    let members = object.as_object_mut().expect("an object");
    members.extend(changes);
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_repeated_only_if_nothing_happened() {
        let check = |status, message: &str, expected| {
            let response = Response {
                trailers: Vec::new(),
                status,
                headers: Vec::new(),
                body: json!({ "message": message }).to_string().into_bytes(),
            };
            assert_eq!(lacks_quorum(&response), expected, "{status} {message}");
        };
        check(
            503,
            "the change was not made: no quorum: no leader is known",
            true,
        );
        check(503, "this read needs a quorum: no leader is known", true);
        check(503, "this node is draining", false);
        check(504, "the change was not made: no quorum", false);
    }

    #[test]
    fn only_requests_that_wait_for_other_nodes_get_a_timeout() {
        for (path, expected) in [
            ("/services", "/services"),
            ("/services?wait=local", "/services?wait=local"),
            ("/services?wait=all", "/services?wait=all&timeout=60s"),
            ("/services?wait=all&timeout=1s", "/services?wait=all&timeout=1s"),
        ] {
            assert_eq!(with_timeout(path), expected);
        }
    }
}

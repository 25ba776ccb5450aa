//! A node with one dependency that a test controls.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};
use troop_tests::{node::Node, origin::Origin};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The port is closed, or the file is missing or cannot be written.
    Refuses,
    Hangs,
    RejectsCredentials,
    AnswersGarbage,
}

pub const FAILURES: [Failure; 4] = [
    Failure::Refuses,
    Failure::RejectsCredentials,
    Failure::AnswersGarbage,
    Failure::Hangs,
];

/// What the manual promises for requests while the dependency fails.
#[derive(Clone, Copy)]
pub enum Traffic {
    Continues,
    Fails,
}

/// A dependency has the answer 1 at first, and the answer 2 after a change.
pub trait Dependency {
    /// Returns false if this kind of dependency cannot have the failure.
    fn fail(&mut self, failure: Failure) -> bool;

    fn repair(&mut self);

    /// Returns false if the dependency has no answers.
    fn change(&mut self) -> bool;
}

/// Takes the text of a response, and returns the answer that the node uses.
pub type Observer = Box<dyn FnMut(&Node, &str) -> Option<u8>>;

pub struct Scene {
    pub node: Node,
    pub dependency: Box<dyn Dependency>,
    /// The header lines of a request for `/p`.
    pub headers: Box<dyn Fn() -> String>,
    pub observer: Observer,
    pub _origin: Origin,
}

/// How long a client waits for its response.
const PATIENCE: Duration = Duration::from_secs(3);

impl Scene {
    /// The answer is read from the word `answer-1` or `answer-2` in a response.
    pub fn new((node, origin): (Node, Origin), dependency: impl Dependency + 'static) -> Self {
        Scene {
            node,
            dependency: Box::new(dependency),
            headers: Box::new(String::new),
            observer: Box::new(|_, text| [1, 2].into_iter().find(|n| text.contains(&format!("answer-{n}")))),
            _origin: origin,
        }
    }

    pub fn sending(self, headers: impl Fn() -> String + 'static) -> Self {
        let headers = Box::new(headers);
        Scene { headers, ..self }
    }

    pub fn observing(self, observer: impl FnMut(&Node, &str) -> Option<u8> + 'static) -> Self {
        let observer = Box::new(observer);
        Scene { observer, ..self }
    }

    /// The dependency lets the client in at first, and refuses it with this status after the change.
    pub fn refusing_with(self, status: u16) -> Self {
        self.observing(move |_, text| {
            let has = |status: u16| text.starts_with(&format!("HTTP/1.1 {status}"));
            has(200).then_some(1).or(has(status).then_some(2))
        })
    }

    pub fn fail(&mut self, failure: Failure) -> bool {
        self.dependency.fail(failure)
    }

    pub fn repair(&mut self) {
        self.dependency.repair();
    }

    pub fn change(&mut self) -> bool {
        self.dependency.change()
    }

    /// Sends one request through the gateway. Returns `None` if no response arrives within `PATIENCE`.
    fn response(&self) -> Option<String> {
        let mut client = TcpStream::connect(self.node.addresses().proxy).expect("a connection");
        client.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let body = r#"{"messages": [{"role": "user", "content": "hello"}]}"#;
        let head = "POST /p HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Type: application/json";
        let request = format!(
            "{head}\r\n{}Content-Length: {}\r\n\r\n{body}",
            (self.headers)(),
            body.len()
        );
        client.write_all(request.as_bytes()).expect("a request");
        let mut text = String::new();
        client.read_to_string(&mut text).ok().map(|_| text)
    }

    pub fn is_served(&self) -> Option<bool> {
        self.response().map(|text| text.starts_with("HTTP/1.1 200"))
    }

    pub fn answer_in_use(&mut self) -> Option<u8> {
        let text = self.response()?;
        (self.observer)(&self.node, &text)
    }

    /// Returns what the status says about dependencies. It may also speak of the failed requests, or of a busy machine.
    pub fn complaints(&self) -> String {
        let status = self.node.admin().status().expect("a status");
        let reasons = status["verdict"]["reasons"].as_array().into_iter().flatten();
        let about = reasons.filter(|reason| CODES.iter().any(|code| reason["code"] == *code));
        about.map(|reason| reason["message"].to_string()).collect()
    }

    pub fn has_metric_of_problem(&self) -> bool {
        let text = self.node.admin().get("/metrics").text();
        let is_set = |line: &str, code| {
            line.starts_with(&format!("troop_health_reasons{{code=\"{code}\"")) && !line.ends_with(" 0")
        };
        text.lines()
            .any(|line| CODES.iter().any(|code| is_set(line, code)))
    }
}

const CODES: [&str; 3] = ["background_failing", "log_blocked", "node_warning"];

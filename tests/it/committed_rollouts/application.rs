//! An application with state, which all backends share as if they had one database.
//!
//! It has a login with a cookie, orders that must be written once, a streamed response, and a page that links to a file.

use crate::harmless_verdicts::servers::{PAUSE, Pages, Servers, respond};
use serde_json::{Value, json};
use std::{
    collections::{HashMap, HashSet},
    io::{Result, Write},
    sync::{Arc, Mutex, MutexGuard},
    thread,
};
use troop_tests::received::Received;

/// During an incident, one in this many requests fails. The number is prime, so that it does not always hit the same step.
const INCIDENT_PERIOD: u64 = 7;

#[derive(Default)]
pub struct Application(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last number that was given to a session, a file, a user or an order.
    number: u64,
    /// The user of each session cookie.
    sessions: HashMap<String, String>,
    files: HashSet<String>,
    /// How often each order was written.
    orders: HashMap<String, usize>,
    /// The number of requests since an incident began.
    incident: Option<u64>,
}

impl Application {
    pub fn start() -> (Arc<Application>, Servers) {
        let application = Arc::new(Application::default());
        let own = Arc::clone(&application);
        let pages: Pages = Arc::new(move |name, request, stream| own.respond(name, request, stream));
        (application, Servers::with_pages(&pages))
    }

    pub fn new_number(&self) -> u64 {
        self.state().new_number()
    }

    /// Returns how often an order was written, and forgets it.
    pub fn take_writes(&self, order: &str) -> usize {
        self.state().orders.remove(order).unwrap_or(0)
    }

    pub fn set_incident(&self, has_incident: bool) {
        self.state().incident = has_incident.then_some(0);
    }

    fn respond(&self, name: &str, request: &Received, stream: &mut dyn Write) -> Result<()> {
        let path = request.path();
        let is_stateless = name == "third-party" || ["/health", "/slow", "/broken"].contains(&path);
        if !is_stateless && self.state().fails_now() {
            return send(request, stream, (503, String::new(), json!({})));
        }
        if is_stateless || (request.method == "GET" && path == "/stream") {
            return respond(name, request, stream);
        }
        let response = self.state().response(request);
        if request.method == "PUT" {
            thread::sleep(PAUSE);
        }
        send(request, stream, response)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread has failed")
    }
}

impl State {
    /// Returns a status, further header lines and a body.
    fn response(&mut self, request: &Received) -> (u16, String, Value) {
        let plain = |status, body| (status, String::new(), body);
        match (request.method.as_str(), request.path()) {
            ("POST", "/login") => {
                let form: Value = serde_json::from_slice(&request.body).unwrap_or_default();
                let Some(user) = form["item"].as_str().filter(|user| form["password"] == *user) else {
                    return plain(401, json!({}));
                };
                let cookie = format!("sid={}", self.new_number());
                self.sessions.insert(cookie.clone(), user.to_owned());
                (200, format!("set-cookie: {cookie}\r\n"), json!({}))
            }
            ("GET", "/account") => {
                let mut cookies = request.header("Cookie").unwrap_or_default().split("; ");
                match cookies.find_map(|cookie| self.sessions.get(cookie)) {
                    Some(user) => plain(200, json!({"user": user})),
                    None => plain(401, json!({})),
                }
            }
            ("PUT", order) if order.starts_with("/orders/") => {
                *self.orders.entry(order.to_owned()).or_default() += 1;
                plain(200, json!({}))
            }
            ("GET", "/page") => {
                let file = format!("/files/{}", self.new_number());
                let prefix = request.header("X-Forwarded-Prefix").unwrap_or_default();
                let link = format!("{prefix}{file}");
                self.files.insert(file);
                plain(200, json!({"item": link}))
            }
            ("GET", file) if self.files.contains(file) => plain(200, json!({})),
            _ => plain(404, json!({})),
        }
    }

    fn new_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn fails_now(&mut self) -> bool {
        self.incident = self.incident.map(|requests| requests + 1);
        self.incident
            .is_some_and(|requests| requests.is_multiple_of(INCIDENT_PERIOD))
    }
}

fn send(
    request: &Received,
    stream: &mut dyn Write,
    (status, headers, body): (u16, String, Value),
) -> Result<()> {
    let body = body.to_string();
    let head = format!(
        "HTTP/1.1 {status} As Computed\r\n{headers}content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let body = if request.method == "HEAD" { "" } else { &body };
    stream.write_all((head + body).as_bytes())
}

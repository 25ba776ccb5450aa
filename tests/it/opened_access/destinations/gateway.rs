//! A node, the servers behind it, and what callers get from them.
//!
//! A server reports the method and path that it received in its response. Responses are kept until the configuration changes.

use super::{
    callers::{Call, Caller},
    configuration::{Configuration, Write},
    urls,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
    mem,
    net::{Ipv4Addr, TcpStream},
};
use troop_tests::{
    deadline::DEADLINE, listener::Listener, node::Node, ports, received::Requests, response::Response, wire,
};

pub struct Servers([Listener; 3]);

impl Servers {
    pub fn start() -> Servers {
        Servers([0, 1, 2].map(|number| {
            Listener::start(move |mut stream, _| {
                let mut requests = Requests::new(stream);
                loop {
                    let request = requests.read()?;
                    let resolve = |path: String, (from, to): &(&str, &str)| path.replacen(from, to, 1);
                    let path = urls::SPELLINGS.iter().fold(request.path().to_owned(), resolve);
                    let page = format!("{number} {} {path}", request.method);
                    let response = format!("HTTP/1.1 200 OK\r\nX-Page: {page}\r\nContent-Length: 0\r\n\r\n");
                    stream.write_all(response.as_bytes())?;
                }
            })
        }))
    }

    pub fn ports(&self) -> [u16; 3] {
        self.0.each_ref().map(|server| server.address().port())
    }
}

/// A request as a server received it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Page {
    pub server: String,
    pub method: &'static str,
    pub path: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Served(Page),
    /// The gateway responded with 401 or 403. The message tells which kind of check has failed.
    Refused(String),
    /// The gateway responded with a maintenance page, a redirect or an error.
    Unavailable,
}

/// What a caller got for one request, which may have been sent several times.
#[derive(Clone, Debug, Default)]
pub struct Responses {
    /// The id of the route that matched.
    pub route: Option<String>,
    pub outcomes: BTreeSet<Outcome>,
    tries: usize,
}

impl Responses {
    pub fn pages(&self) -> impl Iterator<Item = &Page> {
        self.outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Served(page) => Some(page),
            _ => None,
        })
    }

    pub fn has(&self, page: &Page) -> bool {
        self.pages().any(|own| own == page)
    }

    fn add(&mut self, method: &'static str, response: &Response) {
        self.tries += 1;
        self.route = response.header("kong-route-id").map(str::to_owned);
        assert_eq!(self.route.is_none(), response.status == 404, "{response:?}");
        self.outcomes.insert(match response.header("x-page") {
            Some(page) => {
                let words = Vec::from_iter(page.split(' '));
                assert_eq!(words[1], method, "no configuration changes the method");
                Outcome::Served(Page {
                    server: words[0].to_owned(),
                    method,
                    path: words[2].to_owned(),
                })
            }
            None if [401, 403].contains(&response.status) => {
                Outcome::Refused(response.json()["message"].to_string())
            }
            None => Outcome::Unavailable,
        });
    }
}

/// A configuration, and the responses that callers have got under it.
#[derive(Default)]
struct State {
    configuration: Configuration,
    routing_text: String,
    splits_traffic: bool,
    responses: BTreeMap<(Call, Caller), Responses>,
}

impl State {
    fn new(configuration: &Configuration) -> State {
        State {
            configuration: configuration.clone(),
            routing_text: configuration.routing_text(),
            splits_traffic: configuration.splits_traffic(),
            responses: BTreeMap::new(),
        }
    }
}

pub struct Gateway {
    /// There is one connection for each address of callers.
    connections: BTreeMap<Ipv4Addr, TcpStream>,
    node: Node,
    state: State,
    /// Whether the node has the configuration of `state`. It gets it only when a request has to be sent.
    is_loaded: bool,
}

impl Gateway {
    pub fn start(router_flavor: &str) -> Gateway {
        let node = Node::single(&[
            ("router_flavor", router_flavor),
            ("allow_debug_header", "on"),
            // Access has to be computed without the help of recent requests.
            ("request_sample", "off"),
            ("proxy_access_log", "off"),
        ]);
        Gateway {
            connections: BTreeMap::new(),
            node,
            state: State::default(),
            is_loaded: false,
        }
    }

    pub fn configuration(&self) -> &Configuration {
        &self.state.configuration
    }

    /// Replaces the configuration, and forgets all responses.
    pub fn load(&mut self, configuration: &Configuration) {
        self.state = State::new(configuration);
        self.is_loaded = false;
    }

    /// Makes a change and returns its preview, unless it is invalid. `earlier` takes over the former configuration.
    pub fn change(&mut self, write: &Write, next: &Configuration, earlier: &mut Gateway) -> Option<Value> {
        self.ensure_loaded();
        let preview = self.node.admin().send(&write.to_request("?dry_run=1&impact=1"));
        if [400, 409].contains(&preview.status) {
            return None;
        }
        assert_eq!(preview.status, 200, "{write}{}", preview.text());
        let made = self.node.admin().send(&write.to_request(""));
        assert!(made.status < 300, "{write}{}", made.text());
        earlier.state = mem::replace(&mut self.state, State::new(next));
        earlier.is_loaded = false;
        Some(preview.json()["impact"].clone())
    }

    /// Returns the requests that might lead to the page.
    pub fn calls_for(&self, page: &Page) -> Vec<Call> {
        urls::calls_for(page.method, &page.path, &self.state.routing_text)
    }

    /// Returns whether a request that was sent already has taken the caller to the page.
    pub fn has_served(&self, caller: Caller, page: &Page) -> bool {
        let mut responses = self.state.responses.iter();
        responses.any(|((_, own), responses)| *own == caller && responses.has(page))
    }

    /// Returns the responses to a request. If they can vary, the request has been sent at least `tries` times.
    pub fn ask(&mut self, call: &Call, caller: Caller, tries: usize) -> Responses {
        let key = (urls::simplified(call, &self.state.routing_text), caller);
        let mut responses = self.state.responses.remove(&key).unwrap_or_default();
        while responses.tries == 0
            || (responses.tries < tries && responses.route.is_some() && self.state.splits_traffic)
        {
            responses.add(call.method, &self.send(&key.0, caller));
        }
        self.state.responses.insert(key, responses.clone());
        responses
    }

    fn send(&mut self, call: &Call, caller: Caller) -> Response {
        self.ensure_loaded();
        let proxy = self.node.addresses().proxy;
        let request = call.to_request(caller, &self.state.configuration.guest_key);
        let source = caller.address();
        // The node may have closed a connection that was idle or has carried many requests.
        let kept = self.connections.get(&source);
        if let Some(Ok(response)) = kept.map(|stream| wire::send_over(stream, proxy, &request)) {
            return response;
        }
        let stream = ports::connect_from(source, proxy).expect("the proxy listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        let response = wire::send_over(&stream, proxy, &request).expect("a response");
        self.connections.insert(source, stream);
        response
    }

    fn ensure_loaded(&mut self) {
        if !mem::replace(&mut self.is_loaded, true) {
            let file = self.state.configuration.to_file();
            self.node.admin().post("/config", &file).expecting(201);
        }
    }
}

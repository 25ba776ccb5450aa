//! Generates exchanges with a fault at some point, and the configuration that gives each of them a service of its own.

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde::Serialize;
use serde_json::{Value, json};
use std::net::SocketAddr;
use troop_tests::ports;

#[derive(Debug, Serialize)]
pub struct Plan {
    pub name: String,
    pub kind: &'static str,
    version: u8,
    pub fault: &'static str,
    pub point: &'static str,
    /// A further attempt that troop makes, which meets a broken target.
    pub attempt: &'static str,
    /// The `grpc-status` of a call that has one.
    status: u8,
    source: String,
    is_buffered: bool,
}

#[derive(Serialize)]
pub struct Backends {
    origin: SocketAddr,
    sessions: SocketAddr,
    pub broken: SocketAddr,
}

impl Backends {
    pub fn new() -> Backends {
        Backends {
            origin: ports::free(),
            sessions: ports::free(),
            broken: ports::free(),
        }
    }
}

impl Plan {
    pub fn generate(seed: u64, number: u8, random: &mut StdRng) -> Plan {
        let mut pick = |options: &[&'static str]| *options.choose(random).expect("an option");
        let kind = pick(&[
            "download",
            "download",
            "events",
            "events",
            "grpc",
            "websocket",
            "tcp",
        ]);
        // Nobody but its client can tell that a TCP session was closed too early.
        let fault = match kind {
            "tcp" => pick(&["none", "reset", "silence", "leave"]),
            _ => pick(&["none", "status", "close", "reset", "silence", "leave"]),
        };
        let point = match (kind, fault) {
            (_, "none") => "never",
            ("tcp", "leave") => "in_body",
            ("tcp", _) => pick(&["after_head", "in_body"]),
            ("grpc", "status") | (_, "leave") => pick(&["before_head", "in_body"]),
            (_, "status") => "before_head",
            ("grpc" | "websocket", _) => pick(&["before_head", "after_head", "in_body"]),
            _ => pick(&["before_head", "in_head", "after_head", "in_body", "in_body"]),
        };
        let attempt = match (kind, point) {
            ("download" | "events", "never" | "in_body") => pick(&["none", "retry", "mirror"]),
            _ => "none",
        };
        Plan {
            name: format!("s{seed}-{number:02}"),
            version: match kind {
                "grpc" => 2,
                "websocket" | "tcp" => 1,
                _ => random.random_range(1..=3),
            },
            status: if fault == "status" {
                *[5, 13, 14].choose(random).expect("a status")
            } else {
                0
            },
            source: format!("127.0.0.{}", number + 2),
            is_buffered: random.random(),
            kind,
            fault,
            point,
            attempt,
        }
    }

    pub fn has_head(&self) -> bool {
        !matches!(self.point, "before_head" | "in_head")
    }

    /// The cause that describes what the backend or the client did, if the exchange has failed.
    pub fn cause(&self) -> &'static str {
        match (self.fault, self.kind, self.has_head()) {
            ("status", "grpc", _) => "grpc_status",
            ("status", ..) => "upstream_status",
            ("leave", ..) => "client_gave_up",
            ("silence", _, false) => "response_timeout",
            ("silence", "websocket" | "tcp", true) => "idle_timeout",
            ("silence", _, true) => "body_timeout",
            (_, _, false) => "connection_closed",
            (_, _, true) => "response_broken",
        }
    }

    /// The column of the usage in which the manual puts this exchange.
    pub fn usage_column(&self, record: &Value) -> &'static str {
        let is_endless = matches!(self.kind, "websocket" | "events");
        match (record["experience"].as_str(), self.fault) {
            (Some("whole"), "status") => "client_errors",
            (Some("whole" | "left"), _) => "succeeded",
            (_, "leave") => "client_errors",
            (_, "silence") if is_endless && self.has_head() => "succeeded",
            _ => "failed",
        }
    }

    /// Adds the entities of this exchange to a declarative file.
    pub fn configure(&self, backends: &Backends, file: &mut Value) {
        let mut add = |list: &str, entity| file[list].as_array_mut().expect("a list").push(entity);
        let (name, pool, mirror) = (
            &self.name,
            format!("{}.pool", self.name),
            format!("{}-mirror", self.name),
        );
        let mut route = json!({"name": name, "paths": [format!("/{name}")], "strip_path": false, "response_buffering": self.is_buffered});
        let url = match (self.kind, self.attempt) {
            ("tcp", _) => {
                route = json!({"name": name, "protocols": ["tcp"], "sources": [{"ip": self.source}]});
                format!("tcp://{}", backends.sessions)
            }
            ("grpc", _) => {
                route["protocols"] = json!(["grpcs"]);
                format!("grpc://{}", backends.origin)
            }
            (_, "retry") => {
                let targets = json!([{"target": backends.broken, "weight": 1_000}, {"target": backends.origin, "weight": 1}]);
                add("upstreams", json!({"name": pool, "targets": targets}));
                format!("http://{pool}")
            }
            _ => format!("http://{}", backends.origin),
        };
        if self.attempt == "mirror" {
            route["filters"] = json!({"mirrors": [{"service": mirror}]});
            add(
                "services",
                json!({"name": mirror, "url": format!("http://{}", backends.broken), "retries": 0}),
            );
        }
        let (retries, read_timeout) = (
            u8::from(self.attempt == "retry"),
            if self.fault == "silence" { 2_000 } else { 60_000 },
        );
        add(
            "services",
            json!({"name": name, "url": url, "retries": retries, "read_timeout": read_timeout, "routes": [route]}),
        );
    }
}

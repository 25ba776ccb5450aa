//! The kinds of traffic, and which of them a route or a plugin instance applies to.

/// The kind of traffic on a route or service, at the granularity that determines which plugins run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    Http,
    /// All requests on a route that has `ws` or `wss` among its protocols count as WebSocket traffic.
    WebSocket,
    /// TCP and UDP sessions.
    Stream,
}

impl Traffic {
    pub fn of(protocol: &str) -> Self {
        match protocol {
            "http" | "https" | "grpc" | "grpcs" => Traffic::Http,
            "ws" | "wss" => Traffic::WebSocket,
            _ => Traffic::Stream,
        }
    }
}

/// The kinds of traffic that a `protocols` list covers. Kong: it makes no difference which of the HTTP protocols is
/// listed, or which of the stream protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protocols {
    http: bool,
    websocket: bool,
    stream: bool,
}

impl Protocols {
    /// Classifies a `protocols` list. An entity without such a list applies to HTTP.
    pub fn of(list: Option<&[String]>) -> Self {
        let has = |traffic| {
            list.into_iter()
                .flatten()
                .any(|protocol| Traffic::of(protocol) == traffic)
        };
        Protocols {
            http: list.is_none() || has(Traffic::Http),
            websocket: has(Traffic::WebSocket),
            stream: has(Traffic::Stream),
        }
    }

    /// Whether a plugin instance with these protocols runs for the traffic.
    pub fn cover(self, traffic: Traffic) -> bool {
        match traffic {
            Traffic::Http => self.http,
            Traffic::WebSocket => self.http || self.websocket,
            Traffic::Stream => self.stream,
        }
    }

    /// The kind of traffic of a route with these protocols.
    pub fn traffic(self) -> Traffic {
        match (self.websocket, self.http) {
            (true, _) => Traffic::WebSocket,
            (false, true) => Traffic::Http,
            (false, false) => Traffic::Stream,
        }
    }
}

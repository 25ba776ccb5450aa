//! The listeners of a node, from the lists at `GET /`, as URLs for people to try.

use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Listener<'a> {
    /// An IP address, IPv6 in brackets, or `unix:PATH`.
    pub(crate) ip: &'a str,
    /// `None` for a unix socket.
    pub(crate) port: Option<u64>,
    pub(crate) is_tls: bool,
    pub(crate) is_udp: bool,
    pub(crate) needs_proxy_protocol: bool,
}

/// `list` is `proxy_listeners`, for example.
pub(crate) fn listeners<'a>(configuration: &'a Value, list: &str) -> Vec<Listener<'a>> {
    let entries = configuration[list].as_array().into_iter().flatten();
    let listener = |entry: &'a Value| Listener {
        ip: entry["ip"].as_str().unwrap_or_default(),
        port: entry["port"].as_u64(),
        is_tls: entry["ssl"] == true,
        is_udp: entry["udp"] == true,
        needs_proxy_protocol: entry["proxy_protocol"] == true,
    };
    entries.map(listener).collect()
}

impl Listener<'_> {
    pub(crate) fn is_wildcard(&self) -> bool {
        matches!(self.ip, "0.0.0.0" | "[::]")
    }

    /// `http://HOST:8000`, or `unix:PATH`.
    pub(crate) fn url(&self, [plain, with_tls]: [&str; 2], host: &str) -> String {
        let scheme = match (self.is_udp, self.is_tls) {
            (true, _) => "udp",
            (_, true) => with_tls,
            _ => plain,
        };
        match self.port {
            Some(port) => format!("{scheme}://{host}:{port}"),
            None => self.ip.to_owned(),
        }
    }
}

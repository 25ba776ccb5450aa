//! The host names that stand for endpoints: `web.shop.svc.troop.internal`, or `_http.web.shop.svc.troop.internal` with
//! the name of a port. They are never looked up in DNS.

use troop_schema::typedef::ENDPOINTS_DOMAIN;

/// The suffix of [`ENDPOINTS_DOMAIN`] that is specific to troop, and that backends never see.
const TROOP_SUFFIX: &str = ".troop.internal";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndpointName<'a> {
    /// The name of the endpoint set, such as `web.shop.svc`. It is also the host name that the backends know themselves
    /// by.
    pub set: &'a str,
    /// The name of the port. If it is `None`, the port is selected by its number.
    pub port: Option<&'a str>,
}

impl<'a> EndpointName<'a> {
    /// Parses a host name that refers to endpoints. Returns `None` for any other host.
    pub fn parse(host: &'a str) -> Option<Self> {
        if !host.ends_with(ENDPOINTS_DOMAIN) {
            return None;
        }
        let name = host.strip_suffix(TROOP_SUFFIX)?;
        let (port, set) = match name.strip_prefix('_').and_then(|name| name.split_once('.')) {
            Some((port, set)) => (Some(port), set),
            None => (None, name),
        };
        Some(EndpointName { set, port })
    }
}

/// Returns the name of the endpoint set of a Kubernetes Service.
pub fn set_name(namespace: &str, service: &str) -> String {
    format!("{service}.{namespace}.svc")
}

/// Returns the host with which a gateway service or target refers to the endpoints of a Kubernetes Service. An empty
/// port name counts as none.
pub fn host(namespace: &str, service: &str, port_name: Option<&str>) -> String {
    let set = set_name(namespace, service);
    match port_name.filter(|name| !name.is_empty()) {
        Some(port) => format!("_{port}.{set}{TROOP_SUFFIX}"),
        None => format!("{set}{TROOP_SUFFIX}"),
    }
}

/// Returns the host name that is sent to a backend in `Host` and in SNI. For endpoints, that is the name of the set.
pub fn visible_host(host: &str) -> &str {
    EndpointName::parse(host).map_or(host, |name| name.set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_names_a_set_and_perhaps_a_port() {
        for (port_name, written, port) in [
            (None, "web.shop.svc.troop.internal", None),
            (Some(""), "web.shop.svc.troop.internal", None),
            (Some("http"), "_http.web.shop.svc.troop.internal", Some("http")),
        ] {
            assert_eq!(host("shop", "web", port_name), written);
            let set = &set_name("shop", "web");
            assert_eq!(EndpointName::parse(written), Some(EndpointName { set, port }));
            assert_eq!(visible_host(written), "web.shop.svc");
        }
    }

    #[test]
    fn other_hosts_are_left_to_dns() {
        for host in ["web.shop.svc", "_http._tcp.web.shop.svc", "echo.troop.internal"] {
            assert_eq!(EndpointName::parse(host), None);
            assert_eq!(visible_host(host), host);
        }
    }
}

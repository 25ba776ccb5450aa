//! Protects the APIs against cross-site requests from browsers. Any web page can make a browser send requests to any
//! address, including this machine, and the browser names the page in `Origin`. With DNS rebinding, a foreign page
//! appears to have the API's own origin, but `Host` then contains the foreign name. Clients that are not browsers send
//! no `Origin` and are not checked.

use crate::{error::ApiError, options::Options};
use http::{HeaderValue, StatusCode, header, request};
use std::net::{IpAddr, SocketAddr};

/// A request extension that holds the local address of the connection, or `None` for a Unix socket.
#[derive(Clone, Copy, Debug)]
pub struct LocalAddress(pub Option<SocketAddr>);

impl LocalAddress {
    fn of(head: &request::Parts) -> Option<IpAddr> {
        let local = head.extensions.get::<LocalAddress>()?;
        Some(local.0?.ip().to_canonical())
    }
}

/// Returns the value for `Access-Control-Allow-Origin`. Fails if the request's `Origin` is neither this machine nor one
/// of the configured origins.
///
/// Kong: for a request without `Origin`, the value is the first configured origin, or `*` if there is none.
pub fn allowed_origin(head: &request::Parts, options: &Options) -> Result<HeaderValue, ApiError> {
    let Some(origin) = head.headers.get(header::ORIGIN) else {
        let first = options.web_origins.first().cloned();
        return Ok(first.unwrap_or(HeaderValue::from_static("*")));
    };
    if options.web_origins.contains(origin) || is_of_this_machine(origin, head) {
        return Ok(origin.clone());
    }
    Err(ApiError::other(
        StatusCode::FORBIDDEN,
        format!(
            "web pages of {} may not use this API; allow them with admin_gui_url",
            String::from_utf8_lossy(origin.as_bytes())
        ),
    ))
}

/// Returns whether `origin` is a page served from this machine. Only IP addresses and `localhost` are trusted, because
/// any other name could be made to resolve to this machine (DNS rebinding).
fn is_of_this_machine(origin: &HeaderValue, head: &request::Parts) -> bool {
    let Some(("http" | "https", authority)) =
        origin.to_str().ok().and_then(|origin| origin.split_once("://"))
    else {
        return false;
    };
    let page = host_of(authority);
    let Ok(page) = page.parse::<IpAddr>() else {
        return is_localhost(page);
    };
    // Behind NAT, the listener's address differs from the address that clients use, so the address in `Host` counts
    // too.
    let local_addresses = [
        LocalAddress::of(head),
        host_header(head).and_then(|name| name.parse().ok()),
    ];
    page.is_loopback() || local_addresses.contains(&Some(page))
}

/// Rejects a request to a loopback listener if its `Host` is an unknown name, as a defence against DNS rebinding.
pub fn check_host(head: &request::Parts, options: &Options) -> Result<(), ApiError> {
    let on_loopback = LocalAddress::of(head).is_some_and(|address| address.is_loopback());
    let Some(name) = host_header(head).filter(|_| on_loopback) else {
        return Ok(());
    };
    let is_known = |known: &String| known.eq_ignore_ascii_case(name);
    if name.parse::<IpAddr>().is_ok() || is_localhost(name) || options.web_hosts.iter().any(is_known) {
        return Ok(());
    }
    Err(ApiError::other(
        StatusCode::FORBIDDEN,
        format!(
            "this API does not know the name '{name}': use localhost or an address, or set admin_gui_api_url = http://{name}"
        ),
    ))
}

/// The host that the client called, without its port.
fn host_header(head: &request::Parts) -> Option<&str> {
    match head.headers.get(header::HOST) {
        // Treat a non-ASCII `Host` as an unknown name, so that it is not mistaken for a missing header.
        Some(host) => Some(host_of(host.to_str().unwrap_or("?"))),
        None => head.uri.authority().map(|authority| host_of(authority.as_str())),
    }
}

/// Returns the host part of an authority. For example, `a.test:80` gives `a.test`, and `[::1]:80` gives `::1`.
fn host_of(authority: &str) -> &str {
    let bracketed = authority.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let host = match bracketed {
        Some((address, _)) => address,
        None => authority.split_once(':').map_or(authority, |(host, _)| host),
    };
    host.strip_suffix('.').unwrap_or(host)
}

/// Returns whether `name` is `localhost` or one of its subdomains, which browsers never resolve through DNS (RFC 6761).
fn is_localhost(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn options() -> Options {
        Options {
            web_origins: vec![HeaderValue::from_static("https://manager.test")],
            web_hosts: vec!["api.test".to_owned()],
            ..Options::default()
        }
    }

    fn head(local: &str, host: &str, origin: Option<&str>) -> request::Parts {
        let mut request = Request::builder().header(header::HOST, host);
        if let Some(origin) = origin {
            request = request.header(header::ORIGIN, origin);
        }
        let local = LocalAddress(local.parse().ok());
        let (head, ()) = request.extension(local).body(()).unwrap().into_parts();
        head
    }

    #[track_caller]
    fn check_page(local: &str, host: &str, origin: &str, is_allowed: bool) {
        let allowed = allowed_origin(&head(local, host, Some(origin)), &options());
        let expected = is_allowed.then(|| troop_stdx::header_value(origin).unwrap());
        assert_eq!(allowed.ok(), expected, "{origin} at {host}");
    }

    #[test]
    fn pages_of_this_machine_and_configured_pages_may_use_the_api() {
        let here = "127.0.0.1:8001";
        for origin in [
            "http://localhost:8002",
            "https://ui.localhost",
            "http://127.0.0.1:3000",
            "http://[::1]:8002",
            "https://manager.test",
        ] {
            check_page(here, "localhost:8001", origin, true);
        }
        for origin in [
            "http://evil.test",
            "http://manager.test",
            "http://localhost.evil.test",
            "http://127.0.0.1.evil.test",
            "http://10.0.0.9",
            "null",
            "file://",
            "chrome-extension://localhost",
        ] {
            check_page(here, "localhost:8001", origin, false);
        }
    }

    #[test]
    fn the_apis_own_address_is_trusted_and_a_name_for_it_is_not() {
        check_page("10.0.0.5:8001", "gw.test:8001", "http://10.0.0.5:8002", true);
        check_page("172.17.0.2:8001", "10.0.0.5:8001", "http://10.0.0.5:8002", true);
        check_page("10.0.0.5:8001", "evil.test:8001", "http://evil.test:8001", false);
    }

    #[test]
    fn without_an_origin_the_first_configured_page_or_any_is_allowed() {
        let programs = head("127.0.0.1:8001", "localhost", None);
        assert_eq!(
            allowed_origin(&programs, &options()).unwrap(),
            "https://manager.test"
        );
        assert_eq!(allowed_origin(&programs, &Options::default()).unwrap(), "*");
    }

    #[track_caller]
    fn check_name(local: &str, host: &str, is_allowed: bool) {
        let checked = check_host(&head(local, host, None), &options());
        assert_eq!(checked.is_ok(), is_allowed, "{host} at {local}");
    }

    #[test]
    fn on_loopback_only_addresses_and_known_names_are_accepted() {
        for host in [
            "localhost",
            "LOCALHOST:8001",
            "a.localhost",
            "127.0.0.1:8001",
            "[::1]:8001",
            "10.1.1.1",
            "api.test:80",
            "API.test.",
        ] {
            check_name("127.0.0.1:8001", host, true);
        }
        for host in ["evil.test", "evil.test:8001", "localhost.evil.test", "x.api.test"] {
            check_name("127.0.0.1:8001", host, false);
            check_name("[::1]:8001", host, false);
            check_name("[::ffff:127.0.0.1]:8001", host, false);
            check_name("10.0.0.5:8001", host, true);
            check_name("a unix socket", host, true);
        }
    }
}

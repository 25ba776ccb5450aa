//! The setting `forward_proxy`, which sends the calls to outside providers through a company's HTTP proxy.
//!
//! hyper-util's matcher is not used, because it ignores a malformed URL and knows neither `*.example.com` nor ports in
//! `NO_PROXY`.

use crate::http_proxy::{HttpProxy, Proxies};
use std::{env, net::IpAddr, sync::OnceLock};
use thiserror::Error;
use troop_stdx::Network;
use url::Url;

/// The hint in the error of a direct call that the environment would have sent through a proxy.
pub const PROXY_HINT: &str = "the environment names a proxy, which is used only with forward_proxy = env";

static OF_NODE: OnceLock<ForwardProxy> = OnceLock::new();

/// The message leaves out the value, which may contain a password.
#[derive(Debug, Error, PartialEq, Eq)]
#[error(
    "{0} must be the URL of an HTTP proxy, such as http://user:password@proxy:3128; special characters in a password must be percent-encoded"
)]
pub struct InvalidProxy(&'static str);

/// How a call reaches an outside provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderRoute<'a> {
    Direct,
    /// The call is direct, and its errors should have [`PROXY_HINT`].
    DirectDespiteEnvironment,
    Through(&'a HttpProxy),
}

struct ForwardProxy {
    proxies: Proxies,
    /// Whether the proxies are used, as opposed to being only known from the environment.
    is_enabled: bool,
    /// The entries of `NO_PROXY`, in lower case.
    exceptions: Vec<String>,
}

/// Applies the value of `forward_proxy` to this process. Only the first successful call has an effect.
///
/// # Errors
/// Fails if the setting, or a variable that it refers to, does not name an HTTP proxy.
pub fn set_forward_proxy(setting: Option<&str>) -> Result<(), InvalidProxy> {
    let proxy = ForwardProxy::new(setting, &|name| env::var(name).ok())?;
    OF_NODE.get_or_init(|| proxy);
    Ok(())
}

pub fn provider_route(host: &str, port: u16, uses_tls: bool) -> ProviderRoute<'static> {
    OF_NODE
        .get()
        .map_or(ProviderRoute::Direct, |proxy| proxy.route(host, port, uses_tls))
}

impl ForwardProxy {
    fn new(
        setting: Option<&str>,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, InvalidProxy> {
        // As in curl, the name in lower case wins, and a variable may leave out the scheme.
        let variable = |name: &str| {
            [&name.to_lowercase(), name]
                .into_iter()
                .filter_map(environment)
                .find(|value| !value.trim().is_empty())
        };
        let of_variable = |name: &'static str| {
            let found = [name, "ALL_PROXY"]
                .into_iter()
                .find_map(|name| Some((name, variable(name)?)));
            let parsed = found.map(|(name, url)| match url.contains("://") {
                true => parse(name, url.trim()),
                false => parse(name, &format!("http://{}", url.trim())),
            });
            parsed.transpose()
        };
        let variables = ["HTTP_PROXY", "HTTPS_PROXY"].map(of_variable);
        let [http, https] = match setting {
            None => variables.map(|proxy| proxy.or(Ok(None))),
            Some("off") => [Ok(None), Ok(None)],
            Some("env") => variables,
            Some(url) => [url; 2].map(|url| parse("forward_proxy, unless it is env or off,", url).map(Some)),
        };
        let exceptions = variable("NO_PROXY").unwrap_or_default().to_lowercase();
        Ok(ForwardProxy {
            proxies: Proxies {
                http: http?,
                https: https?,
            },
            is_enabled: setting.is_some(),
            exceptions: exceptions
                .split(|letter: char| letter == ',' || letter.is_whitespace())
                .filter(|entry| !entry.is_empty())
                .map(str::to_owned)
                .collect(),
        })
    }

    fn route(&self, host: &str, port: u16, uses_tls: bool) -> ProviderRoute<'_> {
        let Some(proxy) = self.proxies.for_scheme(uses_tls) else {
            return ProviderRoute::Direct;
        };
        let host = host.trim_end_matches('.').to_lowercase();
        // A proxy on another machine would reach its own loopback interface.
        let is_out_of_reach = is_loopback(&host) && !is_loopback(&proxy.host);
        if is_out_of_reach || self.exceptions.iter().any(|entry| covers(entry, &host, port)) {
            ProviderRoute::Direct
        } else if self.is_enabled {
            ProviderRoute::Through(proxy)
        } else {
            ProviderRoute::DirectDespiteEnvironment
        }
    }
}

/// Refuses a URL with anything behind its port, which usually is the rest of a password with a `/`, `?` or `#`.
fn parse(source: &'static str, url: &str) -> Result<HttpProxy, InvalidProxy> {
    let url = Url::parse(url)
        .ok()
        .filter(|url| url.path() == "/" && url.query().or(url.fragment()).is_none());
    url.and_then(|url| HttpProxy::parse(url.as_str()))
        .ok_or(InvalidProxy(source))
}

fn is_loopback(host: &str) -> bool {
    host.rsplit('.').next() == Some("localhost")
        || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Whether an entry of `NO_PROXY` covers a server. It is `*`, a domain, an address or a network, and may have a port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let without_port = entry
        .strip_suffix(&format!(":{port}"))
        .filter(|_| entry.parse::<Network>().is_err());
    let entry = without_port.unwrap_or(entry).trim_matches(['[', ']']);
    match host.parse() {
        _ if entry == "*" => true,
        Ok(address) => entry
            .parse()
            .is_ok_and(|network: Network| network.contains(address)),
        Err(_) => {
            let rest = host.strip_suffix(entry.trim_start_matches('*').trim_matches('.'));
            rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(setting: Option<&str>, variables: &[(&str, &str)], host: &str) -> Result<String, InvalidProxy> {
        let variable = |name: &str| Some(variables.iter().find(|(own, _)| *own == name)?.1.to_owned());
        Ok(
            match ForwardProxy::new(setting, &variable)?.route(host, 443, true) {
                ProviderRoute::Through(proxy) => proxy.host.clone(),
                direct => format!("{direct:?}"),
            },
        )
    }

    #[test]
    fn the_variables_are_obeyed_only_on_request() {
        for (setting, variables, expected) in [
            (
                None,
                &[("HTTPS_PROXY", "http://a")][..],
                "DirectDespiteEnvironment",
            ),
            (None, &[("HTTPS_PROXY", "socks5://a")], "Direct"),
            (Some("off"), &[("HTTPS_PROXY", "http://a")], "Direct"),
            (Some("env"), &[("HTTP_PROXY", "http://a")], "Direct"),
            (
                Some("env"),
                &[("HTTPS_PROXY", "http://a"), ("https_proxy", "b:3128")],
                "b",
            ),
            (
                Some("env"),
                &[("https_proxy", ""), ("ALL_PROXY", "http://c/")],
                "c",
            ),
            (Some("http://u:p@ss@d:1"), &[("HTTPS_PROXY", "http://a")], "d"),
        ] {
            assert_eq!(
                route(setting, variables, "x.test").unwrap(),
                expected,
                "{setting:?} {variables:?}"
            );
        }
    }

    #[test]
    fn what_is_no_http_proxy_is_refused() {
        for setting in [
            "on",
            "https://a",
            "socks5://a",
            "http://u:1/2@a",
            "http://u:1#2@a",
            "http://a:x",
            "env",
        ] {
            assert!(
                route(Some(setting), &[("HTTPS_PROXY", "socks5://a")], "x.test").is_err(),
                "{setting}"
            );
        }
    }

    #[test]
    fn no_proxy_covers_domains_addresses_and_networks() {
        for (entry, covered, other) in [
            ("corp.test", "corp.test", "acorp.test"),
            ("x,\n\tcorp.test\r\n", "corp.test", "acorp.test"),
            ("x, .Corp.test", "A.corp.test.", "test"),
            ("*.corp.test", "a.b.corp.test", "corp.test.example"),
            ("a.test:443,b.test:80", "a.test", "b.test"),
            ("10.0.0.0/8,1", "10.1.2.3", "11.0.0.1"),
            ("[fd00::1]:443,fd00::2:443", "fd00::1", "fd00::2"),
            ("", "localhost", "localhost.test"),
            (".", "127.0.0.2", "a.test"),
        ] {
            let routes =
                [covered, other].map(|host| route(Some("http://p"), &[("NO_PROXY", entry)], host).unwrap());
            assert_eq!(routes, ["Direct", "p"], "{entry}");
        }
        assert_eq!(
            route(Some("http://p"), &[("no_proxy", "*")], "10.0.0.1").unwrap(),
            "Direct"
        );
    }
}

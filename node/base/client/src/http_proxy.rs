//! HTTP proxies between the gateway and the servers that plugins call.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use std::{fmt::Display, io};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// The maximum size of the proxy's response to `CONNECT`, which has only a few headers.
const RESPONSE_MAX_BYTES: usize = 16 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpProxy {
    pub host: String,
    pub port: u16,
    /// The value of `Proxy-Authorization`. It is marked as sensitive, so `Debug` does not show it.
    pub authorization: Option<HeaderValue>,
}

/// The HTTP proxies to use for `http` and for `https` URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proxies {
    pub http: Option<HttpProxy>,
    pub https: Option<HttpProxy>,
}

impl Proxies {
    pub(crate) fn for_scheme(&self, uses_tls: bool) -> Option<&HttpProxy> {
        if uses_tls {
            self.https.as_ref()
        } else {
            self.http.as_ref()
        }
    }
}

impl HttpProxy {
    pub fn at(host: String, port: u16) -> Self {
        HttpProxy {
            host,
            port,
            authorization: None,
        }
    }

    /// Parses an `http` URL, which may have a percent-encoded user name and password.
    pub fn parse(url: &str) -> Option<Self> {
        let url: Uri = url
            .parse()
            .ok()
            .filter(|url: &Uri| url.scheme_str() == Some("http"))?;
        Some(HttpProxy {
            host: url.host()?.trim_matches(['[', ']']).to_owned(),
            port: url.port_u16().unwrap_or(80),
            authorization: url
                .authority()?
                .as_str()
                .rsplit_once('@')
                .and_then(|(login, _)| basic_authorization(login)),
        })
    }

    /// Returns the header line with the proxy's credentials, or an empty string if it has none.
    pub fn authorization_line(&self) -> String {
        let value = self.authorization.as_ref().and_then(|value| value.to_str().ok());
        value
            .map(|value| format!("Proxy-Authorization: {value}\r\n"))
            .unwrap_or_default()
    }

    /// Turns a connection to this proxy into a tunnel to `authority`, using `CONNECT`.
    pub async fn tunnel(&self, stream: &mut TcpStream, authority: &str) -> io::Result<()> {
        let request = format!(
            "CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{}\r\n",
            self.authorization_line()
        );
        stream.write_all(request.as_bytes()).await?;
        // The server sends nothing before the client does, so all data that arrives here belongs to the proxy's
        // response.
        let mut response: Vec<u8> = Vec::new();
        // A refusal may have a body, which is not read.
        while !response.windows(4).any(|end| end == b"\r\n\r\n") {
            if response.len() >= RESPONSE_MAX_BYTES || stream.read_buf(&mut response).await? == 0 {
                return Err(io::Error::other("no valid response from the proxy"));
            }
        }
        let status = response.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
        if status.first() == Some(&b'2') {
            Ok(())
        } else {
            Err(refusal(String::from_utf8_lossy(&status[..status.len().min(3)])))
        }
    }

    /// Checks that a response to a request without a tunnel comes from the server. A proxy's error page is no answer of
    /// that server, and may quote the request with its credentials. `header` returns a header by its lower-case name.
    ///
    /// # Errors
    /// Fails if the proxy has written the response itself.
    pub fn check_relayed<'a>(status: u16, header: impl Fn(&str) -> Option<&'a [u8]>) -> io::Result<()> {
        let has = |name: &str, part: &str| {
            header(name).is_some_and(|value| String::from_utf8_lossy(value).to_lowercase().contains(part))
        };
        // A proxy should mark its errors with `Proxy-Status` (RFC 9209). Squid and tinyproxy use other headers instead.
        let is_marked = || {
            has("proxy-status", "error=") || header("x-squid-error").is_some() || has("server", "tinyproxy/")
        };
        match status == 407 || (status >= 400 && is_marked()) {
            true => Err(refusal(status)),
            false => Ok(()),
        }
    }
}

fn refusal(status: impl Display) -> io::Error {
    io::Error::other(format!("the proxy refused with status {status}"))
}

fn basic_authorization(login: &str) -> Option<HeaderValue> {
    let mut decoded = Vec::from_iter(percent_decode_str(login));
    decoded.extend((!login.contains(':')).then_some(b':'));
    let mut value = troop_stdx::header_value(format!("Basic {}", BASE64_STANDARD.encode(decoded))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Joins a host and a port as a proxy expects them.
pub fn authority(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    async fn proxied(response: &'static str) -> io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let proxy = HttpProxy::parse(&format!("http://{}", listener.local_addr()?)).expect("a proxy");
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = vec![0; 1024];
            let bytes = stream.read(&mut request).await.expect("a request");
            stream.write_all(response.as_bytes()).await.expect("sent");
            String::from_utf8_lossy(&request[..bytes]).into_owned()
        });
        proxy
            .tunnel(
                &mut TcpStream::connect((&*proxy.host, proxy.port)).await?,
                "a.test:443",
            )
            .await?;
        Ok(served.await.expect("served"))
    }

    #[tokio::test]
    async fn a_tunnel_begins_after_the_proxy_has_agreed() {
        let request = proxied("HTTP/1.1 200 Connection established\r\n\r\n")
            .await
            .expect("a tunnel");
        assert_eq!(request, "CONNECT a.test:443 HTTP/1.1\r\nHost: a.test:443\r\n\r\n");
        for refusal in ["HTTP/1.1 403 no\r\n\r\n", "", "nonsense\r\n\r\n"] {
            assert!(proxied(refusal).await.is_err(), "{refusal}");
        }
    }

    #[test]
    fn a_password_is_decoded_and_never_shown() {
        let proxy = HttpProxy::parse("http://ann:p%40ss@a.test").expect("a proxy");
        assert_eq!(
            proxy.authorization_line(),
            "Proxy-Authorization: Basic YW5uOnBAc3M=\r\n"
        );
        assert!(!format!("{proxy:?}").contains("YW5u"));
    }

    #[test]
    fn only_http_proxies_are_supported() {
        assert_eq!(HttpProxy::parse("https://a.test"), None);
        let proxy = HttpProxy::parse("http://a.test:3128/").expect("a proxy");
        assert_eq!((&*proxy.host, proxy.port), ("a.test", 3128));
    }
}

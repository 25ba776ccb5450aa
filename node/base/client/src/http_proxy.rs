//! HTTP proxies between the gateway and the servers that plugins call.

use crate::{connect::connect_tcp, egress::Egress, reuse::Peer};
use http::Uri;
use std::io;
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
}

/// The HTTP proxies to use for `http` and for `https` URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proxies {
    pub http: Option<HttpProxy>,
    pub https: Option<HttpProxy>,
}

impl HttpProxy {
    pub fn parse(url: &str) -> Option<Self> {
        let url: Uri = url
            .parse()
            .ok()
            .filter(|url: &Uri| url.scheme_str() == Some("http"))?;
        Some(HttpProxy {
            host: url.host()?.trim_matches(['[', ']']).to_owned(),
            port: url.port_u16().unwrap_or(80),
        })
    }

    /// Opens a TCP connection to the proxy itself.
    pub async fn connect(&self, egress: Egress) -> io::Result<(TcpStream, Peer)> {
        connect_tcp(&self.host, self.port, egress).await
    }

    /// Opens a tunnel to `host` and `port` through the proxy, using `CONNECT`.
    pub async fn tunnel(&self, host: &str, port: u16, egress: Egress) -> io::Result<(TcpStream, Peer)> {
        let (mut stream, peer) = self.connect(egress).await?;
        let authority = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let request = format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n\r\n");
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
            Ok((stream, peer))
        } else {
            let status = String::from_utf8_lossy(&status[..status.len().min(3)]);
            Err(io::Error::other(format!(
                "the proxy refused with status {status}"
            )))
        }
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
        proxy.tunnel("a.test", 443, Egress::Any).await?;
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
    fn only_http_proxies_are_supported() {
        assert_eq!(HttpProxy::parse("https://a.test"), None);
        let proxy = HttpProxy::parse("http://a.test:3128/").expect("a proxy");
        assert_eq!((&*proxy.host, proxy.port), ("a.test", 3128));
    }
}

//! Streams responses that are too large to hold in memory. The timeout applies to each read, not to the whole response.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use http::header::CONTENT_LENGTH;

use crate::connect::{AdminAddress, TlsArgs};
use crate::http::{Exchange, NoResponse, Request, Response};

/// The maximum size of the body of an error response.
const ERROR_MAX_BYTES: usize = 64 << 10;

pub(crate) struct Body {
    exchange: Exchange,
    unread: Bytes,
    /// How long to wait for each chunk of the body.
    timeout: Duration,
}

/// Sends a GET request, or a POST with a body. For status 200, the inner result is the streaming body. For any other status, it is `Err` with
/// the complete response.
pub(crate) fn download(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    (path, body): (&str, Option<&str>),
    timeout: Duration,
) -> Result<Result<Body, Response>, NoResponse> {
    let request = Request {
        method: if body.is_some() { "POST" } else { "GET" },
        path,
        body,
        comment: None,
    };
    let deadline = Instant::now() + timeout;
    let mut exchange = Exchange::begin(address, tls_args, request, deadline)?;
    if exchange.response.status() != 200 {
        return exchange.whole(deadline, ERROR_MAX_BYTES).map(Err);
    }
    // Without chunked encoding or a Content-Length, a truncated body would look complete.
    if !exchange.is_chunked()? && !exchange.response.headers().contains_key(CONTENT_LENGTH) {
        return Err(NoResponse::Invalid("the response has no length"));
    }
    Ok(Ok(Body {
        exchange,
        unread: Bytes::new(),
        timeout,
    }))
}

impl Body {
    pub(crate) fn names_level(&self) -> bool {
        self.exchange.names_level()
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match self.exchange.next_piece(Instant::now() + self.timeout)? {
                Some(piece) => self.unread = piece,
                None => return Ok(0),
            }
        }
        (&mut self.unread).reader().read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use super::*;

    /// Serves `response` from a local socket, and returns the downloaded body or the error.
    fn body(response: &'static str) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = AdminAddress::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let server = std::thread::spawn(move || {
            let (mut connection, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            assert!(connection.read(&mut request).unwrap() > 0);
            connection.write_all(response.as_bytes()).unwrap();
        });
        let downloaded = download(
            &address,
            &TlsArgs::default(),
            ("/", None),
            Duration::from_secs(20),
        );
        let text = match downloaded.map_err(|error| error.to_string())? {
            Ok(mut body) => {
                let mut text = String::new();
                body.read_to_string(&mut text)
                    .map_err(|error| error.to_string())?;
                Ok(text)
            }
            Err(response) => Err(response.status.to_string()),
        };
        server.join().unwrap();
        text
    }

    #[test]
    fn a_body_is_read_to_its_end_and_a_cut_one_is_an_error() {
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let whole: &str = &format!("{chunked}3\r\nabc\r\n2;x\r\nde\r\n0\r\n\r\n");
        assert_eq!(body(whole.to_owned().leak()).as_deref(), Ok("abcde"));
        for cut in ["3\r\nab", "3\r\nabc\r\n", ""] {
            assert!(body(format!("{chunked}{cut}").leak()).is_err(), "{cut:?}");
        }
        assert_eq!(
            body("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nabc").as_deref(),
            Ok("ab")
        );
        assert!(body("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na").is_err());
    }

    #[test]
    fn an_error_is_a_whole_response() {
        let refused = body("HTTP/1.1 503 No\r\nContent-Length: 2\r\n\r\n{}");
        assert_eq!(refused, Err("503".to_owned()));
    }
}

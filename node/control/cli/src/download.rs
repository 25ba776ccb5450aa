//! Responses that are too large for memory: the body is read while it arrives. A pause has a time limit, not the
//! whole response.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use crate::connect::{AdminAddress, Connection, TlsArgs, open_connection, remaining};
use crate::http::{NoResponse, Request, Response, encode, header, parse};

/// Longest head, and longest body of an error.
const SMALL_MAX_BYTES: u64 = 64 << 10;

pub(crate) struct Body {
    input: BufReader<Patient>,
    rest: Rest,
}

/// What is left to read.
enum Rest {
    /// Bytes of the current chunk. Behind it is a line break, and the next chunk.
    Chunk(u64),
    Sized(u64),
    Ended,
}

/// A connection on which each read has the same time limit.
struct Patient {
    connection: Connection,
    timeout: Duration,
}

impl Read for Patient {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let deadline = Instant::now() + self.timeout;
        loop {
            self.connection.set_timeout(remaining(deadline)?)?;
            match self.connection.read(buffer) {
                // Linux reports a passed read timeout as "would block".
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                read => return read,
            }
        }
    }
}

/// The body of a response with status 200, or the whole response.
pub(crate) fn download(
    address: &AdminAddress,
    tls_args: &TlsArgs,
    path: &str,
    timeout: Duration,
) -> Result<Result<Body, Response>, NoResponse> {
    let request = Request {
        method: "GET",
        path,
        body: None,
    };
    let token = tls_args.token()?;
    let mut connection = open_connection(address, tls_args, Instant::now() + timeout)?;
    connection.set_timeout(timeout)?;
    connection.write_all(&encode(address, request, token.as_ref()))?;
    let mut input = BufReader::new(Patient { connection, timeout });
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut limited = (&mut input).take(SMALL_MAX_BYTES);
        if limited.read_until(b'\n', &mut head)? == 0 || head.len() as u64 > SMALL_MAX_BYTES {
            // Not HTTP, such as the alert of a port with TLS.
            return Ok(Err(parse(&head)?));
        }
    }
    let text = String::from_utf8_lossy(&head).into_owned();
    if text.split(' ').nth(1) != Some("200") {
        input.take(SMALL_MAX_BYTES).read_to_end(&mut head)?;
        return Ok(Err(parse(&head)?));
    }
    let rest = match header(&text, "content-length") {
        Some(length) => length.parse().map(Rest::Sized),
        None if header(&text, "transfer-encoding")
            .is_some_and(|coding| coding.eq_ignore_ascii_case("chunked")) =>
        {
            let mut body = Body {
                input,
                rest: Rest::Ended,
            };
            body.next_chunk()?;
            return Ok(Ok(body));
        }
        None => return Err(NoResponse::Invalid("the response has no length")),
    };
    let rest = rest.map_err(|_| NoResponse::Invalid("the response has an invalid length"))?;
    Ok(Ok(Body { input, rest }))
}

impl Body {
    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        (&mut self.input).take(SMALL_MAX_BYTES).read_line(&mut line)?;
        if line.ends_with('\n') {
            Ok(line)
        } else {
            Err(ErrorKind::UnexpectedEof.into())
        }
    }

    fn next_chunk(&mut self) -> io::Result<()> {
        let line = self.line()?;
        let digits = line.split(';').next().unwrap_or_default().trim();
        self.rest = match u64::from_str_radix(digits, 16) {
            Ok(0) => Rest::Ended,
            Ok(length) => Rest::Chunk(length),
            Err(error) => return Err(io::Error::new(ErrorKind::InvalidData, error)),
        };
        Ok(())
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = match &mut self.rest {
            Rest::Chunk(0) => {
                self.line()?;
                self.next_chunk()?;
                return self.read(buffer);
            }
            Rest::Ended | Rest::Sized(0) => return Ok(0),
            Rest::Chunk(left) | Rest::Sized(left) => left,
        };
        let length = usize::try_from(*left).unwrap_or(usize::MAX).min(buffer.len());
        let read = self.input.read(&mut buffer[..length])?;
        if read == 0 && length > 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        *left -= read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Downloads this response.
    fn body(response: &'static str) -> Result<String, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = AdminAddress::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        let server = std::thread::spawn(move || {
            let (mut connection, _) = listener.accept().unwrap();
            let mut request = [0; 4096];
            assert!(connection.read(&mut request).unwrap() > 0);
            connection.write_all(response.as_bytes()).unwrap();
        });
        let downloaded = download(&address, &TlsArgs::default(), "/", Duration::from_secs(20));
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

//! An HTTP/1.1 server that echoes the request, or behaves as the path asks.
//!
//! | path ends with | behavior |
//! |---|---|
//! | `/drop` | closes the connection without a response |
//! | `/stale` | responds, then closes the connection without `Connection: close` |
//! | `/hang` | sends no response |
//! | `/empty` | responds with an empty body |
//! | `/half` | announces ten bytes, sends five, closes |
//! | `/chunks` | chunked response |
//! | `/until-close` | response without a length |
//! | `/big`, `/some` | a megabyte, forty kilobytes |
//! | `/trailers` | chunked response with trailers; some are not announced, some are not allowed |
//! | `/many-trailers`, `/bad-trailers` | too many trailers, or malformed ones |
//! | `/status/N` | status N |
//! | `/early` | responds before it has read the body |
//! | `/garbage` | responds with something that is not HTTP |
//! | `/ws` | switches protocols and echoes bytes |

use std::{
    io::{self, Result, Write as _},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering::SeqCst},
    },
};
use troop_test_kit::{listener::Listener, received::Requests};

#[derive(Clone)]
pub struct Origin {
    pub address: SocketAddr,
    hits: Arc<AtomicUsize>,
    listener: Listener,
    forced_status: Arc<AtomicU16>,
}

impl Origin {
    /// `name` is in the first line of each echo.
    pub fn start(name: &'static str) -> Origin {
        let (hits, forced_status): (Arc<AtomicUsize>, Arc<AtomicU16>) = Default::default();
        let own = (Arc::clone(&hits), Arc::clone(&forced_status));
        let listener = Listener::start(move |stream, _| serve(name, stream, &own.0, &own.1));
        Origin {
            address: listener.address(),
            hits,
            listener,
            forced_status,
        }
    }

    /// Responds with this status to every path; 0 ends this.
    pub fn force_status(&self, status: u16) {
        self.forced_status.store(status, SeqCst);
    }

    pub fn hits(&self) -> usize {
        self.hits.load(SeqCst)
    }

    pub fn connections(&self) -> usize {
        self.listener.connections()
    }
}

fn serve(name: &str, mut stream: &TcpStream, hits: &AtomicUsize, forced_status: &AtomicU16) -> Result<()> {
    let mut requests = Requests::new(stream);
    loop {
        let head = requests.read_head()?;
        hits.fetch_add(1, SeqCst);
        if head.path().ends_with("/early") {
            stream.write_all(b"HTTP/1.1 413 Too Large\r\nContent-Length: 5\r\n\r\nearly")?;
        }
        let request = requests.read_body(head)?;
        let trailers = request.trailers.iter().map(|line| format!("trailer {line}\n"));
        let echo = format!(
            "origin {name}\nmethod {}\ntarget {}\n{}\nbody {}\n{}",
            request.method,
            request.target,
            request.header_lines().join("\n"),
            request.text(),
            trailers.collect::<String>(),
        );
        let path = match forced_status.load(SeqCst) {
            0 => request.path().to_owned(),
            status => format!("/status/{status}"),
        };
        if !respond(stream, &path, &echo)? {
            return Ok(());
        }
    }
}

/// Sends the response. `false` closes the connection.
fn respond(mut stream: &TcpStream, path: &str, echo: &str) -> Result<bool> {
    let length = echo.len();
    let response = match path.rsplit('/').next().unwrap_or_default() {
        "drop" => return Ok(false),
        "early" => return Ok(true),
        "hang" => loop {
            std::thread::park();
        },
        "garbage" => "SSH-2.0-OpenSSH_9.2\r\n\r\n".to_owned(),
        "empty" => "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".to_owned(),
        "half" => {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello")?;
            return Ok(false);
        }
        "chunks" => {
            let (a, b) = echo.split_at(length / 2);
            format!(
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{a}\r\n{:x}\r\n{b}\r\n0\r\n\r\n",
                a.len(),
                b.len()
            )
        }
        "trailers" => in_chunks(
            echo,
            "X-Sum: 1\r\nX-Sum: 2\r\nHost: evil\r\nContent-Length: 3\r\nSet-Cookie: a=1\r\nX-Unannounced: u\r\n",
        ),
        "many-trailers" => in_chunks(echo, &"X-Sum: 1\r\n".repeat(65)),
        "bad-trailers" => in_chunks(echo, "Bad Trailer\r\n"),
        "until-close" => {
            stream.write_all(format!("HTTP/1.1 200 OK\r\n\r\n{echo}").as_bytes())?;
            return Ok(false);
        }
        "big" => {
            let body = "x".repeat(1 << 20);
            format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        }
        "some" => {
            let body = "x".repeat(40 << 10);
            format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        }
        "ws" => {
            stream.write_all(
                b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\nhi!",
            )?;
            io::copy(&mut { stream }, &mut stream)?;
            return Ok(false);
        }
        "hints" => format!(
            "HTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{echo}"
        ),
        "alternative" => "HTTP/1.1 200 OK\r\nAlt-Svc: h3=\":1\"\r\nContent-Length: 0\r\n\r\n".to_owned(),
        "plain" => {
            format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\r\n{echo}")
        }
        "hop" => format!(
            "HTTP/1.1 200 Fine\r\nConnection: X-Drop\r\nX-Drop: 1\r\nX-Keep: 2\r\nServer: theirs\r\nVia: 1.0 fred\r\nContent-Length: {length}\r\n\r\n{echo}"
        ),
        number if number.parse::<u16>().is_ok() => {
            format!("HTTP/1.1 {number} Status\r\nContent-Length: {length}\r\n\r\n{echo}")
        }
        _ => format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{echo}"),
    };
    stream.write_all(response.as_bytes())?;
    Ok(!path.ends_with("/stale") && !path.ends_with("/garbage"))
}

/// A chunked response with these trailers.
fn in_chunks(echo: &str, lines: &str) -> String {
    format!(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum, Host, Set-Cookie\r\n\r\n{:x}\r\n{echo}\r\n0\r\n{lines}\r\n",
        echo.len()
    )
}

//! Reads what the gateway writes, with none of its code. What is malformed or does not arrive in time is a panic.

use std::io::{self, BufRead, ErrorKind};

pub struct Message {
    /// The start line and the headers.
    pub head: Vec<String>,
    pub body: Vec<u8>,
}

impl Message {
    /// `None` if the connection ends before the message does.
    pub fn read(input: &mut impl BufRead, head_only: bool) -> Option<Message> {
        let mut message = Message {
            head: lines(input)?,
            body: Vec::new(),
        };
        let is_response = message.head[0].starts_with("HTTP/");
        assert!(
            is_response || message.head[0].ends_with(" HTTP/1.1"),
            "{:?}",
            message.head
        );
        if head_only || message.status() == "100" {
            return Some(message);
        }
        message.body = match (
            message.header("content-length"),
            message.header("transfer-encoding"),
        ) {
            (Some(length), None) => exactly(input, length.parse().expect("a length"))?,
            (None, Some("chunked")) => chunked(input)?,
            (None, None) if is_response => rest(input),
            (None, None) => Vec::new(),
            unclear => panic!("{unclear:?}"),
        };
        Some(message)
    }

    /// Empty for a request.
    pub fn status(&self) -> &str {
        self.head[0]
            .strip_prefix("HTTP/1.1 ")
            .map_or("", |text| &text[..3])
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let headers = self.head[1..]
            .iter()
            .map(|line| line.split_once(':').expect("a header"));
        let mut named = headers.filter(|header| header.0.eq_ignore_ascii_case(name));
        let (_, value) = named.next()?;
        assert_eq!(named.next(), None);
        Some(value.trim())
    }

    /// A body in up to three chunks, followed by `end`.
    pub fn chunks(body: &[u8], end: &str) -> Vec<u8> {
        let mut out = Vec::new();
        for chunk in body.chunks(body.len() / 3 + 1) {
            out.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
            out.extend_from_slice(chunk);
            out.extend_from_slice(b"\r\n");
        }
        out.extend_from_slice(end.as_bytes());
        out
    }
}

/// Until the connection ends.
pub fn rest(input: &mut impl BufRead) -> Vec<u8> {
    let mut bytes = Vec::new();
    unless_closed(input.read_to_end(&mut bytes));
    bytes
}

fn chunked(input: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let size = usize::from_str_radix(&line(input)?, 16).expect("the size of a chunk");
        if size == 0 {
            lines(input)?;
            return Some(body);
        }
        body.extend(exactly(input, size)?);
        assert_eq!(line(input)?, "");
    }
}

/// Until an empty one.
fn lines(input: &mut impl BufRead) -> Option<Vec<String>> {
    let mut all = Vec::new();
    loop {
        let next = line(input)?;
        if next.is_empty() {
            return Some(all);
        }
        all.push(next);
    }
}

fn line(input: &mut impl BufRead) -> Option<String> {
    let mut text = String::new();
    unless_closed(input.read_line(&mut text))?;
    Some(
        text.strip_suffix('\n')?
            .strip_suffix('\r')
            .expect("CRLF")
            .to_owned(),
    )
}

fn exactly(input: &mut impl BufRead, length: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length];
    unless_closed(input.read_exact(&mut bytes))?;
    Some(bytes)
}

fn unless_closed<T>(read: io::Result<T>) -> Option<T> {
    match read {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof
            ) =>
        {
            None
        }
        other => Some(other.expect("valid bytes in time")),
    }
}

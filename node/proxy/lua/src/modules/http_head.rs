//! Parses the head of an HTTP/1 response for `resty.http`, which is faster than a script that reads lines.

use mlua::{Lua, Result, Table};

/// Bytes of a response head, as the gateway allows its own upstreams.
pub(super) const HEAD_MAX_BYTES: usize = 64 * 1024;

const HEADERS_MAX: usize = 256;

pub(super) enum Head {
    /// The response head, and its length in bytes.
    Complete(Table, usize),
    Incomplete,
    Invalid,
}

/// A table with `status`, `reason`, `version`, and names and values in turn from 1 on.
pub(super) fn parse(lua: &Lua, bytes: &[u8]) -> Result<Head> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let mut config = httparse::ParserConfig::default();
    config
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    let length = match config.parse_response(&mut response, bytes) {
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) => return Ok(Head::Incomplete),
        Err(_) => return Ok(Head::Invalid),
    };
    let head = lua.create_table_with_capacity(response.headers.len() * 2, 3)?;
    head.raw_set("status", response.code)?;
    head.raw_set("reason", response.reason.unwrap_or_default())?;
    head.raw_set("version", if response.version == Some(0) { 1.0 } else { 1.1 })?;
    for (index, header) in response.headers.iter().enumerate() {
        head.raw_set(index * 2 + 1, header.name)?;
        head.raw_set(index * 2 + 2, lua.create_string(header.value)?)?;
    }
    Ok(Head::Complete(head, length))
}

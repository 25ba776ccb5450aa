//! Removes forbidden tools from the tool lists in an MCP server's response, which is a JSON document or an event
//! stream. Each event is forwarded as soon as it is complete. A message that cannot be parsed is an error, because it
//! might contain a tool list.

use serde_json::Value;
use std::mem::take;

/// The maximum size of one JSON document or event. A list of hundreds of tools takes a few hundred kilobytes.
const MESSAGE_MAX_BYTES: usize = 8 << 20;

/// A callback that returns whether the client may see the tool with the given name.
type Allows<'a> = &'a mut dyn FnMut(&str) -> bool;

#[derive(Default)]
pub(super) struct ListFilter {
    is_stream: bool,
    /// The buffered part of the current line of a stream, or of the JSON document.
    pending: Vec<u8>,
    follows_carriage_return: bool,
    /// The `data` lines of the current event so far. The event's other lines are in `fields`.
    data: Option<Vec<u8>>,
    fields: Vec<u8>,
}

impl ListFilter {
    pub fn new(is_stream: bool) -> Self {
        ListFilter {
            is_stream,
            ..ListFilter::default()
        }
    }

    /// Filters one chunk of the response and returns the bytes to send to the client.
    pub fn apply(&mut self, chunk: &[u8], last: bool, allows: Allows<'_>) -> Result<Vec<u8>, &'static str> {
        let mut out = Vec::new();
        if self.is_stream {
            for &byte in chunk {
                match byte {
                    b'\n' if self.follows_carriage_return => {}
                    b'\n' | b'\r' => self.end_line(&mut out, allows)?,
                    _ => self.pending.push(byte),
                }
                self.follows_carriage_return = byte == b'\r';
            }
        } else {
            self.pending.extend_from_slice(chunk);
        }
        if self.pending.len() + self.fields.len() + self.data.as_ref().map_or(0, Vec::len) > MESSAGE_MAX_BYTES
        {
            return Err("a message of the MCP server is too large");
        }
        if last && !self.is_stream {
            return filtered(take(&mut self.pending), allows);
        }
        Ok(out)
    }

    fn end_line(&mut self, out: &mut Vec<u8>, allows: Allows<'_>) -> Result<(), &'static str> {
        let whole = take(&mut self.pending);
        let line = troop_text::body_without_bom(&whole);
        if line.is_empty() {
            out.append(&mut self.fields);
            if let Some(data) = self.data.take() {
                for line in filtered(data, allows)?.split(|byte| *byte == b'\n') {
                    out.extend([b"data: ".as_slice(), line, b"\n"].concat());
                }
            }
            out.push(b'\n');
        } else if let Some(value) = line.strip_prefix(b"data:") {
            if let Some(earlier) = &mut self.data {
                earlier.push(b'\n');
            }
            let data = self.data.get_or_insert_default();
            data.extend_from_slice(value.strip_prefix(b" ").unwrap_or(value));
        } else {
            // Forward SSE comment lines immediately, because they keep the connection alive.
            let to = if line.starts_with(b":") {
                out
            } else {
                &mut self.fields
            };
            to.extend_from_slice(line);
            to.push(b'\n');
        }
        Ok(())
    }
}

fn filtered(text: Vec<u8>, allows: Allows<'_>) -> Result<Vec<u8>, &'static str> {
    // Text without a JSON object passes unchanged. An example is the URL that starts a stream in the 2024 protocol.
    if !text.contains(&b'{') {
        return Ok(text);
    }
    let parsed = serde_json::from_slice::<Value>(troop_text::body_without_bom(&text));
    let parsed = parsed.ok().filter(Value::is_object);
    let mut message = parsed.ok_or("a message of the MCP server is no JSON object")?;
    let Some(Value::Array(tools)) = message.pointer_mut("/result/tools") else {
        return Ok(text);
    };
    tools.retain(|tool| tool["name"].as_str().is_some_and(&mut *allows));
    // The filtered list depends on the client, so it must not go into a shared cache.
    if let Some(scope) = message.pointer_mut("/result/cacheScope") {
        *scope = "private".into();
    }
    Ok(message.to_string().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes a response through the filter one byte at a time.
    fn through(is_stream: bool, response: &str) -> Result<String, &'static str> {
        let (mut filter, mut out) = (ListFilter::new(is_stream), Vec::new());
        for chunk in response.as_bytes().chunks(1).chain([b"".as_slice()]) {
            out.extend(filter.apply(chunk, chunk.is_empty(), &mut |name| name == "a")?);
        }
        Ok(String::from_utf8_lossy(&out).into_owned())
    }

    #[test]
    fn tools_are_removed_from_documents_and_events() {
        let (start, end) = (r#"{"result":{"tools":[{"name":"a"},"#, r#"{"name":"b"}]}}"#);
        let left = r#"{"result":{"tools":[{"name":"a"}]}}"#;
        assert_eq!(through(false, &format!("{start}\n{end}")).as_deref(), Ok(left));
        for eol in ["\n", "\r\n", "\r"] {
            let stream = format!("\u{feff}data:{start}{eol}id: 1{eol}data: {end}{eol}{eol}: ping{eol}");
            assert_eq!(
                through(true, &stream),
                Ok(format!("id: 1\ndata: {left}\n\n: ping\n"))
            );
        }
        let others = "id: 0\ndata: \n\nevent: message\ndata: {\"method\": \"ping\"}\n\n";
        assert_eq!(through(true, others).as_deref(), Ok(others));
        assert!(through(false, start).is_err());
        assert!(through(true, &format!("data: [{start}{end}]\n\n")).is_err());
    }
}

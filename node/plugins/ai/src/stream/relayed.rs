//! Streams that have OpenAI's format already. Their events pass unchanged, but only a client that asks for the usage gets
//! an event without choices.

use super::events::{Data, Event, EventReader, incomplete, written};
use crate::{
    answer::error_in,
    json::{Json, object},
    tokens::Meter,
};

#[derive(Default)]
pub(crate) struct RelayedStream {
    /// Whether the client wants an event with the usage, and has not got one.
    owes_usage: bool,
    tells_usage: bool,
    reader: EventReader,
    /// The members that all events have.
    envelope: Json,
    /// Whether the client has learned how the stream ended, also if it failed.
    has_outcome: bool,
    /// The last event was left out, and so is the empty line after it.
    skips_line: bool,
}

impl RelayedStream {
    pub fn new(tells_usage: bool) -> Self {
        RelayedStream {
            owes_usage: tells_usage,
            tells_usage,
            ..RelayedStream::default()
        }
    }

    /// What the client gets for a chunk, and whether the stream ends with it.
    pub fn push(&mut self, chunk: &[u8], last: bool, meter: &mut Meter) -> (Vec<u8>, bool) {
        let (mut events, mut out) = (Vec::new(), Vec::new());
        let read = self.reader.read(chunk, last, &mut events);
        for event in events {
            // The client could not read the error after half an event.
            if !(last && matches!(event.data, Data::Malformed)) {
                self.relay(event, meter, &mut out);
            }
        }
        let is_cut = last && !self.has_outcome;
        let cut = is_cut.then_some("the provider ended the stream before the response was complete");
        if let Some(reason) = read.err().or(cut) {
            // Ends an event that lacks its empty line.
            out.extend_from_slice(b"\n\n");
            out.extend(incomplete(reason));
        }
        (out, last || read.is_err())
    }

    fn relay(&mut self, event: Event, meter: &mut Meter, out: &mut Vec<u8>) {
        let skips_line = std::mem::take(&mut self.skips_line);
        match event.data {
            Data::Nothing if skips_line && event.raw.trim_ascii().is_empty() => return,
            Data::Nothing | Data::Malformed => {}
            Data::Done => {
                self.has_outcome = true;
                if std::mem::take(&mut self.owes_usage) {
                    self.envelope.put("choices", Vec::<Json>::new());
                    self.envelope.put("usage", meter.usage());
                    out.extend(written(&self.envelope));
                }
            }
            Data::Json(data) => {
                if let Some(instead) = self.read(data, meter) {
                    self.skips_line = true;
                    return out.extend(instead);
                }
            }
        }
        out.extend(event.raw);
    }

    /// What the client gets instead of an event, if that must not pass.
    fn read(&mut self, mut data: Json, meter: &mut Meter) -> Option<Vec<u8>> {
        meter.read(&data);
        meter.add_texts_of(&data);
        let choices = &data["choices"];
        let has_reason = choices
            .items()
            .iter()
            .any(|choice| !choice["finish_reason"].is_empty());
        self.has_outcome |= has_reason || error_in(&data).is_some();
        if self.owes_usage && self.envelope["id"].is_empty() {
            self.envelope = object! {"id": &data["id"], "object": &data["object"], "created": &data["created"], "model": &data["model"]};
        }
        if !choices.is_list() || !choices.is_empty() {
            return None;
        }
        if data["usage"].is_object() {
            self.owes_usage = false;
            return (!self.tells_usage).then(Vec::new);
        }
        // Azure tells the results of its filters so.
        let mut choice = object! {"index": 0_u64, "delta": Json::empty()};
        *choice.entry("finish_reason") = Json::Null;
        data.put("choices", vec![choice]);
        Some(written(&data))
    }
}

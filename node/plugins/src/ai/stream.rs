//! Streamed responses: events of any provider become events as OpenAI sends them, as soon as they arrive.

use super::{
    formats::{Format, openai},
    message::Answer,
    options::RouteType,
    usage::tokens_of_words,
};
use aws_smithy_eventstream::frame::{DecodedFrame, MessageFrameDecoder};
use aws_smithy_types::event_stream::Message;
use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};
use troop_stdx::clock::now_s;

/// Models call a few tools at once. Further calls count as the last one.
const CALLS_MAX: usize = 1_024;
/// Events are some hundred bytes. A provider that sends a larger one sends nonsense.
const EVENT_MAX_BYTES: usize = 1024 * 1024;

pub(crate) struct StreamTranslator {
    format: Format,
    route_type: RouteType,
    model: String,
    /// What is not a whole event yet.
    rest: BytesMut,
    frames: MessageFrameDecoder,
    /// The provider sent something else than events.
    broken: bool,
    /// Words of the text so far. The last one may go on in the next event.
    words: usize,
    is_in_word: bool,
    /// Whether the client got an event.
    has_begun: bool,
    /// The parts of the message that call tools, if the provider numbers them.
    calls: Vec<Option<u64>>,
    counted: Answer,
    /// Estimated tokens of the prompt, if the client wants to know what the stream takes.
    pub prompt_estimate: Option<u64>,
}

impl StreamTranslator {
    pub fn new(format: Format, route_type: RouteType, model: &str) -> Self {
        StreamTranslator {
            format,
            route_type,
            model: model.to_owned(),
            rest: BytesMut::new(),
            frames: MessageFrameDecoder::new(),
            broken: false,
            words: 0,
            is_in_word: false,
            has_begun: false,
            calls: Vec::new(),
            counted: Answer::default(),
            prompt_estimate: None,
        }
    }

    /// Whether the client gets other bytes than the provider sent.
    pub fn translates(&self) -> bool {
        self.format != Format::OpenAi && self.route_type != RouteType::Preserve
    }

    /// What the client gets for a chunk.
    ///
    /// # Errors
    /// The provider sends something else than events. The client gets nothing more, unless it gets what the
    /// provider sends.
    pub fn push(&mut self, chunk: Bytes, last: bool) -> Result<Bytes, &'static str> {
        if self.broken {
            return Ok(if self.translates() { Bytes::new() } else { chunk });
        }
        let written = self.read(&chunk, last);
        if written.is_err() {
            self.broken = true;
            self.rest = BytesMut::new();
        }
        written.map(|written| if self.translates() { written.into() } else { chunk })
    }

    /// The events for the client.
    fn read(&mut self, chunk: &[u8], last: bool) -> Result<Vec<u8>, &'static str> {
        self.rest.extend_from_slice(chunk);
        let mut events = Vec::new();
        if self.format == Format::Bedrock {
            self.read_frames(&mut events, last)?;
        } else {
            self.read_lines(&mut events, last);
        }
        if self.rest.len() > EVENT_MAX_BYTES {
            return Err("an event of the provider is too large");
        }
        let mut written = Vec::new();
        for (kind, event) in events {
            if let Some(error) = error_of(&event).filter(|_| self.translates()) {
                written.extend(format!("data: {}\n\n", json!({"error": error})).into_bytes());
                continue;
            }
            let mut answer = self.format.event(&kind, &event);
            if self.format != Format::OpenAi {
                self.number_calls(&mut answer.tool_calls);
            }
            self.count(&answer);
            let says_something =
                !answer.text.is_empty() || answer.finish_reason.is_some() || !answer.tool_calls.is_empty();
            if self.translates() && says_something {
                let answer = Answer {
                    id: self.counted.id.clone(),
                    // Not all providers say that the model waits for tools.
                    finish_reason: match answer.finish_reason {
                        Some("stop") if !self.calls.is_empty() => Some("tool_calls"),
                        reason => reason,
                    },
                    ..answer
                };
                let mut chunk = openai::chunk(&answer, self.route_type, &self.model, now_s());
                // OpenAI: the first event says whose message it is. Some clients fail without.
                let is_first = !std::mem::replace(&mut self.has_begun, true);
                if is_first && self.route_type != RouteType::Completions {
                    chunk["choices"][0]["delta"]["role"] = "assistant".into();
                }
                written.extend(format!("data: {chunk}\n\n").into_bytes());
            }
        }
        if last {
            if let Some(estimate) = self.prompt_estimate {
                let prompt_tokens = self.prompt_tokens().unwrap_or(estimate);
                let mut chunk = openai::chunk(&self.counted, self.route_type, &self.model, now_s());
                // OpenAI: this event has no choices.
                chunk["choices"] = json!([]);
                chunk["usage"] = openai::usage(prompt_tokens, self.completion_tokens());
                written.extend(format!("data: {chunk}\n\n").into_bytes());
            }
            written.extend(b"data: [DONE]\n\n");
        }
        Ok(written)
    }

    /// Lines with JSON, alone or after `data:`.
    fn read_lines(&mut self, events: &mut Vec<(String, Value)>, last: bool) {
        while let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
            let line = self.rest.split_to(end + 1);
            events.extend(event(&line));
        }
        if last {
            let line = self.rest.split();
            events.extend(event(&line));
        }
    }

    /// The binary frames of AWS. The kind of an event is in a header.
    fn read_frames(&mut self, events: &mut Vec<(String, Value)>, last: bool) -> Result<(), &'static str> {
        loop {
            match self.frames.decode_frame(&mut self.rest) {
                Ok(DecodedFrame::Incomplete) if last && !self.rest.is_empty() => {
                    return Err("an event is cut");
                }
                Ok(DecodedFrame::Incomplete) => return Ok(()),
                Ok(DecodedFrame::Complete(message)) => {
                    let Ok(event) = serde_json::from_slice::<Value>(message.payload()) else {
                        continue;
                    };
                    events.push(match header(&message, ":exception-type") {
                        None => (header(&message, ":event-type").unwrap_or_default(), event),
                        Some(kind) => {
                            let error = json!({"type": kind, "message": event["message"]});
                            (kind, json!({"error": error}))
                        }
                    });
                }
                Err(_) => return Err("the provider sends no valid events"),
            }
        }
    }

    /// Anthropic and Bedrock number all parts of a message, OpenAI only the calls of tools. Calls without a number
    /// are whole.
    fn number_calls(&mut self, calls: &mut [Value]) {
        for call in calls {
            let part = call["index"].as_u64();
            let known = self.calls.iter().position(|own| part.is_some() && *own == part);
            let number = known.unwrap_or_else(|| {
                if self.calls.len() < CALLS_MAX {
                    self.calls.push(part);
                }
                self.calls.len() - 1
            });
            call["index"] = number.into();
        }
    }

    fn count(&mut self, answer: &Answer) {
        for letter in answer.text.chars() {
            let was_in_word = self.is_in_word;
            self.is_in_word = !letter.is_whitespace();
            self.words += usize::from(self.is_in_word && !was_in_word);
        }
        let counted = &mut self.counted;
        counted.prompt_tokens = answer.prompt_tokens.or(counted.prompt_tokens);
        counted.completion_tokens = answer.completion_tokens.or(counted.completion_tokens);
        counted.model = answer.model.clone().or(counted.model.take());
        counted.id = answer.id.clone().or(counted.id.take());
    }

    /// The tokens that the provider counted, or an estimate.
    pub fn completion_tokens(&self) -> u64 {
        let counted = self.counted.completion_tokens;
        counted.unwrap_or_else(|| tokens_of_words(self.words))
    }

    pub fn prompt_tokens(&self) -> Option<u64> {
        self.counted.prompt_tokens
    }

    pub fn response_model(&self) -> Option<String> {
        self.counted.model.clone()
    }
}

fn event(line: &[u8]) -> Option<(String, Value)> {
    let line = line.trim_ascii();
    let data = line.strip_prefix(b"data:").unwrap_or(line);
    let event: Value = serde_json::from_slice(data).ok()?;
    event.is_object().then(|| (String::new(), event))
}

/// The error that an event reports, as clients of OpenAI know it.
fn error_of(event: &Value) -> Option<Value> {
    match event.get("error")? {
        Value::Null => None,
        Value::String(text) => Some(json!({"message": text})),
        error => Some(error.clone()),
    }
}

fn header(message: &Message, name: &str) -> Option<String> {
    let mut headers = message.headers().iter();
    let header = headers.find(|header| header.name().as_str() == name)?;
    Some(header.value().as_string().ok()?.as_str().to_owned())
}

#[cfg(test)]
mod tests;

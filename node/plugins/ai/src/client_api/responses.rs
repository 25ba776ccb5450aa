//! OpenAI's responses, as clients send and expect them. Nothing is stored, so each request has its whole history.

use super::{
    chat_request::{ChatRequest, take_parts, text_part},
    messages,
    output::{Kind, Output, Step},
};
use crate::{
    answer::Outcome,
    json::{Json, object},
    members::{Members, unsupported},
};
use base64::Engine as _;
use troop_plugins_shared::base64_engines::BASE64;

const HINTS: [&str; 7] = [
    "client_metadata",
    "include",
    "metadata",
    "prompt_cache_key",
    "prompt_cache_retention",
    "store",
    "stream_options",
];

pub(super) fn read(request: &mut Members, chat: &mut ChatRequest) -> Result<(), String> {
    if let Some(text) = request.text("instructions")? {
        chat.add("system", "content", text_part(text));
    }
    if request.get("input").as_str().is_some() {
        chat.add("user", "content", text_part(request.required_text("input")?));
    }
    for item in request.objects("input")? {
        read_item(item, chat)?;
    }
    let settings = &mut chat.settings;
    for tool in request.objects("tools")? {
        if *tool.get("type") != "function" {
            return Err(unsupported(&format!(
                "{} of type {}",
                tool.path,
                tool.get("type")
            )));
        }
        settings.entry("tools").push(nested(tool.into_rest(), "function"));
    }
    settings.put("tool_choice", nested(request.take("tool_choice"), "function"));
    settings.put("max_tokens", request.take("max_output_tokens"));
    for name in ["parallel_tool_calls", "safety_identifier", "service_tier", "user"] {
        settings.put(name, request.take(name));
    }
    let (mut text, mut reasoning) = (request.object("text")?, request.object("reasoning")?);
    settings.put("response_format", nested(text.take("format"), "json_schema"));
    settings.put("reasoning_effort", reasoning.take("effort"));
    text.take("verbosity");
    reasoning.take("summary");
    for hint in HINTS {
        request.take(hint);
    }
    request.take_if("background", &false.into());
    request.take_if("truncation", &"disabled".into());
    text.finish()?;
    reasoning.finish()
}

/// A chat has the members of an object of this type below the name of the type.
fn nested(mut value: Json, kind: &str) -> Json {
    if value["type"] != kind {
        return value;
    }
    let mut outer = object! {"type": value.take("type")};
    outer.put(kind, value);
    outer
}

fn read_item(mut item: Members, chat: &mut ChatRequest) -> Result<(), String> {
    // Notes on an earlier response, which libraries send back with it.
    for note in ["id", "parsed_arguments", "phase", "status"] {
        item.take(note);
    }
    match item.text("type")?.as_deref().unwrap_or("message") {
        "message" => {
            let role = item.required_text("role")?;
            let role = if role == "developer" {
                "system"
            } else {
                role.as_str()
            };
            for one in take_parts(&mut item, "content")? {
                chat.add(role, "content", part(one)?);
            }
        }
        "function_call" => {
            let function = object! {"name": item.take("name"), "arguments": item.take("arguments")};
            let call = object! {"id": item.take("call_id"), "type": "function", "function": function};
            chat.add("assistant", "tool_calls", call);
        }
        "function_call_output" => {
            let parts: Result<Vec<Json>, String> =
                take_parts(&mut item, "output")?.into_iter().map(part).collect();
            chat.add_result(item.required_text("call_id")?, parts?, Json::Null);
        }
        "reasoning" => {
            // Only OpenAI can read its own. Guards cannot read either kind, so it must be a block that is signed.
            let block = item
                .text("encrypted_content")?
                .and_then(|text| Json::parse(&BASE64.decode(text).ok()?));
            let is_thinking =
                |block: &Json| matches!(block["type"].as_str(), Some("thinking" | "redacted_thinking"));
            if let Some(block) = block.filter(is_thinking) {
                chat.add_thinking(block);
            }
            return Ok(());
        }
        other => return Err(unsupported(&format!("{} ({other})", item.path))),
    }
    item.finish()
}

fn part(mut part: Members) -> Result<Json, String> {
    for note in ["annotations", "logprobs", "parsed"] {
        part.take(note);
    }
    let own = match &*part.required_text("type")? {
        "input_text" | "output_text" | "text" => text_part(part.required_text("text")?),
        "refusal" => text_part(part.required_text("refusal")?),
        "input_image" => {
            let image = part.renamed(&[("image_url", "url"), ("detail", "detail")]);
            object! {"type": "image_url", "image_url": image}
        }
        "input_file" => {
            let file = part.renamed(&[("file_data", "file_data"), ("filename", "filename")]);
            object! {"type": "file", "file": file}
        }
        other => return Err(unsupported(&format!("{} ({other})", part.path))),
    };
    part.finish().map(|()| own)
}

pub(super) fn whole(output: &Output) -> Json {
    let reason = match output.outcome() {
        Outcome::Stop => None,
        Outcome::Length => Some("max_output_tokens"),
        Outcome::Filtered | Outcome::Failed => Some("content_filter"),
    };
    let (mut response, usage) = (envelope(output, status(output)), &output.usage);
    response.put("incomplete_details", object! {"reason": reason}.or_null());
    for at in 0..output.blocks.len() {
        response.entry("output").push(item(output, at, true));
    }
    let reasoning = usage["completion_tokens_details"]["reasoning_tokens"].as_count();
    let cache = object! {
        "cached_tokens": output.cached("cached_tokens"),
        "cache_write_tokens": output.cached("cache_write_tokens"),
    };
    let usage = object! {
        "input_tokens": &usage["prompt_tokens"],
        "input_tokens_details": cache,
        "output_tokens": &usage["completion_tokens"],
        "output_tokens_details": object! {"reasoning_tokens": reasoning.unwrap_or(0)},
        "total_tokens": &usage["total_tokens"],
    };
    response.put("usage", usage);
    response
}

pub(super) fn events(step: Step<'_>, output: &Output) -> Vec<Json> {
    let event =
        |kind: &str, response: Json| object! {"type": format!("response.{kind}"), "response": response};
    match step {
        Step::Begin => ["created", "in_progress"]
            .map(|kind| event(kind, envelope(output, "in_progress")))
            .into(),
        Step::Open(at) | Step::Piece(at, _) | Step::Close(at) => item_events(step, output, at),
        Step::End => vec![event(status(output), whole(output))],
        Step::Fail(error) => {
            let mut response = envelope(output, "failed");
            response.put(
                "error",
                object! {"code": "server_error", "message": &error["message"]},
            );
            // Libraries raise an event with `error`; agents wait for the response.
            vec![
                object! {"type": "error", "message": &error["message"], "error": error},
                event("failed", response),
            ]
        }
    }
}

fn item_events(step: Step<'_>, output: &Output, at: usize) -> Vec<Json> {
    let block = &output.blocks[at];
    // The subject of events with its text, their member with all of it, and subject and index of its part.
    let (subject, member, part) = match block.kind {
        Kind::Text => ("output_text", "text", Some(("content_part", "content_index"))),
        Kind::Call => ("function_call_arguments", "arguments", None),
        _ => (
            "reasoning_summary_text",
            "text",
            Some(("reasoning_summary_part", "summary_index")),
        ),
    };
    let event = |subject: &str, stage: &str, name: &str, value: Json| {
        let mut event = object! {"type": format!("response.{subject}.{stage}"), "output_index": at};
        if name != "item" {
            event.put("item_id", item_id(output, at));
            if let Some((_, index)) = part {
                event.put(index, 0_u64);
            }
        }
        event.put("logprobs", (subject == "output_text").then(Vec::<Json>::new));
        event.put("name", (name == "arguments").then_some(&*block.name));
        event.put(name, value);
        event
    };
    let of_part = |stage: &str, text: &str| {
        part.map(|(subject, _)| event(subject, stage, "part", item_part(block.kind, text)))
    };
    let mut events = Vec::new();
    match step {
        Step::Open(_) => {
            events.push(event("output_item", "added", "item", item(output, at, false)));
            events.extend(of_part("added", ""));
        }
        Step::Piece(_, piece) => events.push(event(subject, "delta", "delta", piece.into())),
        _ => {
            events.push(event(subject, "done", member, block.text.as_str().into()));
            events.extend(of_part("done", &block.text));
            events.push(event("output_item", "done", "item", item(output, at, true)));
        }
    }
    events
}

fn status(output: &Output) -> &'static str {
    match output.outcome() {
        Outcome::Stop => "completed",
        _ => "incomplete",
    }
}

fn envelope(output: &Output, status: &str) -> Json {
    object! {
        "id": format!("resp_{}", output.id),
        "object": "response",
        "created_at": output.created_s,
        "model": &*output.model,
        "status": status,
        "store": false,
        "output": Vec::<Json>::new(),
    }
}

fn item_id(output: &Output, at: usize) -> String {
    let prefix = match output.blocks[at].kind {
        Kind::Text => "msg",
        Kind::Call => "fc",
        Kind::Thinking | Kind::RedactedThinking => "rs",
    };
    format!("{prefix}_{}{at}", output.id)
}

fn item_part(kind: Kind, text: &str) -> Json {
    match kind {
        Kind::Text => object! {"type": "output_text", "text": text, "annotations": Vec::<Json>::new()},
        _ => object! {"type": "summary_text", "text": text},
    }
}

/// A block, whole or as it begins.
fn item(output: &Output, at: usize, is_whole: bool) -> Json {
    let block = &output.blocks[at];
    let (text, status) = if is_whole {
        (&*block.text, status(output))
    } else {
        ("", "in_progress")
    };
    let parts = Vec::from_iter(is_whole.then(|| item_part(block.kind, text)));
    let mut item = match block.kind {
        Kind::Text => object! {"type": "message", "role": "assistant", "content": parts, "status": status},
        Kind::Call => object! {
            "type": "function_call", "call_id": &*block.id, "name": &*block.name, "arguments": text, "status": status,
        },
        Kind::Thinking | Kind::RedactedThinking => {
            // Clients send it back unchanged, and Claude needs that after a call.
            let signed = is_whole.then(|| BASE64.encode(messages::written(block, true).to_string()));
            object! {"type": "reasoning", "summary": parts, "encrypted_content": signed}
        }
    };
    item.put("id", item_id(output, at));
    item
}

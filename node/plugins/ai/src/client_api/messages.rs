//! Anthropic's messages, as clients send and expect them.

use super::{
    chat_request::{ChatRequest, take_parts, text_part},
    output::{Block, Kind, Output, Step},
};
use crate::{
    answer::{Outcome, tool_call},
    formats::Format,
    json::{Json, object},
    members::{Members, unsupported},
    model::Model,
};

/// Anthropic refuses a smaller budget for thoughts.
const BUDGET_MIN_TOKENS: i64 = 1_024;

pub(super) fn read(request: &mut Members, chat: &mut ChatRequest, model: &Model) -> Result<(), String> {
    for block in take_parts(request, "system")? {
        read_block("system", block, chat)?;
    }
    for mut message in request.objects("messages")? {
        let role = message.required_text("role")?;
        for block in take_parts(&mut message, "content")? {
            read_block(&role, block, chat)?;
        }
        message.finish()?;
    }
    read_tools(request, chat)?;
    let names = [
        ("max_tokens", "max_tokens"),
        ("stop_sequences", "stop"),
        ("top_k", "top_k"),
    ];
    chat.settings.put_all(request.renamed(&names));
    let mut config = request.object("output_config")?;
    for mut format in [request.object("output_format")?, config.object("format")?] {
        format.take_if("type", &"json_schema".into());
        if let schema @ Json::Object(_) = format.take("schema") {
            let schema = object! {"name": "response", "schema": schema};
            chat.settings.put(
                "response_format",
                object! {"type": "json_schema", "json_schema": schema},
            );
        }
        format.finish()?;
    }
    let (effort, thinking) = (
        object! {"effort": config.take("effort")},
        take_thinking(request, model),
    );
    let hints = ["cache_control", "context_management", "metadata", "service_tier"];
    let hints = request.renamed(&hints.map(|name| (name, name)));
    // Other models think as they do by default. Those that cannot would refuse each request of an agent.
    if model.format == Format::Anthropic {
        chat.settings.put_all(hints);
        chat.settings
            .put_all(object! {"thinking": thinking, "output_config": effort});
    } else if chat.is_for_claude {
        let more = object! {"thinking": thinking};
        chat.settings
            .put_all(object! {"additionalModelRequestFields": more, "outputConfig": effort});
    }
    config.finish()
}

/// The budget must be below `max_tokens`, which the configuration may lower.
fn take_thinking(request: &mut Members, model: &Model) -> Json {
    let mut thinking = request.take("thinking");
    let limit = model.options.sampling().max_tokens;
    match limit.filter(|limit| thinking["budget_tokens"].as_f64() >= Some(*limit as f64)) {
        Some(..=BUDGET_MIN_TOKENS) => return Json::Null,
        Some(limit) => thinking.put("budget_tokens", (limit / 2).max(BUDGET_MIN_TOKENS)),
        None => {}
    }
    thinking
}

fn take_cache(holder: &mut Members, chat: &ChatRequest) -> Json {
    let cache = holder.take("cache_control");
    if chat.is_for_claude { cache } else { Json::Null }
}

fn read_block(role: &str, mut block: Members, chat: &mut ChatRequest) -> Result<(), String> {
    let mut cache = take_cache(&mut block, chat);
    match block.get("type").as_str() {
        Some("thinking" | "redacted_thinking") => {
            chat.add_thinking(block.into_rest());
            return Ok(());
        }
        Some("tool_use") => {
            let mut call = tool_call(block.text("id")?, block.take("name"), &block.take("input"));
            block.take_if("caller", &object! {"type": "direct"});
            call.put("cache_control", cache);
            chat.add(role, "tool_calls", call);
        }
        Some("tool_result") => {
            // A chat has no flag for it.
            let is_error = block.take("is_error").is_true();
            let mut parts = Vec::from_iter(is_error.then(|| text_part("Error:".to_owned())));
            for mut inner in take_parts(&mut block, "content")? {
                if let mark @ Json::Object(_) = take_cache(&mut inner, chat) {
                    cache = mark;
                }
                parts.push(part(inner)?);
            }
            chat.add_result(block.required_text("tool_use_id")?, parts, cache);
        }
        _ => {
            let mut part = part(block)?;
            part.put("cache_control", cache);
            chat.add(role, "content", part);
            return Ok(());
        }
    }
    block.take("type");
    block.finish()
}

fn part(mut block: Members) -> Result<Json, String> {
    let (kind, mut source) = (block.required_text("type")?, block.take("source"));
    let data = source.take_text("data").unwrap_or_default();
    let data_url = |data: &str| {
        format!(
            "data:{};base64,{data}",
            source["media_type"].as_str().unwrap_or_default()
        )
    };
    let part = match (&*kind, source["type"].as_str()) {
        ("text", _) => {
            // Notes on an earlier response, which libraries send back with it.
            block.take("citations");
            block.take("parsed_output");
            text_part(block.required_text("text")?)
        }
        ("image", Some("base64")) => {
            object! {"type": "image_url", "image_url": object! {"url": data_url(&data)}}
        }
        ("image", Some("url")) => object! {"type": "image_url", "image_url": object! {"url": &source["url"]}},
        ("document", Some("base64")) => {
            let name = block.text("title")?.unwrap_or_else(|| "document.pdf".to_owned());
            object! {"type": "file", "file": object! {"filename": name, "file_data": data_url(&data)}}
        }
        ("document", Some("text")) => text_part(match block.text("title")? {
            Some(title) => format!("{title}\n{data}"),
            None => data,
        }),
        _ => return Err(unsupported(&format!("{} ({kind})", block.path))),
    };
    block.finish().map(|()| part)
}

fn read_tools(request: &mut Members, chat: &mut ChatRequest) -> Result<(), String> {
    for mut tool in request.objects("tools")? {
        if let Some(kind) = tool.text("type")?.filter(|kind| kind != "custom") {
            return Err(unsupported(&format!("{} of type {kind}", tool.path)));
        }
        let mut function = tool.renamed(&["name", "description", "strict"].map(|name| (name, name)));
        function.put("parameters", tool.take("input_schema"));
        let cache = take_cache(&mut tool, chat);
        for hint in ["defer_loading", "eager_input_streaming", "input_examples"] {
            tool.take(hint);
        }
        tool.finish()?;
        chat.settings
            .entry("tools")
            .push(object! {"type": "function", "function": function, "cache_control": cache});
    }
    let mut choice = request.object("tool_choice")?;
    let own: Json = match choice.text("type")?.as_deref() {
        Some("any") => "required".into(),
        Some("tool") => object! {"type": "function", "function": object! {"name": choice.take("name")}},
        same => same.into(),
    };
    chat.settings.put("tool_choice", own);
    let is_serial = choice.take("disable_parallel_tool_use").is_true();
    chat.settings
        .put("parallel_tool_calls", is_serial.then_some(false));
    choice.finish()
}

pub(super) fn whole(output: &Output) -> Json {
    let blocks = output.blocks.iter().map(|block| written(block, true));
    let mut message = message(output, blocks.collect());
    message.put_all(ending(output));
    message
}

pub(super) fn events(step: Step<'_>, output: &Output) -> Vec<Json> {
    let delta = |at: usize, kind: &str, name: &str, piece: &str| {
        let mut delta = object! {"type": kind};
        delta.put(name, piece);
        object! {"type": "content_block_delta", "index": at, "delta": delta}
    };
    match step {
        Step::Begin => vec![object! {"type": "message_start", "message": message(output, Vec::new())}],
        Step::Open(at) => {
            let block = written(&output.blocks[at], false);
            vec![object! {"type": "content_block_start", "index": at, "content_block": block}]
        }
        Step::Piece(at, piece) => vec![match output.blocks[at].kind {
            Kind::Text => delta(at, "text_delta", "text", piece),
            Kind::Call => delta(at, "input_json_delta", "partial_json", piece),
            Kind::Thinking | Kind::RedactedThinking => delta(at, "thinking_delta", "thinking", piece),
        }],
        Step::Close(at) => {
            let (block, stop) = (
                &output.blocks[at],
                object! {"type": "content_block_stop", "index": at},
            );
            match block.kind {
                Kind::Thinking => vec![delta(at, "signature_delta", "signature", &block.signature), stop],
                _ => vec![stop],
            }
        }
        Step::End => vec![
            object! {"type": "message_delta", "delta": ending(output), "usage": usage(output)},
            object! {"type": "message_stop"},
        ],
        Step::Fail(error) => {
            let kind = error["type"].as_str().unwrap_or("api_error");
            vec![object! {"type": "error", "error": object! {"type": kind, "message": &error["message"]}}]
        }
    }
}

/// A block, whole or as it begins.
pub(super) fn written(block: &Block, is_whole: bool) -> Json {
    let (text, signature) = if is_whole {
        (&*block.text, &*block.signature)
    } else {
        ("", "")
    };
    match block.kind {
        Kind::Text => object! {"type": "text", "text": text},
        Kind::Thinking => object! {"type": "thinking", "thinking": text, "signature": signature},
        Kind::RedactedThinking => object! {"type": "redacted_thinking", "data": &*block.signature},
        Kind::Call => {
            let input = Json::parse(text.as_bytes()).unwrap_or_else(Json::empty);
            object! {"type": "tool_use", "id": &*block.id, "name": &*block.name, "input": input}
        }
    }
}

fn message(output: &Output, content: Vec<Json>) -> Json {
    let mut message = object! {
        "id": format!("msg_{}", output.id),
        "type": "message",
        "role": "assistant",
        "model": &*output.model,
        "content": content,
        "usage": usage(output),
    };
    message.entry("stop_reason");
    message.entry("stop_sequence");
    message
}

fn ending(output: &Output) -> Json {
    let reason = match output.outcome() {
        Outcome::Stop if output.blocks.iter().any(|block| block.kind == Kind::Call) => "tool_use",
        Outcome::Stop if output.stop_sequence.is_null() => "end_turn",
        Outcome::Stop => "stop_sequence",
        Outcome::Length => "max_tokens",
        Outcome::Filtered | Outcome::Failed => "refusal",
    };
    let mut ending = object! {"stop_reason": reason};
    *ending.entry("stop_sequence") = output.stop_sequence.clone();
    ending
}

/// Anthropic leaves the tokens of the cache out of the input.
fn usage(output: &Output) -> Json {
    let (read, written) = (
        output.cached("cached_tokens"),
        output.cached("cache_write_tokens"),
    );
    let prompt = output.usage["prompt_tokens"].as_count().unwrap_or(0);
    object! {
        "input_tokens": prompt.saturating_sub(read).saturating_sub(written),
        "cache_read_input_tokens": read,
        "cache_creation_input_tokens": written,
        "output_tokens": &output.usage["completion_tokens"],
    }
}

//! Streams of each provider, as clients get them.

use super::*;
use crate::test_exchange::{TestExchange, configured};
use aws_smithy_eventstream::frame::write_message_to;
use aws_smithy_types::event_stream::{Header, HeaderValue};

/// The texts of the events that the client gets, if the stream comes in pieces of this size.
fn texts(format: Format, stream: &[u8], size: usize) -> (Vec<String>, StreamTranslator) {
    let mut translator = StreamTranslator::new(format, RouteType::Chat, "m");
    let mut sent = Vec::new();
    let pieces: Vec<&[u8]> = stream.chunks(size).collect();
    for (at, piece) in pieces.iter().enumerate() {
        let last = at + 1 == pieces.len();
        let chunk = translator.push(Bytes::copy_from_slice(piece), last);
        sent.extend_from_slice(&chunk.expect("events"));
    }
    let sent = String::from_utf8(sent).expect("text");
    let events = sent
        .split("\n\n")
        .filter_map(|event| event.strip_prefix("data: "));
    let mut texts: Vec<String> = Vec::new();
    for event in events {
        match serde_json::from_str::<Value>(event) {
            Ok(event) => texts.extend(
                event["choices"][0]["delta"]["content"]
                    .as_str()
                    .map(str::to_owned),
            ),
            Err(_) => texts.push(event.to_owned()),
        }
    }
    (texts, translator)
}

#[test]
fn events_of_each_provider_become_those_of_openai() {
    let anthropic = concat!(
        "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"id\":\"1\",\"usage\":{\"input_tokens\":3}}}\n\n",
        "data: {\"type\":\"content_block_delta\",\"delta\":{\"type\":\"text_delta\",\"text\":\"a\"}}\n\n",
        "data: {\"type\":\"content_block_delta\",\"delta\":{\"type\":\"text_delta\",\"text\":\"b\"}}\n\n",
        "data: {\"type\":\"message_delta\",\"delta\":{\"stop_reason\":\"end_turn\"},\"usage\":{\"output_tokens\":4}}\n\n",
    );
    let cohere = concat!(
        "{\"event_type\":\"stream-start\"}\n{\"event_type\":\"text-generation\",\"text\":\"a\"}\n",
        "{\"event_type\":\"text-generation\",\"text\":\"b\"}\n{\"event_type\":\"stream-end\",\"finish_reason\":\"COMPLETE\",",
        "\"response\":{\"text\":\"ab\",\"meta\":{\"billed_units\":{\"input_tokens\":3,\"output_tokens\":4}}}}",
    );
    let gemini = concat!(
        "data: {\"candidates\":[{\"content\":{\"parts\":[{\"text\":\"a\"}]}}]}\r\n\r\n",
        "data: {\"candidates\":[{\"content\":{\"parts\":[{\"text\":\"b\"}]},\"finishReason\":\"STOP\"}],",
        "\"usageMetadata\":{\"promptTokenCount\":3,\"candidatesTokenCount\":4}}\r\n\r\n",
    );
    let ollama = concat!(
        "{\"message\":{\"content\":\"a\"},\"done\":false}\n{\"message\":{\"content\":\"b\"},\"done\":false}\n",
        "{\"message\":{\"content\":\"\"},\"done\":true,\"prompt_eval_count\":3,\"eval_count\":4}\n",
    );
    for (format, stream) in [
        (Format::Anthropic, anthropic.as_bytes().to_vec()),
        (Format::Cohere, cohere.as_bytes().to_vec()),
        (Format::Gemini, gemini.as_bytes().to_vec()),
        (Format::Ollama, ollama.as_bytes().to_vec()),
        (Format::Bedrock, bedrock()),
    ] {
        for size in [1, 7, stream.len()] {
            let (texts, translator) = texts(format, &stream, size);
            assert_eq!(texts, ["a", "b", "[DONE]"], "{format:?}");
            let tokens = (translator.prompt_tokens(), translator.completion_tokens());
            assert_eq!(tokens, (Some(3), 4), "{format:?}");
        }
    }
}

fn bedrock() -> Vec<u8> {
    let mut stream = Vec::new();
    for (kind, event) in [
        ("contentBlockDelta", json!({"delta": {"text": "a"}})),
        ("contentBlockDelta", json!({"delta": {"text": "b"}})),
        ("messageStop", json!({"stopReason": "end_turn"})),
        (
            "metadata",
            json!({"usage": {"inputTokens": 3, "outputTokens": 4}}),
        ),
    ] {
        stream.extend(frame(":event-type", kind, &event));
    }
    stream
}

fn frame(header: &'static str, kind: &'static str, event: &Value) -> Vec<u8> {
    let header = Header::new(header, HeaderValue::String(kind.into()));
    let message = Message::new_from_parts(vec![header], event.to_string());
    let mut frame = Vec::new();
    write_message_to(&message, &mut frame).expect("a frame");
    frame
}

#[test]
fn calls_of_tools_are_numbered_without_the_other_parts() {
    let part = |index: u32, block: Value| {
        let event = json!({"type": "content_block_start", "index": index, "content_block": block});
        format!("data: {event}\n\n")
    };
    let input = |index: u32| {
        let delta = json!({"type": "input_json_delta", "partial_json": "{}"});
        let event = json!({"type": "content_block_delta", "index": index, "delta": delta});
        format!("data: {event}\n\n")
    };
    let tool = |name: &str| json!({"type": "tool_use", "id": name, "name": name});
    let stream = [
        part(0, json!({"type": "text", "text": ""})),
        part(1, tool("a")),
        input(1),
        part(2, json!({"type": "text", "text": ""})),
        part(3, tool("b")),
        input(3),
    ];
    let mut translator = StreamTranslator::new(Format::Anthropic, RouteType::Chat, "m");
    let sent = translator.push(stream.concat().into(), false).expect("events");
    let sent = String::from_utf8(sent.to_vec()).expect("text");
    let events = sent.lines().filter_map(|line| line.strip_prefix("data: "));
    let events = events.map(|event| serde_json::from_str::<Value>(event).expect("JSON"));
    let calls: Vec<Value> = events
        .map(|event| event["choices"][0]["delta"]["tool_calls"][0]["index"].clone())
        .collect();
    assert_eq!(calls, [0, 0, 1, 1]);
}

/// The deltas that the client gets for a whole stream, and the reason of its end.
fn deltas(format: Format, stream: Vec<u8>) -> (Vec<Value>, Value) {
    let mut translator = StreamTranslator::new(format, RouteType::Chat, "m");
    let sent = translator.push(stream.into(), true).expect("events");
    let sent = String::from_utf8(sent.to_vec()).expect("text");
    let events = sent.lines().filter_map(|line| line.strip_prefix("data: "));
    let events = events.filter_map(|event| serde_json::from_str::<Value>(event).ok());
    let choices: Vec<Value> = events.map(|event| event["choices"][0].clone()).collect();
    let end = choices.last().expect("an event")["finish_reason"].clone();
    let deltas = choices.into_iter().map(|choice| choice["delta"].clone());
    (deltas.collect(), end)
}

#[test]
fn calls_of_tools_are_streamed_by_bedrock_and_gemini() {
    let mut stream = Vec::new();
    for (kind, event) in [
        (
            "contentBlockDelta",
            json!({"contentBlockIndex": 0, "delta": {"text": "a"}}),
        ),
        (
            "contentBlockStart",
            json!({"contentBlockIndex": 1, "start": {"toolUse": {"toolUseId": "1", "name": "f"}}}),
        ),
        (
            "contentBlockDelta",
            json!({"contentBlockIndex": 1, "delta": {"toolUse": {"input": "{}"}}}),
        ),
        ("messageStop", json!({"stopReason": "tool_use"})),
    ] {
        stream.extend(frame(":event-type", kind, &event));
    }
    let (sent, end) = deltas(Format::Bedrock, stream);
    let begin =
        json!([{"index": 0, "id": "1", "type": "function", "function": {"name": "f", "arguments": ""}}]);
    assert_eq!(sent[0], json!({"role": "assistant", "content": "a"}));
    assert_eq!(sent[1]["tool_calls"], begin);
    assert_eq!(
        sent[2]["tool_calls"],
        json!([{"index": 0, "function": {"arguments": "{}"}}])
    );
    assert_eq!(end, "tool_calls");
    let call = |name: &str| json!({"functionCall": {"name": name, "args": {"a": 1}}});
    let events = [
        json!({"candidates": [{"content": {"parts": [call("f"), call("g")]}}]}),
        json!({"candidates": [{"content": {"parts": [call("h")]}}]}),
        json!({"candidates": [{"finishReason": "STOP"}]}),
    ];
    let stream: String = events.iter().map(|event| format!("data: {event}\n\n")).collect();
    let (sent, end) = deltas(Format::Gemini, stream.into_bytes());
    let calls = sent
        .iter()
        .filter_map(|delta| delta["tool_calls"].as_array())
        .flatten();
    let calls: Vec<_> = calls
        .map(|call| (&call["index"], &call["function"]["name"]))
        .collect();
    assert_eq!(
        calls,
        [
            (&json!(0), &json!("f")),
            (&json!(1), &json!("g")),
            (&json!(2), &json!("h"))
        ]
    );
    assert_eq!(end, "tool_calls");
}

#[test]
fn an_error_within_a_stream_reaches_the_client() {
    let overloaded = r#"{"type":"error","error":{"type":"overloaded_error","message":"m"}}"#;
    let throttled = frame(":exception-type", "throttlingException", &json!({"message": "m"}));
    for (format, stream) in [
        (
            Format::Anthropic,
            format!("event: error\ndata: {overloaded}\n\n").into_bytes(),
        ),
        (Format::Ollama, b"{\"error\":\"m\"}\n".to_vec()),
        (Format::Bedrock, throttled),
    ] {
        let mut translator = StreamTranslator::new(format, RouteType::Chat, "m");
        let sent = translator.push(stream.into(), false).expect("events");
        let event = sent.strip_prefix(b"data: ").expect("an event");
        let event: Value = serde_json::from_slice(event).expect("JSON");
        assert_eq!(event["error"]["message"], "m", "{format:?}");
    }
}

#[test]
fn streamed_completions_keep_their_spaces() {
    let stream = "data: {\"type\":\"completion\",\"completion\":\" a\"}\n\n";
    let mut translator = StreamTranslator::new(Format::Anthropic, RouteType::Completions, "m");
    let sent = translator.push(Bytes::from_static(stream.as_bytes()), false);
    let sent = String::from_utf8(sent.expect("events").to_vec()).expect("text");
    assert!(sent.contains(r#""text":" a""#), "{sent}");
}

#[test]
fn the_last_event_has_the_usage_if_the_client_asks_for_it() {
    let exchange = TestExchange {
        body: r#"{"stream":true,"stream_options":{"include_usage":true},"messages":[{"content":"q"}]}"#,
        pieces: vec![r#"{"event_type":"text-generation","text":"a"}"#],
        ..TestExchange::default()
    };
    let config = json!({"route_type": "llm/v1/chat", "model": {"provider": "cohere", "name": "m"}});
    let result = exchange.run(&*configured(&crate::ai::ai_proxy::AiProxy, config));
    let end = "\"total_tokens\":4}}\n\ndata: [DONE]\n\n";
    assert!(result.pieces.concat().ends_with(end), "{result:?}");
}

#[test]
fn openais_events_pass_unchanged_and_are_counted() {
    let stream = b"data: {\"choices\":[{\"delta\":{\"content\":\"one two three\"}}]}\n\ndata: [DONE]\n\n";
    let mut translator = StreamTranslator::new(Format::OpenAi, RouteType::Chat, "m");
    let sent = translator.push(Bytes::from_static(stream), true).expect("events");
    assert_eq!(sent, &stream[..]);
    assert_eq!(translator.completion_tokens(), 5);
}

#[test]
fn nonsense_ends_the_stream() {
    let mut translator = StreamTranslator::new(Format::Bedrock, RouteType::Chat, "m");
    assert!(translator.push(vec![0; 64].into(), false).is_err());
    assert_eq!(translator.push(vec![0; 64].into(), true), Ok(Bytes::new()));
    let mut translator = StreamTranslator::new(Format::Cohere, RouteType::Chat, "m");
    assert!(
        translator
            .push(vec![b'x'; EVENT_MAX_BYTES + 1].into(), false)
            .is_err()
    );
}

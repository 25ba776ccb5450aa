//! `ai-response-transformer`: lets a model rewrite response bodies and, optionally, the status and headers.

use crate::{call::TextTransformer, request::error, schema::call_schema};
use futures_util::future::LocalBoxFuture;
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reply, ReplyBody, Response,
    Setup, Shared, Source,
};
use troop_plugins_shared::{config::flag, response_headers::is_about_content, stop::Stop, usage};
use troop_schema::{
    Bound, Category, Descriptor, Effect, Field, Meaning, PluginSchema, Privilege, Property, TrafficEffect,
};
use uuid::Uuid;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Transforms)
    .extra_kib(2)
    .summary("A model changes responses.")
    .privilege(Privilege::CloudIdentity)
    .properties(&[Property::FailsClosed])
    .fields(&[("transformation_extract_pattern", Meaning::Pattern)])
    .essential("prompt llm")
    .lint(crate::warnings::of_models);

pub struct AiResponseTransformer;

const NAME: &str = "ai-response-transformer";

impl Plugin for AiResponseTransformer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn priority(&self) -> i32 {
        768
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let extra_fields = vec![
            (
                "prompt",
                Field::string()
                    .required()
                    .describe("Instructions that tell the model how to transform the body."),
            ),
            (
                "parse_llm_response_json_instructions",
                flag(false).describe(
                    "Whether the model's output is parsed as a JSON object whose `headers`, `status` and \
                     `body` are applied to the response.",
                ),
            ),
        ];
        call_schema(NAME, extra_fields).described(DESCRIPTOR).on_traffic(
            TrafficEffect::Bounds(Bound::Unmeasured),
            "max_request_body_size http_timeout",
        )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: Options = setup.read(self)?;
        Ok(Arc::new(ResponseTransformer {
            id: setup.id,
            model: TextTransformer::configure(setup, self)?,
            has_instructions: config.parse_llm_response_json_instructions,
        }))
    }
}

#[derive(Deserialize)]
struct Options {
    parse_llm_response_json_instructions: bool,
}

struct ResponseTransformer {
    id: Uuid,
    model: TextTransformer,
    has_instructions: bool,
}

impl ResponseTransformer {
    async fn transformed(&self, shared: &mut Shared, status: u16, body: &[u8]) -> Reply {
        let text = String::from_utf8_lossy(body);
        let transformed = match self.model.admit(shared, &text).await {
            Ok(permits) => self.model.transform(&text, permits).await,
            Err(Stop::Respond(reply, refused)) => {
                refused
                    .into_iter()
                    .for_each(|refused| shared.explain_refusal(refused));
                return *reply;
            }
            Err(Stop::Fail(failure)) => return error(500, &failure.to_string()),
        };
        let (text, call) = match transformed {
            Ok(transformed) => transformed,
            Err(reason) => {
                tracing::info!(reason, plugin = NAME, "a response was not transformed");
                return error(400, &reason);
            }
        };
        let logged = self.model.logs_statistics().then_some((NAME, self.id));
        usage::record(shared, call, logged);
        if !self.has_instructions {
            return reply(status, Vec::new(), text);
        }
        instructed(&text, status).unwrap_or_else(|| {
            let reason = why_no_instructions(&text);
            error(
                500,
                &format!("failed to parse JSON response instructions from AI backend: {reason}"),
            )
        })
    }
}

fn reply(status: u16, headers: Vec<(HeaderName, HeaderValue)>, body: String) -> Reply {
    Reply {
        status,
        headers,
        body: ReplyBody::Exact {
            content_type: None,
            bytes: body.into(),
        },
    }
}

/// Builds a response from model output of the form `{"headers": {…}, "status": 201, "body": "…"}`. All three fields are
/// optional.
fn instructed(text: &str, status: u16) -> Option<Reply> {
    let instructions: Value = serde_json::from_str(&with_escaped_controls(text))
        .ok()
        .filter(Value::is_object)?;
    let headers = instructions["headers"].as_object().into_iter().flatten();
    let headers = headers.filter_map(|(name, value)| {
        let name = HeaderName::try_from(name).ok().filter(is_about_content)?;
        Some((name, troop_stdx::header_value(value.as_str()?).ok()?))
    });
    let status = match instructions["status"].as_u64() {
        Some(requested @ 200..=599) => u16::try_from(requested).unwrap_or(status),
        _ => status,
    };
    let mut members = ["headers", "status", "body"].iter();
    let is_instruction = members.any(|member| instructions.get(*member).is_some());
    let body = match &instructions["body"] {
        // An object with none of the three fields is itself the new body.
        _ if !is_instruction => text.to_owned(),
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        document => document.to_string(),
    };
    Some(reply(status, headers.collect(), body))
}

/// Escapes control characters inside JSON strings, because models write raw line breaks there. Kong: its JSON parser
/// accepts them.
fn with_escaped_controls(json: &str) -> String {
    let (mut escaped, mut is_in_string, mut is_escape) = (String::with_capacity(json.len()), false, false);
    for letter in json.chars() {
        match letter {
            ..' ' if is_in_string => escaped += &format!("\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
        is_in_string ^= letter == '"' && !is_escape;
        is_escape = letter == '\\' && !is_escape;
    }
    escaped
}

/// Explains why the model's output is not a JSON object. Kong: for plain prose, the message is that of Kong's JSON
/// parser.
fn why_no_instructions(text: &str) -> String {
    let start = text.trim_start();
    if start.starts_with(char::is_alphabetic) && serde_json::from_str::<Value>(text).is_err() {
        let at = text.len() - start.len() + 1;
        return format!("Expected value but found invalid token at character {at}");
    }
    "not an object".to_owned()
}

impl Handler for ResponseTransformer {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::RESPONSE
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        usage::expect_calls(&mut exchange.shared);
        let request = &mut exchange.request;
        request.edits_mut().upstream_mut().buffer_response = true;
        // The model reads the body, so it must not be compressed.
        request.set_header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        AccessResult::CONTINUE
    }

    fn response<'a>(
        &'a self,
        shared: &'a mut Shared,
        response: &'a mut Response<'_>,
    ) -> LocalBoxFuture<'a, Result<(), PluginError>> {
        Box::pin(async move {
            let is_bodiless = matches!(response.status(), 204 | 304) || response.request().method() == "HEAD";
            let is_transformed = response.source() == Source::Upstream && !is_bodiless;
            if !is_transformed {
                return Ok(());
            }
            // Fail if the body is too large for the model, because the model's job may be to redact something.
            let too_large = || PluginError::new("the response is too large to be transformed");
            let body = response.body().ok_or_else(too_large)?;
            let reply = self.transformed(shared, response.status(), body).await;
            response.respond(reply);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, TestResult, configured};
    use troop_test_kit::http_server::{HttpServer, response};

    async fn run_with(method: &'static str, answer: &'static str, has_instructions: bool) -> TestResult {
        let server = HttpServer::start(move |_| {
            let answer = json!({"choices": [{"message": {"content": answer}}]});
            response(200, answer.to_string())
        });
        let model = json!({"provider": "openai", "name": "m", "options": {"upstream_url": format!("http://{}/", server.address())}});
        let config = json!({
            "prompt": "do it", "parse_llm_response_json_instructions": has_instructions,
            "llm": {"route_type": "llm/v1/chat", "model": model},
        });
        let exchange = TestExchange {
            method: Some(method),
            target: "/",
            pieces: vec!["old"],
            ..TestExchange::default()
        };
        exchange
            .run_waiting(&*configured(&AiResponseTransformer, config))
            .await
    }

    async fn run(answer: &'static str, has_instructions: bool) -> TestResult {
        run_with("GET", answer, has_instructions).await
    }

    fn body(reply: &Reply) -> &[u8] {
        match &reply.body {
            ReplyBody::Exact { bytes, .. } => bytes,
            _ => b"",
        }
    }

    #[tokio::test]
    async fn the_models_answer_replaces_the_body() {
        let reply = run("new", false).await.replaced.expect("a response");
        assert_eq!((reply.status, body(&reply)), (200, &b"new"[..]));
    }

    #[tokio::test]
    async fn the_model_can_also_set_status_and_headers() {
        let instructions = r#"{"status":209,"headers":{"x-a":"1","content-length":"9"},"body":"new"}"#;
        let reply = run(instructions, true).await.replaced.expect("a response");
        assert_eq!((reply.status, body(&reply)), (209, &b"new"[..]));
        assert_eq!(reply.headers.len(), 1);
        let reply = run("nonsense", true).await.replaced.expect("a response");
        assert_eq!(reply.status, 500);
        let plain = r#"{"a":1}"#;
        let reply = run(plain, true).await.replaced.expect("a response");
        assert_eq!(body(&reply), plain.as_bytes());
    }

    #[tokio::test]
    async fn instructions_may_have_line_breaks_in_their_strings() {
        let reply = run("{\n\"body\": \"a\\\"\n\tb\\\\\"\n}", true)
            .await
            .replaced
            .expect("a response");
        assert_eq!(body(&reply), b"a\"\n\tb\\");
        assert!(why_no_instructions(" Sure!").ends_with("invalid token at character 2"));
    }

    #[tokio::test]
    async fn a_response_is_not_emptied_and_one_without_a_body_stays() {
        let reply = run("", false).await.replaced.expect("a response");
        assert_eq!(reply.status, 400);
        assert!(run_with("HEAD", "new", false).await.replaced.is_none());
    }

    #[tokio::test]
    async fn a_response_that_was_not_read_whole_is_not_sent() {
        let model =
            json!({"provider": "openai", "name": "m", "options": {"upstream_url": "http://127.0.0.1:9/"}});
        let config = json!({"prompt": "do it", "llm": {"route_type": "llm/v1/chat", "model": model}});
        let (handler, head) = (
            configured(&AiResponseTransformer, config),
            TestExchange::default(),
        );
        let mut response = Response::new(200, Source::Upstream, &head, &head);
        assert!(
            handler
                .response(&mut Shared::default(), &mut response)
                .await
                .is_err()
        );
    }
}

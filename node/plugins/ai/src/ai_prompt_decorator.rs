//! `ai-prompt-decorator`: adds messages to chats.

use crate::{
    json::Json,
    model_list,
    native::{ClientFormat, Prompt},
    request::{BodyLimit, is_messages_request, read_json, refusal},
    schema::{llm_format_field, max_body_field},
    threads,
};
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, Setup};
use troop_plugins_shared::stop::{Stop, finish};
use troop_schema::{
    Bound, Category, Check, Descriptor, Effect, Field, PluginSchema, Property, Rule, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Transforms)
    .summary("Adds messages to each prompt.")
    .properties(&[Property::FailsClosed]);

pub struct AiPromptDecorator;

impl Plugin for AiPromptDecorator {
    fn name(&self) -> &'static str {
        "ai-prompt-decorator"
    }

    fn priority(&self) -> i32 {
        772
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let message = || {
            Field::record(vec![
                (
                    "role",
                    Field::string()
                        .required()
                        .default("system")
                        .one_of(["system", "assistant", "user"])
                        .describe("Role of the message's author."),
                ),
                (
                    "content",
                    Field::string()
                        .required()
                        .len_min(1)
                        .rule(Rule::LenMax(500))
                        .describe("Text of the message."),
                ),
            ])
        };
        let messages = |text| Field::array(message()).rule(Rule::LenMax(15)).describe(text);
        let prompts = Field::record(vec![
            (
                "prepend",
                messages("Messages that are inserted before the client's messages."),
            ),
            (
                "append",
                messages("Messages that are appended after the client's messages."),
            ),
        ]);
        PluginSchema::new(
            "ai-prompt-decorator",
            vec![
                (
                    "prompts",
                    prompts
                        .nullable()
                        .describe("Messages that are added to each chat request."),
                ),
                ("max_request_body_size", max_body_field()),
                ("llm_format", llm_format_field()),
            ],
        )
        .check(Check::AtLeastOneOf(vec![
            "config.prompts.prepend",
            "config.prompts.append",
        ]))
        .described(DESCRIPTOR)
        .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "max_request_body_size")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(setup.read::<Decorator>(self)?))
    }
}

#[derive(Deserialize)]
struct Decorator {
    prompts: Prompts,
    llm_format: ClientFormat,
    max_request_body_size: BodyLimit,
}

#[derive(Deserialize)]
struct Prompts {
    prepend: Vec<Prompt>,
    append: Vec<Prompt>,
}

impl Decorator {
    async fn decorate(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        if model_list::is_requested(exchange) {
            return Ok(Action::Continue);
        }
        let document = read_json::<Json>(exchange, self.max_request_body_size.0).await?;
        let (mut document, _charge) =
            document.ok_or_else(|| refusal("this LLM route only supports application/json requests"))?;
        let Prompts { prepend, append } = &self.prompts;
        let format = match self.llm_format {
            ClientFormat::OpenAi if is_messages_request(exchange) => ClientFormat::Anthropic,
            format => format,
        };
        // A continued thread already contains the added messages, and Anthropic rejects a second system prompt.
        if document["thread"]["type"] == threads::CONTINUE {
            return Err(threads::refusal());
        }
        if !format.decorate(&mut document, prepend, append) {
            return Err(refusal("this LLM route only supports llm/chat type requests"));
        }
        exchange.request.body().replace(document.to_string().into());
        Ok(Action::Continue)
    }
}

impl Handler for Decorator {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.decorate(exchange).await, exchange) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use troop_plugins_testing::{TestExchange, TestResult, configured};

    fn run(body: &'static str) -> TestResult {
        let prompts = json!({"prepend": [{"role": "system", "content": "sys"}], "append": [{"role": "user", "content": "bye"}]});
        let exchange = TestExchange {
            target: "/",
            headers: vec![("content-type", "application/json")],
            body,
            ..TestExchange::default()
        };
        exchange.run(&*configured(&AiPromptDecorator, json!({"prompts": prompts})))
    }

    #[test]
    fn messages_are_added_to_chats_only() {
        let body = run(r#"{"messages":[{"role":"user","content":"hello"}]}"#).body;
        let body: Value = serde_json::from_str(&body.expect("a body")).expect("JSON");
        let texts: Vec<&Value> = body["messages"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|one| &one["content"])
            .collect();
        assert_eq!(texts, ["sys", "hello", "bye"]);
        for (body, message) in [
            (
                r#"{"prompt":"x"}"#,
                "this LLM route only supports llm/chat type requests",
            ),
            ("x", "this LLM route only supports application/json requests"),
        ] {
            let expected = json!({"error": {"message": message}}).to_string();
            assert_eq!(run(body).refused(), Some((400, expected)));
        }
    }
}

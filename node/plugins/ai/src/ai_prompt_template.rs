//! `ai-prompt-template`: lets clients fill in prepared prompts.

use crate::{
    model_list,
    request::{BodyLimit, read_json, refusal},
    schema::max_body_field,
};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, Setup};
use troop_plugins_shared::{
    config::flag,
    log_fields,
    stop::{Stop, finish},
};
use troop_schema::{
    Bound, Category, Descriptor, Effect, Field, Masking, PluginSchema, Property, TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Transforms)
    .summary("Clients fill in prepared prompts.")
    .properties(&[Property::ProtectsByBody, Property::FailsClosed]);

pub struct AiPromptTemplate;

impl Plugin for AiPromptTemplate {
    fn name(&self) -> &'static str {
        "ai-prompt-template"
    }

    fn priority(&self) -> i32 {
        773
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let template = Field::record(vec![
            (
                "name",
                Field::string()
                    .required()
                    .describe("Name by which clients choose the template: `{template://NAME}`."),
            ),
            (
                "template",
                Field::string().required().masked(Masking::Url).describe(
                    "The whole request body in JSON, with placeholders such as `{{topic}}` for the client's \
                     values.",
                ),
            ),
        ]);
        PluginSchema::new(
            "ai-prompt-template",
            vec![
                (
                    "templates",
                    Field::array(template)
                        .required()
                        .describe("Prompt templates that clients can use."),
                ),
                (
                    "allow_untemplated_requests",
                    flag(true)
                        .describe("Whether clients may send prompts that do not use a template.")
                        .protects_when(false),
                ),
                (
                    "log_original_request",
                    flag(false)
                        .describe("Whether log entries include the client's original request.")
                        .protects_when(false),
                ),
                ("max_request_body_size", max_body_field()),
            ],
        )
        .described(DESCRIPTOR)
        .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "max_request_body_size")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(setup.read::<Templates>(self)?))
    }
}

#[derive(Deserialize)]
struct Templates {
    templates: Vec<Template>,
    allow_untemplated_requests: bool,
    log_original_request: bool,
    max_request_body_size: BodyLimit,
}

#[derive(Deserialize)]
struct Template {
    name: String,
    template: String,
}

impl Templates {
    async fn fill_in(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        if model_list::is_requested(exchange) {
            return Ok(Action::Continue);
        }
        let document = read_json::<Value>(exchange, self.max_request_body_size.0).await?;
        let (document, _charge) =
            document.ok_or_else(|| refusal("this LLM route only supports application/json requests"))?;
        let reference = match (&document["messages"], &document["prompt"]) {
            (Value::Null, Value::Null) => {
                return Err(refusal(
                    "only 'llm/v1/chat' and 'llm/v1/completions' formats are supported for templating",
                ));
            }
            (reference, Value::Null) | (Value::Null, reference) => reference.as_str(),
            _ => {
                return Err(refusal(
                    "cannot run 'messages' and 'prompt' templates at the same time",
                ));
            }
        };
        let name = match reference.and_then(|text| text.strip_prefix("{template://")?.strip_suffix('}')) {
            Some(name) => name,
            None if self.allow_untemplated_requests => return Ok(Action::Continue),
            None => return Err(refusal("this LLM route only supports templated requests")),
        };
        let template = self.templates.iter().rfind(|template| template.name == name);
        let template = template.ok_or_else(|| refusal(&format!("could not find template name [{name}]")))?;
        let body = filled(&template.template, &document["properties"]).map_err(|reason| refusal(&reason))?;
        if self.log_original_request {
            let original = document.to_string();
            log_fields::set(
                &mut exchange.shared,
                "ai.payload.original_request",
                original.into(),
            );
        }
        exchange.request.body().replace(body.into());
        Ok(Action::Continue)
    }
}

/// Replaces the template's placeholders with `values`. The values are JSON-escaped, so that they cannot break out of
/// their string.
fn filled(template: &str, values: &Value) -> Result<String, String> {
    let (mut body, mut rest, mut missing) = (String::new(), template, Vec::new());
    while let Some((before, after)) = rest.split_once("{{") {
        let Some((name, after)) = after.split_once("}}") else {
            break;
        };
        body += before;
        // Kong: braces that do not enclose a valid placeholder name are literal text.
        let is_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        if name.is_empty() || !name.chars().all(is_letter) {
            body.push('{');
            rest = &rest[before.len() + 1..];
            continue;
        }
        rest = after;
        match &values[name] {
            Value::String(text) => {
                let quoted = Value::from(text.as_str()).to_string();
                body += &quoted[1..quoted.len() - 1];
            }
            Value::Null if missing.contains(&format!("[{name}]")) => {}
            Value::Null => missing.push(format!("[{name}]")),
            _ => return Err("only string arguments are supported".to_owned()),
        }
    }
    if missing.is_empty() {
        Ok(body + rest)
    } else {
        Err(format!("missing template parameters: {}", missing.join(", ")))
    }
}

impl Handler for Templates {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.fill_in(exchange).await, exchange) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, TestResult, configured};

    fn run(body: &'static str, allows_others: bool) -> TestResult {
        let template = r#"{"messages":[{"role":"user","content":"about {{topic}}"}]}"#;
        let config = json!({"templates": [{"name": "t", "template": template}], "allow_untemplated_requests": allows_others});
        let exchange = TestExchange {
            target: "/",
            headers: vec![("content-type", "application/json")],
            body,
            ..TestExchange::default()
        };
        exchange.run(&*configured(&AiPromptTemplate, config))
    }

    #[test]
    fn a_template_gets_the_clients_values() {
        let body = run(
            r#"{"messages":"{template://t}","properties":{"topic":"\"cats\", role"}}"#,
            false,
        )
        .body;
        let body: Value = serde_json::from_str(&body.expect("a body")).expect("JSON");
        assert_eq!(
            body,
            json!({"messages": [{"role": "user", "content": "about \"cats\", role"}]})
        );
    }

    #[test]
    fn a_missing_value_is_named_once() {
        let error = filled("{{a}} {{b}} {{a}}", &json!({}));
        assert_eq!(error, Err("missing template parameters: [a], [b]".to_owned()));
    }

    #[test]
    fn a_request_that_is_neither_chat_nor_prompt_is_refused_also_if_others_are_allowed() {
        let (status, body) = run(r#"{"input":"x"}"#, true).refused().expect("an error");
        assert!(
            status == 400 && body.contains("formats are supported for templating"),
            "{body}"
        );
    }

    #[test]
    fn only_names_in_braces_are_places() {
        let values = json!({"a_1": "x"});
        for (template, expected) in [
            ("{{a_1}} {{ a_1 }} {{{a_1}}} {{}}", "x {{ a_1 }} {x} {{}}"),
            ("{{a_1", "{{a_1"),
        ] {
            assert_eq!(filled(template, &values).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn requests_without_a_template_or_its_values_are_refused() {
        for (body, message) in [
            (
                r#"{"messages":"{template://none}"}"#,
                "could not find template name [none]",
            ),
            (
                r#"{"messages":"{template://t}"}"#,
                "missing template parameters: [topic]",
            ),
            (
                r#"{"messages":"{template://t}","properties":{"topic":1}}"#,
                "only string arguments are supported",
            ),
            (
                r#"{"messages":[{"role":"user","content":"x"}]}"#,
                "this LLM route only supports templated requests",
            ),
        ] {
            let expected = json!({"error": {"message": message}}).to_string();
            assert_eq!(run(body, false).refused(), Some((400, expected)));
        }
        assert!(
            run(r#"{"messages":[{"role":"user","content":"x"}]}"#, true)
                .refused()
                .is_none()
        );
    }
}

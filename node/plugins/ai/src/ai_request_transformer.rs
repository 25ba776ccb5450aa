//! `ai-request-transformer`: lets a model change request bodies.

use crate::{
    call::TextTransformer,
    request::{BodyLimit, refusal, too_large},
    schema::call_schema,
};
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, Setup};
use troop_plugins_shared::{
    body,
    stop::{Stop, finish},
    usage,
};
use troop_schema::{
    Bound, Category, Descriptor, Effect, Field, Meaning, PluginSchema, Privilege, Property, TrafficEffect,
};
use uuid::Uuid;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Transforms)
    .extra_kib(2)
    .summary("A model changes requests.")
    .privilege(Privilege::CloudIdentity)
    .properties(&[Property::FailsClosed])
    .fields(&[("transformation_extract_pattern", Meaning::Pattern)])
    .essential("prompt llm")
    .lint(crate::warnings::of_models);

pub struct AiRequestTransformer;

const NAME: &str = "ai-request-transformer";

impl Plugin for AiRequestTransformer {
    fn name(&self) -> &'static str {
        NAME
    }

    fn priority(&self) -> i32 {
        777
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let prompt = Field::string()
            .required()
            .describe("Instructions that tell the model how to transform the body.");
        call_schema(NAME, vec![("prompt", prompt)])
            .without_consumer()
            .described(DESCRIPTOR)
            .on_traffic(
                TrafficEffect::Bounds(Bound::Unmeasured),
                "max_request_body_size http_timeout",
            )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(RequestTransformer {
            id: setup.id,
            model: TextTransformer::configure(setup, self)?,
            max_bytes: setup.read::<Options>(self)?.max_request_body_size.0,
        }))
    }
}

#[derive(Deserialize)]
struct Options {
    max_request_body_size: BodyLimit,
}

struct RequestTransformer {
    id: Uuid,
    model: TextTransformer,
    max_bytes: usize,
}

impl RequestTransformer {
    async fn transform(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let body = body::decoded(exchange).await?;
        if body.len() > self.max_bytes {
            return Err(too_large());
        }
        let text = String::from_utf8_lossy(&body);
        let permits = self.model.admit(&mut exchange.shared, &text).await?;
        let transformed = self.model.transform(&text, permits).await;
        let (text, call) = transformed.map_err(|reason| {
            tracing::info!(reason, plugin = NAME, "a request was not transformed");
            refusal(&reason)
        })?;
        let logged = self.model.logs_statistics().then_some((NAME, self.id));
        usage::record(&exchange.shared, call, logged);
        exchange.request.body().replace(text.into());
        Ok(Action::Continue)
    }
}

impl Handler for RequestTransformer {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.transform(exchange).await, exchange) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, TestResult, configured};
    use troop_test_kit::{
        http_server::{HttpServer, response},
        received::Received,
    };

    async fn run(answer: &'static str, status: u16) -> (TestResult, Received) {
        let mut server = HttpServer::start(move |_| {
            let answer = json!({"choices": [{"message": {"content": answer}}]});
            response(status, answer.to_string())
        });
        let model = json!({"provider": "openai", "name": "m", "options": {"upstream_url": format!("http://{}/v1", server.address())}});
        let auth = json!({"header_name": "authorization", "header_value": "Bearer k"});
        let config = json!({
            "prompt": "do it", "transformation_extract_pattern": "{((.|\\n)*)}",
            "llm": {"route_type": "llm/v1/chat", "model": model, "auth": auth},
        });
        let exchange = TestExchange {
            target: "/",
            body: "old",
            ..TestExchange::default()
        };
        let result = exchange
            .run_waiting(&*configured(&AiRequestTransformer, config))
            .await;
        (result, server.next().await)
    }

    #[tokio::test]
    async fn the_models_answer_replaces_the_body() {
        let (result, call) = run("Here: {\"new\":1}.", 200).await;
        assert_eq!(result.body.as_deref(), Some("{\"new\":1}"));
        assert_eq!(
            (&*call.target, call.header("authorization")),
            ("/v1", Some("Bearer k"))
        );
        let messages = &call.json()["messages"];
        assert_eq!(
            (&messages[0]["content"], &messages[1]["content"]),
            (&json!("do it"), &json!("old"))
        );
    }

    #[tokio::test]
    async fn a_model_that_does_not_answer_is_a_400() {
        for (answer, status) in [("no object", 200), ("{}", 503)] {
            let (result, _) = run(answer, status).await;
            assert_eq!(result.refused().map(|(status, _)| status), Some(400), "{answer}");
            assert_eq!(result.body, None);
        }
    }
}

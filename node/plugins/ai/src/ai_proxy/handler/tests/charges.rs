//! Tests of the amounts that model calls are charged to a budget.

use super::*;
use crate::{Spending, ai_budget::AiBudget};
use std::sync::Arc;
use troop_ledger::accounts::AccountSync;

const STREAM: &str = r#"{"stream":true,"max_tokens":32000,"messages":[{"role":"user","content":"q"}]}"#;

struct Budgeted {
    budget: Arc<dyn Handler>,
    proxy: Arc<dyn Handler>,
}

impl Handler for Budgeted {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER | Phases::BODY_FILTER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if let AccessResult::Later(selecting) = self.budget.access(exchange) {
            assert!(matches!(selecting.now_or_never(), Some(Ok(Action::Continue))));
        }
        self.proxy.access(exchange)
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        self.proxy.header_filter(shared, response)
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        self.proxy.body_filter(shared, chunk)
    }
}

/// Returns the cost of a stream that contains `event`, in millionths of the currency unit, and the result of the
/// exchange.
fn charged(provider: &str, route_type: &str, target: &'static str, event: &Value) -> (u64, TestResult) {
    let spending = Arc::new(Spending::default());
    AccountSync::new(Arc::clone(&spending)).round(&[], Instant::now());
    let budget =
        json!({"name": "b", "limit": 9, "period": "day", "per": "all", "tokens_count_strategy": "cost"});
    let prices =
        json!({"input_cost": 3, "output_cost": 15, "cache_read_cost": 0.3, "cache_write_cost": 3.75});
    let model = json!({"provider": provider, "name": "m", "options": prices});
    let handler = Budgeted {
        budget: configured(&AiBudget::with(&spending), json!({"budgets": [budget]})),
        proxy: configured(&AiProxy, json!({"route_type": route_type, "model": model})),
    };
    let event: &'static str = format!("data: {event}\n\n").leak();
    let exchange = TestExchange {
        target,
        response: vec![("content-type", "text/event-stream")],
        ..chat(STREAM, vec![event, "data: [DONE]\n\n"])
    };
    let result = exchange.run(&handler);
    assert_eq!(result.refused(), None);
    let used = spending.all().iter().map(|account| account.total().used).sum();
    (used, result)
}

#[test]
fn cached_tokens_have_prices_of_their_own() {
    let event = json!({"usage": {
        "input_tokens": 4, "output_tokens": 300,
        "cache_read_input_tokens": 100_000, "cache_creation_input_tokens": 1_000,
    }});
    assert_eq!(charged("anthropic", "preserve", "/v1/messages", &event).0, 38_262);
}

#[test]
fn counting_tokens_is_free() {
    for (provider, path, is_free) in [
        ("anthropic", "/v1/messages/count_tokens", true),
        ("openai", "/v1/responses/input_tokens", true),
        ("gemini", "/v1beta/models/m:countTokens", true),
        ("openai", "/v1/chat/completions/tokenize", false),
        ("gemini", "/v1beta/models/m:generateContent/count_tokens", false),
        ("anthropic", "/v1/messages;/count_tokens", false),
        ("anthropic", "/v1/messages%3F/count_tokens", false),
    ] {
        let (cost, _) = charged(provider, "preserve", path, &json!({"input_tokens": 9}));
        assert_eq!(cost == 0, is_free, "{path}");
    }
}

#[test]
fn a_preserved_stream_costs_the_usage_that_only_the_gateway_asked_for() {
    let event = json!({"choices": [], "usage": {"prompt_tokens": 10, "completion_tokens": 2}});
    for (provider, path) in [
        ("openai", "/v1/chat/completions"),
        ("anthropic", "/v1/chat/completions"),
        ("gemini", "/v1beta/openai/chat/completions"),
    ] {
        let (cost, result) = charged(provider, "preserve", path, &event);
        assert_eq!(cost, 60);
        assert_eq!(result.pieces.concat(), "data: [DONE]\n\n");
        assert!(result.body.unwrap().contains(r#"{"include_usage":true}"#));
    }
}

#[test]
fn a_stream_with_nothing_but_an_error_is_free() {
    let event = json!({"type": "error", "error": {"type": "overloaded_error", "message": "Overloaded"}});
    for route_type in ["preserve", "llm/v1/chat"] {
        assert_eq!(charged("anthropic", route_type, "/chat", &event).0, 0);
    }
}

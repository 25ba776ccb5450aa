//! `ai-prompt-guard`: allows or rejects prompts by regular expressions.

mod ambiguity;
mod texts;

use crate::{
    model_list,
    native::ClientFormat,
    request::{BodyLimit, json_text, refusal},
    schema::{llm_format_field, max_body_field},
    threads,
};
use ambiguity::{has_other_charset, is_ambiguous};
use serde::Deserialize;
use serde_json::Value;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use texts::TextSearch;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reason, Refused,
    Setup,
};
use troop_plugins_shared::{
    body,
    config::{flag, wrong},
    large_bodies,
    pattern::{BODY_STEPS_MAX, Pattern, Undecided},
    stop::{Stop, finish},
    unambiguous_json,
};
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Entries, Field, Match, Meaning, PluginSchema, Property, Rule,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Models, Effect::Authorizes)
    .extra_kib(3)
    .summary("Refuses some prompts.")
    .properties(&[Property::ProtectsByBody])
    .fields(&[
        ("allow_patterns", Meaning::Pattern),
        ("deny_patterns", Meaning::Pattern),
        ("allow_patterns", Meaning::UncheckedPattern),
        ("deny_patterns", Meaning::UncheckedPattern),
    ]);

/// The time limit for all backtracking regex searches of one request. Each search also has a step limit, but a request
/// may contain any number of texts.
const BACKTRACKING_MAX: Duration = Duration::from_secs(5);

pub struct AiPromptGuard;

impl Plugin for AiPromptGuard {
    fn name(&self) -> &'static str {
        "ai-prompt-guard"
    }

    fn priority(&self) -> i32 {
        771
    }

    /// The schema has the same fields and defaults as Kong's plugin.
    fn schema(&self) -> PluginSchema {
        let patterns = |text| {
            let pattern = Field::string().len_min(1).rule(Rule::LenMax(500));
            Field::array(pattern).rule(Rule::LenMax(10)).describe(text)
        };
        PluginSchema::new(
            "ai-prompt-guard",
            vec![
                (
                    "allow_patterns",
                    patterns("If set, a prompt must match at least one of these regular expressions.")
                        .access(Access::Alternatives(Entries::Patterns)),
                ),
                (
                    "deny_patterns",
                    patterns("Regular expressions. A prompt that matches any of them is rejected.")
                        .access(Access::Requirement),
                ),
                (
                    "allow_all_conversation_history",
                    flag(false).access(Access::SKIPS).describe(
                        "If true, the messages before the user's last message in a chat are not checked \
                         against the patterns.",
                    ),
                ),
                ("max_request_body_size", max_body_field().access(Access::Selects)),
                (
                    "match_all_roles",
                    flag(false).access(Access::CHECKS).describe(
                        "Whether messages of all roles are checked. If false, only the user's messages are \
                         checked.",
                    ),
                ),
                ("llm_format", llm_format_field().access(Access::Opaque)),
            ],
        )
        .check(Check::AtLeastOneOf(vec![
            "config.allow_patterns",
            "config.deny_patterns",
        ]))
        .check(Check::conditional(
            "config.match_all_roles",
            Match::eq(true),
            "config.allow_all_conversation_history",
            Match::eq(false),
        ))
        .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(match Guard::configure(setup.read(self)?) {
            Ok(guard) => Arc::new(GuardHandler(Arc::new(guard))),
            Err(error) => Arc::new(InvalidPattern(error)),
        })
    }
}

#[derive(Deserialize)]
struct Options {
    allow_patterns: Vec<String>,
    deny_patterns: Vec<String>,
    allow_all_conversation_history: bool,
    match_all_roles: bool,
    llm_format: ClientFormat,
    max_request_body_size: BodyLimit,
}

/// Shares the guard with the threads that check large bodies.
struct GuardHandler(Arc<Guard>);

/// Kong: a configuration with an invalid regular expression is accepted, and requests then get a 500. The linter warns
/// about such a configuration.
struct InvalidPattern(Misconfigured);

enum Verdict {
    Allowed,
    Refused,
    /// The request continues a stored conversation thread, so the text that matches an allow pattern may be in an
    /// earlier request.
    NeedsHistory,
}

struct Guard {
    allowed: Vec<Pattern>,
    denied: Vec<Pattern>,
    config: Options,
}

impl Guard {
    fn configure(config: Options) -> Result<Self, Misconfigured> {
        let patterns = |field, patterns: &[String]| {
            let patterns = patterns
                .iter()
                .map(|pattern| Pattern::new(pattern, BODY_STEPS_MAX));
            patterns
                .collect::<Result<Vec<_>, _>>()
                .map_err(|_| wrong(field, "not a regular expression"))
        };
        Ok(Guard {
            allowed: patterns("allow_patterns", &config.allow_patterns)?,
            denied: patterns("deny_patterns", &config.deny_patterns)?,
            config,
        })
    }

    /// Joins the messages into the one text that an allow pattern must match. Kong: the messages are joined in reverse
    /// order.
    fn prompt(&self, request: &Value) -> Option<String> {
        if let Some(prompt) = request["prompt"].as_str() {
            return Some(prompt.to_owned());
        }
        let messages = self.config.llm_format.messages(request)?.into_iter().rev();
        let mut texts = messages
            .filter(|(role, _)| role == "user" || self.config.match_all_roles)
            .map(|(_, text)| text);
        if self.config.allow_all_conversation_history {
            return Some(texts.next().unwrap_or_default());
        }
        Some(texts.collect::<Vec<_>>().join(" "))
    }

    fn verdict(&self, document: &Value) -> Verdict {
        match self.allows(document) {
            true => Verdict::Allowed,
            false if !self.allowed.is_empty() && document["thread"]["type"] == threads::CONTINUE => {
                Verdict::NeedsHistory
            }
            false => Verdict::Refused,
        }
    }

    /// Returns whether the patterns allow the request. A search that hits its step or time limit counts as a match for
    /// a deny pattern, and as no match for an allow pattern.
    fn allows(&self, document: &Value) -> bool {
        let started = Instant::now();
        let search = |pattern: &Pattern, text: &str| match pattern.is_linear()
            || started.elapsed() < BACKTRACKING_MAX
        {
            true => pattern.is_match(text),
            false => Err(Undecided),
        };
        let is_denied = |text: &str| {
            self.denied
                .iter()
                .any(|candidate| search(candidate, text) != Ok(false))
        };
        let denied = TextSearch {
            is_match: &is_denied,
            checks_last_only: self.config.allow_all_conversation_history,
            checks_all_roles: self.config.match_all_roles,
        };
        if is_ambiguous(document) || (!self.denied.is_empty() && denied.finds(document)) {
            return false;
        }
        self.prompt(document).is_some_and(|prompt| {
            let is_listed = self.allowed.is_empty()
                || self
                    .allowed
                    .iter()
                    .any(|candidate| search(candidate, &prompt) == Ok(true));
            is_listed && !is_denied(&prompt)
        })
    }
}

impl GuardHandler {
    async fn check(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        if model_list::is_requested(exchange) {
            return Ok(Action::Continue);
        }
        let not_json = || {
            let stop = refusal("this LLM route only supports application/json requests");
            stop.because(Refused::because(Reason::InvalidRequest, "its body is not JSON"))
        };
        let guard = Arc::clone(&self.0);
        let max_bytes = guard.config.max_request_body_size.0;
        let text = json_text(exchange, max_bytes).await?.ok_or_else(not_json)?;
        let charge = body::reserve_parsed(exchange, &text)?;
        let is_linear = guard.allowed.iter().chain(&guard.denied).all(Pattern::is_linear);
        let allows = move |text: &[u8]| {
            let _charge = charge;
            unambiguous_json::parse(text).map(|document| guard.verdict(&document))
        };
        let verdict = match is_linear {
            true => large_bodies::process(text, allows).await?,
            false => large_bodies::on_thread(move || allows(&text)).await?,
        };
        match verdict {
            Ok(Verdict::NeedsHistory) => Err(threads::refusal().because(Reason::ContentDenied)),
            Ok(Verdict::Allowed) if !has_other_charset(&exchange.request) => Ok(Action::Continue),
            Err(error) if !error.is_data() => Err(not_json()),
            // Kong: the error is generic, so that clients do not learn that prompts are checked.
            _ => Err(refusal("bad request").because(Reason::ContentDenied)),
        }
    }
}

impl Handler for GuardHandler {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.check(exchange).await, exchange) })
    }
}

impl Handler for InvalidPattern {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, _: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(Err(PluginError::new(self.0.to_string())))
    }
}

#[cfg(test)]
mod tests {
    mod hidden_texts;

    use super::*;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, configured};

    #[track_caller]
    fn check(config: Value, body: &'static str, is_allowed: bool) {
        let exchange = TestExchange {
            target: "/",
            headers: vec![("content-type", "application/json")],
            body,
            ..TestExchange::default()
        };
        let refused = exchange.run(&*configured(&AiPromptGuard, config)).refused();
        let expected = (400, r#"{"error":{"message":"bad request"}}"#.to_owned());
        assert_eq!(refused, (!is_allowed).then_some(expected), "{body}");
    }

    #[test]
    fn a_prompt_must_match_one_allowed_pattern_and_no_denied_one() {
        let config = json!({"deny_patterns": ["secret"], "allow_patterns": ["hello.*", "ok"]});
        for (body, is_allowed) in [
            (r#"{"messages":[{"role":"user","content":"hello"}]}"#, true),
            (
                r#"{"messages":[{"role":"user","content":"secret hello"}]}"#,
                false,
            ),
            (r#"{"messages":[{"role":"user","content":"other"}]}"#, false),
            (r#"{"nothing":1}"#, false),
            (r#"{"prompt":"ok"}"#, true),
        ] {
            check(config.clone(), body, is_allowed);
        }
    }

    #[tokio::test]
    async fn a_pattern_can_look_ahead() {
        let guard = configured(&AiPromptGuard, json!({"deny_patterns": ["a(?!b)"]}));
        for (body, status) in [(r#"{"prompt":"ab"}"#, None), (r#"{"prompt":"ac"}"#, Some(400))] {
            let exchange = TestExchange {
                target: "/",
                body,
                ..TestExchange::default()
            };
            let refused = exchange.run_waiting(&*guard).await.refused();
            assert_eq!(refused.map(|(status, _)| status), status, "{body}");
        }
    }

    #[test]
    fn the_input_of_responses_and_embeddings_is_a_prompt() {
        let config = json!({"deny_patterns": ["secret", "user"], "allow_patterns": ["hello"]});
        for (body, is_allowed) in [
            (r#"{"input":"hello"}"#, true),
            (r#"{"input":"other"}"#, false),
            (r#"{"input":["hello","secret"]}"#, false),
            (r#"{"input":["hello",[1,2]]}"#, false),
            (
                r#"{"input":[{"role":"user","content":[{"type":"input_text","text":"hello secret"}]}]}"#,
                false,
            ),
            (
                r#"{"input":[{"role":"user","content":"hello","Content":"other"}]}"#,
                false,
            ),
            (
                r#"{"input":[{"role":"user","content":"hello"},{"type":"function_call_output","output":"secret"}]}"#,
                true,
            ),
        ] {
            check(config.clone(), body, is_allowed);
        }
    }

    #[test]
    fn a_pattern_can_have_a_brace() {
        check(
            json!({"deny_patterns": ["{secret"]}),
            r#"{"prompt":"a {secret"}"#,
            false,
        );
    }

    #[test]
    fn a_chat_in_which_the_model_called_tools_is_allowed() {
        let called = r#"{"messages":[{"role":"user","content":"hello"},{"role":"assistant","content":null,"tool_calls":[{"id":"1","function":{"name":"f","arguments":"secret"}}]},{"role":"tool","tool_call_id":"1","content":"x"}]}"#;
        check(json!({"deny_patterns": ["secret"]}), called, true);
        check(
            json!({"deny_patterns": ["secret"], "match_all_roles": true}),
            called,
            false,
        );
        check(
            json!({"deny_patterns": ["bad"]}),
            r#"{"messages":[{"role":"user"}]}"#,
            false,
        );
    }

    #[test]
    fn history_and_other_roles_are_checked_as_configured() {
        let history = r#"{"messages":[{"role":"user","content":"bad"},{"role":"assistant","content":"worse"},{"role":"user","content":"good"}]}"#;
        check(json!({"deny_patterns": ["bad"]}), history, false);
        check(
            json!({"deny_patterns": ["bad"], "allow_all_conversation_history": true}),
            history,
            true,
        );
        check(json!({"deny_patterns": ["worse"]}), history, true);
        check(
            json!({"deny_patterns": ["worse"], "match_all_roles": true}),
            history,
            false,
        );
    }

    #[test]
    fn its_patterns_are_left_to_the_lint() {
        let plugin = troop_schema::Descriptors::of([AiPromptGuard.schema()]).get("ai-prompt-guard");
        let fields: Vec<_> = plugin.paths(troop_schema::Meaning::UncheckedPattern).collect();
        assert_eq!(fields, ["allow_patterns", "deny_patterns"]);
    }
}

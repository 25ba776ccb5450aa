//! Sends the request to the provider, and translates the response: whole, or event by event.

use super::{credentials, upstream_request::send_instead};
use crate::{
    ai::{
        call::{ModelCaller, translated},
        model::Model,
        native::ClientFormat,
        options::RouteType,
        request::{error, named_value, read_json, refusal, too_large},
        stream::StreamTranslator,
        usage::{self, ModelCall, estimated_tokens, prompt_text},
    },
    shared::{
        config::{Config, wrong},
        log_fields,
        stop::{Stop, finish, read_body},
    },
};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{HeaderName, HeaderValue, Request, header};
use serde_json::{Value, json};
use std::{
    borrow::Cow,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};
use troop_plugin_api::{
    AccessResult, Action, Chunk, Exchange, Handler, LogRecord, Misconfigured, Phases, PluginError, Reply,
    ReplyBody, Response, Setup, Shared, Source,
};
use uuid::Uuid;

/// The name under which the call is shared.
const CALL: &str = "ai-proxy";

/// The part of log records with the call. Kong: under `ai`.
const LOG_PART: &str = "proxy";

const MODEL_HEADER: HeaderName = HeaderName::from_static("x-kong-llm-model");

pub(super) struct ModelProxy {
    id: Uuid,
    caller: ModelCaller,
    client_format: ClientFormat,
    /// `None` leaves it to the client.
    streams: Option<bool>,
    has_model_header: bool,
    max_bytes: usize,
}

/// A request for the provider.
struct Prepared {
    request: Request<Bytes>,
    model_name: String,
    streams: bool,
    /// Whether the client wants to know what a stream takes.
    asks_for_usage: bool,
    estimated_prompt_tokens: u64,
}

/// The call of a request. All phases have the same; only one runs at a time.
struct Call {
    name: String,
    streams: bool,
    started: Instant,
    estimated_prompt_tokens: u64,
    progress: Mutex<Progress>,
}

struct Progress {
    stream: StreamTranslator,
    /// The response is no stream of events: an error, or a response that was read whole.
    passes: bool,
    whole: Option<ModelCall>,
    payload: Vec<u8>,
}

/// Payloads in logs: more than any answer, less than a queue can hold.
const PAYLOAD_MAX_BYTES: usize = 256 * 1024;

impl Call {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ModelProxy {
    pub fn configure(setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let config = Config(setup.config);
        let caller = ModelCaller::configure(setup.config, setup)?;
        let client_format = ClientFormat::configure(setup.config);
        let needed = match client_format {
            ClientFormat::OpenAi => None,
            ClientFormat::Bedrock => Some("bedrock"),
            ClientFormat::Gemini => Some("gemini"),
        };
        if needed.is_some_and(|provider| caller.model.provider != provider) {
            return Err(wrong("llm_format", "needs a model of the same provider"));
        }
        Ok(ModelProxy {
            id: setup.id,
            caller,
            client_format,
            streams: match config.text("response_streaming") {
                Some("deny") => Some(false),
                Some("always") => Some(true),
                _ => None,
            },
            has_model_header: config.flag("model_name_header").unwrap_or(true),
            max_bytes: config.integer("max_request_body_size").unwrap_or(8_192),
        })
    }

    async fn call(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let Prepared {
            request,
            model_name,
            streams,
            asks_for_usage,
            estimated_prompt_tokens,
        } = match self.client_format {
            ClientFormat::OpenAi => self.translate(exchange).await?,
            _ => self.pass_on(exchange).await?,
        };
        let model = &self.caller.model;
        let passes = model.route_type == RouteType::Preserve || self.client_format != ClientFormat::OpenAi;
        let route_type = if passes {
            RouteType::Preserve
        } else {
            model.route_type
        };
        send_instead(exchange, request, model)?;
        if let Some((name, _)) = &model.auth.query {
            exchange.shared.hide(name);
        }
        exchange.request.edits_mut().upstream_mut().buffer_response = !streams;
        usage::expect_calls(&mut exchange.shared);
        let mut stream = StreamTranslator::new(model.format, route_type, &model_name);
        stream.prompt_estimate = asks_for_usage.then_some(estimated_prompt_tokens);
        let call = Call {
            streams,
            started: Instant::now(),
            estimated_prompt_tokens,
            progress: Mutex::new(Progress {
                stream,
                passes: false,
                whole: None,
                payload: Vec::new(),
            }),
            name: model_name,
        };
        exchange.shared.put(CALL, call);
        Ok(Action::Continue)
    }

    /// The model, with what its configuration takes from the request.
    fn model(&self, exchange: &Exchange<'_>) -> Result<Cow<'_, Model>, Stop> {
        let read = |source: &str, name: &str| named_value(exchange, source, name);
        let model = self.caller.model.for_request(&read);
        let model = model.map_err(|reason| refusal(&reason))?;
        Ok(credentials::with_key_in_query(model, exchange.request.query()))
    }

    /// A request in OpenAI's format. Kong: the checks, their order and their messages.
    async fn translate(&self, exchange: &mut Exchange<'_>) -> Result<Prepared, Stop> {
        let model = self.model(exchange)?;
        let document = read_json(exchange, self.max_bytes).await?;
        let mut document = document.ok_or_else(|| {
            refusal("content-type header does not match request body, or bad JSON formatting")
        })?;
        credentials::remove_members(&mut document, exchange, &model);
        let is_chat = document["messages"]
            .as_array()
            .is_some_and(|messages| !messages.is_empty());
        let is_completion = document["prompt"].is_string();
        let (route, other) = match model.route_type {
            RouteType::Chat => (
                is_chat,
                "[llm/v1/completions] message format is not compatible with [llm/v1/chat] route type",
            ),
            RouteType::Completions => (
                is_completion,
                "[llm/v1/chat] message format is not compatible with [llm/v1/completions] route type",
            ),
            RouteType::Preserve => (true, ""),
        };
        if !is_chat && !is_completion && model.route_type != RouteType::Preserve {
            return Err(refusal("request body doesn't contain valid prompts"));
        }
        let sent = document["model"]
            .as_str()
            .filter(|name| !name.is_empty())
            .map(str::to_owned);
        let name = match (&model.name, sent) {
            (Some(own), Some(sent)) if *own != sent => {
                return Err(refusal(&format!("cannot use own model - must be: {own}")));
            }
            (Some(own), _) => own.clone(),
            (None, Some(sent)) => sent,
            (None, None) => {
                return Err(refusal(
                    "model parameter not found in request, nor in gateway configuration",
                ));
            }
        };
        if is_chat && is_completion && model.route_type != RouteType::Preserve {
            return Err(refusal("request matches multiple LLM request formats"));
        }
        if !route {
            return Err(refusal(other));
        }
        let streams = document["stream"] == true || self.streams == Some(true);
        if streams && self.streams == Some(false) {
            return Err(refusal("response streaming is not enabled for this LLM"));
        }
        document["model"] = name.as_str().into();
        if streams {
            document["stream"] = true.into();
            // Without it OpenAI does not tell what a stream took. Not all that is preserved may have it.
            let can_ask = model.provider == "openai" && model.route_type != RouteType::Preserve;
            if can_ask && document.get("stream_options").is_none() {
                document["stream_options"] = json!({"include_usage": true});
            }
        }
        let tokens = estimated_tokens(&prompt_text(&document));
        let path = exchange.request.raw_path().to_owned();
        let body = self.caller.body(&document).map_err(|reason| refusal(&reason))?;
        if model.logs_payloads {
            let payload = document.to_string();
            log_fields::set(&mut exchange.shared, "ai.proxy.payload.request", payload.into());
        }
        let request = self.caller.request(&model, body, &name, streams, &path).await;
        Ok(Prepared {
            request: request.map_err(|reason| failure(&reason))?,
            model_name: name,
            streams,
            asks_for_usage: document["stream_options"]["include_usage"] == true,
            estimated_prompt_tokens: tokens,
        })
    }

    /// A request in the provider's own format. Its model and whether it streams are in the path.
    async fn pass_on(&self, exchange: &mut Exchange<'_>) -> Result<Prepared, Stop> {
        let mut body = read_body(exchange).await?;
        if body.len() > self.max_bytes {
            return Err(too_large());
        }
        if let Ok(mut document) = serde_json::from_slice::<Value>(&body)
            && credentials::remove_members(&mut document, exchange, &self.caller.model)
        {
            body = document.to_string().into();
        }
        let path = exchange.request.raw_path().to_owned();
        // `…/converse-stream` or `…:streamGenerateContent`; the route may have the word in its path.
        let call = path.rsplit(['/', ':']).next().unwrap_or_default();
        let streams = call.contains("stream");
        if streams && self.streams == Some(false) {
            return Err(refusal("response streaming is not enabled for this LLM"));
        }
        let sent = match path.split_once("/models/") {
            Some((_, rest)) => rest.split(['/', ':']).next(),
            // Names on Bedrock have colons themselves.
            None => path
                .split_once("/model/")
                .and_then(|(_, rest)| rest.split('/').next()),
        };
        let sent = sent.map(|name| percent_encoding::percent_decode_str(name).decode_utf8_lossy());
        let model = self.model(exchange)?;
        let name = model.name.as_deref().or(sent.as_deref());
        let name = name
            .ok_or_else(|| refusal("model parameter not found in request, nor in gateway configuration"))?;
        let request = self.caller.request(&model, body, name, streams, "").await;
        Ok(Prepared {
            request: request.map_err(|reason| failure(&reason))?,
            model_name: name.to_owned(),
            streams,
            asks_for_usage: false,
            estimated_prompt_tokens: 0,
        })
    }

    /// The statistics of a call that has ended, or that the client has given up.
    fn statistics(&self, call: &Call) -> ModelCall {
        let (model, progress) = (&self.caller.model, call.progress());
        if let Some(whole) = &progress.whole {
            return whole.clone();
        }
        let stream = &progress.stream;
        let prompt_tokens = stream.prompt_tokens().unwrap_or(call.estimated_prompt_tokens);
        let completion_tokens = stream.completion_tokens();
        ModelCall {
            provider: model.provider.clone(),
            request_model: call.name.clone(),
            response_model: stream.response_model(),
            prompt_tokens,
            completion_tokens,
            cost: model.cost(prompt_tokens, completion_tokens).unwrap_or_default(),
            latency_ms: elapsed_ms(call),
        }
    }

    /// What a response that was read whole says about its tokens.
    fn count_whole(&self, call: &Call, response: &Value) {
        let model = &self.caller.model;
        let answer = model.format.answer(response).unwrap_or_default();
        let prompt_tokens = answer.prompt_tokens.unwrap_or(call.estimated_prompt_tokens);
        let completion_tokens = answer
            .completion_tokens
            .unwrap_or_else(|| estimated_tokens(&answer.text));
        call.progress().whole = Some(ModelCall {
            provider: model.provider.clone(),
            request_model: call.name.clone(),
            response_model: answer.model,
            prompt_tokens,
            completion_tokens,
            cost: model.cost(prompt_tokens, completion_tokens).unwrap_or_default(),
            latency_ms: elapsed_ms(call),
        });
    }
}

fn elapsed_ms(call: &Call) -> u64 {
    u64::try_from(call.started.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// The reason may name servers of the operator.
fn failure(reason: &str) -> Stop {
    tracing::error!(reason, plugin = "ai-proxy", "the model cannot be called");
    error(500, "LLM request failed before proxying").into()
}

impl Handler for ModelProxy {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::RESPONSE | Phases::HEADER_FILTER | Phases::BODY_FILTER | Phases::LOG
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.call(exchange).await) })
    }

    /// Translates a response that was read whole. Errors of the provider pass.
    fn response<'a>(
        &'a self,
        shared: &'a mut Shared,
        response: &'a mut Response<'_>,
    ) -> LocalBoxFuture<'a, Result<(), PluginError>> {
        Box::pin(async move {
            let (Some(call), Some(body)) = (shared.get::<Call>(CALL), response.body()) else {
                return Ok(());
            };
            if call.streams || response.status() != 200 || response.source() != Source::Upstream {
                return Ok(());
            }
            let document: Option<Value> = serde_json::from_slice(body).ok();
            if let Some(document) = &document {
                self.count_whole(call, document);
            }
            // Nothing is lost of what only some clients know.
            if !call.progress().stream.translates() {
                return Ok(());
            }
            let answer = document.and_then(|document| translated(&self.caller.model, &call.name, &document));
            response.respond(match answer {
                Some(answer) => Reply {
                    status: 200,
                    headers: Vec::new(),
                    body: ReplyBody::Exact {
                        content_type: Some(HeaderValue::from_static("application/json")),
                        bytes: answer.to_string().into(),
                    },
                },
                None => {
                    tracing::error!(plugin = "ai-proxy", "the provider's response has no answer");
                    error(500, "transforming the response of the LLM failed")
                }
            });
            Ok(())
        })
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(call) = shared.get::<Call>(CALL) else {
            return Ok(());
        };
        let mut progress = call.progress();
        progress.passes = !call.streams || response.status() != 200;
        if response.status() != 200 {
            return Ok(());
        }
        if call.streams && progress.stream.translates() {
            let events = HeaderValue::from_static("text/event-stream");
            response.set_header(header::CONTENT_TYPE, events);
        }
        if self.has_model_header {
            let name = format!("{}/{}", self.caller.model.provider, call.name);
            if let Ok(name) = HeaderValue::try_from(name) {
                response.set_header(MODEL_HEADER, name);
            }
        }
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let Some(call) = shared.get::<Call>(CALL) else {
            return Ok(());
        };
        let mut progress = call.progress();
        if !progress.passes {
            match progress.stream.push(chunk.data.clone(), chunk.last) {
                Ok(data) => chunk.data = data,
                Err(reason) if progress.stream.translates() => return Err(PluginError::new(reason)),
                Err(reason) => {
                    tracing::error!(reason, plugin = "ai-proxy", "a streamed response cannot be read")
                }
            }
        }
        if self.caller.model.logs_payloads {
            let room = PAYLOAD_MAX_BYTES - progress.payload.len();
            let part = &chunk.data[..chunk.data.len().min(room)];
            progress.payload.extend_from_slice(part);
        }
        Ok(())
    }

    fn log(&self, record: &LogRecord<'_>) {
        let Some(call) = record.shared.get::<Call>(CALL).filter(|_| record.status == 200) else {
            return;
        };
        let logged = self.caller.model.logs_statistics.then_some((LOG_PART, self.id));
        usage::record(record.shared, self.statistics(call), logged);
        if self.caller.model.logs_payloads {
            let payload = std::mem::take(&mut call.progress().payload);
            let payload = String::from_utf8_lossy(&payload).into_owned();
            log_fields::set_late(record.shared, "ai.proxy.payload.response", payload.into());
        }
    }
}

#[cfg(test)]
mod tests;

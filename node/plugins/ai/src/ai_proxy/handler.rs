//! The `ai-proxy` handler: prepares the request to the model, translates the response, and records the usage.

use super::{
    options::ProxyOptions,
    passed_request,
    response::{BodyFilter, rewrite_whole, translate_whole},
    translated_request,
    upstream_request::send_instead,
};
use crate::{
    call::model_call,
    call_limits::{self, Demand, Permits, PlannedCall, Spent},
    client_api::{
        api::{ClientApi, ResponseForm},
        errors,
        writer::ResponseWriter,
    },
    formats::Format,
    model_list,
    native::ClientFormat,
    options::RouteType,
    request::error,
    stream::{relayed::RelayedStream, translated::TranslatedStream},
    tokens::Meter,
};
use futures_util::future::LocalBoxFuture;
use http::{HeaderName, HeaderValue, header};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};
use troop_plugin_api::{
    AccessResult, Action, Chunk, Exchange, Handler, LogRecord, Phases, PluginError, Response, Shared, Source,
    UpstreamFailure, keys,
};
use troop_plugins_shared::{
    log_fields,
    stop::{Stop, finish},
    usage::{self, ModelCall},
};
use uuid::Uuid;

/// The key under which the `Call` is stored in the request's shared context.
const CALL: &str = "ai-proxy";

/// The key under which the call appears in log records. Kong: this key is nested under `ai`.
const LOG_PART: &str = "proxy";

const MODEL_HEADER: HeaderName = HeaderName::from_static("x-kong-llm-model");

/// The maximum size of a logged payload. It exceeds any model response, but is less than a log queue can hold.
const PAYLOAD_MAX_BYTES: usize = 256 * 1024;

/// nginx's status for a request whose client left before there was a response.
const CLIENT_LEFT: u16 = 499;

pub(crate) struct ModelProxy {
    id: Uuid,
    pub options: ProxyOptions,
}

/// The state of one request's model call. All phases share it, and only one phase runs at a time.
struct Call {
    /// The plugin instance that made the call. A route may have both `ai-proxy` and `ai-proxy-advanced`.
    instance: Uuid,
    /// Whether this request was translated. Even a translating route passes a request through if the provider accepts
    /// it unchanged.
    is_translated: bool,
    form: Option<ResponseForm>,
    name: String,
    streams: bool,
    asks_for_usage: bool,
    has_prompt: bool,
    demand: Demand,
    started: Instant,
    progress: Mutex<Progress>,
}

struct Progress {
    filter: BodyFilter,
    /// Converts the output of `filter` if the client expects a stream in an API other than chat completions.
    writer: Option<ResponseWriter>,
    meter: Meter,
    /// Whether the provider has run the model, even if the client receives a different response.
    was_served: bool,
    /// The time at which a buffered response was complete.
    ended: Option<Instant>,
    payload: Vec<u8>,
    permits: Permits,
}

impl Call {
    fn writer(&self) -> Option<ResponseWriter> {
        self.form
            .as_ref()
            .map(|form| ResponseWriter::new(form, &self.name))
    }

    fn is_for_messages(&self) -> bool {
        self.form
            .as_ref()
            .is_some_and(|form| form.api == ClientApi::Messages)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ModelProxy {
    pub const PHASES: Phases = Phases::ACCESS
        .and(Phases::RESPONSE)
        .and(Phases::HEADER_FILTER)
        .and(Phases::BODY_FILTER)
        .and(Phases::LOG);

    /// `id` is the id of the plugin instance.
    pub fn new(id: Uuid, options: ProxyOptions) -> Self {
        ModelProxy { id, options }
    }

    /// Returns the configured model name for this request, if there is one.
    pub fn model_name(&self, exchange: &Exchange<'_>) -> Result<Option<String>, Stop> {
        Ok(self.options.model(exchange)?.name.clone())
    }

    fn instance_call<'a>(&self, shared: &'a Shared) -> Option<&'a Call> {
        shared.get::<Call>(CALL).filter(|call| call.instance == self.id)
    }

    fn translates(&self) -> bool {
        self.options.client_format == ClientFormat::OpenAi
            && self.options.caller.model.route_type != RouteType::Preserve
    }

    /// Rewrites the request into a call to the model. Fails if `allows` rejects the provider and model name, or if a
    /// rate limit or budget is exhausted.
    pub async fn call(
        &self,
        exchange: &mut Exchange<'_>,
        allows: &dyn Fn(&str, &str) -> bool,
        has_model_rules: bool,
    ) -> Result<(), Stop> {
        let is_restricted = has_model_rules || call_limits::apply_to(&exchange.shared);
        let prepared = match self.translates() {
            true => translated_request::prepare(&self.options, exchange).await?,
            false => passed_request::prepare(&self.options, exchange, is_restricted).await?,
        };
        let model = &self.options.caller.model;
        if !allows(&model.provider, &prepared.model_name) {
            return Err(error(403, "this model is not allowed for this request").into());
        }
        let planned = PlannedCall {
            provider: &model.provider,
            model: &prepared.model_name,
            prices: model.options.costs(),
            demand: prepared.demand,
        };
        let admitted = match prepared.estimated_prompt_tokens {
            Some(_) => call_limits::admit(&exchange.shared, &planned, &mut exchange.response_headers).await,
            None => Ok(Permits::default()),
        };
        let mut permits = admitted.inspect_err(|_| {
            usage::expect_calls(&mut exchange.shared);
            usage::trace_unanswered(
                &exchange.shared,
                planned.provider,
                planned.model,
                model.route_type.operation(),
            );
        })?;
        send_instead(exchange, prepared.request, prepared.keeps_body, model)?;
        if let Some((name, _)) = &model.auth.query {
            exchange.shared.hide(name);
        }
        // Buffer only translated responses. Untranslated responses may be files, audio, or streams that the request did
        // not ask for.
        if prepared.is_translated {
            exchange.request.edits_mut().upstream_mut().buffer_response = !prepared.streams;
        }
        permits.bill(&mut exchange.shared, &planned);
        let call = Call {
            instance: self.id,
            demand: prepared.demand,
            is_translated: prepared.is_translated,
            form: prepared.form,
            name: prepared.model_name,
            streams: prepared.streams,
            asks_for_usage: prepared.asks_for_usage,
            has_prompt: prepared.estimated_prompt_tokens.is_some(),
            started: Instant::now(),
            progress: Mutex::new(Progress {
                filter: BodyFilter::Pass,
                writer: None,
                meter: Meter::for_prompt(prepared.estimated_prompt_tokens.unwrap_or_default()),
                was_served: false,
                ended: None,
                payload: Vec::new(),
                permits,
            }),
        };
        exchange.shared.put(CALL, call);
        Ok(())
    }

    /// Takes the id of the object that the provider has stored for this call, once the response has revealed it.
    pub fn take_stored_id(&self, shared: &Shared) -> Option<String> {
        let call = self.instance_call(shared).filter(|_| !self.translates())?;
        call.progress().meter.stored_id.take()
    }

    /// Ends a call that has failed. It counts against no limit, unless the provider got it and may still be generating.
    pub fn fail(&self, shared: &Shared, failure: UpstreamFailure) {
        if let Some(call) = self.instance_call(shared) {
            match failure {
                UpstreamFailure::Timeout { was_sent: true } => {
                    call.progress().permits.settle(Spent::unanswered(call.demand))
                }
                _ => call.progress().permits.release(),
            }
        }
    }

    /// Returns the usage to charge for the call. `is_whole` says whether the response was read to its end.
    fn spent(&self, call: &Call, meter: &Meter, is_whole: bool) -> Spent {
        if meter.rejection().is_some() {
            return Spent::default();
        }
        // The model generates nothing after an error, so the call has ended even if the client disconnects early.
        let has_ended = is_whole || meter.error_status.is_some();
        let may_lack_count = !has_ended || (!self.translates() && call.demand.is_in_background);
        Spent {
            tokens: meter.limited_tokens(call.demand.prompt_tokens),
            logged_tokens: meter.tokens(),
            is_cut: may_lack_count && !meter.has_completion_count(),
        }
    }

    /// Reports the call's usage to the rate limits and budgets, or releases the reservations if the model did not run.
    fn settle(&self, call: &Call, progress: &mut Progress, is_whole: bool) {
        match progress.was_served {
            true => progress
                .permits
                .settle(self.spent(call, &progress.meter, is_whole)),
            false => progress.permits.release(),
        }
    }

    /// Runs the `log` phase. Returns the usage of the call, even if the client aborted it.
    pub fn end(&self, record: &LogRecord<'_>) -> Option<ModelCall> {
        let call = self.instance_call(record.shared)?;
        let (model, progress) = (&self.options.caller.model, &mut *call.progress());
        if !progress.was_served && record.status == CLIENT_LEFT && !record.attempts.is_empty() {
            // The provider keeps generating after the client has disconnected, so the call is charged.
            progress.permits.settle(Spent::unanswered(call.demand));
        }
        let is_whole = progress.ended.is_some();
        self.settle(call, progress, is_whole);
        if !progress.was_served || progress.meter.rejection().is_some() {
            usage::trace_unanswered(
                record.shared,
                &model.provider,
                &call.name,
                model.route_type.operation(),
            );
            return None;
        }
        let took = progress.ended.unwrap_or_else(Instant::now) - call.started;
        let logged = model.logs_statistics.then_some((LOG_PART, self.id));
        let ended = model_call(model, &call.name, &progress.meter, took);
        usage::record(record.shared, ended.clone(), logged);
        usage::trace(record.shared, &ended, model.route_type.operation());
        if model.logs_payloads {
            let payload = std::mem::take(&mut progress.payload);
            let payload = String::from_utf8_lossy(&payload).into_owned();
            log_fields::set_late(record.shared, "ai.proxy.payload.response", payload.into());
        }
        Some(ended)
    }

    /// Chooses the body filter for a response that comes from the provider and that no plugin has replaced.
    fn body_filter_for(&self, call: &Call, response: &mut Response<'_>, meter: &mut Meter) -> BodyFilter {
        let (model, is_ok) = (&self.options.caller.model, response.status() == 200);
        let content_type = response.arrived().first("content-type");
        let has_events = content_type.is_some_and(|value| value.starts_with(b"text/event-stream"));
        let is_for_messages = call.is_for_messages();
        match (call.is_translated, model.format) {
            // Vertex AI returns errors in Google's format, so they are converted even for an untranslated call.
            (false, _) if !is_ok && self.translates() => BodyFilter::of_error(response, true),
            (false, _) if is_ok && has_events && !call.asks_for_usage => {
                BodyFilter::Relay(RelayedStream::new(false))
            }
            (false, _) if is_ok && call.has_prompt => BodyFilter::counting(response, meter),
            (false, _) => BodyFilter::Pass,
            (true, Format::OpenAi) if !is_ok && !is_for_messages => BodyFilter::Pass,
            (true, _) if !is_ok => BodyFilter::of_error(response, is_for_messages),
            // The response was too large to be buffered and translated, so it is only metered.
            (true, _) if !call.streams => BodyFilter::counting(response, meter),
            (true, Format::OpenAi) => BodyFilter::Relay(RelayedStream::new(call.asks_for_usage)),
            (true, format) => {
                response.set_header(
                    header::CONTENT_TYPE,
                    HeaderValue::from_static("text/event-stream"),
                );
                let stream = TranslatedStream::new(format, model.route_type, &call.name, call.asks_for_usage);
                BodyFilter::Translate(match call.form {
                    Some(_) => stream.with_pieces_of_thoughts(),
                    None => stream,
                })
            }
        }
    }
}

impl Handler for ModelProxy {
    fn phases(&self) -> Phases {
        ModelProxy::PHASES
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if exchange.shared.get::<Call>(CALL).is_some() {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(async move {
            if !self.options.passes_model_list() && model_list::is_requested(exchange) {
                let model = &self.options.caller.model;
                let named = model.name.as_deref().map(|name| (name, model.provider.as_str()));
                return Ok(Action::Respond(Box::new(model_list::reply(named))));
            }
            let called = self.call(exchange, &|_, _| true, false).await;
            finish(called.map(|()| Action::Continue), exchange)
        })
    }

    /// Translates a buffered response.
    fn response<'a>(
        &'a self,
        shared: &'a mut Shared,
        response: &'a mut Response<'_>,
    ) -> LocalBoxFuture<'a, Result<(), PluginError>> {
        Box::pin(async move {
            let is_served = response.status() == 200 && response.source() == Source::Upstream;
            let Some(call) = self.instance_call(shared).filter(|_| is_served) else {
                return Ok(());
            };
            if !call.is_translated || call.streams {
                // Another plugin has requested a buffered response and may replace it before the body filter runs, so
                // count the usage here.
                if let Some(body) = response.body().filter(|_| call_limits::apply_to(shared)) {
                    let mut meter = Meter::default();
                    let mut whole = Chunk {
                        data: body.clone(),
                        last: true,
                    };
                    BodyFilter::counting(response, &mut meter).apply(&mut whole, &mut meter);
                    call.progress().permits.settle(self.spent(call, &meter, true));
                }
                return Ok(());
            }
            let mut progress = call.progress();
            let reply = translate_whole(
                &self.options.caller.model,
                &call.name,
                response.body(),
                &mut progress.meter,
            );
            progress.was_served = true;
            let reply = match call.writer() {
                Some(writer) => Some(rewrite_whole(writer, reply, response.body(), &progress.meter)),
                None => reply,
            };
            if reply.is_some() || response.body().is_some() {
                progress.ended = Some(Instant::now());
            }
            if let Some(mut reply) = reply {
                if reply.status != 200 && call.is_for_messages() {
                    errors::rewrite(&mut reply);
                }
                response.respond(reply);
            }
            Ok(())
        })
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(call) = self.instance_call(shared) else {
            return Ok(());
        };
        let progress = &mut *call.progress();
        if shared.has(keys::RESPONSE_TIMED_OUT) {
            // The provider keeps generating after troop has stopped waiting.
            progress.permits.settle(Spent::unanswered(call.demand));
        } else if shared.has(keys::REPLAYED) {
            progress.permits.release();
        }
        if progress.ended.is_none() && response.source() == Source::Upstream {
            self.options.caller.note_status(response.status());
            progress.was_served |= response.status() == 200;
            progress.filter = self.body_filter_for(call, response, &mut progress.meter);
            progress.writer = call.writer().filter(|_| call.streams && response.status() == 200);
        }
        if self.options.has_model_header && response.status() == 200 {
            let name = format!("{}/{}", self.options.caller.model.provider, call.name);
            if let Ok(name) = troop_stdx::header_value(name) {
                response.set_header(MODEL_HEADER, name);
            }
        }
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let Some(call) = self.instance_call(shared) else {
            return Ok(());
        };
        let progress = &mut *call.progress();
        progress.filter.apply(chunk, &mut progress.meter);
        if let Some(writer) = &mut progress.writer {
            chunk.data = writer
                .push(&chunk.data, chunk.last, &progress.meter.usage())
                .into();
        }
        // Settle before the client receives the last chunk, so that its next request sees the updated usage.
        if chunk.last {
            self.settle(call, progress, true);
        }
        if self.options.caller.model.logs_payloads {
            let room = PAYLOAD_MAX_BYTES - progress.payload.len();
            let part = &chunk.data[..chunk.data.len().min(room)];
            progress.payload.extend_from_slice(part);
        }
        Ok(())
    }

    fn log(&self, record: &LogRecord<'_>) {
        self.end(record);
    }
}

#[cfg(test)]
mod tests;

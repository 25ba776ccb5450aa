//! Records what plugins do with one request. Their handlers are wrapped while the chain of that request is put
//! together, so other requests cost nothing more.

use crate::config::causes::Causes;
use std::{
    error::Error as _,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use troop_api_types::routing::{NamedRecord, Step, StepResult};
use troop_plugin_api::{
    AccessResult, Action, Attempt, Chunk, Exchange, Exit, Handler, Handshake, LogRecord, Phases, PluginError,
    Response, Session, SessionRecord, Shared,
};
use uuid::Uuid;

/// Runs once for each chunk of a body.
const BODY_FILTER: &str = "body_filter";

/// What is known when the request has ended.
#[derive(Debug, Default)]
pub(crate) struct RequestEnd {
    pub route: Option<NamedRecord>,
    pub service: Option<NamedRecord>,
    pub consumer: Option<NamedRecord>,
    pub attempts: Vec<Attempt>,
}

#[derive(Debug, Default)]
pub(crate) struct Records {
    pub steps: Vec<Step>,
    pub end: RequestEnd,
    pub causes: Causes,
}

#[derive(Clone)]
pub(crate) struct Recorder {
    started: Instant,
    records: Arc<Mutex<Records>>,
}

impl Recorder {
    pub fn new(started: Instant) -> Self {
        Recorder {
            started,
            records: Arc::default(),
        }
    }

    /// What was recorded until now.
    pub fn take(&self) -> Records {
        mem::take(&mut *self.lock())
    }

    pub fn set_causes(&self, causes: Causes) {
        self.lock().causes = causes;
    }

    pub fn wrap(&self, plugin: &'static str, id: Uuid, handler: &Arc<dyn Handler>) -> Arc<dyn Handler> {
        Arc::new(RecordedHandler {
            recorder: self.clone(),
            plugin,
            id,
            handler: Arc::clone(handler),
        })
    }

    /// Has to be the last of the chain.
    pub fn last_handler(&self) -> Arc<dyn Handler> {
        Arc::new(LastHandler(self.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The chunks of a body are one step of each plugin: a streamed response can have thousands.
    fn add(&self, step: Step) {
        let mut records = self.lock();
        let steps = &mut records.steps;
        let mut same = steps
            .iter_mut()
            .filter(|known| step.phase == BODY_FILTER && known.phase == BODY_FILTER);
        match same.find(|known| known.id == step.id) {
            Some(known) => {
                known.took_us += step.took_us;
                if step.result != StepResult::Continued {
                    known.result = step.result;
                }
            }
            None => steps.push(step),
        }
    }
}

struct LastHandler(Recorder);

impl Handler for LastHandler {
    fn phases(&self) -> Phases {
        Phases::LOG
    }

    fn log(&self, record: &LogRecord<'_>) {
        let consumer = record.identity.map(|identity| &identity.consumer);
        let consumer = consumer.filter(|consumer| !consumer.id.is_nil()).map(|consumer| {
            let name = consumer.username.as_ref().or(consumer.custom_id.as_ref());
            NamedRecord {
                id: consumer.id,
                name: name.map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned()),
            }
        });
        let named = |id, name: Option<&str>| NamedRecord {
            id,
            name: name.map(str::to_owned),
        };
        self.0.lock().end = RequestEnd {
            route: record.route.as_ref().map(|route| named(route.id, route.name)),
            service: record
                .service
                .as_ref()
                .map(|service| named(service.id, service.name)),
            consumer,
            attempts: record.attempts.to_vec(),
        };
    }
}

struct RecordedHandler {
    recorder: Recorder,
    plugin: &'static str,
    id: Uuid,
    handler: Arc<dyn Handler>,
}

/// Recorded when it is dropped, which also happens if the request is given up meanwhile.
struct OpenStep<'h> {
    of: &'h RecordedHandler,
    phase: &'static str,
    began: Instant,
    result: StepResult,
}

impl Drop for OpenStep<'_> {
    fn drop(&mut self) {
        let step = Step {
            phase: self.phase.into(),
            plugin: Some(self.of.plugin.into()),
            id: Some(self.of.id),
            address: None,
            started_us: micros(self.began.saturating_duration_since(self.of.recorder.started)),
            took_us: micros(self.began.elapsed()),
            result: mem::replace(&mut self.result, StepResult::Unfinished),
        };
        self.of.recorder.add(step);
    }
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn failed(error: &PluginError) -> StepResult {
    let cause = error.source().map(|cause| format!(": {cause}"));
    StepResult::Failed {
        error: format!("{error}{}", cause.unwrap_or_default()),
    }
}

impl RecordedHandler {
    fn begin(&self, phase: &'static str) -> OpenStep<'_> {
        OpenStep {
            of: self,
            phase,
            began: Instant::now(),
            result: StepResult::Unfinished,
        }
    }

    fn record_access<'a, 'e>(
        &'a self,
        phase: &'static str,
        exchange: &'a mut Exchange<'e>,
        run: for<'r> fn(&'r dyn Handler, &'r mut Exchange<'e>) -> AccessResult<'r>,
    ) -> AccessResult<'a> {
        AccessResult::later(async move {
            let mut step = self.begin(phase);
            let result = match run(&*self.handler, exchange) {
                AccessResult::Done(result) => result,
                AccessResult::Later(result) => result.await,
            };
            step.end(&result, &exchange.shared);
            result
        })
    }
}

impl OpenStep<'_> {
    fn end(&mut self, result: &Result<Action, PluginError>, shared: &Shared) {
        self.result = match result {
            Ok(Action::Continue) => StepResult::Continued,
            Ok(Action::Respond(reply)) => match shared.explained_failure() {
                Some(reason) => StepResult::Failed {
                    error: format!("{reason} (it responded {})", reply.status),
                },
                None => StepResult::Responded { status: reply.status },
            },
            Err(error) => failed(error),
        };
    }

    fn end_response(&mut self, result: &Result<(), PluginError>, response: &Response<'_>) {
        self.result = match result {
            Ok(()) if response.is_replaced() => StepResult::Responded {
                status: response.status(),
            },
            Ok(()) => StepResult::Continued,
            Err(error) => failed(error),
        };
    }
}

impl Handler for RecordedHandler {
    fn before_access(&self, exchange: &mut Exchange<'_>) {
        self.handler.before_access(exchange);
    }

    fn reroutes(&self) -> bool {
        self.handler.reroutes()
    }

    fn phases(&self) -> Phases {
        self.handler.phases()
    }

    fn secrets(&self) -> &[String] {
        self.handler.secrets()
    }

    fn identity_headers(&self) -> &[http::HeaderName] {
        self.handler.identity_headers()
    }

    fn certificate(&self, handshake: &Handshake<'_>) -> Result<(), PluginError> {
        self.handler.certificate(handshake)
    }

    fn rewrite<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.record_access("rewrite", exchange, |handler, exchange| handler.rewrite(exchange))
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        self.record_access("access", exchange, |handler, exchange| handler.access(exchange))
    }

    fn before_forward<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move {
            let result = match self.handler.before_forward(exchange) {
                AccessResult::Done(result) => result,
                AccessResult::Later(result) => result.await,
            };
            // The plugin has its step in `access` already. Another one tells only that the request ended here.
            if !matches!(result, Ok(Action::Continue)) {
                self.begin("access").end(&result, &exchange.shared);
            }
            result
        })
    }

    fn replace_response(
        &self,
        shared: &mut Shared,
        upstream: Option<(u16, &dyn troop_plugin_api::Head)>,
    ) -> Option<troop_plugin_api::Reply> {
        self.handler.replace_response(shared, upstream)
    }

    fn prepare_filters<'a>(
        &'a self,
        exchange: &'a Exchange<'_>,
    ) -> Option<futures_util::future::LocalBoxFuture<'a, ()>> {
        self.handler.prepare_filters(exchange)
    }

    fn fail_over<'a>(
        &'a self,
        exchange: &'a mut Exchange<'_>,
        failure: troop_plugin_api::UpstreamFailure,
    ) -> futures_util::future::LocalBoxFuture<'a, bool> {
        self.handler.fail_over(exchange, failure)
    }

    fn response<'a>(
        &'a self,
        shared: &'a mut Shared,
        response: &'a mut Response<'_>,
    ) -> futures_util::future::LocalBoxFuture<'a, Result<(), PluginError>> {
        Box::pin(async move {
            let mut step = self.begin("response");
            let result = self.handler.response(shared, response).await;
            step.end_response(&result, response);
            result
        })
    }

    fn exit(&self, shared: &mut Shared, exit: &Exit, response: &mut Response<'_>) -> Result<(), PluginError> {
        let mut step = self.begin("exit");
        let result = self.handler.exit(shared, exit, response);
        step.end_response(&result, response);
        result
    }

    fn read_unfiltered_head(&self, shared: &mut Shared, status: u16, head: &dyn troop_plugin_api::Head) {
        self.handler.read_unfiltered_head(shared, status, head);
    }

    fn read_unfiltered_body(&self, shared: &mut Shared, chunk: &Chunk) {
        self.handler.read_unfiltered_body(shared, chunk);
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let mut step = self.begin("header_filter");
        let result = self.handler.header_filter(shared, response);
        step.end_response(&result, response);
        result
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let mut step = self.begin(BODY_FILTER);
        let result = self.handler.body_filter(shared, chunk);
        step.result = result.as_ref().err().map_or(StepResult::Continued, failed);
        result
    }

    fn read_body(&self, shared: &mut Shared, chunk: &Chunk) {
        let mut step = self.begin(BODY_FILTER);
        self.handler.read_body(shared, chunk);
        step.result = StepResult::Continued;
    }

    fn log(&self, record: &LogRecord<'_>) {
        let mut step = self.begin("log");
        self.handler.log(record);
        step.result = StepResult::Continued;
    }

    fn preread(&self, session: &Session<'_>) -> Result<Action, PluginError> {
        self.handler.preread(session)
    }

    fn session_log(&self, record: &SessionRecord<'_>) {
        self.handler.session_log(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chunks_of_a_body_are_one_step_of_their_plugin() {
        let step = |phase: &'static str, id, result| Step {
            phase: phase.into(),
            plugin: Some("a".into()),
            id: Some(Uuid::from_u128(id)),
            address: None,
            started_us: 0,
            took_us: 1,
            result,
        };
        let failed = StepResult::Failed {
            error: "x".to_owned(),
        };
        let recorder = Recorder::new(Instant::now());
        for (phase, id, result) in [
            ("access", 1, StepResult::Continued),
            (BODY_FILTER, 1, StepResult::Continued),
            (BODY_FILTER, 2, StepResult::Continued),
            (BODY_FILTER, 1, failed.clone()),
            (BODY_FILTER, 1, StepResult::Continued),
        ] {
            recorder.add(step(phase, id, result));
        }
        let body = Step {
            took_us: 3,
            ..step(BODY_FILTER, 1, failed)
        };
        let expected = [
            step("access", 1, StepResult::Continued),
            body,
            step(BODY_FILTER, 2, StepResult::Continued),
        ];
        assert_eq!(recorder.take().steps, expected);
    }
}

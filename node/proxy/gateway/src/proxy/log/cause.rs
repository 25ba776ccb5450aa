//! Determines the cause of a response that the gateway or a plugin generated: which component generated it, and why.

use crate::proxy::{ProxyOutcome, RequestState, access::policy::CORS_FILTER};
use http::StatusCode;
use std::borrow::Cow;
use troop_http::ProxyError;
use troop_plugin_api::{Reply, ReplyBody};
use troop_traffic::{Cause, Decider, ErrorKind};

impl RequestState<'_> {
    /// Returns the cause of a 4xx or 5xx response, or `None` if the response is no error or came from the upstream.
    pub fn error(&self) -> Option<&ErrorKind> {
        self.cause.as_deref().filter(|kind| kind.status >= 400)
    }

    /// Records why the gateway or a plugin generated the response. The recorded status is the HTTP status, even if the
    /// client gets a gRPC status.
    #[cold]
    pub fn record_outcome(&mut self, outcome: &ProxyOutcome) {
        if let ProxyOutcome::Error(ProxyError::Refused(refusal)) = outcome {
            self.client.worker.metrics.refused[*refusal as usize].increment();
            let (cause, request, route) = (refusal.cause().as_str(), self.id.as_str(), self.routing.route);
            tracing::warn!(cause, request, %route, "request refused");
        }
        let kind = match outcome {
            ProxyOutcome::Error(error) => self.kind_of(error),
            ProxyOutcome::PluginResponse(CORS_FILTER, reply) => {
                ErrorKind::new(reply.status, Cause::Preflight)
            }
            ProxyOutcome::PluginResponse(plugin, reply) if reply.status >= 400 || self.may_be_logged() => {
                self.kind_of_reply(plugin, reply)
            }
            // Cache hits take this branch, and should not pay for building a cause that no log reads.
            ProxyOutcome::PluginResponse(..) => return self.cause = None,
            ProxyOutcome::Prepared(_) => return,
        };
        self.cause = Some(Box::new(kind));
    }

    /// Records that a plugin has changed the response status. If a plugin's rejection is changed to another 4xx, it
    /// keeps its cause.
    #[cold]
    pub fn record_new_status(&mut self, plugin: &'static str, status: StatusCode) {
        if let Some(refusal) = self.cause.as_mut().filter(|kind| kind.reason.is_some())
            && status.is_client_error()
        {
            refusal.status = status.as_u16();
            return;
        }
        let refusal = self
            .refusal(plugin, status.as_u16())
            .filter(|_| self.cause.is_none());
        let kind = refusal
            .unwrap_or_else(|| ErrorKind::plugin_response(status.as_u16(), self.decider(plugin), None));
        self.cause = Some(Box::new(kind));
    }

    fn decider(&self, plugin: &'static str) -> Decider {
        let instance = self.chain.instance_of(plugin);
        Decider { plugin, instance }
    }

    /// Returns the cause of a plugin's rejection, or `None` if the plugin gave no reason.
    fn refusal(&self, plugin: &'static str, status: u16) -> Option<ErrorKind> {
        let refused = self.shared.explained_refusal()?;
        let by = self.decider(refused.plugin.unwrap_or(plugin));
        Some(ErrorKind::plugin_refusal(
            status,
            by,
            refused.reason,
            refused.detail.as_deref(),
        ))
    }

    fn kind_of_reply(&self, plugin: &'static str, reply: &Reply) -> ErrorKind {
        if let Some(error) = self.shared.explained_failure() {
            return ErrorKind::plugin_failed(reply.status, self.decider(plugin), error);
        }
        if let Some(refusal) = self.refusal(plugin, reply.status) {
            return refusal;
        }
        let message = match reply.body {
            ReplyBody::Message(Cow::Borrowed(constant)) => Some(constant),
            _ => None,
        };
        ErrorKind::plugin_response(reply.status, self.decider(plugin), message)
    }

    fn kind_of(&self, error: &ProxyError) -> ErrorKind {
        let status = error.status().as_u16();
        // If there is still a current backend, it responded and then failed while plugins were reading the body. In
        // that case the failures of earlier attempts are not the cause.
        let log = &self.attempt_log;
        let last_failure = log.failures.last().filter(|_| log.current_backend().is_none());
        let last_attempt = last_failure.map(|(_, kind)| kind.cause);
        let cause = match error {
            ProxyError::PluginFailed { plugin, reason } => {
                return ErrorKind::plugin_failed(status, self.decider(plugin), &shown_reason(plugin, reason));
            }
            ProxyError::BadRequest | ProxyError::MethodNotAllowed | ProxyError::UnknownVersion => {
                Cause::BadRequest
            }
            ProxyError::Ambiguous(ambiguity) => {
                return ErrorKind::new(status, Cause::Ambiguous).because(&ambiguity.to_string());
            }
            ProxyError::RequestTimeout => Cause::ClientTimeout,
            ProxyError::BodyTooLarge
            | ProxyError::SizeLimit { .. }
            | ProxyError::HeadTooLarge
            | ProxyError::TargetTooLong => Cause::TooLarge,
            ProxyError::Blocked(block) => {
                let mut kind = ErrorKind::new(status, Cause::Blocked);
                kind.entity = Some(*block).filter(|id| !id.is_nil());
                return kind;
            }
            ProxyError::NoRoute => Cause::NoRoute,
            ProxyError::Misdirected
            | ProxyError::UseHttps
            | ProxyError::UseHttp2
            | ProxyError::NotGrpc
            | ProxyError::PlainGrpc => Cause::WrongProtocol,
            ProxyError::Redirect(..) => Cause::Redirect,
            ProxyError::UpstreamFailed | ProxyError::UpstreamTimeout if log.is_over_budget => {
                Cause::RetryBudget
            }
            ProxyError::UpstreamFailed => last_attempt.unwrap_or(Cause::ConnectionClosed),
            ProxyError::UpstreamTimeout => last_attempt.unwrap_or(Cause::ResponseTimeout),
            ProxyError::NameResolution | ProxyError::NameServer { .. } => Cause::NoAddress,
            ProxyError::NoBackend => Cause::NoTarget,
            ProxyError::NoService | ProxyError::NoBackendService(_) => Cause::NoService,
            ProxyError::Refused(refusal) => refusal.cause(),
            ProxyError::BodyLost => Cause::BodyLost,
            ProxyError::NoClientCertificate => Cause::NoClientCertificate,
        };
        match (error, last_failure) {
            (ProxyError::NameServer { reason, .. }, _) => ErrorKind::new(status, cause).because(reason),
            (_, Some((_, kind))) if (kind.status, kind.cause) == (status, cause) => kind.clone(),
            _ => ErrorKind::new(status, cause),
        }
    }

    /// Passes the causes of the request's failures to the trace, and to the recorder if this is a test request.
    #[cold]
    pub fn keep_causes(&mut self) {
        let causes = || troop_compiled::Causes {
            request: self.cause.as_deref().cloned(),
            attempts: self.attempt_log.failures.clone(),
        };
        if let Some(recorder) = &self.client.worker.config().instances.recorder {
            recorder.set_causes(causes());
        }
        if let Some(trace) = &mut self.exchange_trace {
            trace.causes = causes();
        }
    }
}

/// Shortens a plugin's error for display. Lua names an inline script by its first characters, which not every role may
/// read, so they are removed. The plugin's name is removed too, because it is reported separately.
fn shown_reason(plugin: &str, reason: &str) -> String {
    let unnamed = reason
        .strip_prefix(plugin)
        .and_then(|rest| rest.strip_prefix(": "));
    let line = unnamed.unwrap_or(reason).lines().next().unwrap_or_default();
    match line.split_once("[string \"") {
        Some((before, rest)) => {
            let after = rest.rsplit_once("\"]:").map(|(_, after)| format!(":{after}"));
            format!("{before}script{}", after.unwrap_or_default())
        }
        None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_script_does_not_quote_its_code() {
        for (reason, shown) in [
            (
                r#"f: [string "key = t["s3cret"]:x()..."]:2: boom"#,
                "script:2: boom",
            ),
            (r#"f: in [string "s3cret"]"#, "in script"),
            ("function not found", "function not found"),
        ] {
            assert_eq!(shown_reason("f", reason), shown);
        }
    }
}

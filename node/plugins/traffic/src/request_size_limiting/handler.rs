//! Checks the size of the request body, by `Content-Length` or while the body is received.
//! Kong buffers a body without `Content-Length` before it checks the size. troop buffers it only if the limit is small.
//! Otherwise the gateway streams the body and refuses the request as soon as it exceeds the limit.

use serde::Deserialize;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Refused, Reply,
};
use troop_plugins_shared::{
    body::{self, Unreadable},
    config::wrong,
    stop,
};

/// The values of `size_unit`, each with its number of bytes.
pub(super) const UNITS: &[(&str, u64)] = &[("megabytes", 1024 * 1024), ("kilobytes", 1024), ("bytes", 1)];

/// A body without `Content-Length` is buffered only if the limit is not larger than this.
const BUFFERED_MAX_BYTES: u64 = 1024 * 1024;

pub(super) struct SizeCheck {
    allowed_bytes: u64,
    needs_length: bool,
}

#[derive(Deserialize)]
pub(super) struct Options {
    allowed_payload_size: i64,
    size_unit: String,
    require_content_length: bool,
}

impl SizeCheck {
    pub fn configure(options: Options) -> Result<Self, Misconfigured> {
        let Some((_, unit)) = UNITS.iter().find(|(name, _)| *name == options.size_unit) else {
            return Err(wrong("size_unit", "not one of megabytes, kilobytes, bytes"));
        };
        Ok(SizeCheck {
            // A negative limit is like zero: any body is refused.
            allowed_bytes: u64::try_from(options.allowed_payload_size)
                .map_or(0, |size| size.saturating_mul(*unit)),
            needs_length: options.require_content_length,
        })
    }

    async fn check_body(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        exchange.request.body().limit(self.allowed_bytes);
        if self.allowed_bytes > BUFFERED_MAX_BYTES {
            return Ok(Action::Continue);
        }
        match body::whole(exchange).await {
            Ok(_) => Ok(Action::Continue),
            Err(Unreadable::TooLarge) => Ok(too_large(exchange)),
            Err(reason) => stop::finish(Err(reason.into()), exchange),
        }
    }
}

/// Kong: a client that sent `Expect: 100-continue` gets a 417.
fn too_large(exchange: &mut Exchange<'_>) -> Action {
    let expects = exchange.request.header("expect");
    let waits = expects.is_some_and(|value| value.eq_ignore_ascii_case(b"100-continue"));
    let reply = Reply::error(if waits { 417 } else { 413 }, "Request size limit exceeded");
    stop::refuse(exchange, reply, Reason::TooLarge)
}

fn content_length(exchange: &Exchange<'_>) -> Option<u64> {
    let value = exchange.request.header("content-length")?;
    std::str::from_utf8(&value).ok()?.trim().parse().ok()
}

fn is_chunked(exchange: &Exchange<'_>) -> bool {
    let coding = exchange.request.header("transfer-encoding");
    coding.is_some_and(|value| value.eq_ignore_ascii_case(b"chunked"))
}

impl Handler for SizeCheck {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        match content_length(exchange) {
            Some(bytes) if bytes > self.allowed_bytes => AccessResult::Done(Ok(too_large(exchange))),
            Some(_) => AccessResult::CONTINUE,
            None if self.needs_length && !is_chunked(exchange) => {
                let reply = Reply::error(411, "A valid Content-Length header is required");
                let refused = Refused::because(Reason::InvalidRequest, "it has no Content-Length");
                AccessResult::Done(Ok(stop::refuse(exchange, reply, refused)))
            }
            None => AccessResult::later(self.check_body(exchange)),
        }
    }
}

#[cfg(test)]
mod tests;

//! Translates between gRPC-Web and gRPC: the request, the response messages, and the final status.

use super::encoding::Encoding;
use crate::grpc::{
    GrpcSchema,
    frames::{FrameReader, TRAILERS, frame},
    is_error_page,
    json_response::JsonResponse,
    messages::{JsonFormat, to_json},
    status::{MESSAGE, STATUS, Status},
};
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, header};
use prost_reflect::MethodDescriptor;
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Action, Chunk, Exchange, Handler, Misconfigured, Phases, PluginError, Reply, ReplyBody,
    Response, Shared, Source,
};
use troop_plugins_shared::{
    body,
    config::wrong,
    stop::{Stop, finish},
};

/// The key under which `State` is stored in the request's shared context.
const STATE: &str = "grpc-web";

#[derive(Deserialize)]
pub(super) struct Config {
    proto: Option<String>,
    json_format: Option<JsonFormat>,
    pass_stripped_path: bool,
    allow_origin_header: Option<String>,
}

pub(super) struct Translator {
    schema: Option<Result<Arc<GrpcSchema>, String>>,
    format: JsonFormat,
    uses_stripped_path: bool,
    origin: HeaderValue,
}

#[derive(Clone)]
struct State {
    encoding: Encoding,
    /// The called method. It is set only if messages must be converted to and from JSON.
    method: Option<MethodDescriptor>,
    format: JsonFormat,
    reader: FrameReader,
    /// The gRPC status, if the upstream sent it in the response headers.
    status: Option<Status>,
    /// The converter for a plain JSON client, which receives no frames and therefore no trailers.
    plain: Option<JsonResponse>,
}

impl Translator {
    pub fn configure(config: Config) -> Result<Self, Misconfigured> {
        let origin = config.allow_origin_header.as_deref().unwrap_or("*");
        Ok(Translator {
            schema: GrpcSchema::load(config.proto.as_deref()),
            format: config.json_format.unwrap_or_default(),
            uses_stripped_path: config.pass_stripped_path,
            origin: troop_stdx::header_value(origin)
                .map_err(|_| wrong("allow_origin_header", "not a header value"))?,
        })
    }

    async fn translate(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let allowed = header::ACCESS_CONTROL_ALLOW_ORIGIN;
        exchange.response_headers.set(allowed, self.origin.clone());
        if exchange.request.method() == "OPTIONS" {
            return Ok(preflight().into());
        }
        let content_type = exchange.request.header("content-type").unwrap_or_default();
        let encoding = Encoding::of(&content_type);
        let method = match encoding {
            Some(encoding) if !encoding.is_json => None,
            _ => Some(self.method(exchange)?),
        };
        let encoding = encoding.ok_or_else(|| refusal("unsupported content type"))?;
        let body = body::whole(exchange).await?;
        let body = encoding
            .request(body, method.as_ref())
            .map_err(|reason| refusal(&reason))?;
        exchange.request.body().replace(body);
        let request = &mut exchange.request;
        request.set_header(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        request.set_header(header::TE, HeaderValue::from_static("trailers"));
        let plain = method.clone().filter(|_| !encoding.has_frames);
        let state = State {
            plain: plain.map(|method| JsonResponse::new(method, self.format, request)),
            format: self.format,
            encoding,
            method,
            reader: FrameReader::default(),
            status: None,
        };
        exchange.shared.put(STATE, state);
        Ok(Action::Continue)
    }

    fn method(&self, exchange: &Exchange<'_>) -> Result<MethodDescriptor, Stop> {
        let schema = match &self.schema {
            None => {
                let reason = "transcoding requests require a .proto file defining the service";
                return Err(refusal(reason).into());
            }
            Some(Err(error)) => return Err(PluginError::new(format!("grpc-web: {error}")).into()),
            Some(Ok(schema)) => schema,
        };
        let path = match self.uses_stripped_path {
            true => (exchange.info.upstream_target)(),
            false => exchange.request.raw_path().to_owned(),
        };
        let path = path.split('?').next().unwrap_or_default();
        let method = schema.method(path).cloned();
        Ok(method.ok_or_else(|| refusal(&format!("Unknown path \"{path}\"")))?)
    }
}

/// Builds a 400 response. Kong: the body is just the reason, as plain text.
fn refusal(reason: &str) -> Reply {
    tracing::debug!(reason, plugin = "grpc-web", "request refused");
    Reply {
        status: 400,
        headers: Vec::new(),
        body: ReplyBody::Exact {
            content_type: None,
            bytes: reason.to_owned().into(),
        },
    }
}

fn preflight() -> Reply {
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "POST"),
        (
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "content-type,x-grpc-web,x-user-agent",
        ),
        (STATUS, "0"),
        (MESSAGE, "OK"),
    ];
    Reply {
        status: 200,
        headers: headers
            .map(|(name, value)| (name, HeaderValue::from_static(value)))
            .to_vec(),
        body: ReplyBody::Exact {
            content_type: Some(HeaderValue::from_static("application/grpc-web-text+proto")),
            bytes: Bytes::from_static(b"OK"),
        },
    }
}

impl State {
    /// Converts the messages in a response chunk to JSON frames if the client uses JSON. Otherwise the chunk is
    /// returned unchanged.
    fn messages(&mut self, chunk: Bytes, last: bool) -> Result<Bytes, String> {
        let Some(method) = &self.method else {
            return Ok(chunk);
        };
        self.reader.push(&chunk);
        let mut messages = BytesMut::new();
        while let Some(message) = self.reader.next()? {
            messages.extend_from_slice(&frame(0, &to_json(&method.output(), message, self.format)?));
        }
        if last {
            self.reader.finish()?;
        }
        Ok(messages.freeze())
    }

    /// Builds the gRPC-Web trailer frame, with `grpc-status`, `grpc-message` and the upstream's other trailers.
    fn trailers(&self, shared: &Shared) -> Bytes {
        let status = Status::at_end(shared, self.status.as_ref());
        let mut lines = format!("grpc-status:{}\r\ngrpc-message:", status.code).into_bytes();
        lines.extend([&*status.message, b"\r\n"].concat());
        for (name, value) in shared.trailers.iter().flat_map(|trailers| trailers.iter()) {
            if *name != STATUS && *name != MESSAGE {
                lines.extend([name.as_str().as_bytes(), b":", value.as_bytes(), b"\r\n"].concat());
            }
        }
        frame(TRAILERS, &lines)
    }
}

impl Handler for Translator {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::HEADER_FILTER | Phases::BODY_FILTER
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.translate(exchange).await, exchange) })
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Some(mut state) = shared.take::<State>(STATE) else {
            return Ok(());
        };
        // Responses generated by the gateway and HTTP error pages are not gRPC, so they are left unchanged. Clients use
        // the HTTP status then.
        if response.source() == Source::Gateway || is_error_page(response) {
            return Ok(());
        }
        state.status = Status::in_head(response);
        if let Some(plain) = &mut state.plain {
            plain.filter_head(shared, response);
        }
        let content_type = HeaderValue::from_static(state.encoding.content_type);
        response.set_header(header::CONTENT_TYPE, content_type);
        shared.put(STATE, state);
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let Some(mut state) = shared.take::<State>(STATE) else {
            return Ok(());
        };
        if let Some(plain) = &mut state.plain {
            plain.filter_body(shared, chunk)?;
            shared.put(STATE, state);
            return Ok(());
        }
        let messages = state.messages(std::mem::take(&mut chunk.data), chunk.last);
        let messages = messages.map_err(|reason| {
            PluginError::new(format!("a message of the service cannot be converted: {reason}"))
        })?;
        chunk.data = state.encoding.written(messages);
        if chunk.last {
            let trailers = state.encoding.written(state.trailers(shared));
            chunk.data = [&*chunk.data, &*trailers].concat().into();
        }
        shared.put(STATE, state);
        Ok(())
    }
}

#[cfg(test)]
mod tests;

//! All Admin API errors, with their status codes and messages. Handlers return [`ApiError`], and only this module turns
//! it into an HTTP response. Messages that Kong also has must match Kong's exactly. Entity errors come from the
//! catalog. Errors that Kong does not have (no quorum, unknown outcome) state whether the change was applied.

use crate::{
    node::traits::{ControlError, Served},
    response::{self, Response},
};
use http::{Method, StatusCode, header};
use serde_json::{Value, json};
use thiserror::Error;
use troop_catalog::CatalogError;
use troop_store::{EventsError, ProposeError, ReadError, Revision, ViewError};
use troop_writer::ChangeError;

pub type ApiResult = Result<Response, ApiError>;

/// Kong: the error code of "operation unsupported".
const NO_DATABASE_CODE: u64 = 12;

#[derive(Debug, Error)]
pub enum ApiError {
    #[error("{}", .0.message())]
    Entity(#[from] CatalogError),
    #[error("Not found")]
    NotFound,
    /// A 404 error whose body also has a `request_id`.
    ///
    /// Kong: a few handlers produce their 404 through a different code path, which adds this id to the response.
    #[error("Not found")]
    NotFoundNumbered(u128),
    #[error("Method not allowed")]
    MethodNotAllowed,
    #[error("Unsupported Media Type")]
    UnsupportedMediaType,
    #[error("Request Entity Too Large")]
    BodyTooLarge,
    /// The bodies of other requests hold the memory that this body needs.
    #[error("other request bodies hold the memory that this one needs; nothing was changed")]
    NoMemoryForBody,
    /// The client stopped sending before the request body was complete.
    #[error("the request body did not arrive in time")]
    BodyTimeout,
    /// The content type says JSON, but the body is not.
    #[error("Cannot parse JSON body")]
    BadJson,
    /// The request has more arguments than allowed, or they are nested too deeply.
    #[error("Too many arguments")]
    TooManyArguments,
    #[error("{text}")]
    Other { status: StatusCode, text: String },
    /// Kong: in DB-less mode, individual entities cannot be written. Only a whole declarative configuration is
    /// accepted.
    #[error(
        "cannot {operation} '{entity}' entities {}when not using a database",
        by.map(|field| format!("by '{field}' ")).unwrap_or_default()
    )]
    NoDatabase {
        operation: &'static str,
        entity: &'static str,
        /// The unique field by which the path identifies the entity, or `None` if the path uses the id.
        by: Option<&'static str>,
    },
    /// The entity changed since the client read it.
    #[error("the entity is at revision {now}, which is not what {guard} asks for")]
    PreconditionFailed {
        now: Revision,
        /// The header or field that named the expected revision.
        guard: &'static str,
    },
    /// An entity was changed after the revision given in the batch's `if_revision`.
    #[error("nothing was changed: records were changed after revision {wanted}, which if_revision names")]
    RecordsChanged { wanted: Revision, now: Revision },
    /// A rollback or undo could not restore the entities, so nothing was changed.
    #[error("{reason}{}; nothing was changed", hint.map(|text| format!("; {text}")).unwrap_or_default())]
    NotRestored {
        reason: String,
        /// A hint about other request options that might succeed.
        hint: Option<&'static str>,
    },
    /// One operation of a batch failed, so nothing was changed.
    #[error("operation {at}: {error}")]
    Operation {
        /// The zero-based index of the failed operation.
        at: usize,
        #[source]
        error: Box<ApiError>,
    },
    /// A linearizable read is not possible without a quorum.
    #[error("this read needs a quorum: {0}; ?consistency=local reads the state of this node")]
    ReadUnavailable(String),
    /// This node has not reached a revision in time.
    #[error("this node did not reach revision {wanted} in time; it is at {applied}")]
    Behind { wanted: Revision, applied: Revision },
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The change was committed, but the strict wait for all nodes to serve it timed out.
    #[error("the change is committed at revision {revision} and was not served everywhere in time")]
    NotServed { revision: Revision, served: Served },
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Storage(#[from] ViewError),
    #[error("events up to {after} are compacted; the history starts at {floor}")]
    Compacted { after: Revision, floor: Revision },
}

impl ApiError {
    pub fn other(status: StatusCode, text: impl Into<String>) -> Self {
        ApiError::Other {
            status,
            text: text.into(),
        }
    }

    pub fn bad(text: impl Into<String>) -> Self {
        Self::other(StatusCode::BAD_REQUEST, text)
    }

    /// Returns the error for a request option that the endpoint does not support. Ignoring the option would mislead a
    /// client that relies on it.
    pub(crate) fn without_option(name: &str, method: &Method, path: impl std::fmt::Display) -> Self {
        Self::bad(format!(
            "invalid option ({name}: {method} {path} does not have it; nothing was done)"
        ))
    }

    /// If the request failed because the cluster's plugins have changed, returns the revision of that change, which
    /// this node does not serve yet.
    pub(crate) fn other_plugins(&self) -> Option<Revision> {
        match self {
            ApiError::Entity(CatalogError::OtherPlugins(revision)) => Some(*revision),
            ApiError::Operation { error, .. } => error.other_plugins(),
            ApiError::Change(error) => error.other_plugins(),
            _ => None,
        }
    }

    pub fn into_response(self) -> Response {
        let status = self.status();
        if status.is_server_error() {
            tracing::warn!(
                status = status.as_u16(),
                // Log the real causes. Only the response uses Kong's generic "An unexpected error occurred".
                reason = troop_stdx::with_causes(&self),
                "Admin API request failed"
            );
        }
        match &self {
            ApiError::UnsupportedMediaType | ApiError::BodyTooLarge => builtin_page(status),
            ApiError::NoMemoryForBody => {
                let mut response = response::json(status, &self.document());
                response.headers_mut().insert(header::RETRY_AFTER, 1.into());
                response
            }
            _ => response::json(status, &self.document()),
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            ApiError::Entity(error) => entity_status(error),
            ApiError::Other { status, .. } => *status,
            ApiError::BadJson | ApiError::TooManyArguments => StatusCode::BAD_REQUEST,
            ApiError::NotFound | ApiError::NotFoundNumbered(_) => StatusCode::NOT_FOUND,
            // Kong: the response has no `Allow` header, although RFC 9110 requires one.
            ApiError::MethodNotAllowed | ApiError::NoDatabase { .. } => StatusCode::METHOD_NOT_ALLOWED,
            ApiError::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            ApiError::Compacted { .. } => StatusCode::GONE,
            ApiError::PreconditionFailed { .. } | ApiError::RecordsChanged { .. } => {
                StatusCode::PRECONDITION_FAILED
            }
            ApiError::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            ApiError::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            ApiError::NotRestored { .. } => StatusCode::CONFLICT,
            ApiError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
            ApiError::ReadUnavailable(_) | ApiError::NoMemoryForBody => StatusCode::SERVICE_UNAVAILABLE,
            ApiError::Behind { .. } | ApiError::NotServed { .. } => StatusCode::GATEWAY_TIMEOUT,
            ApiError::Control(error) => control_status(error),
            ApiError::Change(error) => change_status(error),
            ApiError::Operation { error, .. } => error.status(),
        }
    }

    fn document(&self) -> Value {
        let message = self.to_string();
        match self {
            ApiError::Entity(catalog_error) => catalog_error.to_json(),
            ApiError::Operation { at, error } => {
                json!({ "message": message, "operation": at, "error": error.document() })
            }
            ApiError::Behind { wanted, applied } => {
                json!({ "message": message, "wanted": wanted.get(), "applied": applied.get() })
            }
            ApiError::Change(error) => change_document(error),
            ApiError::NoDatabase { .. } => {
                json!({ "code": NO_DATABASE_CODE, "name": "operation unsupported", "message": message })
            }
            ApiError::NotFoundNumbered(number) => {
                json!({ "message": message, "request_id": format!("{number:032x}") })
            }
            ApiError::Compacted { floor, .. } => json!({ "message": message, "floor": floor.get() }),
            ApiError::PreconditionFailed { now, .. } | ApiError::RecordsChanged { now, .. } => {
                json!({ "message": message, "revision": now.get() })
            }
            ApiError::NotRestored { reason, .. } => json!({ "message": message, "reason": reason }),
            ApiError::NotServed { revision, served } => json!({
                "message": message, "revision": revision.get(), "served_by": served.by, "missing": served.missing,
            }),
            _ => json!({ "message": message }),
        }
    }
}

fn entity_status(error: &CatalogError) -> StatusCode {
    StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn change_status(error: &ChangeError) -> StatusCode {
    match error {
        ChangeError::Entity(error) | ChangeError::Inconsistent { error, .. } => entity_status(error),
        ChangeError::Record { error, .. } => change_status(error),
        ChangeError::Invalid(_) => StatusCode::BAD_REQUEST,
        ChangeError::Forbidden(_) => StatusCode::FORBIDDEN,
        ChangeError::NotOpen => StatusCode::NOT_FOUND,
        ChangeError::Conflict(_) => StatusCode::CONFLICT,
        ChangeError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        ChangeError::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        ChangeError::TooManyChangeSets { .. } => StatusCode::TOO_MANY_REQUESTS,
        ChangeError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
        ChangeError::Unavailable(_) | ChangeError::Contended { .. } => StatusCode::SERVICE_UNAVAILABLE,
        ChangeError::Unknown { .. } => StatusCode::GATEWAY_TIMEOUT,
    }
}

fn change_document(error: &ChangeError) -> Value {
    let message = error.to_string();
    match error {
        ChangeError::Entity(error) => error.to_json(),
        ChangeError::Inconsistent { error, .. } => {
            let mut document = error.to_json();
            document["message"] = message.into();
            document
        }
        ChangeError::Record { at, error, .. } => {
            json!({ "message": message, "operation": at, "error": change_document(error) })
        }
        ChangeError::Unknown { request, .. } => {
            json!({ "message": message, "request_id": request.to_string() })
        }
        _ => json!({ "message": message }),
    }
}

fn control_status(error: &ControlError) -> StatusCode {
    match error {
        ControlError::Invalid(_) => StatusCode::BAD_REQUEST,
        ControlError::NotFound(_) => StatusCode::NOT_FOUND,
        ControlError::Conflict(_) => StatusCode::CONFLICT,
        ControlError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        ControlError::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
    }
}

/// Builds an nginx-style HTML error page. Kong: nginx rejects these requests with its built-in page before Kong sees
/// them.
pub(crate) fn builtin_page(status: StatusCode) -> Response {
    let title = match status {
        // Kong: nginx uses the older reason phrase for 413.
        StatusCode::PAYLOAD_TOO_LARGE => "413 Request Entity Too Large".to_owned(),
        _ => status.to_string(),
    };
    let hint = match status {
        StatusCode::PAYLOAD_TOO_LARGE => {
            "<center>The limit is the setting admin_client_max_body_size.</center>\r\n"
        }
        _ => "",
    };
    let page = format!(
        "<html>\r\n<head><title>{title}</title></head>\r\n<body>\r\n<center><h1>{title}</h1></center>\r\n\
         <hr><center>kong</center>\r\n{hint}</body>\r\n</html>\r\n"
    );
    response::text(status, "text/html; charset=UTF-8", page)
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        ApiError::Change(error.into())
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Behind { wanted, applied } => ApiError::Behind { wanted, applied },
            ReadError::Unavailable(_) | ReadError::Stopped(_) => ApiError::ReadUnavailable(error.to_string()),
        }
    }
}

impl From<EventsError> for ApiError {
    fn from(error: EventsError) -> Self {
        match error {
            EventsError::Compacted { after, floor } => ApiError::Compacted { after, floor },
            EventsError::View(error) => ApiError::Storage(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_store::RequestId;

    fn check(error: impl Into<ApiError>, status: u16, text: &str) {
        let response = error.into().into_response();
        assert_eq!(response.status(), status);
        let body = String::from_utf8_lossy(response.body().as_bytes().unwrap()).into_owned();
        assert!(body.contains(text), "{body} has no {text}");
    }

    #[test]
    fn each_error_has_its_status_and_says_what_happened_to_the_change() {
        check(ApiError::NotFound, 404, r#"{"message":"Not found"}"#);
        check(
            ApiError::NotFoundNumbered(7),
            404,
            r#""request_id":"00000000000000000000000000000007""#,
        );
        check(
            ApiError::MethodNotAllowed,
            405,
            r#"{"message":"Method not allowed"}"#,
        );
        check(ApiError::BadJson, 400, r#"{"message":"Cannot parse JSON body"}"#);
        check(
            ApiError::UnsupportedMediaType,
            415,
            "<title>415 Unsupported Media Type</title>",
        );
        check(ApiError::BodyTooLarge, 413, "admin_client_max_body_size");
        check(
            ProposeError::Unavailable("2 of 3 voters do not answer".into()),
            503,
            "was not made: no quorum: 2 of 3",
        );
        check(
            ProposeError::TooLarge { bytes: 2, limit: 1 },
            413,
            "encodes to 2 bytes",
        );
        check(
            ReadError::Unavailable("no leader".into()),
            503,
            "?consistency=local",
        );
        let request = RequestId {
            client: 1,
            sequence: 7,
        };
        let unknown = ProposeError::Unknown {
            request,
            reason: "no answer".into(),
        };
        check(
            unknown,
            504,
            r#""request_id":"00000000000000000000000000000001-7""#,
        );
        let behind = ReadError::Behind {
            wanted: Revision::new(9),
            applied: Revision::new(3),
        };
        check(behind, 504, r#""wanted":9"#);
        let served = Served {
            complete: false,
            by: vec![1],
            missing: vec![2],
        };
        check(
            ApiError::NotServed {
                revision: Revision::new(4),
                served,
            },
            504,
            r#""served_by":[1]"#,
        );
        let floor = EventsError::Compacted {
            after: Revision::new(1),
            floor: Revision::new(5),
        };
        check(floor, 410, r#""floor":5"#);
        check(ControlError::NotFound("no token x".into()), 404, "no token x");
    }
}

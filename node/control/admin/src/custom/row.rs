//! An endpoint as one row: method and path, what a role needs for it, its handler, the options that it takes, and its
//! description for the OpenAPI document. A row without an access rule or a description does not compile, and an
//! option that a row does not name is refused.

use crate::{
    access::Needs,
    context::ApiContext,
    endpoint::{ApiRequest, Operation, Takes},
    error::ApiResult,
};
use futures_util::future::BoxFuture;
use http::Method;

type HandlerFn = for<'a> fn(&'a ApiContext, &'a ApiRequest) -> BoxFuture<'a, ApiResult>;

/// An `async fn (&ApiContext, &ApiRequest, …)` as the handler of a row.
macro_rules! handler {
    ($function:ident $(, $argument:expr)*) => {
        |api, request| Box::pin($function(api, request $(, $argument)*))
    };
}
pub(super) use handler;

#[derive(Clone, Copy)]
pub(crate) struct EndpointDef {
    pub(crate) method: &'static Method,
    pub(crate) path: &'static str,
    needs: Needs,
    handler: HandlerFn,
    pub(crate) takes: Takes,
    /// `None` if it has the description of the derived endpoint that it replaces.
    pub(crate) summary: Option<&'static str>,
    /// Status and content of a successful response.
    pub(crate) success: Option<(u16, Content)>,
    /// Statuses beside those that every operation has.
    pub(crate) errors: &'static [u16],
    pub(crate) parameters: &'static [Parameter],
    is_of_entities: bool,
}

/// A row that still needs its description.
#[derive(Clone, Copy)]
pub(super) struct Undescribed(EndpointDef);

#[derive(Clone, Copy)]
pub(crate) enum Content {
    Object,
    /// `{"message": …}`.
    Message,
    /// A page of rows that no table describes.
    Page,
    /// With this content type.
    Text(&'static str),
    Nothing,
}

/// An argument in the query string.
#[derive(Clone, Copy)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) values: Values,
}

#[derive(Clone, Copy)]
pub(crate) enum Values {
    Text,
    NonEmptyText,
    Integer,
    OneOf(&'static [&'static str]),
}

impl EndpointDef {
    pub(super) const fn get(path: &'static str, needs: Needs, handler: HandlerFn) -> Undescribed {
        Undescribed::new(&Method::GET, path, needs, handler)
    }

    pub(super) const fn post(path: &'static str, needs: Needs, handler: HandlerFn) -> Undescribed {
        Undescribed::new(&Method::POST, path, needs, handler)
    }

    pub(super) const fn put(path: &'static str, needs: Needs, handler: HandlerFn) -> Undescribed {
        Undescribed::new(&Method::PUT, path, needs, handler)
    }

    pub(super) const fn patch(path: &'static str, needs: Needs, handler: HandlerFn) -> Undescribed {
        Undescribed::new(&Method::PATCH, path, needs, handler)
    }

    pub(super) const fn delete(path: &'static str, needs: Needs, handler: HandlerFn) -> Undescribed {
        Undescribed::new(&Method::DELETE, path, needs, handler)
    }

    /// The default is 200 with an object.
    pub(super) const fn responds(mut self, status: u16, content: Content) -> Self {
        self.success = Some((status, content));
        self
    }

    pub(super) const fn never_succeeds(mut self) -> Self {
        self.success = None;
        self
    }

    pub(super) const fn errors(mut self, statuses: &'static [u16]) -> Self {
        self.errors = statuses;
        self
    }

    pub(super) const fn parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    pub(super) const fn takes_dry_run(mut self) -> Self {
        self.takes.dry_run = true;
        self
    }

    pub(super) const fn takes_idempotency_key(mut self) -> Self {
        self.takes.idempotency_key = true;
        self
    }

    /// It only reads and writes records, as derived endpoints do: it works in a batch.
    pub(super) const fn of_entities(mut self) -> Self {
        self.is_of_entities = true;
        self.takes_dry_run().takes_idempotency_key().takes_guard()
    }

    pub(super) const fn takes_guard(mut self) -> Self {
        self.takes.guard = true;
        self
    }

    pub(super) const fn takes_yaml(mut self) -> Self {
        self.takes.yaml = true;
        self
    }

    pub(super) fn operation(&self) -> Operation {
        Operation {
            method: self.method.clone(),
            needs: self.needs,
            takes: self.takes,
            handler: Box::new(self.handler),
            is_derived: self.is_of_entities,
        }
    }
}

impl Undescribed {
    const fn new(method: &'static Method, path: &'static str, needs: Needs, handler: HandlerFn) -> Self {
        Undescribed(EndpointDef {
            method,
            path,
            needs,
            handler,
            takes: Takes::NOTHING,
            summary: None,
            success: Some((200, Content::Object)),
            errors: &[],
            parameters: &[],
            is_of_entities: false,
        })
    }

    pub(super) const fn summary(mut self, summary: &'static str) -> EndpointDef {
        self.0.summary = Some(summary);
        self.0
    }

    /// It replaces the handler of a derived endpoint, and keeps that one's description.
    pub(super) const fn described_by_entity(self) -> EndpointDef {
        self.0.takes_guard()
    }
}

impl Parameter {
    pub(super) const fn text(name: &'static str, description: &'static str) -> Self {
        Parameter {
            name,
            description,
            values: Values::Text,
        }
    }

    pub(super) const fn non_empty_text(name: &'static str, description: &'static str) -> Self {
        Parameter {
            name,
            description,
            values: Values::NonEmptyText,
        }
    }

    pub(super) const fn integer(name: &'static str, description: &'static str) -> Self {
        Parameter {
            name,
            description,
            values: Values::Integer,
        }
    }

    pub(super) const fn one_of(
        name: &'static str,
        description: &'static str,
        words: &'static [&'static str],
    ) -> Self {
        Parameter {
            name,
            description,
            values: Values::OneOf(words),
        }
    }
}

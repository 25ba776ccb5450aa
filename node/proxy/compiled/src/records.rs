//! The typed forms of the records that only the data plane reads, and why a record cannot be compiled. The forms that
//! other crates share are in [`troop_entities`], which also describes how nulls and unknown fields are treated.

use serde::Deserialize;
use std::{collections::BTreeMap, sync::Arc};
use thiserror::Error;
use troop_backends::CertifiedKeyError;
use troop_balancer::TargetError;
use troop_entities::Reference;
use troop_expression::ExpressionError;
use troop_router::RouteError;
use uuid::Uuid;

/// A record of the `keys` entity, which holds a key for tokens. It must not be logged.
#[derive(Deserialize)]
pub struct KeyRecord {
    pub id: Uuid,
    jwk: Option<String>,
    pem: Option<BTreeMap<String, Option<String>>>,
}

impl KeyRecord {
    /// Returns the path and value of each field that may hold a vault reference.
    pub fn texts(&self) -> impl Iterator<Item = (String, &str)> {
        let pem = self.pem.iter().flatten();
        let pem = pem.filter_map(|(name, text)| Some((format!("pem.{name}"), text.as_deref()?)));
        self.jwk
            .as_deref()
            .map(|jwk| ("jwk".to_owned(), jwk))
            .into_iter()
            .chain(pem)
    }
}

#[derive(Debug, Deserialize)]
pub struct AuthorityRecord {
    pub id: Uuid,
    pub cert: String,
}

#[derive(Debug, Deserialize)]
pub struct SniRecord {
    pub id: Uuid,
    pub name: Arc<str>,
    pub certificate: Reference,
}

/// Why a record cannot be compiled.
#[derive(Debug, Error)]
pub enum CompileError {
    /// Fields are missing or have types that this version does not know.
    #[error("the record cannot be read: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error(transparent)]
    Route(#[from] RouteError),
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The record is well formed but cannot be used. The reason is stored in the compiled configuration.
    #[error("the record cannot be used on this node")]
    Unusable,
    #[error(transparent)]
    Certificate(#[from] CertifiedKeyError),
    #[error("TLS towards upstreams: {0}")]
    UpstreamTls(#[from] rustls::Error),
    #[error("a filter has a header that cannot be sent: {0}")]
    Filter(#[from] http::Error),
    #[error("a source or destination is neither an address nor a range")]
    Endpoint,
    /// The data plane does not support this protocol.
    #[error("protocol '{0}' is not supported")]
    Protocol(String),
}

/// The entities that the compiled configuration consists of.
pub(crate) const CONFIG_ENTITIES: [&str; 12] = [
    "vaults",
    "certificates",
    "snis",
    "ca_certificates",
    "keys",
    "listeners",
    "services",
    "routes",
    "plugins",
    "upstreams",
    "targets",
    "caller_blocks",
];

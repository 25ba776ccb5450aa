//! Typed forms of the stored records, with only the fields that the data plane uses.
//!
//! The schema filled in every field when the record was written, so most fields are required here. A field that was set
//! to null takes its default, unless its type is an `Option`. Unknown fields are ignored.

use crate::policy::{Backend, Filters, Retry, RouteTimeouts};
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::{Number, Value};
use std::{collections::BTreeMap, sync::Arc};
use thiserror::Error;
use troop_backends::CertifiedKeyError;
use troop_balancer::TargetError;
use troop_entities::{MatchFields, Reference};
use troop_expression::ExpressionError;
use troop_router::RouteError;
use uuid::Uuid;

/// Deserializes a record that has already been parsed as JSON into its typed form.
pub(crate) fn read<T: DeserializeOwned>(entity: &str, record: &Value) -> Result<T, CompileError> {
    // Try without defaults first. Few records need them, and filling them in requires a copy.
    Ok(T::deserialize(record).or_else(|_| {
        let mut record = record.clone();
        troop_schema::fill_nulls(entity, &mut record);
        T::deserialize(record)
    })?)
}

/// Deserializes an integer, clamping it to the `i64` range. Kong: an integer field without bounds may hold any whole
/// floating-point number.
fn saturating<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let number = Option::<Number>::deserialize(from)?;
    Ok(number.and_then(|number| number.as_i64().or(number.as_f64().map(|large| large as i64))))
}

#[derive(Debug, Deserialize)]
pub struct RouteRecord {
    pub id: Uuid,
    pub name: Option<Arc<str>>,
    pub service: Option<Reference>,
    pub protocols: Vec<String>,
    pub listeners: Option<Vec<Arc<str>>>,
    pub methods: Option<Vec<String>>,
    pub hosts: Option<Vec<String>>,
    pub paths: Option<Vec<String>>,
    pub headers: Option<BTreeMap<String, Vec<String>>>,
    pub snis: Option<Vec<String>>,
    pub alpn: Option<Arc<[String]>>,
    #[serde(default)]
    pub sources: Option<Vec<EndpointRecord>>,
    #[serde(default)]
    pub destinations: Option<Vec<EndpointRecord>>,
    #[serde(default, deserialize_with = "saturating")]
    pub regex_priority: Option<i64>,
    pub path_handling: Option<String>,
    /// The creation time in Unix seconds, which may be stored as an integer or with a fraction.
    #[serde(default)]
    pub created_at: Option<f64>,
    pub expression: Option<String>,
    pub priority: Option<u64>,
    pub strip_path: Option<bool>,
    pub preserve_host: Option<bool>,
    pub preserve_port: Option<bool>,
    pub preserve_path: Option<bool>,
    pub request_buffering: Option<bool>,
    pub full_request_buffering: Option<bool>,
    pub response_buffering: Option<bool>,
    pub https_redirect_status_code: Option<u16>,
    pub https_redirect_port: Option<u16>,
    pub tags: Option<Vec<String>>,
    pub r#match: Option<MatchFields>,
    pub backends: Option<Vec<Backend>>,
    pub filters: Option<Arc<Filters>>,
    pub timeouts: Option<RouteTimeouts>,
    pub retry: Option<Arc<Retry>>,
}

impl RouteRecord {
    /// Returns whether the Kubernetes controller created this route from an Ingress. Its other routes come from
    /// Gateways, and those have listeners.
    pub fn is_ingress(&self) -> bool {
        troop_schema::managed::is_id(self.id) && self.listeners.is_none()
    }

    pub fn is_ingress_nginx(&self) -> bool {
        let mut tags = self.tags.iter().flatten();
        tags.any(|tag| tag == troop_schema::managed::INGRESS_NGINX_TAG)
    }

    /// Returns the creation time in whole Unix seconds.
    pub fn made_at(&self) -> u64 {
        self.created_at.unwrap_or_default() as u64
    }
}

/// One entry of a route's `sources` or `destinations`.
#[derive(Debug, Deserialize)]
pub struct EndpointRecord {
    pub ip: Option<String>,
    pub port: Option<u16>,
}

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

//! A service.

use crate::{protocols::Traffic, reference::Reference, split_record::split_record};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

split_record! {
    #[derive(Debug)]
    pub struct ServiceRecord {
        pub id: Uuid,
        pub name: Option<Arc<str>>,
        pub host: String,
        pub port: u16,
        pub path: Option<String>,
    }

    #[derive(Debug)]
    pub struct ServiceOptions {
        pub protocol: String,
        pub retries: u32,
        pub connect_timeout: u64,
        pub write_timeout: u64,
        pub read_timeout: u64,
        pub tls_verify: Option<bool>,
        #[serde(default)]
        pub tls_verify_depth: Option<usize>,
        #[serde(default)]
        pub ca_certificates: Option<Vec<Uuid>>,
        #[serde(default)]
        pub client_certificate: Option<Reference>,
        pub tls_sans: Option<SansRecord>,
        pub tls_server_name: Option<Arc<str>>,
        pub http2: Option<bool>,
        pub proxy_protocol: Option<ProxyProtocol>,
        pub max_concurrent_requests: Option<u32>,
        pub max_waiting_requests: Option<u32>,
        pub enabled: bool,
    }
}

impl ServiceRecord {
    pub fn traffic(&self) -> Traffic {
        Traffic::of(&self.protocol)
    }
}

/// The version of the PROXY header that begins a connection to the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProtocol {
    Off,
    V1,
    V2,
}

/// Additional subject alternative names that are accepted in an upstream's certificate.
#[derive(Clone, Debug, Default, PartialEq, Hash, Deserialize, Serialize)]
pub struct SansRecord {
    pub dnsnames: Option<Vec<String>>,
    pub uris: Option<Vec<String>>,
    pub exclusive: Option<bool>,
}

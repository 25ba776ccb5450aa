//! Adds and removes a TXT record through a webhook, with the protocol of lego's `httpreq` provider.

use super::txt_record::{DnsError, TxtRecord};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{HeaderValue, Request, header};
use serde_json::json;
use std::time::Duration;
use troop_client::{HttpClient, Trust};

/// The timeout is long, because the webhook usually calls a DNS provider's API before it responds.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_MAX_BYTES: usize = 64 * 1024;

pub(super) struct Webhook {
    http: HttpClient,
    endpoint: String,
    authorization: Option<HeaderValue>,
    is_raw: bool,
}

impl Webhook {
    pub fn new(endpoint: &str, login: Option<(String, String)>, is_raw: bool) -> Result<Self, String> {
        let basic = |(user, password)| {
            let text = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
            let mut value = troop_stdx::header_value(text).expect("invariant: Base64 is valid in a header");
            value.set_sensitive(true);
            value
        };
        Ok(Webhook {
            http: HttpClient::new(Trust::System, CALL_TIMEOUT, RESPONSE_MAX_BYTES)?.for_provider(),
            endpoint: endpoint.to_owned(),
            authorization: login.map(basic),
            is_raw,
        })
    }

    pub async fn add(&self, record: &TxtRecord) -> Result<(), DnsError> {
        self.call("present", record).await
    }

    pub async fn remove(&self, record: &TxtRecord) -> Result<(), DnsError> {
        self.call("cleanup", record).await
    }

    /// Calls the webhook. Errors include neither the URL nor the response body, because both may contain a secret.
    async fn call(&self, action: &str, record: &TxtRecord) -> Result<(), DnsError> {
        let body = match self.is_raw {
            true => json!({"domain": record.domain, "token": record.token, "keyAuth": record.authorization}),
            false => json!({"fqdn": record.fqdn, "value": record.value}),
        };
        let (base, query) = self
            .endpoint
            .split_at(self.endpoint.find('?').unwrap_or(self.endpoint.len()));
        let mut request = Request::post(format!("{}/{action}{query}", base.trim_end_matches('/')))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::from(body.to_string()));
        let request = request.map_err(|_| DnsError::Refused("dns_01.endpoint is no URL".to_owned()))?;
        let response = self.http.send(request).await;
        let status = response
            .map_err(|error| DnsError::Failed(format!("the webhook cannot be called: {error}")))?
            .status();
        let reason = format!(
            "the webhook responds to /{action} with the status {}",
            status.as_u16()
        );
        match status.as_u16() {
            200..300 => Ok(()),
            500.. => Err(DnsError::Failed(reason)),
            _ => Err(DnsError::Refused(reason)),
        }
    }
}

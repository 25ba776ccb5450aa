//! Makes calls to the HTTP API of HashiCorp Vault.

use crate::{
    failure::{CALL_TIMEOUT, Failure, SECRET_MAX_BYTES},
    fields::Fields,
};
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use troop_client::{HttpClient, Remedies, Reuse, Trust};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');

pub(super) struct Api {
    pub origin: String,
    pub namespace: Option<String>,
    client: HttpClient,
}

impl Api {
    pub fn new(fields: Fields<'_>) -> Result<Self, String> {
        let host = fields.text_or("host", "127.0.0.1");
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let host = if is_bare_ipv6 { format!("[{host}]") } else { host };
        let (protocol, port) = (
            fields.text_or("protocol", "http"),
            fields.number("port").unwrap_or(8200),
        );
        let trust = Trust::from_switch(fields.switch("ssl_verify"));
        Ok(Api {
            origin: format!("{protocol}://{host}:{port}"),
            namespace: fields.text("namespace"),
            // The limit is doubled because the secret is wrapped in JSON, with escapes and metadata.
            client: HttpClient::new(trust, CALL_TIMEOUT, 2 * SECRET_MAX_BYTES)?
                .advising(Remedies::SSL_VERIFY),
        })
    }

    /// Sends a `POST` request if there is a body, and a `GET` request otherwise. A response body that is not JSON is
    /// returned as null.
    pub async fn call(
        &self,
        target: &str,
        token: Option<&str>,
        body: Option<Value>,
    ) -> Result<(StatusCode, Value), Failure> {
        let mut request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("{}/v1/{target}", self.origin))
            // Vault Agent and Vault Proxy may require this header.
            .header("x-vault-request", "true");
        for (name, value) in [
            ("x-vault-token", token),
            ("x-vault-namespace", self.namespace.as_deref()),
        ] {
            if let Some(value) = value {
                request = request.header(name, value.as_bytes());
            }
        }
        let request = request.body(body.map_or_else(Bytes::new, |body| body.to_string().into()));
        let request = request
            .map_err(|_| Failure::unavailable("its address, token or namespace is not valid in HTTP"))?;
        // A login may use up a secret id, so the request must never be sent twice.
        let reuse = match *request.method() {
            Method::GET => Reuse::Repeatable,
            _ => Reuse::Never,
        };
        // A standby Vault server redirects to the active server with a 307. Other redirects are not followed, so that a
        // proxy's 302 cannot send the token to its login page.
        let response = self.client.send_following(&[307], request, reuse).await;
        let response = response.map_err(|error| Failure::Unavailable(format!("{}: {error}", self.origin)))?;
        Ok((
            response.status(),
            serde_json::from_slice(response.body()).unwrap_or_default(),
        ))
    }

    pub fn unexpected(&self, status: StatusCode) -> Failure {
        let hint = match status.as_u16() {
            300..400 => "; only a 307 is followed, and not from https to http or in a loop; check api_addr",
            400 => "; check protocol",
            503 => "; it may be sealed",
            _ => "",
        };
        Failure::Unavailable(format!(
            "{} responds with status {}{hint}",
            self.origin,
            status.as_u16()
        ))
    }
}

pub(super) fn escaped(path: &str) -> String {
    utf8_percent_encode(path, ESCAPED).to_string()
}

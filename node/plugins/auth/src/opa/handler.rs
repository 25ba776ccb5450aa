//! Queries OPA for each request. If OPA gives no decision, the client gets a 500.

use super::{
    decision::{self, Decision},
    input::{self, Contents},
};
use crate::authorizer_headers::{AuthorizerHeaders, parse_names};
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header::CONTENT_TYPE};
use serde::Deserialize;
use std::fmt::Display;
use troop_client::HttpClient;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reason};
use troop_plugins_shared::{
    config::wrong,
    stop::{Stop, finish},
};
use troop_stdx::masked_url;
use troop_telemetry::Attempts;

#[derive(Deserialize)]
pub(super) struct Config {
    opa_protocol: String,
    opa_host: String,
    opa_port: u16,
    opa_path: String,
    identity_headers: Vec<String>,
}

pub(super) struct Policy {
    client: HttpClient,
    attempts: Attempts,
    url: Uri,
    contents: Contents,
    headers: AuthorizerHeaders,
}

impl Policy {
    pub fn configure(config: Config, contents: Contents, client: HttpClient) -> Result<Self, Misconfigured> {
        let host = match config.opa_host.trim_matches(['[', ']']) {
            address if address.contains(':') => format!("[{address}]"),
            host => host.to_owned(),
        };
        let url = format!(
            "{}://{host}:{}{}",
            config.opa_protocol, config.opa_port, config.opa_path
        );
        Ok(Policy {
            attempts: Attempts::for_settings(
                (&url, client.settings()),
                format!("OPA at {} fails", masked_url(&url)),
            ),
            client,
            url: url.parse().map_err(|_| wrong("opa_path", "makes no URL"))?,
            contents,
            headers: AuthorizerHeaders::new(parse_names("identity_headers", &config.identity_headers)?, &[]),
        })
    }

    async fn authorize(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let mut call = Request::new(input::of(exchange, self.contents).await?);
        (*call.method_mut(), *call.uri_mut()) = (Method::POST, self.url.clone());
        call.headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let asking = async {
            let response = self.client.send_repeatable(call).await.map_err(failed)?;
            if response.status() != StatusCode::OK {
                return Err(failed(format!("it responded with {}", response.status())));
            }
            decision::read(response.body()).map_err(failed)
        };
        Ok(match self.attempts.watch(asking).await? {
            Decision::Allow(headers) => {
                self.headers.admit("opa", exchange, &headers);
                Action::Continue
            }
            Decision::Deny(reply) => return Err(Stop::refusal(reply, Reason::AuthorizerDenied)),
        })
    }
}

fn failed(reason: impl Display) -> PluginError {
    PluginError::new(format!("no decision from OPA: {reason}"))
}

impl Handler for Policy {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn secrets(&self) -> &[String] {
        &self.headers.credentials
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &self.headers.names
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.authorize(exchange).await, exchange) })
    }
}

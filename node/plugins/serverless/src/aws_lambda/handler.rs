//! Invokes the Lambda function in the `access` phase and responds with its result. The request is never proxied to the
//! service.

use super::{
    event::EventOptions,
    result::{described_response, without_empty_lists},
};
use crate::keepalive::keeping_idle;
use bytes::Bytes;
use http::{Request, Response, Uri};
use serde::Deserialize;
use serde_json::{Value, json};
use troop_client::{HttpClient, HttpProxy, Proxies, Remedies, Trust};
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, PluginError, Reply, ReplyBody,
    Setup,
};
use troop_plugins_shared::{
    aws::{
        credentials::CredentialProvider,
        default_region, host as aws_host, sign,
        sources::{Role, Sources},
    },
    config::{Milliseconds, wrong},
    response_headers::is_about_content,
    stop::{Stop, finish},
};
use troop_telemetry::Attempts;
use troop_web::query::encoded;

/// The maximum size of Lambda's response. AWS limits a result to 6 MiB, and adds the tail of the function's log.
const RESPONSE_MAX_BYTES: usize = 8 * 1024 * 1024;

pub(super) struct Function {
    url: Uri,
    region: String,
    options: Options,
    event: EventOptions,
    credentials: CredentialProvider,
    client: HttpClient,
    attempts: Attempts,
}

#[derive(Deserialize)]
struct Options {
    invocation_type: String,
    log_type: String,
    is_proxy_integration: bool,
    unhandled_status: Option<u16>,
    empty_arrays_mode: String,
}

/// The region for signing requests to a custom `host`, if no region is configured.
const DEFAULT_REGION: &str = "us-east-1";

/// The configuration fields for reaching the function: its address and the AWS credentials.
#[derive(Deserialize)]
struct Access {
    function_name: String,
    qualifier: Option<String>,
    host: Option<String>,
    port: Option<u16>,
    disable_https: bool,
    ssl_verify: Option<bool>,
    proxy_url: Option<String>,
    timeout: Milliseconds,
    keepalive: f64,
    aws_region: Option<String>,
    aws_key: Option<String>,
    aws_secret: Option<String>,
    aws_assume_role_arn: Option<String>,
    aws_role_session_name: String,
    aws_sts_endpoint_url: Option<String>,
    aws_imds_protocol_version: String,
}

impl Function {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let access: Access = setup.read(plugin)?;
        let region = access.aws_region.clone().or_else(default_region);
        let host = match (&access.host, &region) {
            (Some(host), _) => host.clone(),
            (None, Some(region)) => aws_host("lambda", region),
            // A missing region is not a validation error, because the nodes that run the plugin may have a region in
            // their environment.
            (None, None) if setup.background_tasks.is_for_validation() => aws_host("lambda", DEFAULT_REGION),
            (None, None) => return Err(wrong("aws_region", "no region or host specified")),
        };
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let role = access.aws_assume_role_arn.clone().map(|arn| Role {
            arn,
            session_name: access.aws_role_session_name.clone(),
            endpoint: access.aws_sts_endpoint_url.clone(),
        });
        let static_keys = access.aws_key.as_deref().zip(access.aws_secret.as_deref());
        let sources = Sources::new(&region, access.aws_imds_protocol_version == "v2");
        let proxy = access.proxy_url.as_deref().and_then(HttpProxy::parse);
        let proxies = Proxies {
            http: proxy.clone(),
            https: proxy,
        };
        let sources = sources.through(proxies.clone());
        // `ssl_verify` applies only to a custom `host`. AWS's certificate is always verified.
        let (trust, remedies) = match access.host {
            Some(_) => (Trust::from_switch(access.ssl_verify), Remedies::SSL_VERIFY),
            None => (Trust::System, Remedies::NODE),
        };
        let client = HttpClient::new(trust, access.timeout.0, RESPONSE_MAX_BYTES);
        let client = client.map(|client| keeping_idle(client, access.keepalive));
        let settings = (
            (
                &region,
                access.port,
                access.disable_https,
                &access.qualifier,
                &access.proxy_url,
            ),
            (
                static_keys,
                &access.aws_assume_role_arn,
                client.as_ref().ok().map(HttpClient::settings),
            ),
        );
        Ok(Function {
            url: url(&access, &host)?,
            attempts: Attempts::for_settings(
                settings,
                format!(
                    "the Lambda function {} at {host} cannot be called",
                    access.function_name
                ),
            ),
            credentials: CredentialProvider::new(static_keys, role, sources, setup.background_tasks),
            region,
            options: setup.read(plugin)?,
            event: setup.read(plugin)?,
            client: client
                .map_err(|reason| wrong("host", reason))?
                .advising(remedies)
                .for_provider()
                .through(proxies),
        })
    }

    async fn call(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let event = self.event.event(exchange).await?;
        let request = Request::post(self.url.clone())
            .header("x-amz-invocation-type", &self.options.invocation_type)
            .header("x-amz-log-type", &self.options.log_type)
            .header("content-type", "application/x-amz-json-1.1")
            .body(Bytes::from(event.to_string()));
        let mut request =
            request.map_err(|error| PluginError::caused_by("the call cannot be built", error))?;
        let credentials = self.credentials.get().await;
        let credentials = credentials.map_err(|error| PluginError::new(format!("aws-lambda: {error}")))?;
        sign(&mut request, &credentials, &self.region, "lambda")
            .map_err(|error| PluginError::caused_by("aws-lambda", error))?;
        let response = self.client.send_over_idle(request).await;
        match response.as_ref().map(|response| response.status().as_u16()) {
            // Lambda refuses an event that is too large or malformed with these statuses, which a client can cause.
            Ok(400 | 413 | 415) => {}
            Ok(status @ 400..) => self.attempts.failed(&format_args!("AWS responds with {status}")),
            result => self.attempts.record(&result),
        }
        let response =
            response.map_err(|error| PluginError::caused_by("the function cannot be called", error))?;
        self.credentials.note_status(response.status().as_u16());
        match response.status().as_u16() {
            400.. => Err(refused(&response).into()),
            _ => Ok(self.reply(response).into()),
        }
    }

    fn reply(&self, response: Response<Bytes>) -> Reply {
        let (head, body) = response.into_parts();
        let mut headers: Vec<_> = head
            .headers
            .iter()
            .filter(|(name, _)| is_about_content(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let failed = head.headers.get("x-amz-function-error");
        // The invocation types `Event` and `DryRun` return no result.
        if self.options.is_proxy_integration && self.options.invocation_type == "RequestResponse" {
            let mut reply = match described_response(&body) {
                Ok(reply) => reply,
                Err(reason) => {
                    tracing::error!(reason, "the result of the function is no response");
                    let error = format!("could not JSON decode Lambda function response: {reason}");
                    return Reply::json(502, &json!({"message": "Bad Gateway", "error": error}));
                }
            };
            // Headers that the function specifies replace the headers of Lambda's HTTP response.
            headers.retain(|(name, _)| {
                reply
                    .headers
                    .iter()
                    .all(|(from_function, _)| from_function != name)
            });
            reply.headers.extend(headers);
            return reply;
        }
        let unhandled = failed.is_some_and(|value| value == "Unhandled");
        let status = self.options.unhandled_status.filter(|_| unhandled);
        let changed = match self.options.empty_arrays_mode == "correct" {
            true => None,
            false => without_empty_lists(&body),
        };
        Reply {
            status: status.unwrap_or(head.status.as_u16()),
            headers,
            body: ReplyBody::Exact {
                content_type: None,
                bytes: changed.map_or(body, Bytes::from),
            },
        }
    }
}

/// Builds the error for an invocation that AWS has rejected. The reason goes only to the log, because it names accounts
/// and roles.
fn refused(response: &Response<Bytes>) -> PluginError {
    let document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let reason = document.get("Message").or(document.get("message"));
    // Keep only the first line. Later lines may quote the signed headers, including the session token.
    let reason = reason.and_then(|reason| reason.as_str()?.lines().next());
    let (status, reason) = (response.status().as_u16(), reason.unwrap_or("no reason given"));
    PluginError::new(format!("AWS refuses the call with status {status}: {reason}"))
}

/// Builds the invocation URL. A default port is omitted, as AWS expects for signatures.
fn url(access: &Access, host: &str) -> Result<Uri, Misconfigured> {
    let (scheme, usual) = match access.disable_https {
        true => ("http", 80),
        false => ("https", 443),
    };
    let port = match access.port {
        Some(port) if port != usual => format!(":{port}"),
        _ => String::new(),
    };
    let name = encoded(access.function_name.as_str());
    let qualifier = match access.qualifier.as_deref() {
        Some(qualifier) => format!("?Qualifier={}", encoded(qualifier)),
        None => String::new(),
    };
    let url = format!("{scheme}://{host}{port}/2015-03-31/functions/{name}/invocations{qualifier}");
    url.parse().map_err(|_| wrong("host", "not a host name"))
}

impl Handler for Function {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if let Some(gateway) = troop_plugin_api::gateway::current() {
            gateway.withhold_token(exchange);
        }
        AccessResult::later(async move { finish(self.call(exchange).await, exchange) })
    }
}

#[cfg(test)]
mod tests;

//! Calls the function in `access`, so that no request goes to the service.

use super::{
    event::EventOptions,
    result::{described_response, without_empty_lists},
};
use crate::keepalive::keeping_idle;
use bytes::Bytes;
use http::{Request, Response, Uri};
use serde_json::{Value, json};
use troop_client::{HttpClient, HttpProxy, Proxies, Trust};
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reply, ReplyBody, Setup,
};
use troop_plugins_shared::{
    aws::{
        credentials::CredentialProvider,
        default_region, host as aws_host, sign,
        sources::{Role, Sources},
    },
    config::{Config, verifies, wrong},
    response_headers::is_about_content,
    stop::{Stop, finish},
};
use troop_web::query::encoded;

/// AWS: a result has up to 6 MiB, and the end of the log comes on top.
const RESPONSE_MAX_BYTES: usize = 8 * 1024 * 1024;

pub(super) struct Function {
    url: Uri,
    region: String,
    invocation_type: String,
    log_type: String,
    event: EventOptions,
    describes_response: bool,
    unhandled_status: Option<u16>,
    keeps_empty_lists: bool,
    credentials: CredentialProvider,
    client: HttpClient,
}

impl Function {
    pub fn configure(setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let config = Config(setup.config);
        let region = config
            .text("aws_region")
            .map(str::to_owned)
            .or_else(default_region);
        let host = match (config.text("host"), &region) {
            (Some(host), _) => host.to_owned(),
            (None, Some(region)) => aws_host("lambda", region),
            (None, None) => return Err(wrong("aws_region", "no region or host specified")),
        };
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let role = config.text("aws_assume_role_arn").map(|arn| Role {
            arn: arn.to_owned(),
            session_name: config.text("aws_role_session_name").unwrap_or("kong").to_owned(),
            endpoint: config.text("aws_sts_endpoint_url").map(str::to_owned),
        });
        let own = config.text("aws_key").zip(config.text("aws_secret"));
        let sources = Sources::new(&region, config.text("aws_imds_protocol_version") == Some("v2"));
        let proxy = config.text("proxy_url").and_then(HttpProxy::parse);
        let proxies = Proxies {
            http: proxy.clone(),
            https: proxy,
        };
        let sources = sources.through(proxies.clone());
        // Kong: without `ssl_verify` no certificate is verified. Here that of AWS always is.
        let trust = match config.text("host") {
            Some(_) if !verifies(setup.config) => Trust::Nothing,
            _ => Trust::System,
        };
        let timeout = config.milliseconds("timeout", 60_000.0)?;
        let client = HttpClient::new(trust, timeout, RESPONSE_MAX_BYTES);
        let client = client.map(|client| keeping_idle(client, &config));
        let text = |field, default: &str| config.text(field).unwrap_or(default).to_owned();
        Ok(Function {
            url: url(&config, &host)?,
            credentials: CredentialProvider::new(own, role, sources, setup.background_tasks),
            region,
            invocation_type: text("invocation_type", "RequestResponse"),
            log_type: text("log_type", "Tail"),
            event: EventOptions::configure(setup.config),
            describes_response: config.flag("is_proxy_integration").unwrap_or(false),
            unhandled_status: config.integer("unhandled_status").ok(),
            keeps_empty_lists: config.text("empty_arrays_mode") == Some("correct"),
            client: client.map_err(|reason| wrong("host", reason))?.through(proxies),
        })
    }

    async fn call(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let event = self.event.event(exchange).await?;
        let request = Request::post(self.url.clone())
            .header("x-amz-invocation-type", &self.invocation_type)
            .header("x-amz-log-type", &self.log_type)
            .header("content-type", "application/x-amz-json-1.1")
            .body(Bytes::from(event.to_string()));
        let mut request =
            request.map_err(|error| PluginError::caused_by("the call cannot be built", error))?;
        let credentials = self.credentials.get().await;
        let credentials = credentials.map_err(|error| PluginError::new(format!("aws-lambda: {error}")))?;
        sign(&mut request, &credentials, &self.region, "lambda")
            .map_err(|error| PluginError::caused_by("aws-lambda", error))?;
        let response = self.client.send_over_idle(request).await;
        let response =
            response.map_err(|error| PluginError::caused_by("the function cannot be called", error))?;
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
        // `Event` and `DryRun` have no result.
        if self.describes_response && self.invocation_type == "RequestResponse" {
            let mut reply = match described_response(&body) {
                Ok(reply) => reply,
                Err(reason) => {
                    tracing::error!(reason, "the result of the function is no response");
                    let error = format!("could not JSON decode Lambda function response: {reason}");
                    return Reply::json(502, &json!({"message": "Bad Gateway", "error": error}));
                }
            };
            // The function's own headers replace those of the call.
            headers.retain(|(name, _)| reply.headers.iter().all(|(own, _)| own != name));
            reply.headers.extend(headers);
            return reply;
        }
        let unhandled = failed.is_some_and(|value| value == "Unhandled");
        let status = self.unhandled_status.filter(|_| unhandled);
        let changed = match self.keeps_empty_lists {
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

/// AWS did not call the function. Only the log says why: the reason names accounts and roles.
fn refused(response: &Response<Bytes>) -> PluginError {
    let document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let reason = document.get("Message").or(document.get("message"));
    // Further lines may have the signed headers, and with them the token of a session.
    let reason = reason.and_then(|reason| reason.as_str()?.lines().next());
    let (status, reason) = (response.status().as_u16(), reason.unwrap_or("no reason given"));
    PluginError::new(format!("AWS refuses the call with status {status}: {reason}"))
}

/// Without the port if it is the usual one, as AWS expects in signatures.
fn url(config: &Config<'_>, host: &str) -> Result<Uri, Misconfigured> {
    let name = config
        .text("function_name")
        .ok_or_else(|| wrong("function_name", "missing"))?;
    let (scheme, usual) = match config.flag("disable_https").unwrap_or(false) {
        true => ("http", 80),
        false => ("https", 443),
    };
    let port = match config.integer::<u16>("port").ok() {
        Some(port) if port != usual => format!(":{port}"),
        _ => String::new(),
    };
    let name = encoded(name);
    let qualifier = match config.text("qualifier") {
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
        AccessResult::later(async move { finish(self.call(exchange).await) })
    }
}

#[cfg(test)]
mod tests;

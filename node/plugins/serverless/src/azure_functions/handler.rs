//! Calls the Azure function in the `access` phase, with the method, headers, query and body of the client's request.

use crate::keepalive::keeping_idle;
use http::{HeaderName, HeaderValue, Request, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Deserialize;
use serde_json::json;
use troop_client::{HttpClient, Remedies, Trust};
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reply, ReplyBody,
};
use troop_plugins_shared::{
    body,
    config::{Milliseconds, wrong},
    response_headers::is_about_content,
    stop::{Stop, finish},
};
use troop_telemetry::Attempts;

/// The maximum size of a function's response, which is buffered in memory. Few responses exceed some kilobytes.
const RESPONSE_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Characters that must be percent-encoded in the function's URL. Clients send them unescaped in queries, and the
/// gateway accepts that.
const NOT_IN_A_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>');

/// The configuration fields that hold Azure credentials, each with the header in which it is sent.
const KEY_HEADERS: [(&str, &str); 2] = [
    ("apikey", "x-functions-key"),
    ("clientid", "x-functions-clientid"),
];

pub(super) struct Function {
    /// The function's URL, without a query.
    url: String,
    keys: Vec<(HeaderName, HeaderValue)>,
    client: HttpClient,
    attempts: Attempts,
}

#[derive(Deserialize)]
pub(super) struct Options {
    appname: String,
    hostdomain: String,
    routeprefix: Option<String>,
    functionname: String,
    apikey: Option<String>,
    clientid: Option<String>,
    https: Option<bool>,
    https_verify: Option<bool>,
    timeout: Milliseconds,
    keepalive: f64,
}

impl Function {
    pub fn configure(options: Options) -> Result<Self, Misconfigured> {
        let scheme = match options.https.unwrap_or(true) {
            true => "https",
            false => "http",
        };
        let prefix = match options.routeprefix.unwrap_or_default().trim_matches('/') {
            "" => String::new(),
            prefix => format!("/{prefix}"),
        };
        let [app, domain, function] =
            [&options.appname, &options.hostdomain, &options.functionname].map(|part| part.trim_matches('/'));
        let mut keys = Vec::new();
        for ((field, name), key) in KEY_HEADERS.into_iter().zip([&options.apikey, &options.clientid]) {
            if let Some(key) = key {
                let mut value = troop_stdx::header_value(key.as_bytes())
                    .map_err(|_| wrong(field, "not a header value"))?;
                value.set_sensitive(true);
                keys.push((HeaderName::from_static(name), value));
            }
        }
        let trust = Trust::from_switch(options.https_verify);
        let client = HttpClient::new(trust, options.timeout.0, RESPONSE_MAX_BYTES);
        let client = client.map(|client| keeping_idle(client, options.keepalive));
        let settings = (
            scheme,
            &prefix,
            &keys,
            client.as_ref().ok().map(HttpClient::settings),
        );
        Ok(Function {
            url: format!("{scheme}://{app}.{domain}{prefix}/{function}"),
            attempts: Attempts::for_settings(
                settings,
                format!("the Azure function {function} at {app}.{domain} cannot be called"),
            ),
            keys,
            client: client
                .map_err(|reason| wrong("https_verify", reason))?
                .advising(Remedies::NODE.or_switch("https_verify=false"))
                .for_provider(),
        })
    }

    async fn call(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let body = body::whole(exchange).await?;
        // Kong: the path of the client's request is not forwarded.
        let mut url = self.url.clone();
        if !exchange.request.query().is_empty() {
            url += &format!(
                "?{}",
                utf8_percent_encode(exchange.request.query(), NOT_IN_A_QUERY)
            );
        }
        let request = Request::builder().method(exchange.request.method()).uri(url);
        let request = request.body(body);
        let mut request =
            request.map_err(|error| PluginError::caused_by("the call cannot be built", error))?;
        let headers = request.headers_mut();
        exchange.request.each(&mut |name, value| {
            let header = HeaderName::try_from(name)
                .ok()
                .zip(HeaderValue::from_bytes(value).ok());
            let header = header.filter(|(name, _)| {
                is_about_content(name) && *name != header::HOST && *name != header::EXPECT
            });
            if let Some((name, value)) = header {
                headers.append(name, value);
            }
        });
        // Kong: the client's values for these headers are never forwarded, even if no credentials are configured.
        for (_, name) in KEY_HEADERS {
            headers.remove(name);
        }
        for (name, value) in &self.keys {
            headers.insert(name.clone(), value.clone());
        }
        let response = self.client.send_over_idle(request).await;
        // Any status may be the function's own answer.
        self.attempts.record(&response);
        match response {
            Ok(response) => {
                let (head, body) = response.into_parts();
                // Keep `Content-Length` in a response to `HEAD`, because there is no body from which to compute it.
                let is_to_head = exchange.request.method() == "HEAD";
                let is_kept = |name: &HeaderName| {
                    is_about_content(name) || (is_to_head && *name == header::CONTENT_LENGTH)
                };
                let headers = head.headers.iter().filter(|(name, _)| is_kept(name));
                let reply = Reply {
                    status: head.status.as_u16(),
                    headers: headers
                        .map(|(name, value)| (name.clone(), value.clone()))
                        .collect(),
                    body: ReplyBody::Exact {
                        content_type: None,
                        bytes: body,
                    },
                };
                Ok(reply.into())
            }
            Err(error) => {
                tracing::error!(%error, plugin = "azure-functions", "the function cannot be called");
                exchange
                    .shared
                    .explain_failure(format!("the function cannot be called: {error}"));
                Ok(Reply::json(500, &json!({"message": "An unexpected error occurred"})).into())
            }
        }
    }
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
mod tests {
    use super::*;
    use troop_plugins_testing::TestExchange;
    use troop_test_kit::http_server::{HttpServer, response};

    fn function(url: String) -> Function {
        let config = json!({"appname": "a", "functionname": "/f/", "hostdomain": "b.test", "routeprefix": "api", "https": false, "apikey": "k", "https_verify": false, "timeout": 60_000, "keepalive": 0});
        let function =
            Function::configure(serde_json::from_value(config).expect("options")).expect("a function");
        assert_eq!(function.url, "http://a.b.test/api/f");
        Function { url, ..function }
    }

    fn exchange() -> TestExchange {
        TestExchange {
            method: Some("PUT"),
            target: "/x?a=1",
            headers: vec![
                ("host", "gw.test"),
                ("x-a", "1"),
                ("content-length", "4"),
                ("te", "trailers"),
            ],
            body: "body",
            ..TestExchange::default()
        }
    }

    #[tokio::test]
    async fn a_function_gets_the_request_and_the_key() {
        let mut server = HttpServer::start(|_| response(418, "tea"));
        let function = function(format!("http://{}/api/f", server.address()));
        let result = exchange().run_waiting(&function).await;
        assert_eq!(result.refused(), Some((418, "tea".to_owned())));
        let call = server.next().await;
        assert_eq!((&*call.method, &*call.target), ("PUT", "/api/f?a=1"));
        assert_eq!((&*call.body, call.header("x-a")), (&b"body"[..], Some("1")));
        assert_eq!(
            (call.header("x-functions-key"), call.header("te")),
            (Some("k"), None)
        );
        assert_eq!(call.header("host"), Some(&*server.address().to_string()));
    }

    #[tokio::test]
    async fn an_unreachable_function_is_a_500() {
        let result = exchange()
            .run_waiting(&function("http://127.0.0.1:9/f".to_owned()))
            .await;
        let expected = r#"{"message":"An unexpected error occurred"}"#;
        assert_eq!(result.refused(), Some((500, expected.to_owned())));
    }

    #[tokio::test]
    async fn the_headers_with_keys_are_never_the_clients() {
        let mut server = HttpServer::start(|_| response(200, ""));
        let mut exchange = exchange();
        exchange.headers = vec![("x-functions-key", "mine"), ("x-functions-clientid", "mine")];
        exchange
            .run_waiting(&function(format!("http://{}/", server.address())))
            .await;
        let call = server.next().await;
        assert_eq!(
            (
                call.header("x-functions-key"),
                call.header("x-functions-clientid")
            ),
            (Some("k"), None)
        );
    }
}

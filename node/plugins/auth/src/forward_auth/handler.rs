//! Calls the authorizer for each request. Only a 2xx response lets the request pass. If the authorizer does not
//! respond, the client gets a 500.

use super::{
    original_request::{OriginalRequest, is_proxy_header},
    url_template::UrlTemplate,
};
use crate::authorizer_headers::{AuthorizerHeaders, is_credential, is_transferable, parse_names};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use regex::{Regex, RegexBuilder};
use serde::Deserialize;
use std::collections::BTreeMap;
use troop_client::{HttpClient, HttpError, NoDefaultAgent, Received, Reuse};
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Refused, Reply,
    ReplyBody,
};
use troop_plugins_shared::{
    body::{self, Unreadable},
    config::wrong,
    forwarded_request,
    response_headers::is_about_content,
    stop::{Stop, finish},
};
use troop_stdx::masked_url;
use troop_telemetry::Attempts;
use troop_web::query;

#[derive(Deserialize)]
pub(super) struct Config {
    url: String,
    method: String,
    preserve_method: bool,
    trust_forward_header: Option<bool>,
    request_headers: Vec<String>,
    extra_headers: Option<BTreeMap<String, String>>,
    forward_body: bool,
    max_body_size: u64,
    response_headers: Vec<String>,
    response_headers_regex: Option<String>,
    response_cookies: Vec<String>,
    refusal: Refusal,
    signin_url: Option<String>,
    signin_redirect_param: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Refusal {
    /// The authorizer's whole response is relayed to the client, as in Traefik.
    Response,
    /// Only a status of 401 or 403 is passed on to the client, as in nginx.
    Status,
}

pub(super) struct Authorizer {
    client: HttpClient,
    attempts: Attempts,
    url: UrlTemplate,
    /// The method of the request to the authorizer. `None` uses the client's method.
    method: Option<Method>,
    trusts_forwarded: bool,
    /// The request headers that are sent to the authorizer. An empty list sends all headers.
    request_headers: Vec<HeaderName>,
    extra_headers: HeaderMap,
    /// The size limit for the request body, or `None` if the body is not sent to the authorizer.
    body_max_bytes: Option<u64>,
    response_headers: AuthorizerHeaders,
    response_pattern: Option<Regex>,
    cookies: Vec<String>,
    refusal: Refusal,
    signin: Option<Signin>,
}

struct Signin {
    url: UrlTemplate,
    /// The prefix of the query argument that carries the original URL, such as `?rd=`. `None` if no argument is added.
    argument: Option<String>,
}

pub(super) fn names_pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).case_insensitive(true).build()
}

impl Authorizer {
    pub fn configure(config: Config, client: HttpClient) -> Result<Self, Misconfigured> {
        let request_headers = parse_names("request_headers", &config.request_headers)?;
        let response_headers = parse_names("response_headers", &config.response_headers)?;
        let mut extra_headers = HeaderMap::new();
        for (name, value) in config.extra_headers.into_iter().flatten() {
            let header = HeaderName::try_from(name)
                .ok()
                .zip(troop_stdx::header_value(value).ok());
            let header = header.filter(|(name, _)| is_about_content(name));
            let (name, mut value) =
                header.ok_or_else(|| wrong("extra_headers", "not a header that can be sent"))?;
            value.set_sensitive(true);
            extra_headers.insert(name, value);
        }
        let method = config
            .method
            .parse()
            .map_err(|_| wrong("method", "not a method"))?;
        let pattern = config.response_headers_regex.as_deref().map(names_pattern);
        let signin = config
            .signin_url
            .map(|url| Signin::configure(&url, config.signin_redirect_param));
        Ok(Authorizer {
            attempts: Attempts::for_settings(
                (&config.url, Vec::from_iter(&extra_headers), client.settings()),
                format!("the authorizer at {} fails", masked_url(&config.url)),
            ),
            client,
            url: UrlTemplate::of_authorizer(&config.url).map_err(|reason| wrong("url", &reason))?,
            method: (!config.preserve_method).then_some(method),
            trusts_forwarded: config.trust_forward_header == Some(true),
            response_headers: AuthorizerHeaders::new(response_headers, &request_headers),
            request_headers,
            extra_headers,
            body_max_bytes: config.forward_body.then_some(config.max_body_size),
            response_pattern: pattern
                .transpose()
                .map_err(|_| wrong("response_headers_regex", "not a valid regex"))?,
            cookies: config.response_cookies,
            refusal: config.refusal,
            signin: signin.transpose()?,
        })
    }

    async fn authorize(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let body = self.body(exchange).await?;
        let original = OriginalRequest::of(exchange, self.trusts_forwarded);
        let call = self.call(exchange, &original, body)?;
        let attempt = self.attempts.begin();
        let answer = self.ask(call).await;
        drop(attempt);
        match answer.as_ref().map(|answer| answer.head.status) {
            Ok(status) if status.is_server_error() => {
                self.attempts.failed(&format_args!("it responded with {status}"));
            }
            result => self.attempts.record(&result),
        }
        let Received { head, body, .. } = answer.map_err(failed)?;
        if head.status.is_success() {
            // The body of a 2xx response is ignored, but a response that ends prematurely does not count as an
            // approval.
            if let Err(error) = body
                && !matches!(error, HttpError::TooLarge(_))
            {
                return Err(failed(error).into());
            }
            self.admit(exchange, &head.headers);
            return Ok(Action::Continue);
        }
        exchange.shared.hide("set-cookie");
        if head.status.is_server_error() {
            let reason = format!("the authorizer responded with {}", head.status);
            exchange.shared.explain_failure(reason);
        }
        let refused = Refused::because(
            Reason::AuthorizerDenied,
            format!("it responded with {}", head.status),
        );
        let (mut reply, copied) = match (head.status, &self.signin, self.refusal) {
            (StatusCode::UNAUTHORIZED, Some(signin), _) => (
                signin.redirect(&original.at_public_host(exchange))?,
                &[header::SET_COOKIE][..],
            ),
            (status, _, Refusal::Response) if !status.is_informational() => {
                return Err(Stop::refusal(
                    relayed(status, &head.headers, body.map_err(failed)?),
                    refused,
                ));
            }
            (StatusCode::UNAUTHORIZED, ..) => {
                (Reply::error(401, "Unauthorized"), &[header::WWW_AUTHENTICATE][..])
            }
            (StatusCode::FORBIDDEN, ..) => (Reply::error(403, "Forbidden"), &[][..]),
            (status, ..) => {
                return Err(PluginError::new(format!("the authorizer responded with {status}")).into());
            }
        };
        let headers = head.headers.iter().filter(|(name, _)| copied.contains(name));
        reply.headers.extend(headers.map(owned));
        Err(Stop::refusal(reply, refused))
    }

    /// Calls the authorizer. Conditional headers (`If-*`, `Range`) are sent, because a request signature may cover
    /// them. If the authorizer applies them to its own response (304, 412 or 416), it is called again without them,
    /// unless `request_headers` lists them explicitly.
    async fn ask(&self, call: Request<Bytes>) -> Result<Received, HttpError> {
        let is_condition = |name: &&HeaderName| {
            self.request_headers.is_empty()
                && (name.as_str().starts_with("if-") || name.as_str() == "range")
                && !self.extra_headers.contains_key(*name)
        };
        let mut plain: Option<Request<Bytes>> = None;
        for name in call.headers().keys().filter(is_condition) {
            plain
                .get_or_insert_with(|| call.clone())
                .headers_mut()
                .remove(name);
        }
        let response = self.client.exchange(call, Reuse::Repeatable).await?;
        match (plain, response.head.status.as_u16()) {
            (Some(plain), 304 | 412 | 416) => self.client.exchange(plain, Reuse::Repeatable).await,
            _ => Ok(response),
        }
    }

    async fn body(&self, exchange: &mut Exchange<'_>) -> Result<Bytes, Stop> {
        let Some(max_bytes) = self.body_max_bytes else {
            return Ok(Bytes::new());
        };
        exchange.request.body().limit(max_bytes);
        let body = body::whole(exchange).await?;
        // An earlier plugin may have read the body before the limit was set.
        if body.len() as u64 > max_bytes {
            return Err(Unreadable::TooLarge.into());
        }
        Ok(body)
    }

    fn call(
        &self,
        exchange: &Exchange<'_>,
        original: &OriginalRequest,
        body: Bytes,
    ) -> Result<Request<Bytes>, PluginError> {
        let method = self.method.as_ref().map_or(&*original.method, Method::as_str);
        let mut call = Request::builder().method(method).uri(self.url.render(original));
        // The authorizer would mistake the gateway's default `User-Agent` for the client's.
        if self.is_sent(&header::USER_AGENT) {
            call = call.extension(NoDefaultAgent);
        }
        if let Some(headers) = call.headers_mut() {
            forwarded_request::each_header(exchange, &mut |name, value| {
                if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value))
                    && self.is_sent(&name)
                {
                    headers.append(name, value);
                }
            });
            for (name, value) in original.headers() {
                headers.remove(name);
                if let Ok(value) = troop_stdx::header_value(value) {
                    headers.insert(name, value);
                }
            }
            headers.extend(original.forwarded.clone());
            headers.extend(self.extra_headers.clone());
        }
        call.body(body)
            .map_err(|error| PluginError::caused_by("the call of the authorizer cannot be built", error))
    }

    /// Whether this header of the client's request is sent to the authorizer.
    fn is_sent(&self, name: &HeaderName) -> bool {
        if !self.request_headers.is_empty() {
            let describes_body = self.body_max_bytes.is_some() && name.as_str().starts_with("content-");
            return self.request_headers.contains(name) || (describes_body && is_transferable(name));
        }
        let is_forged = self.matches_pattern(name) && !is_credential(name.as_str());
        is_transferable(name) && !is_proxy_header(name.as_str()) && !is_forged
    }

    /// Whether the header name matches `response_headers_regex`. Spellings with `-` and `_` are both tried, because a
    /// service may treat them as the same name.
    fn matches_pattern(&self, name: &HeaderName) -> bool {
        let Some(pattern) = &self.response_pattern else {
            return false;
        };
        let spelt = |mark| {
            name.as_str()
                .replace(|letter: char| !letter.is_ascii_alphanumeric(), mark)
        };
        // `Content-*` headers never match, because they would describe the wrong body.
        is_transferable(name)
            && !name.as_str().starts_with("content-")
            && (pattern.is_match(name.as_str())
                || pattern.is_match(&spelt("-"))
                || pattern.is_match(&spelt("_")))
    }

    fn admit(&self, exchange: &mut Exchange<'_>, headers: &HeaderMap) {
        if self.response_pattern.is_some() {
            let mut forged = Vec::new();
            exchange.request.each(&mut |name, _| {
                forged.extend(
                    HeaderName::try_from(name)
                        .ok()
                        .filter(|name| self.matches_pattern(name)),
                );
            });
            forged
                .iter()
                .for_each(|name| exchange.request.remove_header(name));
        }
        let is_passed = |name| self.response_headers.names.contains(name) || self.matches_pattern(name);
        let given: Vec<_> = headers
            .iter()
            .filter(|(name, _)| is_passed(*name))
            .map(owned)
            .collect();
        self.response_headers.admit("forward-auth", exchange, &given);
        for cookie in headers.get_all(header::SET_COOKIE) {
            let name = cookie
                .as_bytes()
                .split(|byte| *byte == b'=')
                .next()
                .unwrap_or_default();
            if self
                .cookies
                .iter()
                .any(|listed| listed == "*" || listed.as_bytes() == name.trim_ascii())
            {
                exchange.response_headers.add(header::SET_COOKIE, cookie);
                exchange.shared.hide("set-cookie");
            }
        }
    }
}

impl Signin {
    fn configure(url: &str, parameter: Option<String>) -> Result<Self, Misconfigured> {
        let configured = url.split_once('?').map(|(_, query)| query);
        let is_missing = |name: &String| {
            query::arguments(configured.unwrap_or_default()).all(|argument| argument.name != *name)
        };
        let separator = if configured.is_some() { '&' } else { '?' };
        Ok(Signin {
            url: UrlTemplate::of_signin(url).map_err(|reason| wrong("signin_url", &reason))?,
            argument: parameter
                .filter(is_missing)
                .map(|name| format!("{separator}{name}=")),
        })
    }

    fn redirect(&self, original: &OriginalRequest) -> Result<Reply, PluginError> {
        let mut url = self.url.render(original);
        if let Some(argument) = &self.argument {
            url += &format!("{argument}{}", query::encoded(&original.url()));
        }
        let location = troop_stdx::header_value(url);
        let location =
            location.map_err(|error| PluginError::caused_by("signin_url is no header value", error))?;
        Ok(Reply::empty(302).with_header(header::LOCATION, location))
    }
}

fn failed(error: HttpError) -> PluginError {
    PluginError::new(format!("the authorizer cannot be asked: {error}"))
}

fn owned((name, value): (&HeaderName, &HeaderValue)) -> (HeaderName, HeaderValue) {
    (name.clone(), value.clone())
}

fn relayed(status: StatusCode, headers: &HeaderMap, bytes: Bytes) -> Reply {
    let headers = headers.iter().filter(|(name, _)| is_about_content(name));
    Reply {
        status: status.as_u16(),
        headers: headers.map(owned).collect(),
        body: ReplyBody::Exact {
            content_type: None,
            bytes,
        },
    }
}

impl Handler for Authorizer {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn secrets(&self) -> &[String] {
        &self.response_headers.credentials
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &self.response_headers.names
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.authorize(exchange).await, exchange) })
    }
}

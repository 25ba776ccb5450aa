//! Requests to a model, ready to be sent: translated, with URL, key and signature.

use super::{
    formats::{Format, NEWER_LIMIT, needs_newer_limit, newer_limit, openai},
    google::GoogleAccount,
    model::Model,
    options::RouteType,
    pattern::with_escaped_braces,
    usage::{ModelCall, estimated_tokens, prompt_text},
};
use crate::shared::{
    aws::{credentials::CredentialProvider, default_region, sign, sources::Sources},
    config::{Config, wrong},
};
use bytes::Bytes;
use http::{HeaderValue, Request, header};
use regex::{Regex, RegexBuilder};
use serde_json::{Value, json};
use std::{env, time::Instant};
use troop_client::{HttpClient, HttpProxy, Proxies, Trust};
use troop_plugin_api::{Misconfigured, Setup};
use troop_schema::Record;
use troop_stdx::clock::now_s;

/// Answers are some kilobytes.
const RESPONSE_MAX_BYTES: usize = 16 * 1024 * 1024;

pub(crate) struct ModelCaller {
    pub model: Model,
    aws: Option<(CredentialProvider, String)>,
    google: Option<GoogleAccount>,
}

impl ModelCaller {
    /// `config` has the fields of `schema.rs`.
    pub fn configure(config: &Record, setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let (model, empty) = (Model::configure(config)?, Record::new());
        let auth = Config(config)
            .get("auth")
            .and_then(Value::as_object)
            .unwrap_or(&empty);
        let auth = Config(auth);
        let tasks = setup.background_tasks;
        let aws = (model.format == Format::Bedrock).then(|| {
            let region = model
                .options
                .region
                .clone()
                .or_else(default_region)
                .unwrap_or_default();
            let key = auth
                .text("aws_access_key_id")
                .zip(auth.text("aws_secret_access_key"));
            (
                CredentialProvider::new(key, None, Sources::new(&region, true), tasks),
                region,
            )
        });
        let google = match auth.flag("gcp_use_service_account") {
            Ok(true) => {
                let own = env::var("GCP_SERVICE_ACCOUNT").ok();
                let own = own.filter(|file| !file.is_empty());
                let key_file = auth.text("gcp_service_account_json").or(own.as_deref());
                let account = GoogleAccount::new(key_file, tasks);
                Some(account.map_err(|reason| wrong("auth", reason))?)
            }
            _ => None,
        };
        Ok(ModelCaller { model, aws, google })
    }

    /// The body for the provider, of a request in OpenAI's format.
    ///
    /// # Errors
    /// What the provider does not support.
    pub fn body(&self, request: &Value) -> Result<Bytes, String> {
        let model = &self.model;
        let mut body = match model.route_type {
            RouteType::Preserve => request.clone(),
            route_type => model
                .format
                .request(request, route_type, &model.options.sampling)?,
        };
        // OpenAI refuses `top_k`, and both names of the limit together. Other providers of the same format do not.
        let has_newer_limit = newer_limit(&body).is_some();
        if model.route_type != RouteType::Preserve
            && matches!(&*model.provider, "openai" | "azure")
            && let Some(members) = body.as_object_mut()
        {
            members.remove("top_k");
            let name = members.get("model").and_then(Value::as_str);
            let needs_newer = name.or(model.name.as_deref()).is_some_and(needs_newer_limit);
            if (has_newer_limit || needs_newer)
                && let Some(limit) = members.remove("max_tokens")
                && !has_newer_limit
            {
                members.insert(NEWER_LIMIT.to_owned(), limit);
            }
        }
        if let Some((name, value)) = &model.auth.body
            && (body.get(name).is_none() || !model.auth.keeps_clients_key)
        {
            body[name.as_str()] = value.as_str().into();
        }
        Ok(body.to_string().into())
    }

    /// A request with this body for the model `name`. `model` is the caller's own or what [`Model::for_request`] made
    /// of it, `path` is that of the client.
    ///
    /// # Errors
    /// Why the model cannot be called.
    pub async fn request(
        &self,
        model: &Model,
        body: Bytes,
        name: &str,
        streams: bool,
        path: &str,
    ) -> Result<Request<Bytes>, String> {
        let url = model.url(name, streams, path)?;
        let mut request = Request::post(url).body(body).map_err(|error| error.to_string())?;
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.extend(model.headers());
        if let Some((name, value)) = &model.auth.header {
            headers.insert(name.clone(), value.clone());
        }
        if let Some(google) = &self.google {
            let token = google.token().await.map_err(|error| error.to_string())?;
            let value = HeaderValue::try_from(format!("Bearer {token}"));
            headers.extend(value.map(|value| (header::AUTHORIZATION, value)));
        }
        if let Some((credentials, region)) = &self.aws {
            let credentials = credentials.get().await.map_err(|error| error.to_string())?;
            sign(&mut request, &credentials, region, "bedrock").map_err(|error| error.to_string())?;
        }
        Ok(request)
    }
}

/// Calls a model for a plugin that changes requests or responses with it.
pub(crate) struct TextTransformer {
    caller: ModelCaller,
    client: HttpClient,
    prompt: String,
    pattern: Option<Regex>,
}

impl TextTransformer {
    /// Reads the fields of `call_fields`.
    pub fn configure(setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let config = Config(setup.config);
        let llm = Config(setup.config).get("llm").and_then(Value::as_object);
        let proxy = |scheme: &str| {
            let host = config.text(&format!("{scheme}_proxy_host"))?.to_owned();
            let port = config.number(&format!("{scheme}_proxy_port"))? as u16;
            Some(HttpProxy { host, port })
        };
        let trust = match config.flag("https_verify").unwrap_or(true) {
            true => Trust::System,
            false => Trust::Nothing,
        };
        let timeout = config.milliseconds("http_timeout", 60_000.0)?;
        let client = HttpClient::new(trust, timeout, RESPONSE_MAX_BYTES);
        // Kong: upper and lower case are equal, and `^` and `$` match at each line.
        let pattern = config.text("transformation_extract_pattern").map(|pattern| {
            RegexBuilder::new(&with_escaped_braces(pattern))
                .case_insensitive(true)
                .multi_line(true)
                .build()
        });
        Ok(TextTransformer {
            caller: ModelCaller::configure(llm.ok_or_else(|| wrong("llm", "missing"))?, setup)?,
            client: client
                .map_err(|reason| wrong("https_verify", reason))?
                .through(Proxies {
                    http: proxy("http"),
                    https: proxy("https"),
                }),
            prompt: config.text("prompt").unwrap_or_default().to_owned(),
            pattern: pattern
                .transpose()
                .map_err(|_| wrong("transformation_extract_pattern", "not a regular expression"))?,
        })
    }

    pub fn logs_statistics(&self) -> bool {
        self.caller.model.logs_statistics
    }

    /// What the model makes of a text.
    ///
    /// # Errors
    /// Why there is no answer, for the client.
    pub async fn transform(&self, text: &str) -> Result<(String, ModelCall), String> {
        let (model, started) = (&self.caller.model, Instant::now());
        let name = model.name.as_deref().unwrap_or_default();
        let messages = json!([{"role": "system", "content": self.prompt}, {"role": "user", "content": text}]);
        let mut request = json!({"messages": messages, "stream": false});
        if !name.is_empty() {
            request["model"] = name.into();
        }
        let body = self.caller.body(&request)?;
        let call = self.caller.request(model, body, name, false, "").await;
        // The reason may name files of the operator, so the client does not get it.
        let call = call.map_err(|reason| {
            tracing::error!(reason, "the model cannot be called");
            "LLM request failed before proxying".to_owned()
        })?;
        let failed = |reason: String| format!("failed to introspect request with AI service: {reason}");
        let response = self.client.send_over_idle(call).await;
        let response = response.map_err(|error| failed(error.to_string()))?;
        if response.status() != 200 {
            return Err(failed(format!("status code {}", response.status().as_u16())));
        }
        let answer = serde_json::from_slice(response.body()).ok();
        let answer = answer.and_then(|response: Value| model.format.answer(&response));
        // A refused prompt has none either. The body must not become empty.
        let answer = answer.filter(|answer| !answer.text.is_empty());
        let answer = answer.ok_or_else(|| failed("the response has no answer".to_owned()))?;
        let tokens = answer
            .prompt_tokens
            .unwrap_or_else(|| estimated_tokens(&prompt_text(&request)));
        let completion_tokens = answer
            .completion_tokens
            .unwrap_or_else(|| estimated_tokens(&answer.text));
        let call = ModelCall {
            provider: model.provider.clone(),
            request_model: name.to_owned(),
            response_model: answer.model,
            prompt_tokens: tokens,
            completion_tokens,
            cost: model.cost(tokens, completion_tokens).unwrap_or_default(),
            latency_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        match &self.pattern {
            None => Ok((answer.text, call)),
            Some(pattern) => match pattern.find(&answer.text) {
                Some(found) => Ok((found.as_str().to_owned(), call)),
                None => Err("AI response did not match specified regular expression".to_owned()),
            },
        }
    }
}

/// The response that the client gets for the response of a provider. `None` if it has no answer.
pub(crate) fn translated(model: &Model, name: &str, response: &Value) -> Option<Value> {
    let answer = model.format.answer(response)?;
    Some(openai::response(&answer, model.route_type, name, now_s()))
}

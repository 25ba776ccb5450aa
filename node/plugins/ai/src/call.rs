//! Builds complete requests to a model: translates the body, and adds the URL, the API key and the signature.

use super::{
    answer::Outcome,
    call_limits::{self, Demand, Permits, PlannedCall, Spent},
    formats::{Format, openai_servers},
    google::GoogleAccount,
    json::{Json, object},
    model::{Model, Target},
    options::{ModelConfig, Sampling},
    tokens::{Meter, estimated_prompt_tokens},
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use serde::Deserialize;
use std::{
    env,
    time::{Duration, Instant},
};
use troop_client::{HttpClient, HttpError, HttpProxy, Proxies, Remedies, Trust};
use troop_plugin_api::{Edits, Misconfigured, Plugin, Setup, Shared};
use troop_plugins_shared::usage::ModelCall;
use troop_plugins_shared::{
    aws::{credentials::CredentialProvider, default_region, sign, sources::Sources},
    config::{Milliseconds, wrong},
    pattern::{HEADER_STEPS_MAX, Pattern},
    stop::Stop,
};
use troop_telemetry::Attempts;

/// The maximum size of a model's response. Typical responses have a few kilobytes.
const RESPONSE_MAX_BYTES: usize = 16 * 1024 * 1024;

/// The `anthropic_version` in requests for Claude on Vertex AI.
pub(crate) const VERTEX_VERSION: &str = "vertex-2023-10-16";

pub(crate) struct ModelCaller {
    pub model: Model,
    aws: Option<(CredentialProvider, String)>,
    google: Option<GoogleAccount>,
}

impl ModelCaller {
    pub fn configure(config: &ModelConfig, setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let (model, auth) = (Model::configure(config)?, &config.auth);
        let tasks = setup.background_tasks;
        let aws = (model.format == Format::Bedrock).then(|| {
            let region = model.options.bedrock.aws_region.clone();
            let region = region.or_else(default_region).unwrap_or_default();
            let key = auth
                .aws_access_key_id
                .as_deref()
                .zip(auth.aws_secret_access_key.as_deref());
            (
                CredentialProvider::new(key, None, Sources::new(&region, true), tasks),
                region,
            )
        });
        let google = match auth.gcp_use_service_account {
            true => {
                let env_key_file = env::var("GCP_SERVICE_ACCOUNT").ok();
                let env_key_file = env_key_file.filter(|file| !file.is_empty() && !tasks.is_for_validation());
                let key_file = auth
                    .gcp_service_account_json
                    .as_deref()
                    .or(env_key_file.as_deref());
                let account = GoogleAccount::new(key_file, tasks);
                Some(account.map_err(|reason| wrong("auth", reason))?)
            }
            false => None,
        };
        Ok(ModelCaller { model, aws, google })
    }

    /// Translates a request in OpenAI's format into the request body for the provider.
    ///
    /// # Errors
    /// Returns a message that names the feature which the provider does not support.
    pub fn body(&self, request: Json) -> Result<Bytes, String> {
        let model = &self.model;
        let is_openai = matches!(&*model.provider, "openai" | "azure");
        let options = Sampling {
            top_k: model.options.sampling().top_k.filter(|_| !is_openai),
            ..model.options.sampling()
        };
        let (mut request, mut key) = (request, Json::Null);
        if let Some((name, value)) = &model.auth.body {
            let clients =
                Some(request.take(name)).filter(|key| !key.is_null() && model.auth.keeps_clients_key);
            key.put(name, clients.unwrap_or_else(|| value.as_str().into()));
        }
        let mut body = model.format.request(request, model.route_type, &options)?;
        if model.format == Format::OpenAi {
            if is_openai {
                openai_servers::for_openai(&mut body);
            } else if model.provider == "mistral" {
                body = openai_servers::for_mistral(body)?;
            }
            // Without `include_usage`, a stream does not report its token usage.
            if body["stream"].is_true() && model.knows_stream_options() {
                body.entry("stream_options").put("include_usage", true);
            }
        }
        // Vertex AI has the model in the path, and the version in the body.
        if model.format == Format::Anthropic && model.provider == "gemini" {
            body.take("model");
            body.put("anthropic_version", VERTEX_VERSION);
        }
        body.put_all(key);
        Ok(body.to_string().into())
    }

    /// Drops the cached Google token or AWS credentials if the provider's HTTP status says that it has rejected them.
    pub fn note_status(&self, status: u16) {
        if let Some(google) = &self.google {
            google.note_status(status);
        }
        if let Some((credentials, _)) = &self.aws {
            credentials.note_status(status);
        }
    }

    /// Returns whether requests are signed. Signing needs the whole request body.
    pub fn signs(&self) -> bool {
        self.aws.is_some()
    }

    /// Builds an authenticated request for the provider. `model` is `self.model` or the result of
    /// [`Model::for_request`]. With `client_method`, the client's request is being passed through with its method and
    /// headers; otherwise the request is a JSON `POST`.
    ///
    /// # Errors
    /// Returns the reason why the model cannot be called.
    pub async fn request(
        &self,
        model: &Model,
        target: Target<'_>,
        client_method: Option<Method>,
        body: Bytes,
    ) -> Result<Request<Bytes>, String> {
        let mut request = Request::post(model.url(target)?)
            .body(body)
            .map_err(|error| error.to_string())?;
        match client_method {
            Some(method) => *request.method_mut() = method,
            None => {
                let json = HeaderValue::from_static("application/json");
                request.headers_mut().insert(header::CONTENT_TYPE, json);
            }
        }
        let headers = request.headers_mut();
        headers.extend(model.headers());
        if let Some((name, value)) = &model.auth.header {
            headers.insert(name.clone(), value.clone());
        }
        if let Some(google) = &self.google {
            let token = google.token().await.map_err(|error| error.to_string())?;
            let value = troop_stdx::header_value(format!("Bearer {token}"));
            headers.extend(value.map(|value| (header::AUTHORIZATION, value)));
        }
        if let Some((credentials, region)) = &self.aws {
            let credentials = credentials.get().await.map_err(|error| error.to_string())?;
            sign(&mut request, &credentials, region, "bedrock").map_err(|error| error.to_string())?;
        }
        Ok(request)
    }
}

/// The configuration of a transformer plugin: its prompt, and the fields that `call_fields` defines.
#[derive(Deserialize)]
struct TransformerOptions {
    prompt: Option<String>,
    llm: ModelConfig,
    transformation_extract_pattern: Option<String>,
    http_timeout: Option<Milliseconds>,
    https_verify: Option<bool>,
    http_proxy_host: Option<String>,
    http_proxy_port: Option<u16>,
    https_proxy_host: Option<String>,
    https_proxy_port: Option<u16>,
}

/// Calls a model to rewrite a request or response body, on behalf of a transformer plugin.
pub(crate) struct TextTransformer {
    caller: ModelCaller,
    client: HttpClient,
    attempts: Attempts,
    prompt: String,
    pattern: Option<Pattern>,
}

impl TextTransformer {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let config: TransformerOptions = setup.read(plugin)?;
        let proxy = |(host, port)| HttpProxy::at(host, port);
        let trust = Trust::from_switch(config.https_verify);
        let timeout = Milliseconds::or(config.http_timeout, 60_000);
        let client = HttpClient::new(trust, timeout, RESPONSE_MAX_BYTES);
        // Kong: the pattern is case-insensitive, and `^` and `$` match at every line.
        let pattern = config
            .transformation_extract_pattern
            .map(|pattern| Pattern::for_extraction(&format!("(?im){pattern}"), HEADER_STEPS_MAX));
        Ok(TextTransformer {
            caller: ModelCaller::configure(&config.llm, setup)?,
            client: client
                .map_err(|reason| wrong("https_verify", reason))?
                .advising(Remedies::NODE.or_switch("https_verify=false"))
                .for_provider()
                .through(Proxies {
                    http: config.http_proxy_host.zip(config.http_proxy_port).map(proxy),
                    https: config.https_proxy_host.zip(config.https_proxy_port).map(proxy),
                }),
            attempts: Attempts::of(format!("{} {} cannot call its model", plugin.name(), setup.id)),
            prompt: config.prompt.unwrap_or_default(),
            pattern: pattern
                .transpose()
                .map_err(|_| wrong("transformation_extract_pattern", "not a regular expression"))?,
        })
    }

    pub fn logs_statistics(&self) -> bool {
        self.caller.model.logs_statistics
    }

    /// Checks the request's rate limits and budgets before the model is called to transform `text`.
    ///
    /// # Errors
    /// Returns the error response of a limit that is exhausted.
    pub async fn admit(&self, shared: &mut Shared, text: &str) -> Result<Permits, Stop> {
        let model = &self.caller.model;
        let request = object! {"system": &*self.prompt, "prompt": text};
        let planned = PlannedCall {
            provider: &model.provider,
            model: model.name.as_deref().unwrap_or_default(),
            prices: model.options.costs(),
            demand: Demand::of(&request, model.options.sampling().max_tokens),
        };
        let mut permits = call_limits::admit(shared, &planned, &mut Edits::new()).await?;
        permits.bill(shared, &planned);
        permits.if_dropped = Some(Spent::unanswered(planned.demand));
        Ok(permits)
    }

    /// Sends `text` to the model, and returns the model's output together with the usage of the call.
    ///
    /// # Errors
    /// Returns an error message for the client.
    pub async fn transform(&self, text: &str, mut permits: Permits) -> Result<(String, ModelCall), String> {
        let transformed = self.ask(text, &mut permits).await;
        permits.release();
        transformed
    }

    /// Returns the JSON of a successful response, and records whether the provider works.
    fn document_in(&self, response: Result<Response<Bytes>, HttpError>) -> Result<Json, String> {
        let response = response.inspect_err(|error| self.attempts.failed(error));
        let response = response.map_err(|error| error.to_string())?;
        let status = response.status().as_u16();
        self.caller.note_status(status);
        let document = Json::parse(response.body()).unwrap_or_default();
        match status {
            200 if document.is_null() => self.attempts.failed(&"its response is not JSON"),
            // The provider refuses a text that is too long or not allowed with these statuses, which a client can cause.
            200 | 400 | 413 | 422 => self.attempts.succeeded(),
            _ => self.attempts.failed(&format_args!("it responds with {status}")),
        }
        match status {
            200 => Ok(document),
            _ => Err(format!("status code {status}")),
        }
    }

    async fn ask(&self, text: &str, permits: &mut Permits) -> Result<(String, ModelCall), String> {
        let (model, started) = (&self.caller.model, Instant::now());
        let name = model.name.as_deref().unwrap_or_default();
        let messages = vec![
            object! {"role": "system", "content": &*self.prompt},
            object! {"role": "user", "content": text},
        ];
        let request = object! {"model": model.name.as_deref(), "messages": messages, "stream": false};
        let mut meter = Meter::for_prompt(estimated_prompt_tokens(&request));
        let target = Target {
            name,
            ..Target::default()
        };
        let call = self
            .caller
            .request(model, target, None, self.caller.body(request)?)
            .await;
        // The reason may name files of the operator, so the client does not get it.
        let call = call.map_err(|reason| {
            tracing::error!(reason, "the model cannot be called");
            "LLM request failed before proxying".to_owned()
        })?;
        let failed = |reason: String| format!("failed to introspect request with AI service: {reason}");
        let response = self.client.send_over_idle(call).await;
        if let (Err(HttpError::Timeout(_)), Some(spent)) = (&response, permits.if_dropped) {
            // The provider keeps generating after troop has stopped waiting.
            permits.settle(spent);
        }
        let response = self.document_in(response).map_err(failed)?;
        meter.read(&response);
        if let Some(status) = meter.rejection() {
            return Err(failed(format!(
                "the response is an error, as with status code {status}"
            )));
        }
        let answer = model.format.answer(response).unwrap_or_default();
        meter.add_text(&answer.text);
        let estimate = permits.if_dropped.map_or(0, |spent| spent.tokens.prompt);
        permits.settle(Spent {
            tokens: meter.limited_tokens(estimate),
            logged_tokens: meter.tokens(),
            is_cut: false,
        });
        // Truncated, filtered or empty model output must not become the body.
        match answer.finish.filter(|finish| finish.outcome != Outcome::Stop) {
            // Kong: the error message is the same as Kong's.
            Some(finish) if finish.outcome == Outcome::Filtered && model.format == Format::Gemini => {
                let message = "transformation generation candidate breached Gemini content safety";
                return Err(failed(format!("{message}: {}", finish.reason)));
            }
            Some(finish) => return Err(failed(format!("the model stopped with {}", finish.reason))),
            None if answer.text.is_empty() => return Err(failed("the response has no answer".to_owned())),
            None => {}
        }
        let call = model_call(model, name, &meter, started.elapsed());
        match &self.pattern {
            None => Ok((answer.text, call)),
            Some(pattern) => match pattern.find(&answer.text) {
                Ok(Some(found)) => Ok((found.to_owned(), call)),
                _ => Err("AI response did not match specified regular expression".to_owned()),
            },
        }
    }
}

/// Summarizes the tokens, cost and latency of a call to the model `name`.
pub(crate) fn model_call(model: &Model, name: &str, meter: &Meter, took: Duration) -> ModelCall {
    let (prompt_tokens, completion_tokens) = (meter.prompt_tokens(), meter.completion_tokens());
    ModelCall {
        provider: model.provider.clone(),
        request_model: name.to_owned(),
        response_model: meter.model.clone(),
        prompt_tokens,
        completion_tokens,
        cost: model.cost(meter.tokens()).unwrap_or_default(),
        latency_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
    }
}

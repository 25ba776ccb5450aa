//! A configured model: its provider, URL, credentials and request format.

use super::{
    call_limits::Tokens,
    formats::Format,
    options::{AuthConfig, ModelConfig, ModelOptions, RouteType},
};
use http::{HeaderName, HeaderValue, Uri};
use std::borrow::Cow;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::wrong;
use troop_web::query::{arguments, encoded};

#[derive(Clone)]
pub(crate) struct Model {
    /// The provider's name, exactly as it is configured.
    pub provider: String,
    pub name: Option<String>,
    pub route_type: RouteType,
    pub format: Format,
    pub options: ModelOptions,
    pub auth: Auth,
    pub logs_statistics: bool,
    pub logs_payloads: bool,
    /// Whether the model name or an option has placeholders that are filled in from the request.
    has_placeholders: bool,
}

/// The API key for the provider, and where in the request it is sent.
#[derive(Clone, Default)]
pub(crate) struct Auth {
    pub header: Option<(HeaderName, HeaderValue)>,
    pub query: Option<(String, String)>,
    pub body: Option<(String, String)>,
    pub keeps_clients_key: bool,
}

/// The per-request values from which the provider's URL is built.
#[derive(Clone, Copy, Default)]
pub(crate) struct Target<'a> {
    /// The name of the model.
    pub name: &'a str,
    pub streams: bool,
    /// The client's request path. It is used only with the route type `preserve`.
    pub path: &'a str,
    /// The API operation, such as `countTokens`, of a request in the provider's native format.
    pub operation: Option<&'a str>,
    /// The client's query arguments to forward to the provider. It is set only for untranslated requests.
    pub query: Option<&'a str>,
}

/// Looks up a request value by its source (`headers`, `query_params` or `uri_captures`) and its name.
type ReadValue<'a> = dyn Fn(&str, &str) -> Option<String> + 'a;

impl Model {
    pub fn configure(config: &ModelConfig) -> Result<Self, Misconfigured> {
        let mut model = config.model.clone();
        let route_type = RouteType::named(config.route_type.as_deref());
        let is_on_vertex = model.provider == "gemini" && model.options.gemini.project_id.is_some();
        let format = match model.name.as_deref() {
            Some(name) if is_on_vertex && name.starts_with("claude") => Some(Format::Anthropic),
            _ => Format::of(&model.provider, route_type, &model.options),
        };
        let has_placeholders = model
            .options
            .texts_mut()
            .chain(&mut model.name)
            .any(|text| text.contains("$("));
        Ok(Model {
            format: format.ok_or_else(|| wrong("model", "unknown provider or format"))?,
            name: model.name,
            provider: model.provider,
            route_type,
            options: model.options,
            auth: Auth::configure(&config.auth)?,
            logs_statistics: config.logging.log_statistics,
            logs_payloads: config.logging.log_payloads,
            has_placeholders,
        })
    }

    /// Returns the model with its placeholders filled in from the request. Kong: the name and the options may contain
    /// placeholders such as `$(headers.x-model)`.
    ///
    /// # Errors
    /// Fails if the request lacks a value, or if a value would change the host.
    pub fn for_request(&self, read: &ReadValue<'_>) -> Result<Cow<'_, Self>, String> {
        if !self.has_placeholders {
            return Ok(Cow::Borrowed(self));
        }
        let mut model = self.clone();
        for text in model.name.iter_mut().chain(model.options.texts_mut()) {
            *text = filled_in(text, read)?;
        }
        // The API key is sent to this host, so clients must not be able to change it.
        let server = |model: &Model| with_path(model.options.upstream_url.as_deref().unwrap_or_default(), "");
        if server(&model) != server(self) {
            return Err("the host of upstream_url cannot come from the request".to_owned());
        }
        let mut instance = model
            .options
            .azure_instance
            .as_deref()
            .unwrap_or_default()
            .bytes();
        if !instance.all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte)) {
            return Err("azure_instance is not a host name".to_owned());
        }
        Ok(Cow::Owned(model))
    }

    /// Builds the provider URL for a request, including the API key if that is sent in the query.
    ///
    /// # Errors
    /// Returns what is missing or invalid in the configuration.
    pub fn url(&self, target: Target<'_>) -> Result<Uri, String> {
        let (base, default_path) = self.default_url(target)?;
        // Kong: with the route type `preserve`, a request keeps its path even if `upstream_url` is set.
        let preserved =
            Some(target.path).filter(|path| self.route_type == RouteType::Preserve && !path.is_empty());
        let path = self.options.upstream_path.as_deref().or(preserved);
        let mut url = match (self.options.upstream_url.as_deref(), path) {
            (url, Some(path)) => with_path(url.unwrap_or(&base), path),
            (Some(url), None) if self.provider == "huggingface" && self.route_type == RouteType::Chat => {
                with_chat_path(url)
            }
            (Some(url), None) => url.to_owned(),
            (None, None) => format!("{base}{default_path}"),
        };
        let mut add = |argument: &str| {
            url.push(if url.contains('?') { '&' } else { '?' });
            url += argument;
        };
        let query = target.query.unwrap_or_default();
        if !query.is_empty() {
            add(query);
        }
        // Kong: the client's `api-version` takes precedence over the configured version.
        if self.provider == "azure" && !arguments(query).any(|argument| argument.name == "api-version") {
            add(&format!(
                "api-version={}",
                encoded(self.options.azure_api_version.as_deref().unwrap_or_default())
            ));
        }
        if self.format == Format::Gemini && target.streams && target.query.is_none() {
            add("alt=sse");
        }
        if let Some((name, value)) = &self.auth.query {
            add(&format!("{name}={}", encoded(value)));
        }
        url.parse().map_err(|_| "the model has no valid URL".to_owned())
    }

    /// Returns the provider's default base URL and the default path for this request.
    fn default_url(&self, target: Target<'_>) -> Result<(String, String), String> {
        let chat = self.route_type != RouteType::Completions;
        let openai_path = if chat { "chat/completions" } else { "completions" };
        let name = encoded(target.name);
        let (host, path) = match &*self.provider {
            "azure" => {
                let deployment = encoded(self.options.azure_deployment_id.as_deref().unwrap_or_default());
                (
                    format!(
                        "{}.openai.azure.com",
                        self.options.azure_instance.as_deref().unwrap_or_default()
                    ),
                    format!("/openai/deployments/{deployment}/{openai_path}"),
                )
            }
            "anthropic" => ("api.anthropic.com".to_owned(), "/v1/messages".to_owned()),
            "cohere" => {
                let path = if chat { "/v1/chat" } else { "/v1/generate" };
                ("api.cohere.com".to_owned(), path.to_owned())
            }
            "gemini" => return Ok(self.google_url(&name, target)),
            "bedrock" => {
                let region = self.options.bedrock.aws_region.clone();
                let region = region.or_else(troop_plugins_shared::aws::default_region);
                let region = region.ok_or("no region of Bedrock is configured")?;
                let call = if target.streams {
                    "converse-stream"
                } else {
                    "converse"
                };
                (
                    troop_plugins_shared::aws::host("bedrock-runtime", &region),
                    format!("/model/{name}/{}", target.operation.unwrap_or(call)),
                )
            }
            "huggingface" => {
                let path = match chat {
                    true => "/v1/chat/completions".to_owned(),
                    false => format!("/hf-inference/models/{}", name.replace("%2F", "/")),
                };
                ("router.huggingface.co".to_owned(), path)
            }
            "mistral" => ("api.mistral.ai".to_owned(), format!("/v1/{openai_path}")),
            "cerebras" => ("api.cerebras.ai".to_owned(), format!("/v1/{openai_path}")),
            "dashscope" => (
                match self.options.dashscope.international {
                    Some(false) => "dashscope.aliyuncs.com".to_owned(),
                    _ => "dashscope-intl.aliyuncs.com".to_owned(),
                },
                format!("/compatible-mode/v1/{openai_path}"),
            ),
            "deepseek" => ("api.deepseek.com".to_owned(), format!("/v1/{openai_path}")),
            "xai" => ("api.x.ai".to_owned(), format!("/v1/{openai_path}")),
            _ => ("api.openai.com".to_owned(), format!("/v1/{openai_path}")),
        };
        Ok((format!("https://{host}"), path))
    }

    /// Returns whether this OpenAI-compatible server accepts `stream_options`, with which a stream reports its token
    /// usage.
    pub fn knows_stream_options(&self) -> bool {
        match &*self.provider {
            // Azure's API versions are dates, or words for newer versions, so a string comparison works.
            "azure" => self.options.azure_api_version.as_deref().unwrap_or_default() >= "2024-09",
            provider => provider != "mistral",
        }
    }

    /// Returns the base URL and path on Vertex AI if that is configured, and otherwise on Google's public Gemini API.
    fn google_url(&self, name: &str, target: Target<'_>) -> (String, String) {
        let (publisher, call) = match (self.format, target.streams) {
            (Format::Anthropic, true) => ("anthropic", "streamRawPredict"),
            (Format::Anthropic, false) => ("anthropic", "rawPredict"),
            (_, true) => ("google", "streamGenerateContent"),
            (_, false) => ("google", "generateContent"),
        };
        // Vertex AI separates a model's version with `@`, which must not be percent-encoded.
        let (name, call) = (name.replace("%40", "@"), target.operation.unwrap_or(call));
        let gemini = &self.options.gemini;
        match (&gemini.api_endpoint, &gemini.project_id, &gemini.location_id) {
            (Some(host), Some(project), Some(location)) => (
                format!("https://{host}"),
                format!(
                    "/v1/projects/{project}/locations/{location}/publishers/{publisher}/models/{name}:{call}"
                ),
            ),
            _ => (
                "https://generativelanguage.googleapis.com".to_owned(),
                format!("/v1beta/models/{name}:{call}"),
            ),
        }
    }

    /// Returns whether the configuration overrides the provider's default URL.
    pub fn has_custom_url(&self) -> bool {
        self.options.upstream_url.is_some()
    }

    /// Headers that the provider needs besides the key.
    pub fn headers(&self) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        let mut add = |name, value: &str| {
            headers
                .extend(troop_stdx::header_value(value).map(|value| (HeaderName::from_static(name), value)));
        };
        match &*self.provider {
            "anthropic" => add(
                "anthropic-version",
                self.options.anthropic_version.as_deref().unwrap_or_default(),
            ),
            "huggingface" => {
                let options = &self.options.huggingface;
                for (flag, name) in [
                    (options.use_cache, "x-use-cache"),
                    (options.wait_for_model, "x-wait-for-model"),
                ] {
                    if let Some(flag) = flag {
                        add(name, &flag.to_string());
                    }
                }
            }
            _ => {}
        }
        headers
    }

    /// Returns the cost of `tokens`, or `None` if the model has no prices.
    pub fn cost(&self, tokens: Tokens) -> Option<f64> {
        Some(self.options.costs()?.of(tokens) / 1_000_000.0)
    }
}

fn filled_in(text: &str, read: &ReadValue<'_>) -> Result<String, String> {
    let (mut filled, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("$(") {
        let Some((placeholder, after)) = after.split_once(')') else {
            break;
        };
        let value = placeholder
            .split_once('.')
            .and_then(|(source, name)| read(source, name));
        filled += before;
        filled += &value.ok_or_else(|| format!("{placeholder} was not provided"))?;
        rest = after;
    }
    Ok(filled + rest)
}

fn with_path(url: &str, path: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    format!("{scheme}://{host}/{}", path.trim_start_matches('/'))
}

/// Appends the chat completions path if the URL lacks it, as Kong and Hugging Face's SDK do.
fn with_chat_path(url: &str) -> String {
    let (url, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    match url.trim_end_matches('/') {
        whole if whole.ends_with("/chat/completions") => format!("{url}{query}"),
        api if api.ends_with("/v1") => format!("{api}/chat/completions{query}"),
        server => format!("{server}/v1/chat/completions{query}"),
    }
}

impl Auth {
    fn configure(config: &AuthConfig) -> Result<Self, Misconfigured> {
        let header = match config.header_name.as_deref().zip(config.header_value.as_deref()) {
            Some((name, value)) => {
                let name = HeaderName::try_from(name).map_err(|_| wrong("auth", "not a header name"))?;
                let mut value =
                    troop_stdx::header_value(value).map_err(|_| wrong("auth", "not a header value"))?;
                value.set_sensitive(true);
                Some((name, value))
            }
            None => None,
        };
        let parameter = config.param_name.clone().zip(config.param_value.clone());
        let in_query = config.param_location.as_deref() == Some("query");
        Ok(Auth {
            header,
            query: parameter.clone().filter(|_| in_query),
            body: parameter.filter(|_| !in_query),
            keeps_clients_key: config.allow_override,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_json::{Value, json};
    use troop_plugins_shared::config::read_part;

    /// Returns a chat model with the given provider and options.
    pub fn model(provider: &str, options: Value) -> Model {
        let config = json!({"route_type": "llm/v1/chat", "model": {"provider": provider, "name": "m", "options": options}});
        let config = read_part(config.as_object().expect("an object")).expect("a configuration");
        Model::configure(&config).expect("a model")
    }

    fn named(name: &str) -> Target<'_> {
        Target {
            name,
            ..Target::default()
        }
    }

    #[track_caller]
    fn check(provider: &str, options: Value, streams: bool, expected: &str) {
        let url = model(provider, options)
            .url(Target {
                streams,
                ..named("a:1")
            })
            .expect("a URL");
        assert_eq!(url.to_string(), expected);
    }

    #[test]
    fn each_provider_has_its_url() {
        check(
            "openai",
            json!({}),
            false,
            "https://api.openai.com/v1/chat/completions",
        );
        check(
            "azure",
            json!({"azure_instance": "i", "azure_deployment_id": "d", "azure_api_version": "v"}),
            false,
            "https://i.openai.azure.com/openai/deployments/d/chat/completions?api-version=v",
        );
        check(
            "gemini",
            json!({}),
            true,
            "https://generativelanguage.googleapis.com/v1beta/models/a%3A1:streamGenerateContent?alt=sse",
        );
        check(
            "gemini",
            json!({"gemini": {"api_endpoint": "h", "project_id": "p", "location_id": "l"}}),
            false,
            "https://h/v1/projects/p/locations/l/publishers/google/models/a%3A1:generateContent",
        );
        check(
            "bedrock",
            json!({"bedrock": {"aws_region": "r"}}),
            true,
            "https://bedrock-runtime.r.amazonaws.com/model/a%3A1/converse-stream",
        );
        check(
            "mistral",
            json!({"mistral_format": "openai"}),
            false,
            "https://api.mistral.ai/v1/chat/completions",
        );
        check(
            "dashscope",
            json!({"dashscope": {"international": false}}),
            false,
            "https://dashscope.aliyuncs.com/compatible-mode/v1/chat/completions",
        );
        check("xai", json!({}), false, "https://api.x.ai/v1/chat/completions");
        check(
            "huggingface",
            json!({}),
            false,
            "https://router.huggingface.co/v1/chat/completions",
        );
        for url in [
            "http://h.test",
            "http://h.test/v1/",
            "http://h.test/v1/chat/completions",
        ] {
            check(
                "huggingface",
                json!({"upstream_url": url}),
                false,
                "http://h.test/v1/chat/completions",
            );
        }
        let own = json!({"llama2_format": "ollama", "upstream_url": "http://h.test:1/x"});
        check("llama2", own, false, "http://h.test:1/x");
        let own = json!({"upstream_url": "http://h.test:1/x", "upstream_path": "/y"});
        check("openai", own, false, "http://h.test:1/y");
        check(
            "openai",
            json!({"upstream_path": "y"}),
            false,
            "https://api.openai.com/y",
        );
    }

    #[test]
    fn a_preserved_request_keeps_its_path_at_any_server() {
        for (options, expected) in [
            (json!({}), "https://api.openai.com/v1/embeddings"),
            (
                json!({"upstream_url": "http://h.test:1/x"}),
                "http://h.test:1/v1/embeddings",
            ),
            (json!({"upstream_path": "/y"}), "https://api.openai.com/y"),
        ] {
            let preserving = Model {
                route_type: RouteType::Preserve,
                ..model("openai", options)
            };
            let url = preserving
                .url(Target {
                    path: "/v1/embeddings",
                    ..named("m")
                })
                .expect("a URL");
            assert_eq!(url.to_string(), expected);
        }
    }

    #[test]
    fn name_and_options_can_come_from_the_request() {
        let read = |source: &str, name: &str| match (source, name) {
            ("headers", "x-instance") => Some("i".to_owned()),
            ("uri_captures", "deployment") => Some("d/e".to_owned()),
            ("headers", "bad") => Some("evil.test/".to_owned()),
            _ => None,
        };
        let azure = |instance: &str| {
            model(
                "azure",
                json!({"azure_instance": instance, "azure_deployment_id": "$(uri_captures.deployment)", "azure_api_version": "v"}),
            )
        };
        let filled = azure("my-$(headers.x-instance)");
        let filled = filled.for_request(&read).expect("a model");
        assert_eq!(
            filled.url(named("m")).expect("a URL").to_string(),
            "https://my-i.openai.azure.com/openai/deployments/d%2Fe/chat/completions?api-version=v"
        );
        for (instance, reason) in [
            ("$(headers.none)", "headers.none was not provided"),
            ("$(headers.bad)", "azure_instance is not a host name"),
        ] {
            assert_eq!(azure(instance).for_request(&read).err().as_deref(), Some(reason));
        }
        let own = |url: &str| model("openai", json!({ "upstream_url": url }));
        let filled = own("http://h.test/$(uri_captures.deployment)");
        let filled = filled.for_request(&read).expect("a model");
        let url = filled.url(named("m")).expect("a URL");
        assert_eq!(url.to_string(), "http://h.test/d/e");
        assert!(own("http://$(headers.bad).h.test/").for_request(&read).is_err());
    }

    #[test]
    fn costs_are_prices_of_a_million_tokens() {
        let priced = model("openai", json!({"input_cost": 2, "output_cost": 10}));
        assert_eq!(priced.cost(Tokens::uncached(500_000, 100_000)), Some(2.0));
        assert_eq!(model("openai", json!({})).cost(Tokens::uncached(1, 1)), None);
    }
}

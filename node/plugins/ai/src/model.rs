//! A configured model: where it is, and how requests to it look.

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
    /// As in the configuration.
    pub provider: String,
    pub name: Option<String>,
    pub route_type: RouteType,
    pub format: Format,
    pub options: ModelOptions,
    pub auth: Auth,
    pub logs_statistics: bool,
    pub logs_payloads: bool,
    /// Whether name or options come from the request.
    has_placeholders: bool,
}

/// The key for the provider.
#[derive(Clone, Default)]
pub(crate) struct Auth {
    pub header: Option<(HeaderName, HeaderValue)>,
    pub query: Option<(String, String)>,
    pub body: Option<(String, String)>,
    pub keeps_clients_key: bool,
}

/// What a request asks of a model's API.
#[derive(Clone, Copy, Default)]
pub(crate) struct Target<'a> {
    /// Of the model.
    pub name: &'a str,
    pub streams: bool,
    /// Of the client, for a request that is preserved.
    pub path: &'a str,
    /// Such as `countTokens`, for a request in the provider's own format.
    pub operation: Option<&'a str>,
    /// The client's arguments that the provider gets, if the request is not translated.
    pub query: Option<&'a str>,
}

/// Reads a value of the request: `headers`, `query_params` or `uri_captures`, and a name.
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

    /// The model for a request. Kong: name and options may have placeholders, such as `$(headers.x-model)`.
    ///
    /// # Errors
    /// Which value the request does not have.
    pub fn for_request(&self, read: &ReadValue<'_>) -> Result<Cow<'_, Self>, String> {
        if !self.has_placeholders {
            return Ok(Cow::Borrowed(self));
        }
        let mut model = self.clone();
        for text in model.name.iter_mut().chain(model.options.texts_mut()) {
            *text = filled_in(text, read)?;
        }
        // The host gets the key, so clients must not choose another one.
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

    /// The URL for a request, with the key if that belongs into the query.
    ///
    /// # Errors
    /// What is missing in the configuration.
    pub fn url(&self, target: Target<'_>) -> Result<Uri, String> {
        let (base, default_path) = self.default_url(target)?;
        // Kong: requests that are preserved keep their path, at any server.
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
        // Kong: the client's version takes precedence.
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

    /// The provider's own server, and the path there.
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

    /// Whether a server of OpenAI's format can be asked what a stream takes.
    pub fn knows_stream_options(&self) -> bool {
        match &*self.provider {
            // Versions are dates, or words that are newer.
            "azure" => self.options.azure_api_version.as_deref().unwrap_or_default() >= "2024-09",
            provider => provider != "mistral",
        }
    }

    /// On Vertex AI if that is configured, else Google's public API.
    fn google_url(&self, name: &str, target: Target<'_>) -> (String, String) {
        let (publisher, call) = match (self.format, target.streams) {
            (Format::Anthropic, true) => ("anthropic", "streamRawPredict"),
            (Format::Anthropic, false) => ("anthropic", "rawPredict"),
            (_, true) => ("google", "streamGenerateContent"),
            (_, false) => ("google", "generateContent"),
        };
        // Versions follow an `@`.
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

    /// Whether the configuration names the server.
    pub fn has_own_url(&self) -> bool {
        self.options.upstream_url.is_some()
    }

    /// Headers that the provider needs besides the key.
    pub fn headers(&self) -> Vec<(HeaderName, HeaderValue)> {
        let mut headers = Vec::new();
        let mut add = |name, value: &str| {
            headers.extend(HeaderValue::try_from(value).map(|value| (HeaderName::from_static(name), value)));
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

    /// What the tokens cost; `None` without prices.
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

/// Kong, and Hugging Face's library: the URL of an endpoint may lack the path for chats.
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
                    HeaderValue::from_str(value).map_err(|_| wrong("auth", "not a header value"))?;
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

    /// A model for chats.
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

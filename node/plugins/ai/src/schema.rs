//! The schema fields that describe a model. They form the configuration of `ai-proxy`, and the field `llm` of the
//! transformer plugins.

use serde_json::Value;
use troop_plugins_shared::pattern;
use troop_schema::{Branch, Check, Field, Masking, Match, PluginSchema, Record, Shape, typedef};

/// The providers, in the order in which validation errors list them.
const PROVIDERS: [&str; 9] = [
    "openai",
    "azure",
    "anthropic",
    "cohere",
    "mistral",
    "llama2",
    "gemini",
    "bedrock",
    "huggingface",
];

const NEWER_PROVIDERS: &str = "cerebras dashscope deepseek ollama vllm xai";

/// Returns `PROVIDERS` followed by the providers that later versions added, which reuse the same formats. The
/// transformer plugins do not support the added providers.
pub(crate) fn newer_providers() -> impl Iterator<Item = &'static str> {
    PROVIDERS.into_iter().chain(NEWER_PROVIDERS.split(' '))
}

pub(crate) fn llm_format_field() -> Field {
    Field::string()
        .default("openai")
        .one_of(["openai", "anthropic", "bedrock", "gemini"])
        .describe("API format in which clients send their requests.")
}

pub(crate) fn max_body_field() -> Field {
    Field::integer().default(8_192).gt(0).describe(
        "Maximum size of a request body, in bytes. Kong's default of 8192 is too small for most prompts, so \
         troop treats that value as 8 MiB.",
    )
}

/// Returns the schema of a model, extended by the fields in `more`. Kong: since 3.8, `auth` is optional for all
/// providers.
pub(crate) fn model_shape(more: Vec<(&'static str, Field)>) -> Shape {
    let mut fields = vec![
        (
            "route_type",
            Field::string()
                .required()
                .one_of(["llm/v1/chat", "llm/v1/completions", "preserve"])
                .describe(
                    "Kind of API through which the model is called. Use `llm/v1/chat`: the schema lists \
                     other values, but this plugin refuses them.",
                ),
        ),
        ("auth", auth()),
        ("model", model()),
        ("logging", logging()),
    ];
    fields.extend(more);
    checks().into_iter().fold(Shape::new(fields), Shape::check)
}

fn auth() -> Field {
    let text = |text| Field::string().referenceable().describe(text);
    let secret = |text| Field::string().referenceable().secret().describe(text);
    Field::record(vec![
        (
            "header_name",
            text("Name of the header in which the API key is sent to the provider.").masked(Masking::Never),
        ),
        (
            "header_value",
            secret("Value of the header named by `header_name`, such as `Bearer KEY`."),
        ),
        (
            "param_name",
            text("Name of the query argument or body field in which the API key is sent to the provider.")
                .masked(Masking::Never),
        ),
        (
            "param_value",
            secret("API key that is sent in the parameter named by `param_name`."),
        ),
        (
            "param_location",
            Field::string()
                .one_of(["query", "body"])
                .describe("Whether the parameter named by `param_name` is sent in the query or in the body."),
        ),
        (
            "gcp_use_service_account",
            Field::boolean()
                .default(false)
                .describe("Whether the gateway authenticates to Gemini with a Google Cloud service account."),
        ),
        (
            "gcp_service_account_json",
            text(
                "Contents of the JSON key file of a Google Cloud service account. If null, the node uses \
                 its environment variable `GCP_SERVICE_ACCOUNT`. If that is not set either, the node uses \
                 the machine's service account.",
            ),
        ),
        (
            "aws_access_key_id",
            secret("Id of the access key for Bedrock. If null, the node's own AWS credentials are used."),
        ),
        (
            "aws_secret_access_key",
            secret("Secret access key that belongs to `aws_access_key_id`."),
        ),
        (
            "allow_override",
            Field::boolean()
                .default(false)
                .describe(
                    "Whether clients may send their own API key to the provider. If false, a client's key is \
                 removed.",
                )
                .protects_when(false),
        ),
    ])
    .nullable()
    .describe("How the gateway authenticates itself to the provider.")
}

fn model() -> Field {
    Field::record(vec![
        (
            "provider",
            Field::string()
                .required()
                .one_of(PROVIDERS)
                .describe("Provider that serves the model."),
        ),
        (
            "name",
            Field::string().describe("Name of the model. If null, the model named in the request is used."),
        ),
        ("options", options()),
    ])
    .describe("The model that requests are sent to.")
}

fn options() -> Field {
    let text = |text| Field::string().describe(text);
    let cost = |text| Field::number().gt(0).describe(text);
    let cache_cost = |text| Field::number().between(0, 1e12).unlisted().describe(text);
    Field::record(vec![
        (
            "max_tokens",
            Field::integer().describe(
                "Maximum number of tokens in a response. If null, the value in the client's request is \
                     used.",
            ),
        ),
        (
            "input_cost",
            cost("Price of a million prompt tokens, for logs, metrics, cost limits and budgets."),
        ),
        (
            "output_cost",
            cost(
                "Price of a million completion tokens, for logs, metrics, cost limits and \
            budgets.",
            ),
        ),
        (
            "cache_read_cost",
            cache_cost(
                "Price of a million prompt tokens that are read from the provider's cache. If null, \
                 `input_cost` is used.",
            ),
        ),
        (
            "cache_write_cost",
            cache_cost(
                "Price of a million prompt tokens that are written to the provider's cache. If null, \
                 `input_cost` is used.",
            ),
        ),
        (
            "temperature",
            Field::number().between(0, 5).describe(
                "Sampling temperature, which controls how random responses are. If null, the value in the \
                 client's request is used.",
            ),
        ),
        (
            "top_p",
            Field::number().between(0, 1).describe(
                "Cumulative probability of the tokens that the model samples from (top-p). If null, the \
                 value in the client's request is used.",
            ),
        ),
        (
            "top_k",
            Field::integer().between(0, 500).describe(
                "Number of most likely tokens that the model samples from. If null, the value in the \
                 client's request is used. This option is not sent to OpenAI and Azure, which reject it.",
            ),
        ),
        (
            "anthropic_version",
            text("Version of Anthropic's API, such as `2023-06-01`."),
        ),
        ("azure_instance", text("Name of the instance of Azure OpenAI.")),
        (
            "azure_api_version",
            Field::string()
                .default("2023-05-15")
                .describe("Version of Azure's API."),
        ),
        ("azure_deployment_id", text("Name of the deployment on Azure.")),
        (
            "llama2_format",
            Field::string()
                .one_of(["raw", "openai", "ollama"])
                .describe("API format of the server that hosts the Llama 2 model."),
        ),
        (
            "mistral_format",
            Field::string()
                .one_of(["openai", "ollama"])
                .describe("API format of the server that hosts the Mistral model."),
        ),
        (
            "upstream_url",
            typedef::url().describe("URL that replaces the provider's default URL."),
        ),
        (
            "upstream_path",
            text("Path that replaces the provider's default path.").masked(Masking::Url),
        ),
        ("gemini", gemini()),
        ("bedrock", bedrock()),
        (
            "huggingface",
            Field::record(vec![
                (
                    "use_cache",
                    Field::boolean().describe("Whether Hugging Face may send cached responses."),
                ),
                (
                    "wait_for_model",
                    Field::boolean().describe(
                        "Whether Hugging Face is asked to hold the request until the model is loaded. The \
                         value is sent in the header `x-wait-for-model`.",
                    ),
                ),
            ])
            .nullable()
            .describe("Options for Hugging Face."),
        ),
        ("dashscope", dashscope()),
    ])
    .nullable()
    .describe("Model options that override those in the request.")
}

fn bedrock() -> Field {
    let region = Field::string()
        .describe("AWS region of Bedrock. If null, the node's environment variable `AWS_REGION` is used.");
    Field::record(vec![("aws_region", region)])
        .nullable()
        .describe("Options for Bedrock.")
}

fn dashscope() -> Field {
    let international = Field::boolean().default(true).unlisted().describe(
        "Whether DashScope's international endpoint is called. If false, the endpoint for mainland China is \
         called.",
    );
    Field::record(vec![("international", international)])
        .default(serde_json::json!({"international": true}))
        .nullable()
        .unlisted()
        .describe("Options for DashScope.")
}

fn gemini() -> Field {
    let text = |text| Field::string().describe(text);
    Field::record(vec![
        (
            "api_endpoint",
            text("Host of Vertex AI, such as `us-central1-aiplatform.googleapis.com`.").masked(Masking::Url),
        ),
        ("project_id", text("Project on Google Cloud.")),
        (
            "location_id",
            text("Location of the model, such as `us-central1`."),
        ),
    ])
    .nullable()
    .describe("Options for calling Gemini through Vertex AI. If null, Google's public Gemini API is called.")
}

fn logging() -> Field {
    let switch = |text| Field::boolean().required().default(false).describe(text);
    Field::record(vec![
        (
            "log_statistics",
            switch("Whether log entries include the model, token counts and cost, under the key `ai`."),
        ),
        (
            "log_payloads",
            switch("Whether log entries include the request and response bodies.").protects_when(false),
        ),
    ])
    .describe("Data about AI requests that is added to the entries of log plugins.")
}

/// Rejects `allow_override` for Bedrock and Gemini. Kong also rejects these providers if there is no `auth` at all;
/// troop then uses the credentials from the environment.
fn check_override(record: &Record) -> Result<(), String> {
    let member = |name: &str, member: &str| record.get(name)?.get(member);
    let provider = member("model", "provider").and_then(Value::as_str);
    let is_allowed = member("auth", "allow_override") == Some(&Value::Bool(true));
    if is_allowed && matches!(provider, Some("bedrock" | "gemini")) {
        return Err("bedrock and gemini only support auth.allow_override = false".to_owned());
    }
    Ok(())
}

/// Returns the same checks across fields as Kong, in the same order and with the same messages.
fn checks() -> Vec<Check> {
    let needs = |providers: Vec<&'static str>, fields: Vec<&'static str>, text| {
        Check::ConditionalAtLeastOneOf(vec![Branch {
            if_field: "model.provider",
            if_match: Match::one_of(providers),
            then_at_least_one_of: fields,
            then_err: text,
        }])
    };
    vec![
        Check::in_own_words(vec!["model", "auth"], check_override),
        Check::MutuallyRequired(vec!["auth.header_name", "auth.header_value"]),
        Check::MutuallyRequired(vec!["auth.param_name", "auth.param_value", "auth.param_location"]),
        needs(
            vec!["llama2"],
            vec!["model.options.llama2_format"],
            "must set 'model.options.llama2_format' for llama2 provider",
        ),
        needs(
            vec!["mistral"],
            vec!["model.options.mistral_format"],
            "must set 'model.options.mistral_format' for mistral provider",
        ),
        needs(
            vec!["anthropic"],
            vec!["model.options.anthropic_version"],
            "must set 'model.options.anthropic_version' for anthropic provider",
        ),
        needs(
            vec!["azure"],
            vec!["model.options.azure_instance"],
            "must set 'model.options.azure_instance' for azure provider",
        ),
        needs(
            vec!["azure"],
            vec!["model.options.azure_api_version"],
            "must set 'model.options.azure_api_version' for azure provider",
        ),
        needs(
            vec!["azure"],
            vec!["model.options.azure_deployment_id"],
            "must set 'model.options.azure_deployment_id' for azure provider",
        ),
        needs(
            vec!["llama2"],
            vec!["model.options.upstream_url"],
            "must set 'model.options.upstream_url' for self-hosted providers/models",
        ),
        Check::in_own_words(vec!["route_type", "model", "logging"], |record| {
            let text = |path: &[&str]| {
                let first = record.get(path[0])?;
                path[1..].iter().try_fold(first, |value, name| value.get(name))
            };
            let is_logged = text(&["logging", "log_statistics"]) == Some(&Value::Bool(true));
            let is_completion = text(&["route_type"]).and_then(Value::as_str) == Some("llm/v1/completions");
            let provider = text(&["model", "provider"]).and_then(Value::as_str);
            let option = |name: &str| text(&["model", "options", name]).and_then(Value::as_str);
            // Mistral's hosted API uses OpenAI's format, so the Ollama format implies a self-hosted server.
            let is_ollama = provider == Some("mistral") && option("mistral_format") == Some("ollama");
            if is_ollama && option("upstream_url").is_none() {
                return Err(
                    "must set 'model.options.upstream_url' for self-hosted providers/models".to_owned(),
                );
            }
            if is_logged && is_completion && provider == Some("anthropic") {
                return Err(
                    "anthropic does not support statistics when route_type is llm/v1/completions".to_owned(),
                );
            }
            Ok(())
        }),
    ]
}

/// Builds the schema of a plugin that calls a model itself. The plugin-specific `fields` come before the common fields.
pub(crate) fn call_schema(name: &'static str, mut fields: Vec<(&'static str, Field)>) -> PluginSchema {
    fields.extend(call_fields());
    let is_chat = Check::conditional(
        "config.llm.route_type",
        Match::not_one_of(["llm/v1/chat"]),
        "config.llm.route_type",
        Match::eq("llm/v1/chat"),
    )
    .with_error("'config.llm.route_type' must be 'llm/v1/chat' for AI transformer plugins");
    let both = |host, port| Check::MutuallyRequired(vec![host, port]);
    PluginSchema::new(name, fields)
        .check(is_chat)
        .check(both("config.http_proxy_host", "config.http_proxy_port"))
        .check(both("config.https_proxy_host", "config.https_proxy_port"))
}

/// Returns the common fields of plugins that call a model themselves: the model, HTTP proxies, and limits.
fn call_fields() -> Vec<(&'static str, Field)> {
    let host = |text| Field::string().describe(text);
    let port = |text| typedef::port().describe(text);
    vec![
        (
            "transformation_extract_pattern",
            Field::string().custom(pattern::validate).describe(
                "Regular expression that extracts the new body from the model's response. If null, the whole \
                 response is used.",
            ),
        ),
        (
            "http_timeout",
            Field::integer()
                .required()
                .default(60_000)
                .describe("Timeout for a request to the model, in ms."),
        ),
        (
            "https_verify",
            Field::boolean()
                .required()
                .default(true)
                .describe("Whether the provider's certificate is verified.")
                .protects_when(true),
        ),
        ("max_request_body_size", max_body_field()),
        ("http_proxy_host", host("HTTP proxy for requests to `http` URLs.")),
        ("http_proxy_port", port("Port of the HTTP proxy.")),
        (
            "https_proxy_host",
            host("HTTP proxy for requests to `https` URLs."),
        ),
        ("https_proxy_port", port("Port of the HTTP proxy.")),
        (
            "llm",
            Field::record_of(model_shape(Vec::new())).describe("The model that is called."),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use crate::ai_proxy::AiProxy;
    use serde_json::json;
    use troop_plugin_api::Plugin as _;
    use troop_schema::{Record, Registry, WriteContext};

    #[test]
    fn a_mistral_model_in_the_format_of_ollama_needs_a_url() {
        let registry = Registry::new(vec![AiProxy.schema()]).expect("a schema");
        let plugins = registry.entity("plugins").expect("a built-in entity");
        for (options, is_valid) in [
            (json!({"mistral_format": "openai"}), true),
            (json!({"mistral_format": "ollama"}), false),
            (
                json!({"mistral_format": "ollama", "upstream_url": "http://a.test/"}),
                true,
            ),
        ] {
            let model = json!({"provider": "mistral", "name": "m", "options": options});
            let plugin = Record::from_iter([
                ("name".to_owned(), json!("ai-proxy")),
                (
                    "config".to_owned(),
                    json!({"route_type": "llm/v1/chat", "model": model}),
                ),
            ]);
            let mut random = || [7_u8; 16];
            let mut context = WriteContext::new(1_700_000_000_000, &mut random);
            let checked = registry.check_only(plugins, plugin, &mut context);
            assert_eq!(checked.is_ok(), is_valid, "{options}: {checked:?}");
        }
    }
}

//! The list of bundled plugins. Each plugin family is a crate that depends on `shared`, but on no other family.
//!
//! The file named after a plugin defines its name, priority, descriptor and fields. Its request handling is in
//! `handler.rs` in the folder of the same name. To add a plugin, create both files and add a line to `CONSTRUCTORS`.

#[cfg(test)]
mod descriptor_tests;
#[cfg(test)]
mod feature_level_tests;
#[cfg(test)]
mod malformed_requests;
#[cfg(test)]
mod typed_configurations;
mod validation;

use std::sync::{Arc, LazyLock};
use troop_plugin_api::{NoScripts, Plugin, Scripts};
use troop_plugins_ai as ai;
use troop_plugins_auth as auth;
use troop_plugins_observe as observe;
use troop_plugins_security as security;
use troop_plugins_serverless as serverless;
use troop_plugins_shared as shared;
use troop_plugins_traffic as traffic;
use troop_plugins_transform as transform;
use troop_schema::PluginSchema;

pub use ai::{Spending, budget_file};
pub use auth::{CodeFlow, IssuedTokens, TokenIssuer};
pub use shared::limits::{
    cluster_counters::{ClusterCounters, recall},
    counter_sync,
};

/// Returns the schemas that validate writes of plugin instances. For a bundled plugin, the schema also refuses any
/// configuration for which the plugin's `configure` fails.
pub fn schemas(plugins: &[Arc<dyn Plugin>]) -> Vec<PluginSchema> {
    let schemas = plugins.iter().map(|plugin| validation::schema(&**plugin, fresh));
    schemas.collect()
}

/// Returns all bundled plugins, set up for a node without a cluster and without Lua.
pub fn bundled() -> Vec<Arc<dyn Plugin>> {
    bundled_with(
        &Arc::default(),
        &Arc::default(),
        &(Arc::new(NoScripts) as Arc<dyn Scripts>),
    )
}

/// Returns all bundled plugins. They use the cluster's shared rate limit counters and the `spending` of budgets, and run the
/// Lua code of their configurations with `scripts`.
pub fn bundled_with(
    cluster_counters: &Arc<ClusterCounters>,
    spending: &Arc<Spending>,
    scripts: &Arc<dyn Scripts>,
) -> Vec<Arc<dyn Plugin>> {
    let shared = Shared::new(cluster_counters, spending, scripts);
    CONSTRUCTORS.iter().map(|construct| construct(&shared)).collect()
}

/// Returns a new object of the bundled plugin `name`, which shares nothing with the plugins of the node.
fn fresh(name: &str) -> Option<Arc<dyn Plugin>> {
    static NAMES: LazyLock<Vec<&str>> =
        LazyLock::new(|| bundled().iter().map(|plugin| plugin.name()).collect());
    let construct = CONSTRUCTORS[NAMES.iter().position(|known| *known == name)?];
    let scripts: Arc<dyn Scripts> = Arc::new(NoScripts);
    Some(construct(&Shared::new(
        &Arc::default(),
        &Arc::default(),
        &scripts,
    )))
}

/// What several plugins of a node use together.
struct Shared {
    counters: Arc<ClusterCounters>,
    spending: Arc<Spending>,
    scripts: Arc<dyn Scripts>,
    redis: shared::redis_client::RedisClients,
    providers: auth::Providers,
}

impl Shared {
    fn new(counters: &Arc<ClusterCounters>, spending: &Arc<Spending>, scripts: &Arc<dyn Scripts>) -> Self {
        Shared {
            counters: Arc::clone(counters),
            spending: Arc::clone(spending),
            scripts: Arc::clone(scripts),
            redis: shared::redis_client::RedisClients::default(),
            providers: auth::Providers::default(),
        }
    }
}

type Constructor = fn(&Shared) -> Arc<dyn Plugin>;

const CONSTRUCTORS: &[Constructor] = &[
    |_| Arc::new(auth::acl::Acl),
    |_| Arc::new(security::acme::Acme::default()),
    |node| Arc::new(ai::ai_budget::AiBudget::with(&node.spending)),
    |_| Arc::new(ai::ai_mcp_proxy::AiMcpProxy),
    |_| Arc::new(ai::ai_prompt_decorator::AiPromptDecorator),
    |_| Arc::new(ai::ai_prompt_guard::AiPromptGuard),
    |_| Arc::new(ai::ai_prompt_template::AiPromptTemplate),
    |_| Arc::new(ai::ai_proxy::AiProxy),
    |_| Arc::new(ai::ai_proxy_advanced::AiProxyAdvanced),
    |node| {
        Arc::new(ai::ai_rate_limiting_advanced::AiRateLimitingAdvanced::with(
            &node.counters,
            &node.redis,
        ))
    },
    |_| Arc::new(ai::ai_request_transformer::AiRequestTransformer),
    |_| Arc::new(ai::ai_response_transformer::AiResponseTransformer),
    |_| Arc::new(serverless::aws_lambda::AwsLambda),
    |_| Arc::new(serverless::azure_functions::AzureFunctions),
    |_| Arc::new(auth::basic_auth::BasicAuth),
    |_| Arc::new(security::bot_detection::BotDetection),
    |_| Arc::new(traffic::canary::Canary),
    |_| Arc::new(transform::correlation_id::CorrelationId),
    |_| Arc::new(security::cors::Cors),
    |_| Arc::new(security::country_restriction::CountryRestriction::default()),
    |node| Arc::new(observe::datadog::plugin(&node.scripts)),
    |node| Arc::new(observe::file_log::plugin(&node.scripts)),
    |_| Arc::new(auth::forward_auth::ForwardAuth),
    |_| Arc::new(transform::grpc_gateway::GrpcGateway),
    |_| Arc::new(transform::grpc_web::GrpcWeb),
    |_| Arc::new(auth::hmac_auth::HmacAuth),
    |_| Arc::new(auth::htpasswd_auth::HtpasswdAuth::default()),
    |node| Arc::new(observe::http_log::plugin(&node.scripts)),
    |_| Arc::new(security::ip_restriction::IpRestriction),
    |_| Arc::new(auth::jwt::Jwt),
    |node| Arc::new(auth::jwt_keycloak::JwtKeycloak::with(&node.providers)),
    |_| Arc::new(auth::key_auth::KeyAuth),
    |_| Arc::new(auth::key_self_service::KeySelfService),
    |node| Arc::new(observe::loggly::plugin(&node.scripts)),
    |_| Arc::new(auth::mtls_auth::MtlsAuth::default()),
    |_| Arc::new(security::oas_validation::OasValidation),
    |_| Arc::new(auth::oauth2::OAuth2),
    |_| Arc::new(auth::opa::Opa),
    |node| Arc::new(observe::opentelemetry::OpenTelemetry::with(&node.scripts)),
    |node| Arc::new(auth::oidc::Oidc::with(&node.providers)),
    |node| Arc::new(auth::oidcify::Oidcify::with(&node.providers)),
    |node| {
        Arc::new(auth::openid_connect::OpenIdConnect::with(
            &node.providers,
            &node.redis,
        ))
    },
    |_| Arc::new(auth::ldap_auth::LdapAuth::default()),
    |_| Arc::new(observe::prometheus::Prometheus::default()),
    |_| Arc::new(traffic::proxy_cache::ProxyCache::default()),
    |node| {
        Arc::new(traffic::rate_limiting::RateLimiting::with(
            &node.counters,
            &node.redis,
        ))
    },
    |node| {
        Arc::new(traffic::rate_limiting_advanced::RateLimitingAdvanced::with(
            &node.counters,
            &node.redis,
        ))
    },
    |_| Arc::new(traffic::redirect::Redirect),
    |_| Arc::new(traffic::request_size_limiting::RequestSizeLimiting),
    |_| Arc::new(traffic::request_termination::RequestTermination),
    |node| {
        Arc::new(transform::request_transformer::RequestTransformer {
            scripts: Arc::clone(&node.scripts),
        })
    },
    |node| Arc::new(transform::request_transformer_advanced::RequestTransformerAdvanced::with(&node.scripts)),
    |_| Arc::new(security::request_validator::RequestValidator),
    |node| {
        Arc::new(traffic::response_ratelimiting::ResponseRateLimiting::with(
            &node.counters,
            &node.redis,
        ))
    },
    |_| Arc::new(transform::response_transformer::ResponseTransformer),
    |node| {
        Arc::new(transform::response_transformer_advanced::ResponseTransformerAdvanced::with(&node.scripts))
    },
    |_| Arc::new(traffic::route_by_header::RouteByHeader),
    |node| Arc::new(transform::route_transformer_advanced::RouteTransformerAdvanced::with(&node.scripts)),
    |_| Arc::new(auth::session::SessionPlugin),
    |_| Arc::new(security::standard_webhooks::StandardWebhooks),
    |node| Arc::new(observe::statsd::plugin(&node.scripts)),
    |node| Arc::new(observe::syslog::plugin(&node.scripts)),
    |node| Arc::new(observe::tcp_log::plugin(&node.scripts)),
    |_| Arc::new(auth::tls_handshake_modifier::TlsHandshakeModifier),
    |_| Arc::new(auth::tls_metadata_headers::TlsMetadataHeaders),
    |node| Arc::new(observe::udp_log::plugin(&node.scripts)),
    |_| Arc::new(observe::zipkin::Zipkin::default()),
];

#[cfg(test)]
mod tests {
    use super::*;
    use troop_schema::{Registry, page};

    #[test]
    fn every_field_of_every_plugin_has_a_description() {
        let schemas = bundled().iter().map(|plugin| plugin.schema()).collect();
        let registry = Registry::new(schemas).unwrap();
        let silent = page::undescribed(registry.entity("plugins").unwrap());
        assert!(silent.is_empty(), "{silent:#?}");
    }
}

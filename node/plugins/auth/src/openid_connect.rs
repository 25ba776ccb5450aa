//! `openid-connect`: authentication by an identity provider, for browsers and other clients.

mod browser_fields;
mod client_fields;
mod clients;
mod config;
mod endpoints;
mod enterprise_defaults;
mod fields;
mod options;
mod stored_sessions;

use crate::openid::{
    cluster_storage::{self, ClusterStorage},
    cookie_keys::{self, CookieKeys},
    engine::{Engine, Resources},
    generated_keys::{self, GeneratedKeys},
    handler::OpenId,
    possession::ProofRequirement,
    providers::Providers,
};
use arc_swap::ArcSwap;
use bytes::Bytes;
use endpoints::{Endpoints, Message, PLUGIN};
use serde_json::Value;
use std::sync::{Arc, OnceLock, Weak};
use troop_plugin_api::{AdminEndpoints, CertificateSource, Handler, Misconfigured, Plugin, Records, Setup};
use troop_plugins_shared::{config::secret, redis_client::RedisClients};
use troop_schema::{
    Bound, Category, Code, Descriptor, Effect, InstanceLint, PluginSchema, Shape, TrafficEffect, values_at,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .extra_kib(10)
    .summary("People log in at an identity provider.")
    .replaceable()
    .essential("issuer client_id client_secret redirect_uri scopes audience_required auth_methods")
    .lint(lint);

/// The name of the entity type that stores the cookie encryption keys.
const COOKIE_KEYS: &str = "openid_connect_cookie_keys";
/// The name of the entity type that stores the generated keys for signing client assertions.
const CLIENT_KEYS: &str = "openid_connect_client_keys";
/// The name of the entity type in which nodes share stored sessions and renewed tokens.
const STORAGE: &str = "openid_connect_storage";

const NEUTRAL_TO_ACCESS: &str = "\
    timeout http_proxy https_proxy revocation_endpoint end_session_endpoint rediscovery_lifetime \
    cache_tokens_salt keepalive http_version credential_claim upstream_headers_claims \
    upstream_headers_names upstream_access_token_header upstream_id_token_header \
    upstream_refresh_token_header upstream_user_info_header upstream_introspection_header \
    downstream_headers_claims downstream_headers_names downstream_access_token_header \
    downstream_id_token_header mtls_revocation_endpoint proof_of_possession_auth_methods_validation redis \
    session_cookie_path session_cookie_domain session_cookie_http_only session_cookie_secure \
    session_cookie_same_site authorization_cookie_name authorization_rolling_timeout \
    authorization_query_args_names authorization_query_args_values response_mode response_type \
    login_action login_redirect_uri logout_methods logout_uri_suffix logout_query_arg logout_post_arg \
    logout_revoke logout_redirect_uri unauthorized_error_message forbidden_error_message \
    unauthorized_redirect_uri forbidden_redirect_uri unexpected_redirect_uri display_errors \
    expose_error_code";

pub struct OpenIdConnect {
    providers: Providers,
    redis_clients: RedisClients,
    cookie_keys: Arc<CookieKeys>,
    client_keys: Arc<GeneratedKeys>,
    records: Arc<OnceLock<Arc<dyn Records>>>,
    certificate_requests: Arc<CertificateRequests>,
}

impl Default for OpenIdConnect {
    fn default() -> Self {
        OpenIdConnect::with(&Providers::default(), &RedisClients::default())
    }
}

impl OpenIdConnect {
    pub fn with(providers: &Providers, redis_clients: &RedisClients) -> Self {
        OpenIdConnect {
            providers: providers.clone(),
            redis_clients: redis_clients.clone(),
            cookie_keys: Arc::default(),
            client_keys: Arc::new(GeneratedKeys::new(CLIENT_KEYS)),
            records: Arc::default(),
            certificate_requests: Arc::default(),
        }
    }
}

/// The plugin instances that check certificate-bound tokens. TLS clients are asked for a certificate as long as any
/// such instance exists.
#[derive(Default)]
struct CertificateRequests(ArcSwap<Vec<Weak<Engine>>>);

impl CertificateRequests {
    fn add(&self, engine: &Arc<Engine>) {
        self.0.rcu(|engines| {
            let alive = engines
                .iter()
                .filter(|existing| existing.strong_count() > 0)
                .cloned();
            alive.chain([Arc::downgrade(engine)]).collect::<Vec<_>>()
        });
    }
}

impl CertificateSource for CertificateRequests {
    fn needs_instance(&self) -> bool {
        true
    }

    fn asks_clients(&self) -> bool {
        self.0.load().iter().any(|engine| engine.strong_count() > 0)
    }
}

impl Plugin for OpenIdConnect {
    fn name(&self) -> &'static str {
        PLUGIN
    }

    fn priority(&self) -> i32 {
        1050
    }

    fn schema(&self) -> PluginSchema {
        let fields = [
            fields::of_provider(),
            client_fields::of_clients(),
            browser_fields::of_browsers(),
        ];
        let config = enterprise_defaults::accepted(Shape::new(fields.concat()));
        let schema = PluginSchema::with_config(PLUGIN, config)
            .without_consumer()
            .entity(cookie_keys::entity(COOKIE_KEYS))
            .entity(generated_keys::entity(CLIENT_KEYS))
            .entity(cluster_storage::entity(STORAGE));
        stored_sessions::with_redis(schema)
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
            .neutral_to_access(NEUTRAL_TO_ACCESS)
    }

    fn admin_endpoints(&self) -> Option<Arc<dyn AdminEndpoints>> {
        Some(Arc::new(Endpoints {
            providers: self.providers.clone(),
            client_keys: Arc::clone(&self.client_keys),
            records: Arc::clone(&self.records),
        }))
    }

    fn certificate_source(&self) -> Option<Arc<dyn CertificateSource>> {
        Some(Arc::clone(&self.certificate_requests) as Arc<dyn CertificateSource>)
    }

    fn receive(&self, message: Option<&Bytes>) {
        let message = message.and_then(Message::read);
        // A missing or unknown message also drops the keys, because messages may have been lost or may come from a
        // newer version.
        if message.as_ref().is_none_or(|message| *message == Message::Keys) {
            self.client_keys.forget();
        }
        let providers = self.providers.all();
        let named = |issuer: &str| match &message {
            Some(Message::Keys) => false,
            Some(Message::Issuer(named_issuer)) => named_issuer == issuer,
            Some(Message::AllIssuers) | None => true,
        };
        let named = providers.iter().filter(|provider| named(provider.issuer()));
        named.for_each(|provider| provider.refresh());
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let tasks = setup.background_tasks;
        let records = self.records.get_or_init(|| tasks.records());
        self.client_keys.stored_in(|| Arc::clone(records));
        let config: config::Config = setup.read(self)?;
        let (options, http) = options::read(&config, &self.client_keys, tasks)?;
        let secret = secret("session_secret", config.session_secret.as_deref())?;
        let needs_keys = options.methods.login || options.methods.session || options.possession.needs_nonce;
        let cookie_keys = match secret {
            Some(secret) => Arc::new(CookieKeys::of_secret(secret)),
            None => {
                if needs_keys {
                    self.cookie_keys.start(COOKIE_KEYS, tasks);
                }
                Arc::clone(&self.cookie_keys)
            }
        };
        let storage = ClusterStorage {
            entity: STORAGE,
            records: Arc::clone(records),
        };
        let needs_certificates = options.possession.certificate != ProofRequirement::Never;
        let resources = Resources {
            session_storage: stored_sessions::configure(&config, setup, &self.redis_clients, &storage)?,
            lease_storage: Some(storage),
            ..Resources::new(&self.providers, http, cookie_keys, tasks)
        };
        let engine = Engine::start(options, resources);
        if needs_certificates {
            self.certificate_requests.add(&engine);
        }
        Ok(Arc::new(OpenId::new(engine)))
    }
}

fn lint(instance: &Value) -> InstanceLint {
    let has = |field: &str| !values_at(&instance["config"], field).is_empty();
    let uses = |method: &str| {
        values_at(instance, "config.auth_methods")
            .into_iter()
            .any(|one| one == method)
    };
    let methods = values_at(instance, "config.auth_methods");
    let methods = Vec::from_iter(methods.into_iter().filter_map(Value::as_str));
    let takes_tokens = uses("bearer") || uses("introspection") || uses("userinfo");
    let has_no_audience = takes_tokens && !has("audience_required");
    let takes_any_audience = has_no_audience
        && (instance["config"]["verify_audience"] == false || options::chooses_user_info(&methods));
    let narrowing = [
        "scopes_required",
        "roles_required",
        "groups_required",
        "consumer_claim",
    ];
    let warning = if takes_any_audience {
        let message = "also accepts tokens that the provider has issued for other applications";
        (!narrowing.into_iter().any(has)).then_some((Code::AnyAudience, "config", message))
    } else {
        let message =
            "refuses the provider's tokens, because neither `audience_required` nor `client_id` is set";
        (has_no_audience && !has("client_id")).then_some((Code::AlwaysFails, "config", message))
    };
    InstanceLint {
        warning,
        takes_any_audience,
        ..InstanceLint::of_login(instance, uses("authorization_code"))
    }
}

//! `jwt-keycloak`: authentication with tokens that one of several Keycloak realms has signed.
//! The fields are those of the community plugin with this name.

use crate::openid::{
    audience::{AudienceRules, Recipients},
    claims::{Requirement, realm_roles},
    config::{http_client, texts},
    cookie_keys::CookieKeys,
    engine::{Engine, Resources},
    handler::OpenId,
    options::Options,
    presented::{CredentialPlaces, Places},
    provider::ProviderOptions,
    providers::Providers,
    refusal::ErrorResponse,
    signature::{TimeRule, TimeRules, TokenRules},
    subject::{ConsumerField, ConsumerRules, SubjectRules},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{
    config::{anonymous, flag, named_header, run_on_preflight, wrong},
    named_file,
};
use troop_schema::{
    Access, Category, Code, Descriptor, Effect, Entries, Field, InstanceLint, Masking, Meaning, PluginSchema,
    values_at,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .extra_kib(12)
    .summary("Clients send a token of Keycloak.")
    .replaceable()
    .fields(&[("cafile", Meaning::File)])
    .essential("allowed_iss audience_required algorithm scope roles")
    .lint(lint);

/// The timeout for requests to the identity provider, so that a slow provider cannot hold up client requests for
/// longer.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct JwtKeycloak {
    providers: Providers,
}

impl JwtKeycloak {
    pub fn with(providers: &Providers) -> Self {
        let providers = providers.clone();
        JwtKeycloak { providers }
    }
}

impl Plugin for JwtKeycloak {
    fn name(&self) -> &'static str {
        "jwt-keycloak"
    }

    fn priority(&self) -> i32 {
        1005
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("jwt-keycloak", fields())
            .without_consumer()
            .described(DESCRIPTOR)
            .neutral_to_access("iss_key_grace_period")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: Config = setup.read(self)?;
        let options = options(&config)?;
        let file = config.cafile.as_deref().map(named_file::read);
        let authorities = file
            .transpose()
            .map_err(|error| wrong("cafile", &error.to_string()))?;
        let http = http_client(authorities.as_deref(), true, TIMEOUT, "cafile")?.for_provider();
        // This plugin sets no cookies, so the default cookie keys are enough.
        let keys = Arc::new(CookieKeys::default());
        let resources = Resources::new(&self.providers, http, keys, setup.background_tasks);
        Ok(Arc::new(OpenId::new(Engine::start(options, resources))))
    }
}

fn fields() -> Vec<(&'static str, Field)> {
    let names = |default| texts().default(default);
    let roles = |text| texts().describe(text);
    vec![
        (
            "allowed_iss",
            texts()
                .required()
                .len_min(1)
                .access(Access::TrustList(Entries::Names))
                .masked(Masking::Url)
                .describe("Issuers whose tokens are accepted, such as `https://idp.example/realms/shop`."),
        ),
        (
            "audience_required",
            texts().unlisted().since(10).access(Access::Alternatives(Entries::Names)).describe(
                "The claim `aud` or `azp` of a token must name one of these Keycloak clients. If null, the \
                 tokens of all clients in the realms of `allowed_iss` are accepted.",
            ),
        ),
        (
            "algorithm",
            Field::string()
                .one_of(["RS256", "RS384", "RS512", "ES256", "ES384", "ES512"])
                .default("RS256")
                .access(Access::Selects)
                .describe("Algorithm with which tokens must be signed."),
        ),
        (
            "claims_to_verify",
            Field::set(Field::string().one_of(["exp", "nbf"]))
                .default(json!(["exp"]))
                .access(Access::Requirement)
                .describe(
                    "Time claims that every token must have. Claims that are present are always verified.",
                ),
        ),
        (
            "maximum_expiration",
            Field::number()
                .default(0)
                .between(0, 31_536_000)
                .access(Access::OPTIONAL_MAXIMUM)
                .describe("Maximum remaining lifetime of an accepted token, in seconds. 0 means no limit."),
        ),
        (
            "iss_key_grace_period",
            Field::number().default(10).between(1, 60).describe(
                "A token that is signed with an unknown key makes the node fetch the issuer's keys again. \
                 This field is the minimum time between such fetches, in seconds.",
            ),
        ),
        (
            "well_known_template",
            Field::string()
                .default("%s/.well-known/openid-configuration")
                .masked(Masking::Url)
                .access(Access::Selects)
                .describe("URL of the discovery document; `%s` is replaced with the issuer's URL."),
        ),
        (
            "scope",
            roles("The token must have at least one of these scopes.")
                .access(Access::Alternatives(Entries::Names)),
        ),
        (
            "roles",
            roles(
                "The token must have at least one of these client roles. Only roles of the Keycloak client \
                 that requested the token count.",
            )
            .access(Access::Alternatives(Entries::Names)),
        ),
        (
            "realm_roles",
            roles("The token must have at least one of these realm roles.")
                .access(Access::Alternatives(Entries::Names)),
        ),
        (
            "client_roles",
            roles("The token must have at least one of these client roles, each written as `client:role`.")
                .access(Access::Alternatives(Entries::Names)),
        ),
        (
            "consumer_match",
            flag(false).access(Access::CHECKS).describe(
                "Whether each token must match a consumer, through the claim named by \
                 `consumer_match_claim`.",
            ),
        ),
        (
            "consumer_match_claim",
            Field::string()
                .default("azp")
                .access(Access::Selects)
                .describe("Claim that identifies the consumer."),
        ),
        (
            "consumer_match_claim_custom_id",
            flag(false).access(Access::Selects).describe(
                "Whether the claim named by `consumer_match_claim` is compared with the consumer's \
                 `custom_id` instead of its id.",
            ),
        ),
        (
            "consumer_match_ignore_not_found",
            flag(false)
                .access(Access::SKIPS)
                .describe("Whether a token is accepted even if it does not match any consumer."),
        ),
        (
            "header_names",
            names(json!(["authorization"]))
                .access(Access::Accepts)
                .describe("Headers that may hold the token, in the form `Bearer TOKEN`."),
        ),
        (
            "uri_param_names",
            names(json!(["jwt"]))
                .access(Access::Accepts)
                .describe("Query arguments that may hold the token."),
        ),
        (
            "cookie_names",
            names(json!([]))
                .access(Access::Accepts)
                .describe("Cookies that may hold the token."),
        ),
        ("anonymous", anonymous()),
        ("run_on_preflight", run_on_preflight()),
        (
            "cafile",
            Field::string().access(Access::Selects).describe(
                "Path of a PEM file on each node with the CA certificates for verifying the issuers. If \
                 null, the CAs in the node setting `trusted_certificates` are used.",
            ),
        ),
    ]
}

#[derive(Deserialize)]
struct Config {
    allowed_iss: Vec<String>,
    audience_required: Vec<String>,
    algorithm: Option<String>,
    claims_to_verify: Vec<String>,
    maximum_expiration: Option<f64>,
    iss_key_grace_period: Option<f64>,
    well_known_template: Option<String>,
    scope: Vec<String>,
    roles: Vec<String>,
    realm_roles: Vec<String>,
    client_roles: Vec<String>,
    consumer_match: bool,
    consumer_match_claim: Option<String>,
    consumer_match_claim_custom_id: bool,
    consumer_match_ignore_not_found: bool,
    header_names: Vec<String>,
    uri_param_names: Vec<String>,
    cookie_names: Vec<String>,
    anonymous: Option<String>,
    run_on_preflight: bool,
    cafile: Option<String>,
}

fn options(config: &Config) -> Result<Options, Misconfigured> {
    let template = config.well_known_template.as_deref().unwrap_or_default();
    let interval = config.iss_key_grace_period.unwrap_or(10.0);
    let provider = |issuer: &String| ProviderOptions {
        document_url: Some(template.replace("%s", issuer.trim_end_matches('/'))),
        interval: Duration::from_secs(interval as u64),
        ..ProviderOptions::new(issuer)
    };
    let providers = config.allowed_iss.iter().map(provider).collect();
    let rule = |claim: &str| {
        if config.claims_to_verify.iter().any(|listed| listed == claim) {
            TimeRule::Required
        } else {
            TimeRule::Checked
        }
    };
    let lifetime_max_s = config
        .maximum_expiration
        .filter(|max| *max > 0.0)
        .map(|max| max as u64);
    let options = Options::new(providers, Vec::new(), "kong");
    let failed = ErrorResponse::new(403, "Unable to get public key for issuer");
    // The plugin is no client of Keycloak, so it has no id of its own that a token could name.
    let recipients = if config.audience_required.is_empty() {
        Recipients::Any
    } else {
        Recipients::Clients(config.audience_required.clone())
    };
    Ok(Options {
        audience: AudienceRules::new(recipients, "audience_required"),
        places: CredentialPlaces {
            bearer: Places {
                header: true,
                query: true,
                body: false,
            },
            bearer_headers: config
                .header_names
                .iter()
                .map(|name| named_header("header_names", name))
                .collect::<Result<_, _>>()?,
            bearer_arguments: config.uri_param_names.clone(),
            bearer_cookies: config.cookie_names.clone(),
            refuses_several: true,
            ..CredentialPlaces::default()
        },
        token_rules: TokenRules {
            algorithms: vec![config.algorithm.as_deref().unwrap_or("RS256").to_owned()],
            times: TimeRules {
                exp: if lifetime_max_s.is_some() {
                    TimeRule::Required
                } else {
                    rule("exp")
                },
                nbf: rule("nbf"),
                ..TimeRules::NONE
            },
            lifetime_max_s,
            ..TokenRules::default()
        },
        subject: SubjectRules {
            plugin: "jwt-keycloak",
            requirements: requirements(config)?,
            consumer: consumer(config),
            credential_claim: vec!["sub".to_owned()],
            ..SubjectRules::default()
        },
        refusals: crate::openid::refusal::RefusalOptions {
            failed,
            ..options.refusals
        },
        anonymous: config.anonymous.clone(),
        on_preflight: config.run_on_preflight,
        ..options
    })
}

/// Builds one requirement for each non-empty list of scopes or roles. A token must meet all of the requirements.
fn requirements(config: &Config) -> Result<Vec<Requirement>, Misconfigured> {
    let if_set = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
    let words = |claim, any_of| Requirement::Words { claim, any_of };
    let mut requirements = Vec::new();
    requirements.extend(if_set(&config.scope).map(|any_of| words(vec!["scope".to_owned()], any_of)));
    requirements.extend(if_set(&config.realm_roles).map(|any_of| words(realm_roles(), any_of)));
    let authorized_party_roles =
        if_set(&config.roles).map(|roles| roles.into_iter().map(|role| (None, role)).collect());
    requirements.extend(authorized_party_roles.map(|any_of| Requirement::ClientRoles { any_of }));
    if let Some(roles) = if_set(&config.client_roles) {
        let pair = |role: &String| {
            let (client, role) = role.split_once(':')?;
            Some((Some(client.to_owned()), role.to_owned()))
        };
        let any_of: Option<Vec<_>> = roles.iter().map(pair).collect();
        let any_of = any_of.ok_or_else(|| wrong("client_roles", "not of the form client:role"))?;
        requirements.push(Requirement::ClientRoles { any_of });
    }
    Ok(requirements)
}

fn consumer(config: &Config) -> ConsumerRules {
    let claim = config.consumer_match_claim.as_deref().unwrap_or("azp").to_owned();
    let by = if config.consumer_match_claim_custom_id {
        ConsumerField::CustomId
    } else {
        ConsumerField::Id
    };
    ConsumerRules {
        claim: config.consumer_match.then(|| vec![claim]),
        name: None,
        by: vec![by],
        is_optional: config.consumer_match_ignore_not_found,
    }
}

fn lint(instance: &Value) -> InstanceLint {
    let config = &instance["config"];
    let has = |field: &str| !values_at(config, field).is_empty();
    let takes_any_audience = !has("audience_required");
    let is_narrowed = ["scope", "roles", "realm_roles", "client_roles"]
        .into_iter()
        .any(has)
        || config["consumer_match"] == true;
    let message = "also accepts tokens that the provider has issued for other applications";
    InstanceLint {
        takes_any_audience,
        ..InstanceLint::warning_if(
            takes_any_audience && !is_narrowed,
            Code::AnyAudience,
            "config",
            message,
        )
    }
}

#[cfg(test)]
mod tests;

//! The schema of the `acme` plugin, with the same fields, defaults and validation rules as in Kong.

use super::dns;
use serde_json::Value;
use troop_plugins_shared::{config::flag, redis_fields};
use troop_schema::{Check, Field, FieldError, Masking, Match, PluginSchema, Shape, Shorthand, typedef};
use troop_web::local_names::{LOCAL_DOMAINS, is_local};

pub(super) const LETS_ENCRYPT: [&str; 2] = [
    "https://acme-v02.api.letsencrypt.org",
    "https://acme-staging-v02.api.letsencrypt.org",
];

pub(super) const DEFAULT_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The default for `on_demand_limit`. Let's Encrypt issues 50 new certificates per domain and week, and the rest of
/// that quota is left for configured names and other ACME clients.
pub(super) const DEFAULT_ON_DEMAND_LIMIT: u32 = 20;
/// The maximum for `on_demand_limit`. It is bounded because each on-demand order may read up to three times this many
/// entries from the store.
const ON_DEMAND_LIMIT_MAX: i32 = 1_000;

pub(super) fn schema() -> PluginSchema {
    let needs_redis =
        |field| Check::conditional("config.storage", Match::eq("redis"), field, Match::required());
    let schema = PluginSchema::new("acme", fields())
        .without_consumer()
        .without_service()
        .without_route()
        .check(
            Check::conditional(
                "config.api_uri",
                Match::one_of(LETS_ENCRYPT),
                "config.tos_accepted",
                Match::eq(true),
            )
            .with_error("terms of service must be accepted, see https://letsencrypt.org/repository/"),
        )
        .check(needs_redis("config.storage_config.redis.host"))
        .check(needs_redis("config.storage_config.redis.port"));
    dns::fields::checks()
        .into_iter()
        .fold(schema, PluginSchema::check)
}

fn fields() -> Vec<(&'static str, Field)> {
    let secret = |text| Field::string().secret().referenceable().describe(text);
    vec![
        (
            "account_email",
            secret("Email address of your account at the CA. The CA may send warnings to this address.")
                .required()
                .matches(r"[A-Za-z0-9]*[[:punct:]]*@+[A-Za-z0-9]*\.?[A-Za-z0-9]*"),
        ),
        (
            "account_key",
            Field::record(vec![
                (
                    "key_id",
                    Field::string()
                        .required()
                        .describe("Key id (`kid`) of the stored key that the ACME account uses."),
                ),
                (
                    "key_set",
                    Field::string().describe("Name of the key set that contains the key."),
                ),
            ])
            .nullable()
            .describe(
                "Private key of the ACME account, as a reference to a `keys` entity. If null, the cluster \
                 generates a key.",
            ),
        ),
        (
            "api_uri",
            typedef::url()
                .default(DEFAULT_DIRECTORY)
                .describe("URL of the CA's ACME directory."),
        ),
        (
            "tos_accepted",
            Field::boolean().default(false).describe(
                "Whether you accept the CA's terms of service. Must be true if the CA is Let's \
                    Encrypt.",
            ),
        ),
        (
            "eab_kid",
            secret("Key id for external account binding (EAB), if the CA requires an existing account."),
        ),
        (
            "eab_hmac_key",
            secret("HMAC key for external account binding (EAB), in Base64."),
        ),
        (
            "cert_type",
            Field::string()
                .one_of(["rsa", "ecc"])
                .default("rsa")
                .describe("Type of the certificates' keys."),
        ),
        (
            "rsa_key_size",
            Field::number()
                .one_of([2048, 3072, 4096])
                .default(4096)
                .describe("Size of RSA keys, in bits."),
        ),
        (
            "renew_threshold_days",
            Field::number().default(14).describe(
                "Certificates are renewed this many days before they expire. The CA can ask for an earlier \
                 renewal.",
            ),
        ),
        (
            "domains",
            Field::array(typedef::route_host()).describe(
                "Host names for which certificates are ordered. With `dns_01`, a wildcard entry gets one \
                 wildcard certificate. Without `dns_01`, each host name under the wildcard gets its own \
                 certificate when a client first requests it.",
            ),
        ),
        ("local_domains", local_domains()),
        (
            "allow_any_domain",
            Field::boolean()
                .default(false)
                .describe("Whether a certificate is ordered for any host name that a client requests.")
                .protects_when(false),
        ),
        ("on_demand_limit", on_demand_limit()),
        ("dns_01", dns::fields::field()),
        (
            "fail_backoff_minutes",
            Field::number().default(5).describe(
                "Delay before a failed certificate order is retried, in minutes. A value below 5 counts as 5. The delay grows with \
                 repeated failures, up to one day.",
            ),
        ),
        (
            "storage",
            Field::string()
                .one_of(["kong", "shm", "redis", "consul", "vault"])
                .default("shm")
                .describe("Has no effect: certificates are stored in the cluster."),
        ),
        ("storage_config", storage_config()),
        (
            "preferred_chain",
            Field::string().describe(
                "Common name of the preferred root certificate, for CAs that offer several certificate \
                 chains.",
            ),
        ),
        (
            "enable_ipv4_common_name",
            flag(true).nullable().describe(
                "Has no effect. troop cannot select a certificate for an IP address, because a client that \
                 connects to an IP address sends no SNI.",
            ),
        ),
    ]
}

fn on_demand_limit() -> Field {
    Field::integer()
        .between(0, ON_DEMAND_LIMIT_MAX)
        .default(DEFAULT_ON_DEMAND_LIMIT)
        .unlisted()
        .describe(
            "Maximum number of on-demand certificates per week for one registered domain, such as \
             `example.com`. A certificate is on demand if a client's first request for a host name triggers \
             its order. For all domains together, the plugin orders at most twice this number in any three \
             hours. 0 disables both limits.",
        )
}

fn local_domains() -> Field {
    Field::array(Field::string().custom(local_name))
        .unlisted()
        .describe(
            "Host names, such as `shop.localhost`, whose certificates are signed by the cluster's own CA. \
             The syntax is the same as for `domains`.",
        )
}

fn local_name(value: &Value) -> Result<(), FieldError> {
    let name = value.as_str().unwrap_or_default();
    let name = name.strip_prefix("*.").unwrap_or(name).to_ascii_lowercase();
    if is_local(&name) && rustls_pki_types::DnsName::try_from(name.as_str()).is_ok() {
        return Ok(());
    }
    Err(format!("must be a host name in one of: {}", LOCAL_DOMAINS.join(", ")).into())
}

fn storage_config() -> Field {
    const UNUSED: &str = "Has no effect.";
    let text = || Field::string().describe(UNUSED);
    let number = || Field::number().describe(UNUSED);
    let switch = |default: bool| Field::boolean().default(default).describe(UNUSED);
    let port = || typedef::port().describe(UNUSED);
    let token = || Field::string().referenceable().secret().describe(UNUSED);
    let record = |fields| Field::record(fields).describe(UNUSED);
    let consul = vec![
        ("https", switch(false)),
        ("host", typedef::host().describe(UNUSED)),
        ("port", port()),
        ("kv_path", text().masked(Masking::Url)),
        ("timeout", number()),
        ("token", token()),
    ];
    let method = Field::string()
        .one_of(["token", "kubernetes"])
        .default("token")
        .describe(UNUSED);
    let mut vault = consul.clone();
    vault.extend([
        ("tls_verify", switch(true)),
        ("tls_server_name", text()),
        ("auth_method", method),
        ("auth_path", text().masked(Masking::Url)),
        ("auth_role", text()),
        ("jwt_path", text().masked(Masking::Url)),
    ]);
    record(vec![
        (
            "shm",
            record(vec![(
                "shm_name",
                Field::string().default("kong").describe(UNUSED),
            )]),
        ),
        ("kong", record(Vec::new())),
        ("redis", redis_config()),
        ("consul", record(consul)),
        ("vault", record(vault)),
    ])
}

fn redis_config() -> Field {
    const UNUSED: &str = "Has no effect.";
    let namespace = Field::string().required().default("").len_min(0).describe(UNUSED);
    let extra = vec![
        ("namespace", namespace),
        ("scan_count", Field::number().default(10).describe(UNUSED)),
    ];
    let mut fields = redis_fields::fields();
    fields.push(("extra_options", Field::record(extra).describe(UNUSED)));
    let old = |name, field: Field, path: &'static str| {
        let message = format!(
            "acme: config.storage_config.redis.{name} is deprecated, please use config.storage_config.redis.{path} instead"
        );
        Shorthand::old_name(name, field.replaced_by(message, path), path)
    };
    let shape = Shape::new(fields)
        .shorthand(old("auth", Field::string().len_min(0), "password"))
        .shorthand(old("ssl_server_name", Field::string(), "server_name"))
        .shorthand(old(
            "namespace",
            Field::string().len_min(0),
            "extra_options.namespace",
        ))
        .shorthand(old("scan_count", Field::integer(), "extra_options.scan_count"));
    Field::record_of(shape).describe(UNUSED)
}

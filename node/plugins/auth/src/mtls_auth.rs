//! `mtls-auth`: authentication with the certificate that the client showed in the TLS handshake.
//! The handshake accepts any certificate. Each request verifies it against the CAs of its own route, so it makes no
//! difference for which host the connection was opened, or whether its session was resumed.

mod chain;
mod consumers;
mod crl;
mod der;
mod handler;
mod memory;
mod ocsp;
mod revocation;
pub(super) mod subject;

use serde_json::json;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{
    config::{anonymous, flag, refuse_foreign},
    secret_cache::SecretCache,
};
use troop_schema::{
    Category, Check, Descriptor, Effect, Field, Masking, Meaning, PluginSchema, Property, pki::attribute_id,
    typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("Clients show a TLS certificate.")
    .level(4)
    .fields(&[
        ("subject_regex", Meaning::Pattern),
        ("ca_certificates", Meaning::Authority),
    ])
    .essential("ca_certificates consumer_by skip_consumer_lookup anonymous")
    .properties(&[Property::AffectsHandshakes]);

/// For all instances together. An entry has a few kilobytes.
const CERTIFICATES_MAX: usize = 16 * 1024;

/// Of the times for which something is cached: thirty days.
const CACHE_MAX_S: u32 = 30 * 86_400;

#[derive(Default)]
pub struct MtlsAuth {
    /// Made for the first instance.
    caches: OnceLock<Arc<handler::Caches>>,
}

impl Plugin for MtlsAuth {
    fn name(&self) -> &'static str {
        "mtls-auth"
    }

    fn priority(&self) -> i32 {
        1600
    }

    fn schema(&self) -> PluginSchema {
        let fields = [
            trust_fields(),
            consumer_fields(),
            revocation_fields(),
            nginx_fields()
                .into_iter()
                .map(|(name, field)| (name, field.own()))
                .collect(),
        ];
        PluginSchema::new(self.name(), fields.into_iter().flatten().collect())
            .without_consumer()
            .check(Check::MutuallyRequired(vec![
                "config.http_proxy_host",
                "config.http_proxy_port",
            ]))
            .check(Check::MutuallyRequired(vec![
                "config.https_proxy_host",
                "config.https_proxy_port",
            ]))
            .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let caches = self.caches.get_or_init(|| {
            Arc::new(handler::Caches {
                chains: SecretCache::new(CERTIFICATES_MAX),
                revocation: Arc::new(revocation::Caches {
                    statuses: SecretCache::new(CERTIFICATES_MAX),
                    downloads: SecretCache::new(CERTIFICATES_MAX),
                    memory: memory::Memory::default(),
                }),
            })
        });
        Ok(Arc::new(handler::CertificateCheck::configure(
            self, setup, caches,
        )?))
    }
}

type Fields = Vec<(&'static str, Field)>;

fn trust_fields() -> Fields {
    vec![
        (
            "ca_certificates",
            Field::array(typedef::uuid())
                .required()
                .len_min(1)
                .describe("Ids of the CA certificates that clients' certificates must lead to."),
        ),
        (
            "allow_partial_chain",
            flag(false)
                .describe("Whether an intermediate CA in `ca_certificates` is trusted without its root."),
        ),
        (
            "send_ca_dn",
            flag(false)
                .describe("Whether the handshake names the CAs, so that clients can choose a certificate."),
        ),
        (
            "cache_ttl",
            Field::number()
                .required()
                .between(0, CACHE_MAX_S)
                .default(60)
                .describe(
                    "Seconds for which a verified chain is remembered. A change of the CAs applies at once.",
                ),
        ),
    ]
}

fn consumer_fields() -> Fields {
    let attribute = Field::string().custom(|name| match attribute_id(name.as_str().unwrap_or_default()) {
        Some(_) => Ok(()),
        None => Err("unknown attribute; give its OID".into()),
    });
    vec![
        ("anonymous", anonymous()),
        (
            "consumer_by",
            Field::array(Field::string().one_of(["username", "custom_id"]))
                .default(json!(["custom_id", "username"]))
                .describe("Fields of consumers that are compared with the certificate's names if no credential has one."),
        ),
        (
            "default_consumer",
            Field::string().describe("Id or `username` of the consumer for valid certificates that match no other."),
        ),
        (
            "san_dirname_matcher",
            Field::array(attribute)
                .default(json!([]))
                .describe("Attributes of alternative directory names that count as names, such as `CN`; empty for all."),
        ),
        (
            "skip_consumer_lookup",
            flag(false).describe("Whether any valid certificate may pass, without a consumer."),
        ),
        (
            "authenticated_group_by",
            Field::string()
                .required()
                .default("CN")
                .one_of(["CN", "DN"])
                .describe("With `skip_consumer_lookup`, what `acl` takes as the client's group."),
        ),
    ]
}

fn revocation_fields() -> Fields {
    let list = Field::string()
        .custom(|pem| Ok(crl::RevocationList::all_of_pem(pem.as_str().unwrap_or_default()).map(drop)?));
    vec![
        (
            "revocation_check_mode",
            Field::string()
                .required()
                .default("IGNORE_CA_ERROR")
                .one_of(["SKIP", "IGNORE_CA_ERROR", "STRICT"])
                .describe(
                    "Whether the OCSP responder and the CRL that a certificate names are asked. `STRICT` also refuses \
                     certificates whose status stays unknown.",
                ),
        ),
        (
            "crl",
            list.referenceable()
                .own()
                .masked(Masking::Never)
                .describe("Revocation lists in PEM. What they list is refused in every mode."),
        ),
        (
            "cert_cache_ttl",
            Field::number()
                .required()
                .between(0, f64::from(CACHE_MAX_S) * 1000.0)
                .default(60_000)
                .describe("Milliseconds for which a revocation status or a downloaded list is used."),
        ),
        (
            "http_timeout",
            Field::number()
                .required()
                .between(1, 600_000)
                .default(30_000)
                .describe("Time for a call of an OCSP responder, and for the download of a list, in milliseconds."),
        ),
        ("ssl_verify", // Kong: dumps of 3.13 have null here.
            Field::boolean().default(true).describe("Whether the certificates of these servers are verified.")),
        ("http_proxy_host", typedef::host().describe("Proxy for those of them with `http` URLs.")),
        ("http_proxy_port", typedef::port().describe("Port of `http_proxy_host`.")),
        ("https_proxy_host", typedef::host().describe("Proxy for those of them with `https` URLs.")),
        ("https_proxy_port", typedef::port().describe("Port of `https_proxy_host`.")),
    ]
}

/// Kong lacks these. They do what the annotations `auth-tls-*` of ingress-nginx do.
fn nginx_fields() -> Fields {
    let pattern = Field::string().custom(|text| {
        let compiled = regex::Regex::new(text.as_str().unwrap_or_default());
        compiled.map(drop).map_err(|_| "not a valid regex".into())
    });
    vec![
        (
            "verify_client",
            Field::string()
                .required()
                .default("on")
                .one_of(["on", "optional", "optional_no_ca"])
                .describe(
                    "With `optional`, clients without a certificate pass unauthenticated; with `optional_no_ca` also \
                     those with one of an unknown CA.",
                ),
        ),
        (
            "verify_depth",
            Field::integer()
                .between(0, 6)
                .describe("Maximum number of intermediate CAs in a chain; null for 6."),
        ),
        (
            "subject_regex",
            pattern.describe("Regular expression that the distinguished name of a client must contain; else 403."),
        ),
        (
            "error_page",
            typedef::url().describe("URL to which clients are redirected instead of getting a 401."),
        ),
        (
            "ssl_client_headers",
            flag(false).describe(
                "Whether the service gets `Ssl-Client-Verify`, `Ssl-Client-Subject-Dn` and `Ssl-Client-Issuer-Dn`.",
            ),
        ),
        (
            "pass_certificate",
            flag(false).describe("Whether the service gets the certificate in `Ssl-Client-Cert`, as percent-encoded PEM."),
        ),
    ]
}

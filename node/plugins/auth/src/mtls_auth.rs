//! `mtls-auth`: authentication with the certificate that the client presented in the TLS handshake.
//! The handshake accepts any certificate. The certificate is verified on each request, against the CAs of that
//! request's route, so it does not matter for which host the connection was opened or whether its TLS session was
//! resumed.

mod chain;
mod consumers;
mod crl;
mod der;
mod handler;
mod memory;
mod ocsp;
mod revocation;
mod rsa_pss;
mod signature;
pub(super) mod subject;

use serde_json::json;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{
    config::{anonymous, flag, refuse_foreign},
    secret_cache::SecretTable,
};
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Entries, Field, Masking, Meaning, PluginSchema, Property,
    pki::attribute_id, typedef,
};
use troop_stdx::memory::Part;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .extra_kib(2)
    .summary("Clients show a TLS certificate.")
    .replaceable()
    .fields(&[
        ("subject_regex", Meaning::Pattern),
        ("ca_certificates", Meaning::Authority),
    ])
    .essential("ca_certificates consumer_by skip_consumer_lookup anonymous")
    .properties(&[Property::AffectsHandshakes]);

static CHAINS: SecretTable<Arc<handler::Verified>> = SecretTable::in_budget(Part::ClientCertificates);
static STATUSES: SecretTable<revocation::CachedStatus> = SecretTable::in_budget(Part::ClientCertificates);
/// The recent CRL downloads of all instances of the plugin. An entry holds only a hash.
static DOWNLOADS: SecretTable<()> = SecretTable::new(16 * 1024);

/// The upper limit for the cache TTL settings: thirty days.
const CACHE_MAX_S: u32 = 30 * 86_400;

#[derive(Default)]
pub struct MtlsAuth {
    /// The shared caches. They are created when the first instance of the plugin is configured.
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
                .map(|(name, field)| (name, field.troop_specific()))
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
            .neutral_to_access("send_ca_dn error_page ssl_client_headers pass_certificate")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        let caches = self.caches.get_or_init(|| {
            Arc::new(handler::Caches {
                chains: CHAINS.cache(),
                revocation: Arc::new(revocation::Caches {
                    statuses: STATUSES.cache(),
                    downloads: DOWNLOADS.cache(),
                    memory: memory::RevocationStore::default(),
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
                .access(Access::TrustList(Entries::Names))
                .describe("Ids of the CA certificates against which client certificates are verified."),
        ),
        (
            "allow_partial_chain",
            flag(false)
                .access(Access::Accepts)
                .describe("Whether an intermediate CA in `ca_certificates` is trusted without its root."),
        ),
        (
            "send_ca_dn",
            flag(false).describe(
                "Whether the names of the trusted CAs are sent in the TLS handshake, so that clients \
                 can choose a certificate.",
            ),
        ),
        (
            "cache_ttl",
            Field::number()
                .required()
                .between(0, CACHE_MAX_S)
                .default(60)
                .access(Access::MAXIMUM)
                .describe(
                    "How long a verified certificate chain is cached, in seconds. Changes to the CAs take \
                     effect immediately.",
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
                .access(Access::Accepts).describe(
                    "Consumer fields that are compared with the client certificate's subject names. They \
                     are tried only if no `mtls-auth` credential matches the certificate.",
                ),
        ),
        (
            "default_consumer",
            Field::string().access(Access::Exemption).describe(
                "Id or `username` of the consumer that is used when a valid certificate does not match any \
                 consumer.",
            ),
        ),
        (
            "san_dirname_matcher",
            Field::array(attribute).default(json!([])).access(Access::Selects).describe(
                "Attributes, such as `CN`, that identify the consumer when the client certificate's subject \
                 alternative name is a directory name. If the list is empty, all attributes are used.",
            ),
        ),
        (
            "skip_consumer_lookup",
            flag(false).access(Access::SKIPS).describe("Whether any valid certificate is accepted without looking up a consumer."),
        ),
        (
            "authenticated_group_by",
            Field::string()
                .required()
                .default("CN")
                .one_of(["CN", "DN"])
                .access(Access::Selects).describe(
                    "Part of the certificate that the `acl` plugin uses as the client's group, if \
                     `skip_consumer_lookup` is on.",
                ),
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
                .access(Access::Strictness(&["STRICT", "IGNORE_CA_ERROR", "SKIP"]))
                .describe(
                    "How the client certificate is checked against its OCSP responder and CRL. \
                     `IGNORE_CA_ERROR` rejects revoked certificates, `STRICT` also rejects certificates \
                     whose status cannot be determined, and `SKIP` disables the check.",
                ),
        ),
        (
            "crl",
            list.referenceable()
                .troop_specific()
                .masked(Masking::Never)
                .access(Access::Requirement)
                .describe(
                    "Certificate revocation lists in PEM. The listed certificates are rejected regardless of \
                 `revocation_check_mode`.",
                ),
        ),
        (
            "cert_cache_ttl",
            Field::number()
                .required()
                .between(0, f64::from(CACHE_MAX_S) * 1000.0)
                .default(60_000)
                .access(Access::MAXIMUM)
                .describe("How long a revocation status or a downloaded CRL is cached, in ms."),
        ),
        (
            "http_timeout",
            Field::number()
                .required()
                .between(1, 600_000)
                .default(30_000)
                .access(Access::Selects)
                .describe("Timeout for an OCSP request or a CRL download, in ms."),
        ),
        (
            "ssl_verify", // Kong: dumps of version 3.13 have null in this field, so it is not required.
            Field::boolean()
                .default(true)
                .access(Access::CHECKS)
                .describe("Whether the TLS certificates of OCSP responders and CRL servers are verified."),
        ),
        (
            "http_proxy_host",
            typedef::host()
                .access(Access::Selects)
                .describe("Proxy for OCSP and CRL requests to `http` URLs."),
        ),
        (
            "http_proxy_port",
            typedef::port()
                .access(Access::Selects)
                .describe("Port of `http_proxy_host`."),
        ),
        (
            "https_proxy_host",
            typedef::host()
                .access(Access::Selects)
                .describe("Proxy for OCSP and CRL requests to `https` URLs."),
        ),
        (
            "https_proxy_port",
            typedef::port()
                .access(Access::Selects)
                .describe("Port of `https_proxy_host`."),
        ),
    ]
}

/// Fields that Kong does not have. They correspond to the `auth-tls-*` annotations of ingress-nginx.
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
                .access(Access::Verification(&["on", "optional", "optional_no_ca"])).describe(
                    "`on` requires a valid client certificate. `optional` admits clients that have no \
                     certificate, and treats them as unauthenticated. `optional_no_ca` also admits clients \
                     whose certificate is from an unknown CA.",
                ),
        ),
        (
            "verify_depth",
            Field::integer()
                .between(0, 6)
                .access(Access::Selects).describe("Maximum number of intermediate CAs in a chain; null means 6."),
        ),
        (
            "subject_regex",
            pattern.access(Access::Requirement).describe(
                "Regular expression that must match somewhere in the certificate's subject DN. If it does \
                 not match, the client gets a 403.",
            ),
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

//! The schema of the plugin's `dns_01` field. Most of its members are named after lego's environment variables for the
//! same providers.

use super::provider::{DEFAULT_PROPAGATION_TIMEOUT_S, DEFAULT_TSIG_ALGORITHM};
use troop_schema::{Check, Field, Masking, Match, typedef};

pub(crate) fn field() -> Field {
    let provider = Field::string()
        .one_of(["rfc2136", "httpreq", "cloudflare", "route53"])
        .required()
        .describe(
            "How the plugin creates the challenge's TXT record. `rfc2136` sends dynamic updates to a \
             name server, and `httpreq` calls a webhook. `cloudflare` and `route53` call the APIs of these providers.",
        );
    let fields = [
        vec![("provider", provider)],
        of_name_server(),
        of_webhook(),
        of_apis(),
        of_lookups(),
    ];
    Field::record(fields.into_iter().flatten().collect())
    .nullable()
    .unlisted()
    .describe(
        "Enables and configures the DNS-01 challenge. With DNS-01, an entry of `domains` that starts with \
         `*.` gets a wildcard certificate. If this field is null, the plugin tries the challenge `http-01` \
         on port 80, and then `tls-alpn-01` on port 443.",
    )
}

fn secret(description: &'static str) -> Field {
    Field::string().secret().referenceable().describe(description)
}

fn of_name_server() -> Vec<(&'static str, Field)> {
    vec![
        (
            "nameserver",
            typedef::host_with_optional_port().describe(
                "Host and optional port of the primary name server that the `rfc2136` provider updates.",
            ),
        ),
        (
            "tsig_key",
            Field::string()
                .masked(Masking::Whole)
                .describe("Name of the TSIG key with which the `rfc2136` provider signs DNS updates."),
        ),
        (
            "tsig_secret",
            secret("Secret of the `rfc2136` provider's TSIG key, in Base64."),
        ),
        (
            "tsig_algorithm",
            Field::string()
                .one_of([
                    "hmac-sha1",
                    "hmac-sha224",
                    "hmac-sha256",
                    "hmac-sha384",
                    "hmac-sha512",
                ])
                .default(DEFAULT_TSIG_ALGORITHM)
                .describe("Algorithm of the `rfc2136` provider's TSIG key."),
        ),
    ]
}

fn of_webhook() -> Vec<(&'static str, Field)> {
    vec![
        (
            "endpoint",
            typedef::url().describe(
                "Base URL of the webhook that the `httpreq` provider calls. The plugin appends `/present` \
                 or `/cleanup`. For `cloudflare` and `route53`, it replaces the usual URL of their API.",
            ),
        ),
        (
            "mode",
            Field::string()
                .one_of(["default", "raw"])
                .default("default")
                .describe(
                    "Format of the webhook requests of the `httpreq` provider. `default` sends the fields \
                     `fqdn` and `value`, and `raw` sends `domain`, `token` and `keyAuth`.",
                ),
        ),
        (
            "username",
            secret("User name for basic authentication to the `httpreq` webhook."),
        ),
        (
            "password",
            secret("Password for basic authentication to the `httpreq` webhook."),
        ),
    ]
}

fn of_apis() -> Vec<(&'static str, Field)> {
    let fields = [
        ("api_token", secret("API token for the `cloudflare` provider, with the permissions Zone:Read and DNS:Edit.")),
        (
            "access_key_id",
            secret("Id of the AWS access key for the `route53` provider. If null, the node's AWS credentials are used."),
        ),
        ("secret_access_key", secret("Secret of the `route53` provider's AWS access key.")),
        ("assume_role_arn", Field::string().describe("ARN of an IAM role that the `route53` provider assumes.")),
        (
            "zone_id",
            Field::string().matches("^[A-Za-z0-9]+$").describe(
                "Id of the zone at Cloudflare or Route 53 that gets all challenge records. If null, the plugin \
                 finds the zone by its name.",
            ),
        ),
    ];
    fields.map(|(name, field)| (name, field.unlisted())).into()
}

fn of_lookups() -> Vec<(&'static str, Field)> {
    vec![
        (
            "resolvers",
            Field::array(typedef::host_with_optional_port()).describe(
                "Name servers that are used to look up public DNS records. If \
                                             null, the node's name servers are used.",
            ),
        ),
        (
            "propagation_timeout",
            Field::integer()
                .between(1, 3_600)
                .default(DEFAULT_PROPAGATION_TIMEOUT_S)
                .describe(
                    "How long to wait until the challenge record appears on the authoritative name \
                           servers, in seconds.",
                ),
        ),
        (
            "propagation_delay",
            Field::integer().between(0, 3_600).unlisted().describe(
                "A fixed time to wait for the challenge record, in seconds. If set, the plugin does not ask name \
                 servers whether the record has appeared.",
            ),
        ),
        (
            "follow_cnames",
            Field::boolean().default(true).unlisted().describe(
                "Whether the plugin looks for a CNAME at `_acme-challenge`, and creates the record at its target.",
            ),
        ),
    ]
}

pub(crate) fn checks() -> [Check; 5] {
    [
        ("rfc2136", "config.dns_01.nameserver"),
        ("rfc2136", "config.dns_01.tsig_key"),
        ("rfc2136", "config.dns_01.tsig_secret"),
        ("httpreq", "config.dns_01.endpoint"),
        ("cloudflare", "config.dns_01.api_token"),
    ]
    .map(|(provider, field)| {
        Check::conditional(
            "config.dns_01.provider",
            Match::eq(provider),
            field,
            Match::required(),
        )
    })
}

//! The field `dns_01` of the plugin. Its members have the names of lego's variables for the same two providers.

use super::provider::DEFAULT_PROPAGATION_TIMEOUT_S;
use troop_schema::{Check, Field, Match, typedef};

pub(crate) fn field() -> Field {
    let secret = |text| Field::string().secret().referenceable().describe(text);
    let server = typedef::host_with_optional_port;
    Field::record(vec![
        (
            "provider",
            Field::string()
                .one_of(["rfc2136", "httpreq"])
                .required()
                .describe(
                    "How the plugin creates the challenge's TXT record. `rfc2136` sends dynamic updates to a \
                     name server. `httpreq` calls a webhook.",
                ),
        ),
        (
            "nameserver",
            server().describe(
                "Host and optional port of the primary name server that the `rfc2136` provider updates.",
            ),
        ),
        (
            "tsig_key",
            Field::string()
                .describe("Name of the TSIG key with which the `rfc2136` provider signs DNS updates."),
        ),
        (
            "tsig_secret",
            secret("Secret of the `rfc2136` provider's TSIG key, in Base64."),
        ),
        (
            "tsig_algorithm",
            Field::string()
                .one_of(["hmac-sha256", "hmac-sha384", "hmac-sha512"])
                .default("hmac-sha256")
                .describe("Algorithm of the `rfc2136` provider's TSIG key."),
        ),
        (
            "endpoint",
            typedef::url().describe(
                "Base URL of the webhook that the `httpreq` provider calls. The plugin appends `/present` \
                 or `/cleanup`.",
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
        (
            "resolvers",
            Field::array(server()).describe(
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
    ])
    .nullable()
    .unlisted()
    .describe(
        "Enables and configures the DNS-01 challenge. With DNS-01, an entry of `domains` that starts with \
         `*.` gets a wildcard certificate.",
    )
}

pub(crate) fn checks() -> [Check; 4] {
    [
        ("rfc2136", "config.dns_01.nameserver"),
        ("rfc2136", "config.dns_01.tsig_key"),
        ("rfc2136", "config.dns_01.tsig_secret"),
        ("httpreq", "config.dns_01.endpoint"),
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

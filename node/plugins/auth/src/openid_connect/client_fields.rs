//! Fields of `openid-connect` for the clients at the provider, and for tokens that are bound to those who use them.

use super::fields::{Fields, seconds};
use crate::openid::{client_authentication::ClientAuthentication, config::texts};
use troop_jose::{PUBLIC_KEY_ALGORITHMS, SECRET_ALGORITHMS};
use troop_plugins_shared::config::flag;
use troop_schema::{Field, Masking, typedef};

pub(super) fn of_clients() -> Fields {
    [clients(), certificates(), possession()].concat()
}

fn clients() -> Fields {
    let algorithms = SECRET_ALGORITHMS.into_iter().chain(PUBLIC_KEY_ALGORITHMS);
    vec![
        (
            "client_id",
            Field::array(Field::string().referenceable().masked(Masking::Never))
                .or_single()
                .describe("Ids of the clients that are registered at the provider."),
        ),
        (
            "client_secret",
            Field::array(Field::string().referenceable().secret())
                .or_single()
                .describe("Secrets of the clients, in the order of `client_id`."),
        ),
        (
            "client_auth",
            Field::array(Field::string().one_of(ClientAuthentication::NAMES))
                .or_single()
                .describe(
                    "How the clients authenticate at the provider; null for what the provider supports.",
                ),
        ),
        (
            "client_alg",
            Field::array(Field::string().one_of(algorithms))
                .or_single()
                .describe("Algorithms with which the clients sign; null: `HS256` or that of the key."),
        ),
        (
            "client_jwk",
            Field::array(jwk()).describe(
                "Private keys for `private_key_jwt`, in the order of `client_id`; null for keys that the cluster \
                 makes, see `/openid-connect/jwks`.",
            ),
        ),
        (
            "client_arg",
            Field::string().default("client_id").describe(
                "Query argument with which a request may choose one of several clients, by id or number.",
            ),
        ),
        (
            "redirect_uri",
            Field::array(typedef::url()).or_single().describe(
                "Where the provider sends browsers after a login; null for the URL of the request.",
            ),
        ),
        (
            "token_post_args_names",
            texts().describe("Further arguments of requests for tokens, such as `audience` for Auth0."),
        ),
        (
            "token_post_args_values",
            texts().describe("Their values, in the same order."),
        ),
    ]
}

/// RFC 7517 and RFC 7518, §6
fn jwk() -> Field {
    let text = |text| Field::string().describe(text);
    let secret = |text| Field::string().referenceable().secret().describe(text);
    Field::record(vec![
        (
            "kty",
            Field::string()
                .required()
                .one_of(["RSA", "EC", "OKP"])
                .describe("Type of the key."),
        ),
        ("kid", text("Id by which the provider finds the public key.")),
        (
            "use",
            text("What the key is for. It only describes the key, which always signs."),
        ),
        (
            "alg",
            text("The only algorithm for which the key is used; null for any."),
        ),
        ("crv", text("Curve of an EC or OKP key.")),
        ("x", text("Public x coordinate, or the public key.")),
        ("y", text("Public y coordinate.")),
        ("n", text("Modulus of an RSA key.")),
        ("e", text("Public exponent of an RSA key.")),
        ("d", secret("Private key.")),
        ("p", secret("First prime factor of an RSA key.")),
        ("q", secret("Second prime factor of an RSA key.")),
        ("dp", secret("Exponent for the first factor.")),
        ("dq", secret("Exponent for the second factor.")),
        ("qi", secret("Coefficient of the factors.")),
    ])
}

fn certificates() -> Fields {
    let url = |text| typedef::url().describe(text);
    vec![
        (
            "tls_client_auth_cert_id",
            typedef::uuid().describe(
                "Id of the certificate that the gateway shows to the provider, for `tls_client_auth` and \
                 `self_signed_tls_client_auth`.",
            ),
        ),
        (
            "tls_client_auth_ssl_verify",
            flag(true).describe(
                "Whether the provider's certificate is verified in these calls too, if `ssl_verify` is on.",
            ),
        ),
        (
            "mtls_token_endpoint",
            url("URL for tokens of clients with a certificate; null for the provider's own."),
        ),
        (
            "mtls_introspection_endpoint",
            url("URL that checks tokens for clients with a certificate; null for the provider's own."),
        ),
        (
            "mtls_revocation_endpoint",
            url("URL that makes tokens invalid for clients with a certificate; null for the provider's own."),
        ),
    ]
}

fn possession() -> Fields {
    let need = |text| {
        Field::string()
            .one_of(["off", "optional", "strict"])
            .default("off")
            .describe(text)
    };
    vec![
        (
            "proof_of_possession_mtls",
            need(
                "Whether a token that is bound to a client certificate is accepted only with this certificate; \
                 `strict` also refuses tokens that are not bound.",
            ),
        ),
        (
            "proof_of_possession_dpop",
            need(
                "Whether a token that is bound to a key is accepted only with a proof of this key (DPoP); `strict` \
                 also refuses tokens that are not bound.",
            ),
        ),
        (
            "proof_of_possession_auth_methods_validation",
            flag(true).describe("Has no effect: proofs belong to tokens, other methods need none."),
        ),
        (
            "dpop_proof_lifetime",
            seconds(300, "How old a proof may be, in s."),
        ),
        (
            "dpop_use_nonce",
            flag(false).describe("Whether a proof needs a value that the gateway has sent before."),
        ),
    ]
}

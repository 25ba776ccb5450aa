//! Fields of `openid-connect` for OAuth clients and for proof of possession (mTLS and DPoP).

use super::fields::{Fields, seconds};
use crate::openid::{client_authentication::ClientAuthentication, config::texts};
use troop_jose::{PUBLIC_KEY_ALGORITHMS, SECRET_ALGORITHMS};
use troop_plugins_shared::config::flag;
use troop_schema::{Access, Field, Masking, typedef};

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
                .access(Access::Selects)
                .describe("Ids of the clients that are registered at the provider."),
        ),
        (
            "client_secret",
            Field::array(Field::string().referenceable().secret())
                .or_single()
                // With that setting, whoever knows the secret can sign a token that is accepted.
                .credential_if(|config| {
                    config
                        .get("enable_hs_signatures")
                        .is_some_and(|is_on| is_on == true)
                })
                .describe("Client secrets, one for each entry of `client_id`."),
        ),
        (
            "client_auth",
            Field::array(Field::string().one_of(ClientAuthentication::NAMES))
                .or_single()
                .access(Access::Selects)
                .describe(
                    "How the gateway authenticates itself to the provider. List one method for each entry \
                     of `client_id`. If null, a method that the provider supports is chosen.",
                ),
        ),
        (
            "client_alg",
            Field::array(Field::string().one_of(algorithms))
                .or_single()
                .access(Access::Selects)
                .describe(
                    "Algorithms that sign client assertions, one for each entry of `client_id`, in the same \
                     order. The default is `HS256` when signing with a client secret, and the key's own \
                     algorithm when signing with a private key.",
                ),
        ),
        (
            "client_jwk",
            Field::array(jwk()).access(Access::Selects).describe(
                "Private keys for the authentication method `private_key_jwt`, one for each entry of \
                 `client_id`. If null, the cluster generates keys and publishes their public parts at \
                 `/openid-connect/jwks`.",
            ),
        ),
        (
            "client_arg",
            Field::string()
                .default("client_id")
                .access(Access::Selects)
                .describe(
                    "If `config.client_id` lists several clients, a request can select one with the query \
                 argument of this name. The argument holds either a client id or a position in that list, \
                 starting at 1.",
                ),
        ),
        (
            "redirect_uri",
            Field::array(typedef::url())
                .or_single()
                .access(Access::Selects)
                .describe(
                    "URL to which the provider redirects the browser after login. If null, the URL of the \
                 request is used.",
                ),
        ),
        (
            "token_post_args_names",
            texts().access(Access::Selects).describe(
                "Names of additional arguments for the token endpoint, such as `audience` for Auth0.",
            ),
        ),
        (
            "token_post_args_values",
            texts()
                .masked(Masking::Whole)
                .access(Access::Selects)
                .describe("Values of the arguments named in `token_post_args_names`, in the same order."),
        ),
    ]
}

/// The schema of a private key in JWK format (RFC 7517 and RFC 7518 §6).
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
            text("Intended use of the key. This field is informational: the key is always used for signing."),
        ),
        ("alg", text("If set, the key is used only with this algorithm.")),
        ("crv", text("Curve of an EC or OKP key.")),
        (
            "x",
            text("The x coordinate of an EC key, or the public key of an OKP key."),
        ),
        ("y", text("The y coordinate of an EC key.")),
        ("n", text("Modulus of an RSA key.")),
        ("e", text("Public exponent of an RSA key.")),
        ("d", secret("Private key.")),
        ("p", secret("First prime factor of an RSA key.")),
        ("q", secret("Second prime factor of an RSA key.")),
        ("dp", secret("First CRT exponent of an RSA key.")),
        ("dq", secret("Second CRT exponent of an RSA key.")),
        ("qi", secret("CRT coefficient of an RSA key.")),
    ])
}

fn certificates() -> Fields {
    let url = |text| typedef::url().describe(text);
    vec![
        (
            "tls_client_auth_cert_id",
            typedef::uuid().access(Access::Selects).describe(
                "Id of the certificate that the gateway presents to the provider, for `tls_client_auth` and \
                 `self_signed_tls_client_auth`.",
            ),
        ),
        (
            "tls_client_auth_ssl_verify",
            flag(true).access(Access::CHECKS).describe(
                "Whether the provider's certificate is verified in requests that use a client certificate. \
                 If `ssl_verify` is false, the provider's certificate is never verified.",
            ),
        ),
        (
            "mtls_token_endpoint",
            url("URL of the token endpoint for mutual TLS. If null, it is read from the discovery document.")
                .masked(Masking::Url)
                .access(Access::Selects),
        ),
        (
            "mtls_introspection_endpoint",
            url(
                "URL of the introspection endpoint for mutual TLS. If null, it is read from the discovery \
                 document.",
            )
            .masked(Masking::Url)
            .access(Access::Selects),
        ),
        (
            "mtls_revocation_endpoint",
            url(
                "URL of the revocation endpoint for mutual TLS. If null, it is read from the discovery \
                 document.",
            )
            .masked(Masking::Url),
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
                "With `optional`, a token that is bound to a client certificate is accepted only if the \
                 client presents that certificate. `strict` also rejects tokens that are not bound to a \
                 certificate.",
            )
            .access(Access::Strictness(&["strict", "optional", "off"]))
            .protects_when("strict")
            .protects_when("optional"),
        ),
        (
            "proof_of_possession_dpop",
            need(
                "With `optional`, a token that is bound to a key is accepted only with a DPoP proof signed \
                 by that key. `strict` also rejects tokens that are not bound to a key.",
            )
            .access(Access::Strictness(&["strict", "optional", "off"]))
            .protects_when("strict")
            .protects_when("optional"),
        ),
        (
            "proof_of_possession_auth_methods_validation",
            flag(true).describe(
                "Has no effect. Proof of possession applies only to tokens, and does not restrict which \
                 `auth_methods` you can enable.",
            ),
        ),
        (
            "dpop_proof_lifetime",
            seconds(300, "Maximum age of a DPoP proof, in seconds.").access(Access::MAXIMUM),
        ),
        (
            "dpop_use_nonce",
            flag(false)
                .access(Access::CHECKS)
                .describe("Whether a DPoP proof must contain a nonce that the gateway issued."),
        ),
    ]
}

//! The configurations of the vault types `hcv`, `aws` and `fs`, with the fields of Kong Enterprise.

use crate::{
    check::{Check, Match},
    field::{Field, Shape},
    masking_rule::Masking,
    typedef,
};

/// Kong Enterprise fields for login methods that troop's `auth_method` does not support. They are accepted and
/// discarded, because Kong's dumps contain all of them.
const FIELDS_OF_OTHER_LOGINS: &str = "\
    aws_access_key_id aws_assume_role_arn aws_auth_nonce aws_auth_region aws_auth_role aws_login_path \
    aws_role_session_name aws_secret_access_key aws_sts_endpoint_url azure_auth_role azure_login_path \
    cert_auth_cert cert_auth_cert_key cert_auth_role_name gcp_auth_role gcp_jwt_exp gcp_login_path \
    gcp_service_account jwt_role oauth2_audiences oauth2_client_id oauth2_client_secret oauth2_role_name \
    oauth2_token_endpoint";

pub(super) fn hashicorp() -> Shape {
    let choice = |values: &[&str], text| {
        let field = Field::string().one_of(values.iter().copied());
        field.default(values[0]).describe(text)
    };
    let text = |description| Field::string().describe(description);
    let credential = |description| text(description).referenceable();
    let switch = |default: bool, text| Field::boolean().default(default).describe(text);
    let fields = vec![
        (
            "protocol",
            choice(&["http", "https"], "Protocol of Vault's API.").protects_when("https"),
        ),
        (
            "host",
            typedef::host().default("127.0.0.1").describe("Host of Vault."),
        ),
        ("port", typedef::port().default(8200).describe("Port of Vault.")),
        (
            "ssl_verify",
            switch(
                true,
                "Verifies Vault's certificate with the setting `trusted_certificates`.",
            )
            .protects_when(true),
        ),
        ("namespace", text("Namespace of the secrets and of the login.")),
        ("mount", text("Path of the key-value engine.").default("secret")),
        ("kv", choice(&["v1", "v2"], "Version of the key-value engine.")),
        (
            "auth_method",
            choice(&["token", "kubernetes", "approle"], "How nodes log in."),
        ),
        (
            "token",
            credential("Token for the method `token`. It is renewed if Vault allows that."),
        ),
        ("kube_role", text("Role for the method `kubernetes`.")),
        (
            "kube_auth_path",
            text("Path of that method.")
                .default("kubernetes")
                .masked(Masking::Url),
        ),
        (
            "kube_api_token_file",
            text("File with the token of the service account; null for the usual one."),
        ),
        (
            "approle_auth_path",
            text("Path of the method `approle`.")
                .default("approle")
                .masked(Masking::Url),
        ),
        ("approle_role_id", credential("Role id for that method.")),
        ("approle_secret_id", credential("Secret id for that method.")),
        (
            "approle_secret_id_file",
            text("File with the secret id, if `approle_secret_id` is null."),
        ),
        (
            "approle_response_wrapping",
            switch(
                false,
                "The secret id is in a wrapping token, which serves one node once.",
            ),
        ),
    ];
    let mut shape = with_times(fields);
    for (method, field) in [
        ("token", "token"),
        ("kubernetes", "kube_role"),
        ("approle", "approle_role_id"),
    ] {
        shape = shape.check(Check::conditional(
            "auth_method",
            Match::eq(method),
            field,
            Match::required(),
        ));
    }
    let others = FIELDS_OF_OTHER_LOGINS.split_whitespace();
    config(others.fold(shape, |shape, name| shape.leaving_out(name, None)))
}

pub(super) fn aws() -> Shape {
    let region = Field::string().matches("^[a-z0-9-]+$");
    let session = Field::string().default("KongVault");
    config(with_times(vec![
        (
            "region",
            region.describe("Region of the secrets; null for that of the node."),
        ),
        (
            "endpoint_url",
            typedef::url().describe("URL of Secrets Manager; null for that of the region."),
        ),
        (
            "assume_role_arn",
            Field::string().describe("Role that the node assumes with its own credentials."),
        ),
        (
            "role_session_name",
            session.describe("Name of the session of that role."),
        ),
        (
            "sts_endpoint_url",
            typedef::url().describe("URL of the security token service; null for that of the region."),
        ),
    ]))
}

pub(super) fn files() -> Shape {
    let directory = Field::string().required().starts_with("/");
    let directory =
        directory.describe("Directory of the files, on every node. No reference leads out of it.");
    config(with_times(vec![("prefix", directory)]))
}

fn with_times(mut fields: Vec<(&'static str, Field)>) -> Shape {
    let seconds = |text| Field::integer().between(0, 1_000_000_000).describe(text);
    let base64 = Field::boolean().default(false);
    fields.extend([
        (
            "ttl",
            seconds("Seconds until a secret is read again; 0 or null for never."),
        ),
        (
            "neg_ttl",
            seconds("Seconds until a secret that does not exist is tried again; 0 or null for at most 10."),
        ),
        (
            "resurrect_ttl",
            seconds(
                "Seconds after `ttl` for which the last value is used while reads fail; null for no limit.",
            ),
        ),
        (
            "base64_decode",
            base64.describe("Decodes each value from base64."),
        ),
    ]);
    Shape::new(fields)
}

fn config(fields: Shape) -> Shape {
    Shape::new(vec![(
        "config",
        Field::record_of(fields).describe("Configuration of the vault."),
    )])
}

//! A token that the provider has issued for another application is refused, by whichever method it is checked.

use super::{check, plugin, with_token};
use crate::{
    jwt_keycloak::JwtKeycloak,
    oidc::Oidc,
    openid::test_provider::{TestProvider, opaque_token},
};
use serde_json::{Value, json};
use troop_plugins_testing::configured;
use troop_stdx::clock::now_s;

/// Claims about the recipient of a token, each with whether they name the client `shop`.
fn recipients() -> Vec<(Value, bool)> {
    let audiences = [
        (Value::Null, false),
        (json!("shop"), true),
        (json!(["bank", "shop"]), true),
        (json!("api://shop"), true),
        (json!("bank"), false),
        (json!("bank shop"), false),
        (json!({"shop": true}), false),
    ];
    let parties = [
        (Value::Null, Value::Null, false),
        (json!("shop"), Value::Null, true),
        (Value::Null, json!("shop"), true),
        (json!("bank"), json!("shop"), false),
        (Value::Null, json!("bank"), false),
    ];
    let mut all = Vec::new();
    for (aud, is_audience) in &audiences {
        for (azp, client_id, is_party) in &parties {
            let claims = json!({"aud": aud, "azp": azp, "client_id": client_id});
            all.push((claims, *is_audience || *is_party));
        }
    }
    all
}

#[tokio::test]
async fn a_token_is_admitted_only_if_it_names_the_client() {
    let provider = TestProvider::start().await;
    let issuer = &provider.issuer;
    let methods = json!({"auth_methods": ["bearer", "introspection"], "client_secret": ["secret"]});
    let oidc = json!({
        "client_id": "shop", "client_secret": "secret", "bearer_only": "yes", "use_jwks": "yes",
        "bearer_jwt_auth_signing_algs": ["ES256"], "introspection_endpoint": format!("{issuer}/introspect"),
        "discovery": format!("{issuer}/.well-known/openid-configuration"),
    });
    let keycloak = json!({"allowed_iss": [issuer], "algorithm": "ES256", "audience_required": ["shop"]});
    for (handler, introspects) in [
        (plugin(&provider, methods), true),
        (configured(&Oidc::default(), oidc), true),
        (configured(&JwtKeycloak::default(), keycloak), false),
    ] {
        for (claims, names_client) in recipients() {
            let opaque = introspects.then(|| opaque_token(&claims));
            for token in opaque.into_iter().chain([provider.token(claims.clone())]) {
                let refused = with_token(token).run_waiting(&*handler).await.refused();
                let expected = (!names_client).then_some(401);
                assert_eq!(refused.map(|(status, _)| status), expected, "{claims}");
            }
        }
    }
}

#[tokio::test]
async fn listed_audiences_take_the_place_of_the_client() {
    let provider = TestProvider::start().await;
    let foreign = with_token(provider.token(json!({"aud": "api", "client_id": "bank"})));
    for (config, expected) in [
        (json!({}), Some(401)),
        (json!({"client_id": null}), Some(401)),
        (json!({"verify_audience": null}), Some(401)),
        (json!({"audience_required": ["api"]}), None),
        (
            json!({"audience_required": ["other"], "verify_audience": false}),
            Some(403),
        ),
        (json!({"client_id": null, "verify_audience": false}), None),
    ] {
        check(&foreign.run_waiting(&*plugin(&provider, config)).await, expected);
    }
}

#[tokio::test]
async fn user_info_vouches_for_an_unknown_recipient_only_if_that_method_was_chosen() {
    let provider = TestProvider::start().await;
    provider.change_document(json!({"introspection_endpoint": null}));
    let all = [
        "password",
        "client_credentials",
        "authorization_code",
        "bearer",
        "introspection",
        "userinfo",
        "refresh_token",
        "session",
    ];
    let foreign = provider.token(json!({"client_id": "bank"}));
    for (methods, token, expected) in [
        (json!(all), "opaque", Some(401)),
        (json!(["userinfo"]), "opaque", None),
        (json!(["userinfo"]), foreign.as_str(), Some(401)),
    ] {
        let handler = plugin(
            &provider,
            json!({"auth_methods": methods, "client_secret": ["secret"]}),
        );
        check(
            &with_token(token.to_owned()).run_waiting(&*handler).await,
            expected,
        );
    }
}

#[tokio::test]
async fn the_times_in_an_introspection_response_are_obeyed() {
    let provider = TestProvider::start().await;
    let handler = plugin(
        &provider,
        json!({"auth_methods": ["introspection"], "client_secret": ["secret"]}),
    );
    for (changes, expected) in [
        (json!({"exp": null}), None),
        (json!({"exp": -1}), Some(401)),
        (json!({"exp": "1"}), Some(401)),
        (json!({"exp": null, "nbf": now_s() + 600}), Some(401)),
    ] {
        check(
            &with_token(opaque_token(&changes)).run_waiting(&*handler).await,
            expected,
        );
    }
}

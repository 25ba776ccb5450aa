//! Tests of `jwt-keycloak`: several issuers, required roles, and the response statuses of the plugin.

use super::*;
use crate::openid::test_provider::TestProvider;
use serde_json::Value;
use troop_plugins_testing::{TestExchange, configured, consumer};
use troop_stdx::clock::now_s;

async fn status(config: Value, headers: Vec<(&'static str, &'static str)>) -> Option<u16> {
    let request = TestExchange {
        target: "/x",
        headers,
        consumers: vec![consumer(1, "shop")],
        ..TestExchange::default()
    };
    let result = request
        .run_waiting(&*configured(&JwtKeycloak::default(), config))
        .await;
    result.refused().map(|(status, _)| status)
}

fn bearer(token: &str) -> (&'static str, &'static str) {
    (
        "authorization",
        Box::leak(format!("Bearer {token}").into_boxed_str()),
    )
}

#[tokio::test]
async fn tokens_of_all_listed_issuers_are_accepted() {
    let providers = [
        TestProvider::start().await,
        TestProvider::start().await,
        TestProvider::start().await,
    ];
    let listed = json!([providers[0].issuer, providers[1].issuer]);
    let config = || json!({"allowed_iss": listed, "algorithm": "ES256"});
    for (provider, expected) in providers.iter().zip([None, None, Some(401)]) {
        assert_eq!(
            status(config(), vec![bearer(&provider.token(json!({})))]).await,
            expected
        );
    }
    let token = providers[0].token(json!({}));
    assert_eq!(
        status(json!({"allowed_iss": listed}), vec![bearer(&token)]).await,
        Some(401)
    );
    assert_eq!(status(config(), vec![]).await, Some(401));
    let cookie = Box::leak(format!("t={}", providers[1].token(json!({}))).into_boxed_str());
    let mut both = config();
    both["cookie_names"] = json!(["t"]);
    assert_eq!(status(both.clone(), vec![("cookie", cookie)]).await, None);
    assert_eq!(
        status(both, vec![bearer(&token), ("cookie", cookie)]).await,
        Some(401)
    );
    providers[0].go_down();
    assert_eq!(status(config(), vec![bearer(&token)]).await, Some(403));
}

#[tokio::test]
async fn stated_times_are_obeyed_and_listed_ones_are_required() {
    let provider = TestProvider::start().await;
    let (past, future) = (now_s() - 60, now_s() + 60);
    for (listed, claims, expected) in [
        (json!(["exp"]), json!({"iat": future}), None),
        (json!(["exp"]), json!({"nbf": future}), Some(401)),
        (json!(["exp"]), json!({"nbf": "soon"}), Some(401)),
        (json!(["exp"]), json!({"exp": past}), Some(401)),
        (json!(["exp"]), json!({"exp": null}), Some(401)),
        (json!(["nbf"]), json!({"nbf": past, "exp": null}), None),
        (json!(["nbf"]), json!({"nbf": past, "exp": past}), Some(401)),
        (json!(["nbf"]), json!({"nbf": future}), Some(401)),
        (json!(["nbf"]), json!({}), Some(401)),
        (json!([]), json!({"exp": past}), Some(401)),
        (json!([]), json!({"exp": -1}), Some(401)),
        (json!([]), json!({"exp": "1"}), Some(401)),
        (json!([]), json!({"exp": null}), None),
    ] {
        let config =
            json!({"allowed_iss": [provider.issuer], "algorithm": "ES256", "claims_to_verify": listed});
        let token = bearer(&provider.token(claims.clone()));
        assert_eq!(status(config, vec![token]).await, expected, "{listed} {claims}");
    }
    // With `maximum_expiration`, a token must have an `exp` claim.
    let config = json!({
        "allowed_iss": [provider.issuer], "algorithm": "ES256", "claims_to_verify": ["nbf"], "maximum_expiration": 100,
    });
    let token = bearer(&provider.token(json!({ "nbf": past })));
    assert_eq!(status(config, vec![token]).await, Some(401));
}

#[tokio::test]
async fn roles_of_realm_and_clients_are_required() {
    let provider = TestProvider::start().await;
    let claims = json!({
        "azp": "00000000-0000-0000-0000-000000000001", "realm_access": {"roles": ["staff"]},
        "resource_access": {"shop": {"roles": ["buyer"]}},
    });
    let token = provider.token(claims);
    for (field, value, expected) in [
        ("realm_roles", json!(["boss", "staff"]), None),
        ("realm_roles", json!(["boss"]), Some(403)),
        ("client_roles", json!(["shop:buyer"]), None),
        ("client_roles", json!(["bank:buyer"]), Some(403)),
        ("roles", json!(["buyer"]), Some(403)),
        ("scope", json!(["read"]), None),
        ("scope", json!(["write"]), Some(403)),
        ("consumer_match", json!(true), None),
        ("maximum_expiration", json!(100), Some(401)),
    ] {
        let mut config = json!({"allowed_iss": [provider.issuer], "algorithm": "ES256"});
        config[field] = value.clone();
        assert_eq!(
            status(config, vec![bearer(&token)]).await,
            expected,
            "{field} {value}"
        );
    }
}

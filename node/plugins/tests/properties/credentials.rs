//! Of all values that the bundled plugins mask, only those that admit a client are credentials. An automatic undo leaves a
//! replaced credential in place, so any other value that counted as one could keep an outage going.

use crate::{
    rounds::rounds,
    secret_fields::{examples, has_marker, marker},
};
use std::collections::BTreeSet;
use troop_schema::Registry;

/// The fields whose values admit a client, written down from the manual of each plugin.
const CREDENTIALS: [&str; 8] = [
    "htpasswd-auth.config.htpasswd",
    "oauth2.config.provision_key",
    "oidc.config.session_secret",
    "oidcify.config.cookie_block_key_hex",
    "oidcify.config.cookie_hash_key_hex",
    "openid-connect.config.session_secret",
    "session.config.secret",
    "standard-webhooks.config.secret_v1",
];
/// It is a credential only with `enable_hs_signatures`.
const SIGNING_SECRET: &str = "openid-connect.config.client_secret";

#[test]
fn only_a_value_that_admits_a_client_is_a_credential() {
    let schemas = troop_plugins::bundled().into_iter().map(|plugin| plugin.schema());
    let registry = Registry::new(schemas.collect()).expect("a registry");
    for mut round in rounds(4) {
        let (random, signs) = (&mut round.random, round.seed % 2 == 0);
        let (mut found, mut masked) = (BTreeSet::new(), 0);
        for example in examples(&registry).iter().filter(|one| one.entity == "plugins") {
            for field in example.secret_fields().0 {
                let mut instance = example.with(&field, &marker(random), random);
                instance["config"]["enable_hs_signatures"] = signs.into();
                let values = registry.access_values(instance.as_object().expect("an object"));
                masked += 1;
                if values.credentials.iter().any(|value| has_marker(value)) {
                    found.insert(format!("{}.{}", example.name, field.path.join(".")));
                }
            }
        }
        let expected = CREDENTIALS.into_iter().chain(signs.then_some(SIGNING_SECRET));
        assert_eq!(found, expected.map(str::to_owned).collect(), "{}", round.replay);
        assert!(masked > 100, "only {masked} fields can hold a secret");
    }
}

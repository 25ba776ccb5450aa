//! Verifies the HMAC signature over a webhook's id, timestamp and body.

use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use base64::Engine as _;
use serde::Deserialize;
use subtle::ConstantTimeEq as _;
use troop_plugin_api::{AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Reason, Reply};
use troop_plugins_shared::{
    base64_engines::BASE64,
    body,
    config::{secret, wrong},
    stop::{Stop, finish},
};
use troop_stdx::clock::now_s;

#[derive(Deserialize)]
pub(super) struct Options {
    secret_v1: Option<String>,
    tolerance_second: u64,
}

pub(super) struct SignatureCheck {
    keys: Vec<Key>,
    tolerance_seconds: u64,
}

impl SignatureCheck {
    pub fn configure(config: &Options) -> Result<Self, Misconfigured> {
        let secret =
            secret("secret_v1", config.secret_v1.as_deref())?.ok_or_else(|| wrong("secret_v1", "missing"))?;
        // Senders that follow the standard sign with the decoded bytes. Kong: the text itself is the key.
        let encoded = secret.strip_prefix("whsec_");
        let decoded = encoded.and_then(|text| BASE64.decode(text).ok());
        let keys = [decoded.as_deref(), Some(secret.as_bytes())]
            .into_iter()
            .flatten();
        // Anybody could sign with an empty key.
        let keys = keys.filter(|key| !key.is_empty());
        Ok(SignatureCheck {
            keys: keys.map(|key| Key::new(HMAC_SHA256, key)).collect(),
            tolerance_seconds: config.tolerance_second,
        })
    }

    async fn check(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        // Kong: the response does not say what is wrong.
        let refused = |reason: Reason| Stop::refusal(Reply::error(400, "Bad request"), reason);
        let header = |name| exchange.request.header(name).filter(|value| !value.is_empty());
        let headers = (
            header("webhook-id"),
            header("webhook-timestamp"),
            header("webhook-signature"),
        );
        let (Some(id), Some(timestamp), Some(signature)) = headers else {
            return Err(refused(Reason::MissingCredential));
        };
        if !self.is_recent(&timestamp) {
            return Err(refused(Reason::Expired));
        }
        let body = body::signed(exchange).await?;
        let content = [&*id, &*timestamp, &*body].join(&b'.');
        let is_signed = self.keys.iter().any(|key| {
            let expected = format!("v1,{}", BASE64.encode(sign(key, &content)));
            // A sender that rotates its secret lists one signature for each secret.
            let mut signatures = signature.split(|byte| *byte == b' ');
            signatures.any(|one| expected.as_bytes().ct_eq(one).into())
        });
        if body.is_empty() || !is_signed {
            return Err(refused(Reason::InvalidSignature));
        }
        Ok(Action::Continue)
    }

    fn is_recent(&self, timestamp: &[u8]) -> bool {
        let timestamp = std::str::from_utf8(timestamp).ok();
        let Some(sent_at) = timestamp.and_then(|text| text.parse::<u64>().ok()) else {
            return false;
        };
        // Kong accepts any later time, with which a captured request could be repeated for that long.
        now_s().abs_diff(sent_at) <= self.tolerance_seconds
    }
}

impl Handler for SignatureCheck {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.check(exchange).await, exchange) })
    }
}

#[cfg(test)]
mod tests {
    use super::super::StandardWebhooks;
    use super::*;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, configured};

    /// Returns the response status for a webhook that was signed `age` seconds ago, after `change` has edited its
    /// headers.
    fn check(age: i64, body: &'static str, change: impl Fn(&mut Vec<(&'static str, &'static str)>)) -> u16 {
        let timestamp = now_s().checked_add_signed(-age).expect("a time").to_string();
        let key = Key::new(HMAC_SHA256, b"sec");
        let signature = sign(&key, format!("m.{timestamp}.{body}").as_bytes());
        let signature = format!("v1,{}", BASE64.encode(signature));
        let mut headers = vec![
            ("webhook-id", "m"),
            ("webhook-timestamp", &*timestamp.leak()),
            ("webhook-signature", &*signature.leak()),
        ];
        change(&mut headers);
        let exchange = TestExchange {
            target: "/",
            headers,
            body,
            ..TestExchange::default()
        };
        let result = exchange.run(&*configured(&StandardWebhooks, json!({"secret_v1": "sec"})));
        result.refused().map_or(200, |(status, message)| {
            assert_eq!(message, "Bad request");
            status
        })
    }

    #[test]
    fn signed_and_recent_requests_are_admitted() {
        assert_eq!(check(0, "b", |_| {}), 200);
        assert_eq!(check(290, "b", |_| {}), 200);
        assert_eq!(check(310, "b", |_| {}), 400);
        // The sender's clock may be ahead, within the same tolerance.
        assert_eq!(check(-100, "b", |_| {}), 200);
        assert_eq!(check(-3_600, "b", |_| {}), 400);
    }

    #[test]
    fn a_secret_in_the_form_of_the_standard_is_decoded() {
        for (secret, key, is_admitted) in [
            ("whsec_c2Vj", "sec", true),
            ("whsec_c2Vj", "whsec_c2Vj", true),
            ("whsec_c2Vj", "c2Vj", false),
            ("c2Vj", "sec", false),
            ("whsec_!", "whsec_!", true),
            ("whsec_", "", false),
        ] {
            let timestamp = now_s().to_string();
            let content = format!("m.{timestamp}.b");
            let signature = sign(&Key::new(HMAC_SHA256, key.as_bytes()), content.as_bytes());
            let signature = format!("v1,{}", BASE64.encode(signature));
            let exchange = TestExchange {
                target: "/",
                headers: vec![
                    ("webhook-id", "m"),
                    ("webhook-timestamp", &*timestamp.leak()),
                    ("webhook-signature", &*signature.leak()),
                ],
                body: "b",
                ..TestExchange::default()
            };
            let result = exchange.run(&*configured(&StandardWebhooks, json!({"secret_v1": secret})));
            assert_eq!(result.refused().is_none(), is_admitted, "{secret} and {key}");
        }
    }

    #[test]
    fn one_of_several_signatures_suffices() {
        for (list, status) in [("v1,b2xk {}", 200), ("{} v1a,b2xk", 200), ("v1,b2xk x{}", 400)] {
            let listed = check(0, "b", |headers| {
                headers[2].1 = list.replace("{}", headers[2].1).leak()
            });
            assert_eq!(listed, status, "{list}");
        }
    }

    #[test]
    fn other_requests_are_refused() {
        for at in 0..3 {
            assert_eq!(check(0, "b", |headers| _ = headers.remove(at)), 400);
            assert_eq!(check(0, "b", |headers| headers[at].1 = "other"), 400);
        }
        assert_eq!(check(0, "", |_| {}), 400, "Kong: an empty body is never valid");
    }
}

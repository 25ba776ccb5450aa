//! Gemini's signature of a call, within the id of the call.
//!
//! Gemini refuses the next turn without the signature. Many clients send back only the members of a call that OpenAI
//! has, and the gateway keeps nothing between requests.

use base64::Engine as _;
use troop_plugins_shared::base64_engines::BASE64_URL;

const START: &str = "__sig_";
/// Tells a whole id from one that a client has cut.
const END: &str = "_end";

pub(crate) fn signed(id: &str, signature: &str) -> String {
    let encoded = BASE64_URL.encode(signature);
    format!("{id}{START}{}{END}", encoded.trim_end_matches('='))
}

/// The id itself, and the signature.
pub(crate) fn split(id: &str) -> (&str, Option<String>) {
    let Some((id, rest)) = id.split_once(START) else {
        return (id, None);
    };
    let bytes = rest
        .strip_suffix(END)
        .and_then(|encoded| BASE64_URL.decode(encoded).ok());
    (id, bytes.and_then(|bytes| String::from_utf8(bytes).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_signature_comes_back() {
        let id = signed("call_1", "Cr+/EQ==");
        assert_eq!(split(&id), ("call_1", Some("Cr+/EQ==".to_owned())));
        assert_eq!(split(&id[..20]), ("call_1", None));
        assert_eq!(split("call_1"), ("call_1", None));
    }
}

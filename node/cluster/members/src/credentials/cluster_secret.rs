//! The cluster secret: a text that all nodes share before the cluster exists. It authorizes a node to join, and lets
//! two nodes without certificates authenticate each other. The text is never sent: HKDF derives a join token and the
//! keys for HMAC proofs from it. A proof covers the TLS certificate of the replying node, so it cannot be relayed. A
//! captured proof allows offline guessing, so the settings refuse a short secret.

use crate::credentials::{
    fingerprint::Fingerprint,
    secret::Secret,
    token::{JoinToken, SECRET_BYTES, TokenId},
};
use aws_lc_rs::{
    hkdf::{HKDF_SHA256, KeyType, Prk, Salt},
    hmac,
};
use bytes::Bytes;
use std::fmt;
use subtle::ConstantTimeEq;
use troop_proto::peer as wire;

const NONCE_BYTES: usize = 32;
const KEY_BYTES: usize = 32;
/// The HKDF salt. It separates these keys from any that other software derives from the same text.
const SALT: &[u8] = b"troop cluster secret 1";

#[derive(Clone)]
pub struct ClusterSecret {
    request_key: hmac::Key,
    reply_key: hmac::Key,
    token_id: TokenId,
    token_secret: Secret<[u8; SECRET_BYTES]>,
    /// The secrets that other nodes derive from the same text if their file differs by a byte order mark. This node
    /// accepts all variants, but sends requests with the text exactly as it read it, because an earlier release with
    /// the same file accepts only that variant.
    others: Vec<ClusterSecret>,
}

/// The reply to a probe: what a node that has the same cluster secret reports about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// A random id of the replying process. It lets a node detect that a peer address leads back to itself.
    pub process: u64,
    /// The CA fingerprint of the replying node's cluster, or `None` if the node belongs to no cluster.
    pub authority: Option<Fingerprint>,
}

impl Introduction {
    /// Returns the marker that a node sends in place of a CA fingerprint when it has permanently left a lost cluster.
    pub(crate) fn abandoned() -> Fingerprint {
        Fingerprint::of_certificate(b"abandoned")
    }

    /// Returns the marker that a node sends in place of a CA fingerprint when it is about to create a cluster. Earlier
    /// releases treat the node as a member of a cluster that they cannot join, and wait.
    pub(crate) fn creating() -> Fingerprint {
        Fingerprint::of_certificate(b"creating")
    }
}

impl ClusterSecret {
    pub fn new(text: &str) -> Self {
        let spellings = troop_text::spellings(text);
        let others = spellings.iter().filter(|other| *other != text);
        ClusterSecret {
            others: others.map(|other| ClusterSecret::of_exactly(other)).collect(),
            ..ClusterSecret::of_exactly(text)
        }
    }

    fn of_exactly(text: &str) -> Self {
        let key = Salt::new(HKDF_SHA256, SALT).extract(text.as_bytes());
        let proof_key = |purpose| hmac::Key::new(hmac::HMAC_SHA256, &derive::<KEY_BYTES>(&key, purpose));
        ClusterSecret {
            request_key: proof_key(b"probe request"),
            reply_key: proof_key(b"probe reply"),
            token_id: TokenId::new(derive(&key, b"token id")),
            token_secret: Secret::new(derive(&key, b"token secret")),
            others: Vec::new(),
        }
    }

    fn spellings(&self) -> impl Iterator<Item = &ClusterSecret> {
        std::iter::once(self).chain(&self.others)
    }

    /// Derives the join token for the cluster with this CA fingerprint. Unlike other tokens, it has no row in the
    /// store.
    pub fn token(&self, authority: Fingerprint) -> JoinToken {
        JoinToken::new(self.token_id, self.token_secret.clone(), authority)
    }

    /// Whether a join token was derived from this secret.
    pub fn has_derived(&self, token: &JoinToken) -> bool {
        self.spellings().any(|variant| {
            token.id() == variant.token_id
                && bool::from(token.secret().expose().ct_eq(variant.token_secret.expose()))
        })
    }

    /// Builds a probe request with a fresh nonce.
    pub fn request(&self) -> wire::ProbeRequest {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        wire::ProbeRequest {
            nonce: Bytes::copy_from_slice(&nonce),
            proof: proof(&self.request_key, &[&nonce]),
        }
    }

    /// Builds the reply to a probe, or returns `None` if the caller does not have the same secret. `certificate` is the
    /// fingerprint of the certificate that this node presents in TLS.
    pub fn reply(
        &self,
        request: &wire::ProbeRequest,
        certificate: Fingerprint,
        introduction: Introduction,
    ) -> Option<wire::Introduction> {
        let is_nonce = request.nonce.len() == NONCE_BYTES;
        let is_proven =
            |variant: &&Self| hmac::verify(&variant.request_key, &request.nonce, &request.proof).is_ok();
        let variant = self.spellings().find(is_proven)?;
        is_nonce.then(|| {
            let authority = authority_bytes(&introduction);
            wire::Introduction {
                process: introduction.process,
                proof: proof(
                    &variant.reply_key,
                    &reply_parts(
                        &request.nonce,
                        &certificate,
                        &introduction.process.to_be_bytes(),
                        authority,
                    ),
                ),
                authority: Bytes::copy_from_slice(authority),
            }
        })
    }

    /// Verifies a reply to `request`. `certificate` is the fingerprint of the certificate that the other side presented
    /// in TLS.
    pub fn check(
        &self,
        request: &wire::ProbeRequest,
        certificate: Fingerprint,
        reply: &wire::Introduction,
    ) -> Option<Introduction> {
        let process = reply.process.to_be_bytes();
        let message = reply_parts(&request.nonce, &certificate, &process, &reply.authority).concat();
        hmac::verify(&self.reply_key, &message, &reply.proof).ok()?;
        let authority = match &reply.authority[..] {
            [] => None,
            bytes => Some(Fingerprint::from_bytes(bytes)?),
        };
        Some(Introduction {
            process: reply.process,
            authority,
        })
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret([secret])")
    }
}

/// Returns the parts of a reply that its HMAC covers. Only the last part has a variable length, so two different
/// replies never concatenate to the same bytes.
fn reply_parts<'a>(
    nonce: &'a [u8],
    certificate: &'a Fingerprint,
    process: &'a [u8; 8],
    authority: &'a [u8],
) -> [&'a [u8]; 4] {
    [nonce, certificate.as_bytes(), process, authority]
}

fn authority_bytes(introduction: &Introduction) -> &[u8] {
    introduction
        .authority
        .as_ref()
        .map_or(&[], |authority| authority.as_bytes())
}

fn proof(key: &hmac::Key, parts: &[&[u8]]) -> Bytes {
    Bytes::copy_from_slice(hmac::sign(key, &parts.concat()).as_ref())
}

struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

fn derive<const N: usize>(key: &Prk, purpose: &[u8]) -> [u8; N] {
    let mut out = [0; N];
    key.expand(&[purpose], Length(N))
        .and_then(|derived| derived.fill(&mut out))
        .expect("invariant: HKDF gives up to 8160 bytes");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "0123456789abcdef0123456789abcdef";

    fn member() -> Introduction {
        Introduction {
            process: 7,
            authority: Some(Fingerprint::of_certificate(b"authority")),
        }
    }

    #[test]
    fn nodes_with_one_secret_recognize_each_other() {
        let (caller, node) = (ClusterSecret::new(TEXT), ClusterSecret::new(TEXT));
        let certificate = Fingerprint::of_certificate(b"node");
        let empty = Introduction {
            process: 8,
            authority: None,
        };
        for introduction in [member(), empty] {
            let request = caller.request();
            let reply = node.reply(&request, certificate, introduction).expect("a reply");
            assert_eq!(caller.check(&request, certificate, &reply), Some(introduction));
        }
    }

    #[test]
    fn a_byte_order_mark_makes_no_other_secret() {
        let marked = format!("\u{feff}{TEXT}");
        let certificate = Fingerprint::of_certificate(b"node");
        for (caller, node) in [
            (ClusterSecret::new(TEXT), ClusterSecret::new(&marked)),
            (ClusterSecret::new(&marked), ClusterSecret::new(TEXT)),
            // In these pairs, one side is an earlier release that reads the same secret file.
            (ClusterSecret::of_exactly(&marked), ClusterSecret::new(&marked)),
            (ClusterSecret::new(&marked), ClusterSecret::of_exactly(&marked)),
        ] {
            let request = caller.request();
            let reply = node.reply(&request, certificate, member()).expect("a reply");
            assert_eq!(caller.check(&request, certificate, &reply), Some(member()));
            assert!(node.has_derived(&caller.token(certificate)));
        }
    }

    #[test]
    fn a_caller_with_another_secret_gets_no_proof() {
        let (caller, node) = (ClusterSecret::new("another"), ClusterSecret::new(TEXT));
        let certificate = Fingerprint::of_certificate(b"node");
        assert_eq!(node.reply(&caller.request(), certificate, member()), None);
        assert_eq!(
            node.reply(&wire::ProbeRequest::default(), certificate, member()),
            None
        );
    }

    #[test]
    fn a_changed_or_forwarded_reply_is_refused() {
        let secret = ClusterSecret::new(TEXT);
        let certificate = Fingerprint::of_certificate(b"node");
        let request = secret.request();
        let reply = secret.reply(&request, certificate, member()).expect("a reply");
        let other_process = wire::Introduction {
            process: 9,
            ..reply.clone()
        };
        let no_authority = wire::Introduction {
            authority: Bytes::new(),
            ..reply.clone()
        };
        for changed in [other_process, no_authority] {
            assert_eq!(secret.check(&request, certificate, &changed), None);
        }
        let attacker = Fingerprint::of_certificate(b"attacker");
        assert_eq!(secret.check(&request, attacker, &reply), None);
        assert_eq!(secret.check(&secret.request(), certificate, &reply), None);
    }

    #[test]
    fn only_the_same_secret_makes_the_same_token() {
        let secret = ClusterSecret::new(TEXT);
        let authority = Fingerprint::of_certificate(b"authority");
        let sent: JoinToken = secret
            .token(authority)
            .to_text()
            .expose()
            .parse()
            .expect("a token");
        assert!(secret.has_derived(&sent));
        assert!(!secret.has_derived(&ClusterSecret::new("another").token(authority)));
        assert!(!secret.has_derived(&JoinToken::generate(authority)));
    }

    #[test]
    fn debug_shows_nothing_of_the_secret() {
        assert_eq!(
            format!("{:?}", ClusterSecret::new(TEXT)),
            "ClusterSecret([secret])"
        );
    }
}

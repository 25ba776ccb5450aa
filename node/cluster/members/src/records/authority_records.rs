//! The cluster's certificate authorities, as rows in the store. Only one CA signs at a time. During a replacement a
//! second CA is trusted: first the next CA, until all nodes trust it, and then the previous CA, until all nodes have a
//! new certificate. Each step is one transaction, so any leader can continue.

use crate::{
    credentials::{
        authority::{Authority, AuthorityError, NodeCertificate},
        fingerprint::Fingerprint,
        peer::PeerIdentity,
    },
    records::member_records::{self, AUTHORITY, MemberRecordsError, authority_key},
};
use bytes::Bytes;
use troop_store::{Guard, Key, Op, ReadView, Revision};

pub struct Authorities {
    /// The CA that currently signs certificates.
    pub active: Authority,
    pub replacement: Option<Replacement>,
}

pub enum Replacement {
    /// The new CA, which does not sign until all nodes trust it.
    Next { authority: Authority, since: Revision },
    /// The old CA's certificate as PEM; its key has been deleted. It stays trusted until all nodes have a certificate
    /// from the active CA.
    Previous { certificate: String, since: Revision },
}

/// The guards and operations of one step of a CA replacement.
pub type Step = (Vec<Guard>, Vec<Op>);

impl Authorities {
    /// The certificates of all authorities that nodes trust, as PEM.
    pub fn trusted(&self) -> Vec<&str> {
        let second = self.replacement.as_ref().map(|replacement| match replacement {
            Replacement::Next { authority, .. } => authority.certificate_pem(),
            Replacement::Previous { certificate, .. } => certificate,
        });
        std::iter::once(self.active.certificate_pem())
            .chain(second)
            .collect()
    }

    /// Signs a certificate with the active CA. The result lists all trusted CAs, starting with the signer.
    pub fn sign(
        &self,
        csr_der: &[u8],
        subject: PeerIdentity,
        now_ms: u64,
    ) -> Result<NodeCertificate, AuthorityError> {
        let signed = self.active.sign(csr_der, subject, now_ms)?;
        let trusted = self.trusted();
        Ok(NodeCertificate {
            ca_pem: trusted.iter().map(|pem| format!("{}\n", pem.trim())).collect(),
            ..signed
        })
    }

    pub fn fingerprint(&self) -> Fingerprint {
        self.active.fingerprint()
    }
}

fn next_key() -> Key {
    Key::system(AUTHORITY, b"next")
}

fn previous_key() -> Key {
    Key::system(AUTHORITY, b"previous")
}

/// Reads the cluster's CAs. Fails with [`MemberRecordsError::NoAuthority`] until this node has applied the cluster's
/// first entry.
pub fn authorities(view: &dyn ReadView) -> Result<Authorities, MemberRecordsError> {
    let active = member_records::authority(view)?;
    let next = view.get(&next_key())?.map(|row| {
        Authority::from_bytes(&row.value).map(|authority| Replacement::Next {
            authority,
            since: row.modified,
        })
    });
    let previous = view.get(&previous_key())?.map(|row| Replacement::Previous {
        certificate: String::from_utf8_lossy(&row.value).into_owned(),
        since: row.modified,
    });
    Ok(Authorities {
        active,
        replacement: next.transpose()?.or(previous),
    })
}

/// Returns the step that starts a CA replacement. Its guards fail if a replacement is already in progress.
pub fn introduce(next: &Authority) -> Step {
    let guards = vec![Guard::Absent(next_key()), Guard::Absent(previous_key())];
    let op = Op::Put {
        key: next_key(),
        value: Bytes::copy_from_slice(next.to_bytes().expose()),
    };
    (guards, vec![op])
}

/// Returns the next step of a CA replacement: either the next CA becomes the signer, or the previous CA stops being
/// trusted.
pub fn advance(active: &Authority, replacement: &Replacement) -> Step {
    match replacement {
        Replacement::Next { authority, since } => {
            let guard = Guard::RevisionIs {
                key: next_key(),
                revision: *since,
            };
            let put = |key, value: &[u8]| Op::Put {
                key,
                value: Bytes::copy_from_slice(value),
            };
            let ops = vec![
                put(authority_key(), authority.to_bytes().expose()),
                put(previous_key(), active.certificate_pem().as_bytes()),
                Op::Delete { key: next_key() },
            ];
            (vec![guard], ops)
        }
        Replacement::Previous { since, .. } => {
            let guard = Guard::RevisionIs {
                key: previous_key(),
                revision: *since,
            };
            (vec![guard], vec![Op::Delete { key: previous_key() }])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster;
    use troop_store::{MemoryStore, Outcome, RequestId, Txn, read};

    fn write(store: &MemoryStore, sequence: u64, (guards, ops): Step) -> bool {
        let txn = Txn {
            request: RequestId { client: 1, sequence },
            guards,
            ops,
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: "test".into(),
        };
        matches!(store.apply(&txn), Ok(Outcome::Applied(_)))
    }

    fn stored(store: &MemoryStore) -> Authorities {
        read(store, authorities).unwrap()
    }

    #[test]
    fn each_step_of_a_replacement_is_done_once() {
        let (old, new) = (cluster(1), cluster(1));
        let store = MemoryStore::new();
        let first = Op::Put {
            key: authority_key(),
            value: Bytes::copy_from_slice(old.to_bytes().expose()),
        };
        assert!(write(&store, 1, (Vec::new(), vec![first])));
        assert_eq!(stored(&store).trusted(), [old.certificate_pem()]);

        assert!(write(&store, 2, introduce(&new)));
        assert!(!write(&store, 3, introduce(&cluster(1))), "one at a time");
        let introduced = stored(&store);
        assert_eq!(introduced.fingerprint(), old.fingerprint());
        assert_eq!(
            introduced.trusted(),
            [old.certificate_pem(), new.certificate_pem()]
        );

        let step = || advance(&introduced.active, introduced.replacement.as_ref().unwrap());
        assert!(write(&store, 4, step()));
        assert!(!write(&store, 5, step()), "two leaders did the same step");
        assert!(!write(&store, 6, introduce(&cluster(1))), "one at a time");
        let renewing = stored(&store);
        assert_eq!(renewing.fingerprint(), new.fingerprint());
        assert_eq!(renewing.trusted(), [new.certificate_pem(), old.certificate_pem()]);

        assert!(write(
            &store,
            7,
            advance(&renewing.active, renewing.replacement.as_ref().unwrap())
        ));
        assert_eq!(stored(&store).trusted(), [new.certificate_pem()]);
        assert!(write(&store, 8, introduce(&cluster(1))));
    }
}

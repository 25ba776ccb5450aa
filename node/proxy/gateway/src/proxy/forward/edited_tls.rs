//! TLS settings towards an upstream with the client certificate or the depth of verification that a plugin chose.
//! Connections are pooled by their settings, so each worker keeps the most recent ones: equal choices share
//! connections, and others never do.

use rustls_pki_types::CertificateDer;
use std::{
    cell::RefCell,
    collections::VecDeque,
    sync::{Arc, Weak},
};
use troop_backends::UpstreamTls;
use troop_plugin_api::UpstreamEdits;

/// They are searched one by one. A request whose settings were dropped opens a new connection.
const KEPT_MAX: usize = 256;

struct Edited {
    /// The weak reference keeps the address from being used again.
    original: Weak<UpstreamTls>,
    certificates: Vec<CertificateDer<'static>>,
    depth: Option<usize>,
    tls: Arc<UpstreamTls>,
}

thread_local!(static KEPT: RefCell<VecDeque<Edited>> = const { RefCell::new(VecDeque::new()) });

#[cold]
pub(crate) fn edited(original: &Arc<UpstreamTls>, edits: &UpstreamEdits) -> Arc<UpstreamTls> {
    let (certificate, depth) = (edits.client_certificate.as_deref(), edits.tls_verify_depth);
    let certificates = certificate.map_or(&[][..], |certified| &certified.cert[..]);
    KEPT.with_borrow_mut(|kept| {
        let at = kept.iter().position(|one| {
            one.original.as_ptr() == Arc::as_ptr(original)
                && one.depth == depth
                && one.certificates == certificates
        });
        let edited = at.and_then(|at| kept.remove(at)).unwrap_or_else(|| Edited {
            original: Arc::downgrade(original),
            certificates: certificates.to_vec(),
            depth,
            tls: Arc::new(original.changed(certificate, depth)),
        });
        let tls = Arc::clone(&edited.tls);
        kept.push_front(edited);
        kept.truncate(KEPT_MAX);
        tls
    })
}

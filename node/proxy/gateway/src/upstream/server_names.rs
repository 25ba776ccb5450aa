//! Chooses the name that is sent to a backend as SNI, and the names for which its certificate is accepted.
//!
//! Every accepted name comes from the configuration or from a plugin. If a client could choose one, whoever sits between
//! troop and the backend would send a request for a name of their own, and show their valid certificate for it.

use crate::upstream::{
    context::SentName,
    picker::{PickedBackend, Picker},
    pool::TlsKey,
};
use rustls_pki_types::ServerName;
use std::sync::Arc;
use troop_backends::UpstreamTls;
use troop_client::TrustGeneration;
use troop_compiled::Service;
use troop_http::host::host_name;

/// Returns the TLS part of the connection pool key, or `None` for a service without TLS.
#[inline(always)]
pub(crate) fn tls_key<'a>(
    service: &Service,
    picker: &Picker<'_>,
    picked: &PickedBackend<'_>,
    sent: impl FnOnce() -> Option<SentName<'a>>,
) -> Option<TlsKey> {
    let upstream_tls = service.upstream_tls.as_ref()?;
    Some(key(service, upstream_tls, picker, picked, sent()))
}

fn key(
    service: &Service,
    upstream_tls: &Arc<UpstreamTls>,
    picker: &Picker<'_>,
    picked: &PickedBackend<'_>,
    sent: Option<SentName<'_>>,
) -> TlsKey {
    let (name, accepted) = match &service.tls_server_name {
        Some(name) => (Arc::clone(name), Box::default()),
        None if upstream_tls.verifies() => verified_names(service, picker, picked, sent),
        None => (
            bare(sent.map_or(&*picked.host, SentName::text)).into(),
            Box::default(),
        ),
    };
    // Kong: the service's client certificate takes precedence over the upstream's.
    let certified_keys = picked.certified_keys.as_ref();
    TlsKey {
        name,
        accepted,
        upstream_tls: Arc::clone(upstream_tls),
        certified_keys: certified_keys
            .filter(|_| !upstream_tls.has_client_certificate())
            .cloned(),
        generation: TrustGeneration::current(),
        tunnel: service.proxied.clone(),
    }
}

/// Returns the SNI and the accepted names. The list is empty if the SNI is the only accepted name.
fn verified_names(
    service: &Service,
    picker: &Picker<'_>,
    picked: &PickedBackend<'_>,
    sent: Option<SentName<'_>>,
) -> (Arc<str>, Box<[String]>) {
    let own = bare(&picked.host);
    // An invalid name would fail the attempt, and count against the backend's health.
    let sent = sent.filter(|sent| ServerName::try_from(bare(sent.text())).is_ok());
    let (name, stands_for_sent) = match sent {
        None => (own, None),
        Some(SentName::Edited(host)) => (bare(host), Some(bare(host).to_owned())),
        // A server with several certificates would answer an SNI that the route does not name with one that is not
        // accepted, so it is asked for its own.
        Some(SentName::ClientHost(host, hosts)) => match hosts.certificate_name(bare(host)) {
            Some(listed) => (bare(host), Some(listed)),
            None => (own, None),
        },
        // A stream has no other place for the name.
        Some(SentName::ClientSni(name, hosts)) => (name, hosts.certificate_name(name)),
    };
    let target = picker.last_name().filter(|(_, upstream)| upstream.is_some());
    let configured = [
        Some(own),
        target.as_ref().map(|(target, _)| &**target),
        Some(bare(&service.host_header)),
        stands_for_sent.as_deref(),
    ];
    let configured = configured.into_iter().flatten();
    if configured.clone().all(|accepted| accepted == name) {
        return (name.into(), Box::default());
    }
    (name.into(), configured.map(str::to_owned).collect())
}

/// Removes the port and the brackets from a `Host` value.
fn bare(host: &str) -> &str {
    host_name(host).trim_matches(['[', ']'])
}

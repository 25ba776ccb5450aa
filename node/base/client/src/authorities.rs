//! The CA certificates of the operating system, and the CAs with which the node verifies the servers that it calls.

use crate::trust_generation::TrustGeneration;
use arc_swap::ArcSwapOption;
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::{
    fs, io,
    sync::{Arc, LazyLock},
};
use troop_stdx::PemSource;

/// The paths of the system's CA bundle on Debian, Red Hat and Alpine.
const SYSTEM_ROOTS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

static TRUSTED: ArcSwapOption<RootCertStore> = ArcSwapOption::const_empty();

/// The CAs of [`TRUSTED`] together with the system's.
static TRUSTED_OR_SYSTEM: ArcSwapOption<RootCertStore> = ArcSwapOption::const_empty();

static SYSTEM: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| Arc::new(system_roots()));

/// Replaces the CAs with which plugins verify servers, given as PEM text. Until this is called, the system's CAs are
/// used.
pub fn trust_authorities(pem: &[u8]) {
    let roots = Arc::new(roots_of(pem));
    let mut all = RootCertStore::clone(&roots);
    let missing = SYSTEM.roots.iter().filter(|root| !roots.roots.contains(root));
    all.roots.extend(missing.cloned());
    TRUSTED_OR_SYSTEM.store(Some(Arc::new(all)));
    let before = TRUSTED.swap(Some(Arc::clone(&roots)));
    // Drop TLS connections and sessions only if the CAs really changed. Every SIGHUP rereads the files, but usually
    // just means that logs were rotated.
    if before.is_none_or(|before| before.roots != roots.roots) {
        TrustGeneration::advance();
    }
}

/// Returns the CAs with which plugins currently verify servers.
pub fn trusted_roots() -> Arc<RootCertStore> {
    TRUSTED.load_full().unwrap_or_else(|| Arc::clone(&SYSTEM))
}

/// Returns the CAs of [`trusted_roots`] together with the system's.
pub(crate) fn trusted_or_system_roots() -> Arc<RootCertStore> {
    TRUSTED_OR_SYSTEM
        .load_full()
        .unwrap_or_else(|| Arc::clone(&SYSTEM))
}

/// Loads the operating system's CA certificates. The store is empty if no CA bundle is found.
pub fn system_roots() -> RootCertStore {
    roots_of(&system_authorities())
}

/// Parses the CA certificates in a PEM text, skipping anything that is not a valid certificate.
pub fn roots_of(pem: &[u8]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    roots
}

fn system_authorities() -> Vec<u8> {
    let mut found = SYSTEM_ROOTS.iter().filter_map(|path| fs::read(path).ok());
    found.next().unwrap_or_default()
}

/// Concatenates the CA certificates in `sources` into one PEM text. If `system` is true, the system's CAs are included.
///
/// # Errors
/// Fails if a source cannot be read or contains no certificate. The error names that source.
pub fn read_authorities(system: bool, sources: &[PemSource]) -> io::Result<Vec<u8>> {
    let mut all = if system { system_authorities() } else { Vec::new() };
    for source in sources {
        let pem = match source {
            PemSource::File(path) => troop_text::read(path).map(String::into_bytes),
            PemSource::Text(text) => Ok(text.as_bytes().to_vec()),
        };
        let pem = pem.and_then(|pem| match CertificateDer::from_pem_slice(&pem) {
            Ok(_) => Ok(pem),
            Err(_) => Err(io::Error::other("no PEM certificate found")),
        });
        let pem = pem.map_err(|error| io::Error::new(error.kind(), format!("{source}: {error}")))?;
        // The previous PEM text may not end with a line break.
        all.push(b'\n');
        all.extend(pem);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_without_a_certificate_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("empty.pem");
        fs::write(&path, "").unwrap();
        for (source, reason) in [
            (PemSource::File(path), "empty.pem: no PEM certificate found"),
            (
                PemSource::File("/no/such.pem".into()),
                "/no/such.pem: No such file",
            ),
            (PemSource::Text("secret".into()), "******: no PEM"),
        ] {
            let error = read_authorities(true, &[source]).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn texts_without_a_line_break_at_their_end_are_joined() {
        let text = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let source = PemSource::Text(text.into());
        let joined = read_authorities(false, &[source.clone(), source]).unwrap();
        assert_eq!(
            CertificateDer::pem_slice_iter(&joined)
                .filter_map(Result::ok)
                .count(),
            2
        );
    }
}

//! The CA certificates that the machine trusts, and those with which the node verifies the servers that it calls.

use crate::trust_generation::TrustGeneration;
use arc_swap::ArcSwapOption;
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::{
    fs, io,
    sync::{Arc, LazyLock},
};
use troop_stdx::PemSource;

/// The paths on Debian, Red Hat and Alpine.
const SYSTEM_ROOTS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

static TRUSTED: ArcSwapOption<RootCertStore> = ArcSwapOption::const_empty();

static SYSTEM: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| Arc::new(system_roots()));

/// Sets the authorities with which plugins verify servers from now on, as PEM text. Without it these are the machine's.
pub fn trust_authorities(pem: &[u8]) {
    let roots = Arc::new(roots_of(pem));
    let before = TRUSTED.swap(Some(Arc::clone(&roots)));
    // SIGHUP reads the files again, and most often means that logs were rotated.
    if before.is_none_or(|before| before.roots != roots.roots) {
        TrustGeneration::advance();
    }
}

/// The authorities with which plugins verify servers now.
pub fn trusted_roots() -> Arc<RootCertStore> {
    TRUSTED.load_full().unwrap_or_else(|| Arc::clone(&SYSTEM))
}

/// Empty if none of the files exists.
pub fn system_roots() -> RootCertStore {
    roots_of(&system_authorities())
}

/// The authorities in a PEM text. What is no certificate is skipped.
pub fn roots_of(pem: &[u8]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).filter_map(Result::ok));
    roots
}

fn system_authorities() -> Vec<u8> {
    let mut found = SYSTEM_ROOTS.iter().filter_map(|path| fs::read(path).ok());
    found.next().unwrap_or_default()
}

/// The certificate authorities in `sources` as one PEM text, with `system` also those that the machine trusts.
///
/// # Errors
/// A source cannot be read or has no certificate. The error names it.
pub fn read_authorities(system: bool, sources: &[PemSource]) -> io::Result<Vec<u8>> {
    let mut all = if system { system_authorities() } else { Vec::new() };
    for source in sources {
        let pem = match source {
            PemSource::File(path) => troop_text::read(path, troop_text::Syntax::Pem).map(String::into_bytes),
            PemSource::Text(text) => Ok(text.as_bytes().to_vec()),
        };
        let pem = pem.and_then(|pem| match CertificateDer::from_pem_slice(&pem) {
            Ok(_) => Ok(pem),
            Err(_) => Err(io::Error::other("no PEM certificate found")),
        });
        let pem = pem.map_err(|error| io::Error::new(error.kind(), format!("{source}: {error}")))?;
        // The text before may end without a line break.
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

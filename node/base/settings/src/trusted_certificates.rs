//! The CAs that the node trusts when it connects to servers. Kong: the values are those of `lua_ssl_trusted_certificate`.

use std::path::Path;

use troop_stdx::PemSource;

use crate::value::Value;

const SYSTEM: &str = "system";

/// The values that denote the system's CA bundle: the word `system`, and its path on common distributions.
pub(crate) const SYSTEM_AUTHORITIES: [&str; 4] = [
    "system",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedCertificates {
    /// Whether the operating system's CAs are trusted.
    pub system: bool,
    pub sources: Vec<PemSource>,
}

impl TrustedCertificates {
    /// Returns whether only the system's CAs are listed. The bundle path of any common distribution counts as the
    /// system's CAs.
    pub fn is_system_only(&self) -> bool {
        let is_usual = |source: &PemSource| {
            SYSTEM_AUTHORITIES
                .iter()
                .any(|path| *source == PemSource::File(path.into()))
        };
        self.sources.iter().all(is_usual)
    }

    /// Returns a copy in which relative paths are resolved against `directory`.
    pub fn below(&self, directory: &Path) -> Self {
        TrustedCertificates {
            system: self.system,
            sources: self
                .sources
                .iter()
                .map(|source| source.below(directory))
                .collect(),
        }
    }
}

impl Value for TrustedCertificates {
    const SYNTAX: &'static str = "list of paths, inline PEM (plain or base64), or the word `system`";

    fn parse(text: &str) -> Result<Self, String> {
        let listed = <Vec<PemSource>>::parse(text)?;
        let system = PemSource::File(SYSTEM.into());
        if listed.is_empty() {
            return Err("names no certificate; system trusts those of the machine".to_owned());
        }
        Ok(TrustedCertificates {
            system: listed.contains(&system),
            sources: listed.into_iter().filter(|source| *source != system).collect(),
        })
    }

    fn show(&self) -> String {
        let system = self.system.then(|| SYSTEM.to_owned());
        let sources = self.sources.iter().map(ToString::to_string);
        system.into_iter().chain(sources).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::check;

    #[test]
    fn files_are_trusted_instead_of_or_besides_the_machines_certificates() {
        check::<TrustedCertificates>("system", Ok("system"));
        check::<TrustedCertificates>("/a.pem, system", Ok("system, /a.pem"));
        check::<TrustedCertificates>("/a.pem,b.pem", Ok("/a.pem, b.pem"));
        check::<TrustedCertificates>(",", Err("names no certificate"));
        let below = TrustedCertificates::parse("b.pem")
            .unwrap()
            .below(Path::new("/data"));
        assert_eq!((below.system, below.show().as_str()), (false, "/data/b.pem"));
    }
}

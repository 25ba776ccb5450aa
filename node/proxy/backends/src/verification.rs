//! TLS settings for upstream connections: the verification of the upstream's certificate, and the client certificate.
//!
//! The certificate is verified unless the service or the settings turn that off. It must be for an expected name, and
//! chain to one of the service's CAs, or to a default CA if the service has none.

use crate::{
    certified_keys::{CertifiedKeys, CurrentKeys},
    options::{DefaultAuthorities, VerificationDefaults},
};
use rustls::{
    ClientConfig, RootCertStore, SignatureScheme,
    client::{ResolvesClientCert, Resumption, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use std::{
    fmt, io,
    net::IpAddr,
    sync::{Arc, OnceLock},
};
use troop_client::{
    Chain, OtherNames, ResumingConfig, no_verification, system_roots, tls_provider, verifier,
};

pub enum Verification {
    Disabled,
    /// The certificate must chain to one of these CAs, through at most `depth` intermediate certificates if that is set.
    Chain {
        authorities: Authorities,
        depth: Option<usize>,
        other_names: OtherNames,
    },
}

pub enum Authorities {
    System,
    /// The CAs that the node trusts for the servers that plugins call.
    Trusted,
    TrustedOrSystem,
    /// The given CA certificates, in DER.
    Custom(Vec<CertificateDer<'static>>),
}

/// The TLS settings for connections to an upstream. Pooled connections are keyed by these settings, so after a change
/// no request uses a connection that was verified with the old ones. Kong keeps using such connections.
pub struct UpstreamTls {
    config: ResumingConfig,
    /// Whether the client certificate in these settings is usable, or `None` if they have none.
    client_certificate_is_usable: Option<bool>,
    /// The check of the upstream's certificate, or `None` if verification is off.
    chain: Option<Chain>,
    /// A copy of these settings with the opposite value of [`UpstreamTls::verifies`], created on first use.
    other: OnceLock<Arc<UpstreamTls>>,
}

impl UpstreamTls {
    /// Creates the TLS settings. `certified_keys` is the client certificate, and `default_keys` is used if there is
    /// none.
    pub fn new(
        verification: Verification,
        certified_keys: Option<Arc<CertifiedKeys>>,
        default_keys: Option<CurrentKeys>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, rustls::Error> {
        let chain = match verification {
            Verification::Disabled => None,
            Verification::Chain {
                authorities,
                depth,
                other_names,
            } => Some(authorities.chain().at_most(depth).or_named(other_names)),
        };
        let config = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier_for(chain.as_ref()));
        let client_certificate_is_usable = certified_keys.as_ref().map(|keys| keys.is_usable());
        let client_certificate = match (certified_keys, default_keys) {
            (Some(keys), _) => Some(ClientCertificate::Configured(keys)),
            (None, default) => default.map(ClientCertificate::Default),
        };
        let config = match client_certificate {
            Some(certificate) => config.with_client_cert_resolver(Arc::new(certificate)),
            None => config.with_no_client_auth(),
        };
        Ok(UpstreamTls {
            config: ResumingConfig::new(config),
            client_certificate_is_usable,
            chain,
            other: OnceLock::new(),
        })
    }

    /// Whether the upstream's certificate is verified.
    pub fn verifies(&self) -> bool {
        self.chain.is_some()
    }

    /// Whether these settings include a client certificate, which takes precedence over the upstream entity's.
    pub fn has_client_certificate(&self) -> bool {
        self.client_certificate_is_usable.is_some()
    }

    /// Whether the client certificate that would be sent is unusable. `certified_keys` is the fallback certificate, as
    /// for [`UpstreamTls::config`].
    pub fn lacks_client_certificate(&self, certified_keys: Option<&Arc<CertifiedKeys>>) -> bool {
        let is_usable = self.client_certificate_is_usable;
        is_usable.or_else(|| certified_keys.map(|keys| keys.is_usable())) == Some(false)
    }

    /// Returns these settings with verification turned on or off. If it is turned on here, certificates are verified as
    /// in [`DefaultTls`].
    pub fn verifying(self: &Arc<Self>, verify: bool, default: &DefaultTls) -> Arc<UpstreamTls> {
        if self.verifies() == verify {
            return Arc::clone(self);
        }
        let other = || Arc::new(self.with(default.upstream_tls(verify).chain.clone(), None));
        Arc::clone(self.other.get_or_init(other))
    }

    /// Returns a copy of these settings with another client certificate or another verification depth.
    pub fn changed(&self, certificate: Option<&CertifiedKey>, depth: Option<usize>) -> UpstreamTls {
        let chain = match (self.chain.clone(), depth) {
            (Some(chain), Some(_)) => Some(chain.at_most(depth)),
            (chain, _) => chain,
        };
        self.with(chain, certificate)
    }

    /// Returns a copy of these settings that accepts a certificate for one of `hosts`, whatever name is sent as SNI.
    pub fn expecting(&self, hosts: &[String]) -> UpstreamTls {
        self.with(self.chain.clone().map(|chain| chain.expecting(hosts)), None)
    }

    fn with(&self, chain: Option<Chain>, certificate: Option<&CertifiedKey>) -> UpstreamTls {
        let mut config = ClientConfig::clone(&self.config.current());
        config
            .dangerous()
            .set_certificate_verifier(verifier_for(chain.as_ref()));
        if let Some(certificate) = certificate {
            let keys = Arc::new(CertifiedKeys::new(certificate.clone()));
            config.client_auth_cert_resolver = Arc::new(ClientCertificate::Configured(keys));
        }
        UpstreamTls {
            config: ResumingConfig::new(config),
            client_certificate_is_usable: certificate.map(|_| true).or(self.client_certificate_is_usable),
            chain,
            other: OnceLock::new(),
        }
    }

    /// Returns the rustls configuration for a handshake that offers `protocol` through ALPN. `certified_keys` is used
    /// as the client certificate if these settings have none.
    pub fn config(
        &self,
        certified_keys: Option<&Arc<CertifiedKeys>>,
        protocol: Option<&[u8]>,
    ) -> Arc<ClientConfig> {
        let certified_keys = certified_keys.filter(|_| !self.has_client_certificate());
        let current = self.config.current();
        if certified_keys.is_none() && protocol.is_none() {
            return current;
        }
        let mut config = ClientConfig::clone(&current);
        if let Some(certified_keys) = certified_keys {
            let certificate = ClientCertificate::Configured(Arc::clone(certified_keys));
            config.client_auth_cert_resolver = Arc::new(certificate);
            // Disable resumption, because a resumed session would keep the first connection's client certificate.
            config.resumption = Resumption::disabled();
        }
        config.alpn_protocols = protocol.into_iter().map(<[u8]>::to_vec).collect();
        Arc::new(config)
    }
}

fn verifier_for(chain: Option<&Chain>) -> Arc<dyn ServerCertVerifier> {
    chain.cloned().map_or_else(no_verification, verifier)
}

impl fmt::Debug for UpstreamTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpstreamTls").finish_non_exhaustive()
    }
}

impl Authorities {
    /// Returns the CAs for services that specify none.
    pub fn by_default(defaults: &VerificationDefaults) -> Self {
        match &defaults.authorities {
            DefaultAuthorities::TrustedOrSystem => Authorities::TrustedOrSystem,
            DefaultAuthorities::System => Authorities::System,
            DefaultAuthorities::Pem(pem) => {
                Authorities::Custom(CertificateDer::pem_slice_iter(pem).flatten().collect())
            }
        }
    }

    fn chain(self) -> Chain {
        match self {
            Authorities::System => Chain::to(system_roots()),
            Authorities::TrustedOrSystem => Chain::to_trusted_or_system(),
            Authorities::Trusted => Chain::to_trusted(),
            Authorities::Custom(certificates) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(certificates);
                Chain::to(roots)
            }
        }
    }
}

/// Sends the same client certificate to every server.
enum ClientCertificate {
    Configured(Arc<CertifiedKeys>),
    Default(CurrentKeys),
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _roots: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        match self {
            ClientCertificate::Configured(keys) => keys.key_for(schemes).cloned(),
            ClientCertificate::Default(keys) => keys.load().key_for(schemes).cloned(),
        }
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientCertificate")
    }
}

/// The upstream TLS settings for connections that have no service-level settings: health checks, and requests that a
/// plugin switches to TLS.
pub struct DefaultTls {
    verified: Arc<UpstreamTls>,
    unverified: Arc<UpstreamTls>,
    /// The settings for `https` services whose TLS fields are null.
    of_services: Arc<UpstreamTls>,
}

impl DefaultTls {
    /// Creates the default settings. Kong: certificates are verified against the CAs in `trusted_certificates`, and
    /// verification always fails if there are none.
    pub fn load(certified_keys: Option<CurrentKeys>) -> Result<Self, rustls::Error> {
        let provider = Arc::new(tls_provider());
        let verification = Verification::Chain {
            authorities: Authorities::Trusted,
            depth: None,
            other_names: OtherNames::default(),
        };
        let verified = Arc::new(UpstreamTls::new(
            verification,
            None,
            certified_keys.clone(),
            &provider,
        )?);
        let unverified = UpstreamTls::new(Verification::Disabled, None, certified_keys, &provider)?;
        Ok(DefaultTls {
            of_services: Arc::clone(&verified),
            verified,
            unverified: Arc::new(unverified),
        })
    }

    pub fn with_service_defaults(
        mut self,
        defaults: &VerificationDefaults,
        certified_keys: Option<CurrentKeys>,
    ) -> Result<Self, rustls::Error> {
        if defaults.verify {
            let verification = Verification::Chain {
                authorities: Authorities::by_default(defaults),
                depth: defaults.depth,
                other_names: OtherNames::default(),
            };
            let provider = Arc::new(tls_provider());
            self.of_services = Arc::new(UpstreamTls::new(verification, None, certified_keys, &provider)?);
        } else {
            self.of_services = Arc::clone(&self.unverified);
        }
        Ok(self)
    }

    /// Returns the settings for a service without TLS to which a plugin sends a request over TLS.
    pub fn of_service(&self) -> &Arc<UpstreamTls> {
        &self.of_services
    }

    pub fn upstream_tls(&self, verify: bool) -> &Arc<UpstreamTls> {
        if verify { &self.verified } else { &self.unverified }
    }
}

/// The server name for TLS, from a host name or address. Without verification, a name that is invalid in TLS
/// is replaced by the address, so that no SNI is sent.
pub fn tls_server_name(host: &str, verify: bool, address: IpAddr) -> io::Result<ServerName<'static>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(ServerName::IpAddress(address.into()));
    }
    match ServerName::try_from(host.to_owned()) {
        Ok(name) => Ok(name),
        Err(_) if !verify => Ok(ServerName::IpAddress(address.into())),
        Err(_) => Err(io::Error::new(io::ErrorKind::InvalidInput, "invalid server name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_server_name_is_an_error_only_with_verification() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let name = |host, verify| tls_server_name(host, verify, address).ok();
        assert_eq!(name("a.test", true), ServerName::try_from("a.test").ok());
        assert_eq!(name("::1", true), ServerName::try_from("::1").ok());
        assert_eq!(
            name("a..test", false),
            Some(ServerName::IpAddress(address.into()))
        );
        assert_eq!(name("a..test", true), None);
    }
}

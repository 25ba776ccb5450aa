//! TLS for client connections: certificate selection by SNI, ALPN and session resumption.
//!
//! A certificate added to the configuration is used from the next handshake on. If none matches the name, the node's
//! default certificate is used, which comes from files or is self-signed, as in Kong. Session tickets are encrypted
//! with rotating keys that all workers share, and are valid only for the name and certificate they were issued for.

mod bound_tickets;
pub(crate) mod counting;
pub(crate) mod default_certificate;
mod openssl_names;
mod parameters;
mod quic;

use crate::{
    client_authorities::ClientAuthorities,
    downstream::{
        client_hello,
        tls::{
            bound_tickets::with_bound_tickets,
            default_certificate::{CertificateError, NodeCertificates},
            parameters::TlsParameters,
        },
    },
    options::TlsOptions,
    proxy::client::tls::TlsInfo,
};
use arc_swap::ArcSwap;
use rustls::{
    DistinguishedName, ServerConfig,
    server::{ClientHello, ResolvesServerCert, danger::ClientCertVerifier},
    sign::CertifiedKey,
};
use std::{fmt, io, sync::Arc};
use tokio_rustls::server::TlsStream;
use troop_compiled::{AnyCertificate, CertificateSources, CompiledConfig, ListenerTls};
use troop_plugin_api::HandshakeOptions;
use troop_runtime::Socket;

/// The ALPN identifiers of the HTTP versions.
const HTTP_2: &[u8] = b"h2";

const HTTP_3: &[u8] = b"h3";

const HTTP_11: &[u8] = b"http/1.1";

/// The ALPN identifier that a certificate authority uses for the ACME TLS-ALPN-01 challenge (RFC 8737).
const ACME: &[u8] = b"acme-tls/1";

#[derive(Clone)]
pub(crate) struct TlsAcceptor {
    plain: AcceptorPair,
    /// The acceptors that request a client certificate.
    client_auth: AcceptorPair,
    /// The TLS parameters from which `client_auth` was built.
    client_auth_parameters: Arc<TlsParameters>,
    sources: CertificateSources,
    resolver: Arc<SniResolver>,
    /// The TLS settings of the listener entity, or `None` on ports that are configured in the node's settings.
    listener: Option<Arc<ListenerTls>>,
    /// The ALPN protocols that a stream route specifies, if any.
    alpn: Option<Arc<[String]>>,
}

#[derive(Clone)]
struct AcceptorPair {
    with_sni: tokio_rustls::TlsAcceptor,
    /// The acceptor that ignores the SNI. It is used for server names with upper-case letters, which match no
    /// certificate.
    without_sni: tokio_rustls::TlsAcceptor,
}

pub(crate) struct TlsAcceptors {
    pub node_certificates: Arc<NodeCertificates>,
    http2_or_http1: TlsAcceptor,
    http1_only: TlsAcceptor,
    http3: TlsAcceptor,
    /// The acceptor for TCP stream routes. It negotiates no ALPN protocol unless the route lists some.
    any_protocol: TlsAcceptor,
}

impl TlsAcceptors {
    /// Creates the acceptors. Each handshake takes its certificate from the configuration that is current at that time,
    /// and falls back to `sources`.
    pub fn new(
        options: &TlsOptions,
        config_store: &Arc<ArcSwap<CompiledConfig>>,
        sources: &CertificateSources,
    ) -> Result<Arc<Self>, CertificateError> {
        let parameters = TlsParameters::new(options)?;
        let node_certificates = NodeCertificates::read(&options.certificates, &parameters.provider)?;
        // Separate parameters mean separate ticket keys, so a session that began without a client certificate cannot be
        // resumed where one is requested.
        let client_auth_parameters = Arc::new(TlsParameters::new(options)?);
        let resolver = Arc::new(SniResolver {
            config: Arc::clone(config_store),
            default: Arc::clone(&node_certificates),
            sources: sources.clone(),
            with_sni: true,
        });
        let config = |with_sni, asks| -> Result<ServerConfig, CertificateError> {
            let parameters = if asks {
                &*client_auth_parameters
            } else {
                &parameters
            };
            let resolver = SniResolver {
                with_sni,
                ..SniResolver::clone(&resolver)
            };
            let builder = parameters.config_builder()?;
            let builder = if asks {
                builder.with_client_cert_verifier(any_certificate(parameters, Vec::new()))
            } else {
                builder.with_no_client_auth()
            };
            let mut config = builder.with_cert_resolver(Arc::new(resolver));
            parameters.apply(&mut config);
            Ok(config)
        };
        let plain = (config(true, false)?, config(false, false)?);
        let client_auth = (config(true, true)?, config(false, true)?);
        let with_protocols = |protocols: &[&[u8]]| {
            let acceptor = |config: &ServerConfig| {
                let mut config = config.clone();
                config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
                tokio_rustls::TlsAcceptor::from(Arc::new(config))
            };
            let pair = |(with_sni, without_sni): &(ServerConfig, ServerConfig)| AcceptorPair {
                with_sni: acceptor(with_sni),
                without_sni: acceptor(without_sni),
            };
            TlsAcceptor {
                plain: pair(&plain),
                client_auth: pair(&client_auth),
                client_auth_parameters: Arc::clone(&client_auth_parameters),
                sources: sources.clone(),
                resolver: Arc::clone(&resolver),
                listener: None,
                alpn: None,
            }
        };
        Ok(Arc::new(TlsAcceptors {
            node_certificates,
            http2_or_http1: with_protocols(&[HTTP_2, HTTP_11, ACME]),
            http1_only: with_protocols(&[HTTP_11, ACME]),
            http3: with_protocols(&[HTTP_3]),
            // No stream plugin needs a client certificate.
            any_protocol: TlsAcceptor {
                sources: CertificateSources::default(),
                ..with_protocols(&[])
            },
        }))
    }

    pub fn for_streams(&self) -> TlsAcceptor {
        self.any_protocol.clone()
    }

    pub fn for_quic(&self) -> TlsAcceptor {
        self.http3.clone()
    }

    pub fn for_http(&self, http2: bool) -> TlsAcceptor {
        if http2 {
            &self.http2_or_http1
        } else {
            &self.http1_only
        }
        .clone()
    }
}

impl TlsAcceptor {
    /// Returns an acceptor that uses the certificates and the client verification of `listener`.
    pub fn with_listener(self, listener: Arc<ListenerTls>) -> TlsAcceptor {
        TlsAcceptor {
            listener: Some(listener),
            ..self
        }
    }

    /// Returns an acceptor that negotiates one of the given ALPN protocols. A client that offers only other protocols
    /// is rejected (RFC 7301 §3.2).
    pub fn with_alpn(self, alpn: Option<Arc<[String]>>) -> TlsAcceptor {
        TlsAcceptor { alpn, ..self }
    }

    /// Performs the TLS handshake. `admit` is called with the SNI. It returns the handshake options and the CA names to
    /// list in a client certificate request, or `None` to reject the connection.
    pub async fn accept(
        &self,
        stream: Socket,
        connection: u64,
        admit: impl FnOnce(Option<&str>) -> Option<(HandshakeOptions, Vec<DistinguishedName>)>,
    ) -> io::Result<(TlsStream<Socket>, TlsInfo)> {
        let sni = client_hello::ClientHello::peek(&stream).await.sni;
        let Some((options, authorities)) = admit(sni.as_deref()) else {
            return Err(io::Error::other("refused by a plugin"));
        };
        let mixed_case = sni.filter(|name| name.bytes().any(|byte| byte.is_ascii_uppercase()));
        let asks = options.asks_client || self.is_asked_by_a_source(connection);
        let pair = if asks { &self.client_auth } else { &self.plain };
        let acceptor = if mixed_case.is_some() {
            &pair.without_sni
        } else {
            &pair.with_sni
        };
        let of_share = self.of_share(acceptor.config(), connection, mixed_case.is_none());
        let common = of_share.as_ref().unwrap_or(acceptor.config());
        let is_verified = self.listener.as_ref().is_some_and(|tls| tls.verifier.is_some());
        let adapted = self.adapted(common, authorities).map_err(io::Error::other)?;
        let config = adapted.as_ref().unwrap_or(common);
        // Disable resumption where client certificates are verified, because a resumed session is not verified again
        // and may have begun on another listener.
        let config = if options.without_resumption || is_verified {
            Arc::new(parameters::without_tickets(config))
        } else {
            with_bound_tickets(config)
        };
        let stream = tokio_rustls::TlsAcceptor::from(config).accept(stream).await?;
        let (_, session) = stream.get_ref();
        let suite = session.negotiated_cipher_suite().map(|suite| suite.suite());
        let info = TlsInfo {
            protocol: openssl_names::protocol(session.protocol_version()),
            cipher: openssl_names::cipher(suite),
            http2: session.alpn_protocol() == Some(HTTP_2),
            asked_for_certificate: asks || is_verified,
            certificates: session
                .peer_certificates()
                .into_iter()
                .flatten()
                .map(|certificate| certificate.to_vec())
                .collect(),
            sni: mixed_case.or_else(|| session.server_name().map(str::to_owned)),
        };
        Ok((stream, info))
    }

    pub fn is_asked_by_a_source(&self, connection: u64) -> bool {
        let config = self.resolver.config.load();
        let mut sources = self
            .sources
            .in_use(config.share_of(connection, 1).unwrap_or(&config));
        sources.any(|source| source.asks_clients())
    }

    /// Returns a TLS configuration that uses the certificates of a pending roll-out. Returns `None` unless the
    /// connection with this number is among those that get the roll-out.
    fn of_share(&self, common: &ServerConfig, connection: u64, with_sni: bool) -> Option<Arc<ServerConfig>> {
        let pending = Arc::clone(self.resolver.config.load().share_of(connection, 1)?);
        let mut config = common.clone();
        config.cert_resolver = Arc::new(SniResolver {
            config: Arc::new(ArcSwap::new(pending)),
            with_sni,
            ..SniResolver::clone(&self.resolver)
        });
        Some(Arc::new(config))
    }

    /// Returns a copy of `common` with the listener's certificates and verifier, the route's ALPN protocols, and
    /// `authorities` as the CA names for the client certificate request. Returns `None` if none of these apply.
    fn adapted(
        &self,
        common: &ServerConfig,
        authorities: Vec<DistinguishedName>,
    ) -> Result<Option<Arc<ServerConfig>>, CertificateError> {
        let listener = self.listener.as_deref();
        let certificates = listener.and_then(|tls| tls.certificates.clone());
        let mut config = match listener.and_then(|tls| tls.verifier.clone()) {
            Some(verifier) => self.with_verifier(common, verifier)?,
            None if !authorities.is_empty() => {
                self.with_verifier(common, any_certificate(&self.client_auth_parameters, authorities))?
            }
            None if certificates.is_some() || self.alpn.is_some() => common.clone(),
            None => return Ok(None),
        };
        if let Some(certificates) = certificates {
            config.cert_resolver = certificates;
        }
        if let Some(names) = &self.alpn {
            config.alpn_protocols = names.iter().map(|name| name.as_bytes().to_vec()).collect();
        }
        Ok(Some(Arc::new(config)))
    }

    /// Rebuilds the TLS configuration `client_auth` with another client certificate verifier. rustls does not allow
    /// replacing the verifier of an existing configuration.
    fn with_verifier(
        &self,
        client_auth: &ServerConfig,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerConfig, CertificateError> {
        let parameters = &self.client_auth_parameters;
        let mut config = parameters
            .config_builder()?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(&client_auth.cert_resolver));
        parameters.apply(&mut config);
        config.alpn_protocols.clone_from(&client_auth.alpn_protocols);
        Ok(config)
    }
}

fn any_certificate(parameters: &TlsParameters, authorities: Vec<DistinguishedName>) -> Arc<AnyCertificate> {
    Arc::new(AnyCertificate {
        provider: Arc::clone(&parameters.provider),
        authorities,
    })
}

/// Builds the TLS configuration for the node's management APIs, which serve one certificate for all names. If
/// `client_authorities` is given, clients need a certificate from one of those CAs. The second result is the handle for
/// reloading the certificate files.
///
/// # Errors
/// [`CertificateError`] names the file that cannot be used.
pub fn api_tls_config(
    options: &TlsOptions,
    client_authorities: Option<&Arc<ClientAuthorities>>,
) -> Result<(ServerConfig, Arc<NodeCertificates>), CertificateError> {
    let parameters = TlsParameters::new(options)?;
    let node_certificates = NodeCertificates::read(&options.certificates, &parameters.provider)?;
    let config = parameters.config_builder()?;
    let config = match client_authorities {
        None => config.with_no_client_auth(),
        Some(authorities) => config.with_client_cert_verifier(authorities.clone()),
    };
    let resolver = SingleCertificate(Arc::clone(&node_certificates));
    let mut config = config.with_cert_resolver(Arc::new(resolver));
    parameters.apply(&mut config);
    if client_authorities.is_some() {
        // Disable resumption, because a resumed session would keep accepting a certificate from a CA that has since
        // been replaced.
        config = parameters::without_tickets(&config);
    }
    Ok((config, node_certificates))
}

/// A resolver that returns the node's default certificate for every server name.
struct SingleCertificate(Arc<NodeCertificates>);

impl ResolvesServerCert for SingleCertificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.key_for(hello.signature_schemes())
    }
}

impl fmt::Debug for SingleCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SingleCertificate")
    }
}

#[derive(Clone)]
struct SniResolver {
    config: Arc<ArcSwap<CompiledConfig>>,
    default: Arc<NodeCertificates>,
    sources: CertificateSources,
    with_sni: bool,
}

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let config = self.config.load();
        let name = hello.server_name().filter(|_| self.with_sni);
        let mut protocols = hello.alpn().into_iter().flatten();
        if protocols.any(|protocol| protocol == ACME) {
            // Use the pending configuration of a roll-out, if any, because the CA's connection may not be among those
            // that get the roll-out.
            let mut sources = self.sources.in_use(config.pending().unwrap_or(&config));
            return sources.find_map(|source| source.challenge(name?));
        }
        let schemes = hello.signature_schemes();
        let of_sources = || {
            self.sources
                .in_use(&config)
                .find_map(|source| source.certificate(name?))
        };
        let Some(closest) = config.certificates.find(name) else {
            return of_sources().or_else(|| self.default.key_for(schemes));
        };
        let now_s = troop_stdx::clock::now_s();
        if closest.is_out_of_date(now_s) {
            let wider = name.and_then(|name| config.certificates.find_valid(name, now_s));
            let valid = wider
                .and_then(|keys| keys.key_for(schemes).cloned())
                .or_else(of_sources)
                .or_else(|| self.default.valid_key_for(name?, schemes, now_s));
            if valid.is_some() {
                return valid;
            }
        }
        closest.key_for(schemes).cloned()
    }
}

impl fmt::Debug for SniResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SniResolver")
    }
}

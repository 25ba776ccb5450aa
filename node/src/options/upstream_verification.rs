//! Reads the default TLS verification settings for upstream connections, which apply to services that do not set their
//! own.

use anyhow::{Context as _, Result};
use std::{io, path::Path};
use troop_client::read_authorities;
use troop_gateway::{DefaultAuthorities, UpstreamVerification, VerificationDefaults};
use troop_settings::{Settings, TrustedCertificates};

/// Builds the default TLS verification options for upstream connections.
///
/// # Errors
/// Fails if a CA file cannot be read or contains no certificate.
pub fn read(settings: &Settings) -> Result<UpstreamVerification> {
    Ok(UpstreamVerification {
        https: VerificationDefaults {
            verify: settings.upstream_tls_verify,
            depth: Some(settings.upstream_tls_verify_depth),
            authorities: authorities(
                settings.upstream_tls_trusted_certificates.as_ref(),
                &settings.data_dir,
            )
            .context("upstream_tls_trusted_certificates")?,
        },
        tls: VerificationDefaults {
            verify: settings.stream_tls_verify,
            depth: Some(settings.stream_tls_verify_depth),
            authorities: authorities(
                settings.stream_tls_trusted_certificates.as_ref(),
                &settings.data_dir,
            )
            .context("stream_tls_trusted_certificates")?,
        },
    })
}

fn authorities(setting: Option<&TrustedCertificates>, data_dir: &Path) -> io::Result<DefaultAuthorities> {
    Ok(match setting {
        None => DefaultAuthorities::TrustedOrSystem,
        Some(trusted) if trusted.is_system_only() => DefaultAuthorities::System,
        Some(trusted) => {
            let trusted = trusted.below(data_dir);
            DefaultAuthorities::Pem(read_authorities(trusted.system, &trusted.sources)?.into())
        }
    })
}

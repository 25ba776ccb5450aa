//! Sets the certificate headers, in the formats of nginx's `ssl_client_*` variables. The gateway has already removed
//! any values that the client sent in these headers, even on a connection without TLS.

use crate::{mtls_auth::subject::pem, users::holder};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use http::HeaderName;
use serde::Deserialize;
use troop_plugin_api::{AccessResult, Exchange, Handler, Misconfigured, Phases};
use troop_plugins_shared::config::named_header;
use troop_schema::pki::distinguished_name;
use troop_web::query;

#[derive(Deserialize)]
pub(super) struct Config {
    inject_client_cert_details: bool,
    client_cert_header_name: String,
    client_serial_header_name: String,
    client_cert_issuer_dn_header_name: String,
    client_cert_subject_dn_header_name: String,
    client_cert_fingerprint_header_name: String,
}

pub(super) struct CertificateHeaders {
    injects: bool,
    /// The header names for the certificate chain, the fingerprint, the serial number, the issuer and the subject, in
    /// this order.
    names: [HeaderName; 5],
}

impl CertificateHeaders {
    pub fn configure(config: Config) -> Result<Self, Misconfigured> {
        Ok(CertificateHeaders {
            injects: config.inject_client_cert_details,
            names: [
                named_header("client_cert_header_name", &config.client_cert_header_name)?,
                named_header(
                    "client_cert_fingerprint_header_name",
                    &config.client_cert_fingerprint_header_name,
                )?,
                named_header("client_serial_header_name", &config.client_serial_header_name)?,
                named_header(
                    "client_cert_issuer_dn_header_name",
                    &config.client_cert_issuer_dn_header_name,
                )?,
                named_header(
                    "client_cert_subject_dn_header_name",
                    &config.client_cert_subject_dn_header_name,
                )?,
            ],
        })
    }
}

impl Handler for CertificateHeaders {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn identity_headers(&self) -> &[HeaderName] {
        &self.names
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let sent = exchange.info.tls.map(|tls| tls.certificates).unwrap_or_default();
        let Some(client_cert) = sent.first().filter(|_| self.injects) else {
            return AccessResult::CONTINUE;
        };
        exchange.vouch_for(holder("tls-metadata-headers", "", client_cert));
        let mut set = |name: &HeaderName, text: String| {
            // An empty value, such as an empty distinguished name, sets no header.
            if let Some(value) = troop_stdx::header_value(text)
                .ok()
                .filter(|value| !value.is_empty())
            {
                exchange.request.set_header(name, value);
            }
        };
        let [certificates, fingerprint, serial, issuer, subject] = &self.names;
        let chain: String = sent.iter().map(Vec::as_slice).map(pem).collect();
        set(certificates, query::encoded(&chain));
        set(
            fingerprint,
            hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, client_cert)),
        );
        // If the certificate cannot be parsed, these headers are omitted. The service can still inspect the certificate
        // itself.
        if let Ok((_, parsed)) = x509_parser::parse_x509_certificate(client_cert) {
            set(serial, serial_text(parsed.raw_serial()));
            set(issuer, distinguished_name(parsed.issuer()));
            set(subject, distinguished_name(parsed.subject()));
        }
        AccessResult::CONTINUE
    }
}

/// Formats a serial number in upper-case hex, without the leading zero byte that keeps it positive in DER.
fn serial_text(raw: &[u8]) -> String {
    hex::encode_upper(
        raw.strip_prefix(b"\0")
            .filter(|rest| !rest.is_empty())
            .unwrap_or(raw),
    )
}

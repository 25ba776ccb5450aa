//! `tls-metadata-headers`: sends details of the client certificate to the service in headers. Another plugin has to
//! request the certificate, and this plugin does not verify it.

mod handler;

use super::authorizer_headers::is_transferable;
use http::HeaderName;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{Category, Check, Descriptor, Effect, Field, PluginSchema, Property};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Transforms)
    .summary("The service gets the client's TLS certificate.")
    .replaceable()
    .properties(&[Property::FailsClosed, Property::AffectsHandshakes]);

pub struct TlsMetadataHeaders;

impl Plugin for TlsMetadataHeaders {
    fn name(&self) -> &'static str {
        "tls-metadata-headers"
    }

    fn priority(&self) -> i32 {
        996
    }

    fn schema(&self) -> PluginSchema {
        let fields = vec![
            (
                "inject_client_cert_details",
                flag(false).describe(
                    "Whether details of the client certificate are sent to the service in headers. If the \
                     client itself sends any of these headers, they are always removed.",
                ),
            ),
            (
                "client_cert_header_name",
                header("X-Client-Cert")
                    .describe("Header for the client certificate and its chain, as percent-encoded PEM."),
            ),
            (
                "client_serial_header_name",
                header("X-Client-Cert-Serial").describe("Header for the client certificate's serial number."),
            ),
            (
                "client_cert_issuer_dn_header_name",
                header("X-Client-Cert-Issuer-DN")
                    .describe("Header for the distinguished name of the client certificate's issuer."),
            ),
            (
                "client_cert_subject_dn_header_name",
                header("X-Client-Cert-Subject-DN")
                    .describe("Header for the distinguished name of the client certificate's subject."),
            ),
            (
                "client_cert_fingerprint_header_name",
                header("X-Client-Cert-Fingerprint")
                    .describe("Header for the client certificate's SHA-1 fingerprint."),
            ),
        ];
        // Kong also allows the protocol `tls`, but a TLS stream has no headers to set.
        PluginSchema::new(self.name(), fields)
            .protocols(["grpcs", "https"])
            .without_consumer()
            .check(Check::Distinct(vec![
                "config.client_cert_header_name",
                "config.client_serial_header_name",
                "config.client_cert_issuer_dn_header_name",
                "config.client_cert_subject_dn_header_name",
                "config.client_cert_fingerprint_header_name",
            ]))
            .described(DESCRIPTOR)
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(handler::CertificateHeaders::configure(
            setup.read(self)?,
        )?))
    }
}

fn header(default: &'static str) -> Field {
    Field::string().required().default(default).custom(|name| {
        let name = name.as_str().unwrap_or_default();
        match HeaderName::try_from(name) {
            Ok(name) if is_transferable(&name) => Ok(()),
            _ => Err(format!("'{name}' cannot be the name of this header").into()),
        }
    })
}

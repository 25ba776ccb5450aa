//! Maps subject names in client certificates to consumers, for the `mtls-auth` plugin. A name is unique per CA.

use crate::{access::Access, entity::Entity, field::Field, typedef};

pub(crate) fn table() -> Entity {
    Entity::table(
        "mtls_auth_credentials",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("consumer", typedef::owner()),
            (
                "subject_name",
                Field::string()
                    .required()
                    .access(Access::Credential(|_| true))
                    .describe(
                        "A subject alternative name (SAN) of the client certificate, or the common name of a \
                     certificate without SANs.",
                    ),
            ),
            (
                "ca_certificate",
                typedef::deleted_with("ca_certificates").identifying().describe(
                    "CA that must be in the client certificate's chain. If null, any CA that the plugin \
                     trusts is accepted.",
                ),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .of_credentials()
    .at("mtls-auths")
    .nested_at("mtls-auth")
    .cached_by(vec!["subject_name", "ca_certificate"])
}

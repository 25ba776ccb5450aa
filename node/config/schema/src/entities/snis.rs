//! SNIs: the server names for which a certificate is presented.
//!
//! A name may begin or end with `*`, and belongs to exactly one certificate. If several names match, the most specific
//! name wins.

use crate::{entity::Entity, hazard::Risk, typedef};

pub(crate) fn table() -> Entity {
    Entity::table(
        "snis",
        vec![
            ("id", typedef::id()),
            (
                "name",
                typedef::wildcard_host().required().unique().describe(
                    "Server name that clients request in the TLS handshake. The name may begin or end with \
                     `*`.",
                ),
            ),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            ("tags", typedef::tags()),
            (
                "certificate",
                typedef::deleted_with("certificates")
                    .required()
                    .describe("Certificate that is presented for this name."),
            ),
        ],
    )
    .risks(&[Risk::Backend, Risk::Certificates])
    .found_by("name")
    .pathless("certificate")
}

//! Sessions of logged-in users that are stored in the cluster instead of a cookie.

use crate::{entity::Entity, field::Field, typedef};

pub(crate) fn table() -> Entity {
    Entity::table(
        "sessions",
        vec![
            ("id", typedef::id()),
            (
                "session_id",
                Field::string()
                    .unique()
                    .required()
                    .describe("Id of the session, which the session cookie contains."),
            ),
            (
                "expires",
                Field::integer().describe("Expiry of the session, in seconds since 1970."),
            ),
            (
                "data",
                Field::string().secret().describe("Content of the session."),
            ),
            ("created_at", typedef::created_at()),
        ],
    )
    .of_credentials()
    .found_by("session_id")
    .cached_by(vec!["session_id"])
    .with_ttl()
    .made_at_run_time()
}

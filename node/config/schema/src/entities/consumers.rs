//! Consumers: the clients that plugins authenticate. At least one of `username` and `custom_id` must be set.

use crate::{
    check::Check,
    entity::Entity,
    field::Field,
    hazard::{Admission, Risk},
    traffic::TrafficEffect,
    typedef,
};

pub(crate) fn table() -> Entity {
    Entity::table(
        "consumers",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "username",
                Field::string()
                    .unique()
                    .describe("Name of the consumer. Required unless `custom_id` is set."),
            ),
            (
                "custom_id",
                Field::string()
                    .unique()
                    .describe("Id of the consumer in another system. Required unless `username` is set."),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .admits(Admission::Caller)
    .risks_when_created(&[])
    // The service gets the consumer's names in headers.
    .risks_when_updated(&[Risk::Credentials, Risk::Request])
    .on_traffic(TrafficEffect::Name, "username custom_id")
    .found_by("username")
    .check(Check::AtLeastOneOf(vec!["custom_id", "username"]))
}

//! The groups of consumers for the `acl` plugin. A group name is unique only per consumer, so it can be used instead of
//! the id only in Admin API paths below a consumer.

use crate::{
    entity::Entity,
    field::Field,
    hazard::{Admission, Risk},
    typedef,
};

pub(crate) fn table() -> Entity {
    Entity::table(
        "acls",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            (
                "consumer",
                typedef::owner().describe("Consumer that belongs to the group."),
            ),
            (
                "group",
                Field::string()
                    .required()
                    .describe("Name of the group, which the `acl` plugin can allow or deny."),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .admits(Admission::Grant)
    // The service gets the consumer's groups in a header.
    .risks_when_updated(&[Risk::Credentials, Risk::Request])
    .found_below_by("group")
    .cached_by(vec!["consumer", "group"])
}

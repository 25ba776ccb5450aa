//! Memberships of consumers in consumer groups. The id is derived from the consumer and the group, so each pair can
//! exist only once.

use crate::{entity::Entity, hazard::Admission, typedef};

/// The name of the entity that links a consumer to a consumer group.
pub const MEMBERSHIPS: &str = "consumer_group_consumers";

pub(crate) fn table() -> Entity {
    Entity::table(
        MEMBERSHIPS,
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "consumer_group",
                typedef::deleted_with("consumer_groups")
                    .required()
                    .describe("Group that the consumer is in."),
            ),
            (
                "consumer",
                typedef::owner().describe("Consumer that is in the group."),
            ),
        ],
    )
    .admits(Admission::Grant)
    .keyed_by(vec!["consumer_group", "consumer"])
}

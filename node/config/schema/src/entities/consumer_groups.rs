//! Consumer groups: sets of consumers that plugin instances can be scoped to.

use crate::{entity::Entity, field::Field, hazard::Admission, traffic::TrafficEffect, typedef};

pub(crate) fn table() -> Entity {
    Entity::table(
        "consumer_groups",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("updated_at", typedef::updated_at()),
            (
                "name",
                Field::string().required().unique().describe(
                    "Name of the group. If a consumer is in several groups that configure the same plugin, \
                     the group whose name sorts first takes precedence.",
                ),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .admits(Admission::Caller)
    .on_traffic(TrafficEffect::Name, "name")
    .found_by("name")
}

//! User names and passwords of consumers. The stored hash includes the consumer's id, so password and
//! consumer can only be changed together.

use crate::{
    entity::Entity,
    field::Field,
    password,
    record::{Record, value_at},
    transform::{Hash, Transform},
    typedef,
    write_context::WriteContext,
};
use serde_json::Value;

pub(crate) fn table() -> Entity {
    Entity::table(
        "basicauth_credentials",
        vec![
            ("id", typedef::id()),
            ("created_at", typedef::created_at()),
            ("consumer", typedef::owner()),
            (
                "username",
                Field::string()
                    .required()
                    .unique()
                    .identifying()
                    .describe("User name that the client sends."),
            ),
            (
                "password",
                Field::string()
                    .required()
                    .secret()
                    .describe("Password that the client sends. Stored and shown as a hash."),
            ),
            ("tags", typedef::tags()),
        ],
    )
    .of_credentials()
    .at("basic-auths")
    .nested_at("basic-auth")
    .found_by("username")
    .cached_by(vec!["username"])
    .transform(Transform {
        input: "password",
        needs: Some("consumer.id"),
        write: hash,
        hash: Some(Hash {
            is_in: holds_hash,
            keep: None,
            in_form_of: None,
        }),
        derived: None,
    })
}

fn hash(record: &mut Record, _: &mut WriteContext<'_>) {
    let text = |path| value_at(record, path).as_str().unwrap_or_default();
    let hash = password::of_consumer(text("password"), text("consumer.id"));
    record.insert("password".into(), Value::from(hash));
}

fn holds_hash(record: &Record) -> bool {
    let password = record.get("password").and_then(Value::as_str);
    password.is_some_and(password::looks_hashed_of_consumer)
}

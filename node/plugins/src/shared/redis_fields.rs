//! Kong's fields for a Redis server, under their current and deprecated names.

use troop_schema::{Check, Field, Masking, Match, PluginSchema, typedef};

pub(crate) fn field() -> Field {
    Field::record(fields()).describe("Redis server for the policy `redis`.")
}

/// Kong: the same record is part of other configurations.
pub(crate) fn fields() -> Vec<(&'static str, Field)> {
    vec![
        (
            "host",
            typedef::host().describe("Host name or IP address of the server."),
        ),
        (
            "port",
            typedef::port().default(6379).describe("Port of the server."),
        ),
        (
            "timeout",
            typedef::timeout()
                .default(2000)
                .describe("Longest time for the server to respond, in ms."),
        ),
        (
            "username",
            Field::string()
                .referenceable()
                .masked(Masking::Never)
                .describe("User name at the server; null for none."),
        ),
        (
            "password",
            Field::string()
                .referenceable()
                .secret()
                .len_min(0)
                .describe("Password at the server; null for none."),
        ),
        (
            "database",
            Field::integer()
                .default(0)
                .describe("Number of the database on the server."),
        ),
        (
            "ssl",
            Field::boolean()
                .default(false)
                .describe("Whether the connection uses TLS."),
        ),
        (
            "ssl_verify",
            Field::boolean()
                .default(false)
                .describe("Whether the certificate of the server is verified."),
        ),
        (
            "server_name",
            typedef::sni().describe("SNI of the TLS handshake; null for none."),
        ),
    ]
}

/// Adds the deprecated names and the fields that the policy `redis` requires.
pub(crate) fn with_redis(schema: PluginSchema) -> PluginSchema {
    let needs = |field| Check::conditional("config.policy", Match::eq("redis"), field, Match::required());
    schema
        .check(needs("config.redis.host"))
        .check(needs("config.redis.port"))
        .check(needs("config.redis.timeout"))
        .old_name("redis_host", Field::string(), "redis.host")
        .old_name("redis_port", Field::integer(), "redis.port")
        .old_name("redis_password", Field::string().len_min(0), "redis.password")
        .old_name("redis_username", Field::string(), "redis.username")
        .old_name("redis_ssl", Field::boolean(), "redis.ssl")
        .old_name("redis_ssl_verify", Field::boolean(), "redis.ssl_verify")
        .old_name("redis_server_name", Field::string(), "redis.server_name")
        .old_name("redis_timeout", Field::integer(), "redis.timeout")
        .old_name("redis_database", Field::integer(), "redis.database")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn all_nine_deprecated_names_are_listed_with_their_replacements() {
        let schema = with_redis(PluginSchema::new("p", vec![("redis", field())]));
        let document = schema.document();
        let config = &document["fields"][1]["config"];
        let redis = config["fields"][0]["redis"]["fields"].as_array().unwrap();
        let listed = config["shorthand_fields"].as_array().unwrap();
        assert_eq!(listed.len(), redis.len());
        for old in listed.iter().flat_map(|one| one.as_object().unwrap()) {
            let path = &old.1["deprecation"]["replaced_with"][0]["path"];
            let new = path[1].as_str().unwrap();
            assert_eq!(
                (old.0.as_str(), &path[0]),
                (format!("redis_{new}").as_str(), &Value::from("redis"))
            );
            assert!(redis.iter().any(|field| field.get(new).is_some()), "{new}");
        }
    }
}

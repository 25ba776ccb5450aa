//! Kong's fields for a Redis server, under their current and deprecated names.

use super::redis_client::Address;
use serde_json::Value;
use troop_schema::{Check, Field, FieldError, Masking, Match, PluginSchema, Shape, typedef};

/// The default Redis host. Only the window-based rate limiting plugins have this default; the other plugins require a
/// host.
pub(crate) const DEFAULT_HOST: &str = "127.0.0.1";

pub fn field() -> Field {
    record(Shape::new(all_fields())).describe("Redis connection to use if `policy` is `redis`.")
}

/// Returns the record field for a shape with [`all_fields`]. Kong Enterprise's connection pool sizes are accepted and
/// ignored, because one connection serves all requests.
pub fn record(shape: Shape) -> Field {
    let shape = shape
        .leaving_out("keepalive_pool_size", None)
        .leaving_out("keepalive_backlog", None);
    Field::record_of(shape).custom(fits_together)
}

/// Returns the basic [`fields`], plus the fields that Kong Enterprise has for Sentinel, Cluster and proxies.
pub fn all_fields() -> Vec<(&'static str, Field)> {
    let further = sentinel_fields().into_iter().chain(cluster_fields());
    let further = further.chain(connection_fields());
    let further = further.map(|(name, field)| (name, field.unlisted()));
    fields().into_iter().chain(further).collect()
}

fn sentinel_fields() -> [(&'static str, Field); 6] {
    [
        (
            "sentinel_master",
            Field::string().describe("Name of the primary in the Redis Sentinel configuration."),
        ),
        (
            "sentinel_nodes",
            nodes("host").describe(
                "Redis Sentinel nodes through which the primary is discovered. If set, `host` is not used.",
            ),
        ),
        (
            "sentinel_addresses",
            addresses().describe("Deprecated form of `sentinel_nodes`, as a list of `host:port` strings."),
        ),
        (
            "sentinel_role",
            Field::string()
                .one_of(["master", "any"])
                .err("expected one of: master, any; a replica cannot be written to")
                .describe("Role of the Redis server to connect to. Both accepted values select the primary."),
        ),
        (
            "sentinel_username",
            Field::string()
                .referenceable()
                .masked(Masking::Never)
                .describe("User name for logging in to the sentinels."),
        ),
        (
            "sentinel_password",
            Field::string()
                .referenceable()
                .secret()
                .describe("Password for logging in to the sentinels."),
        ),
    ]
}

fn cluster_fields() -> [(&'static str, Field); 3] {
    [
        (
            "cluster_nodes",
            nodes("ip").describe(
                "Seed nodes of a Redis Cluster, through which its other nodes are discovered. If set, `host` \
                 is not used.",
            ),
        ),
        (
            "cluster_addresses",
            addresses().describe("Deprecated form of `cluster_nodes`, as a list of `host:port` strings."),
        ),
        (
            "cluster_max_redirections",
            Field::integer().between(0, 100).describe(
                "Maximum number of Redis Cluster redirections to follow for one command. If null, 5 is \
                 used.",
            ),
        ),
    ]
}

fn connection_fields() -> [(&'static str, Field); 4] {
    [
        (
            "connect_timeout",
            typedef::timeout().describe("Timeout for connecting, in ms. If null, `timeout` is used."),
        ),
        (
            "send_timeout",
            typedef::timeout().describe(
                "Timeout for a Redis command, in ms. The larger of `read_timeout` and `send_timeout` \
                 applies. If neither is set, `timeout` applies.",
            ),
        ),
        (
            "read_timeout",
            typedef::timeout().describe(
                "Timeout for a Redis command, in ms. The larger of `read_timeout` and `send_timeout` \
                 applies. If neither is set, `timeout` applies.",
            ),
        ),
        (
            "connection_is_proxied",
            Field::boolean().describe(
                "Whether `host` is a proxy, such as Envoy, that distributes keys over several Redis servers.",
            ),
        ),
    ]
}

/// Returns the field for a list of Redis nodes. Kong: the address member is called `host` for sentinels and `ip` for
/// cluster nodes, and both lists have the same defaults.
fn nodes(host: &'static str) -> Field {
    let name = typedef::host().required().default("127.0.0.1");
    let port = typedef::port().required().default(Address::DEFAULT_PORT);
    let node = vec![
        (host, name.describe("Host name or IP address of this Redis node.")),
        ("port", port.describe("Port of this Redis node.")),
    ];
    Field::array(Field::record(node)).instead_of("host")
}

fn addresses() -> Field {
    let is_address = |text: &Value| match text.as_str().and_then(Address::parse) {
        Some(address) if !address.host.is_empty() => Ok(()),
        _ => Err(FieldError::from("expected host:port")),
    };
    Field::array(Field::string().custom(is_address)).instead_of("host")
}

fn fits_together(redis: &Value) -> Result<(), FieldError> {
    let has = |field: &str| !redis[field].is_null();
    let has_sentinels = has("sentinel_nodes") || has("sentinel_addresses");
    if has_sentinels != has("sentinel_master") {
        return Err("all or none of these fields must be set: 'sentinel_master', 'sentinel_nodes'".into());
    }
    if has_sentinels && (has("cluster_nodes") || has("cluster_addresses")) {
        return Err("only one of these fields can be set: 'sentinel_nodes', 'cluster_nodes'".into());
    }
    Ok(())
}

/// Returns the basic Redis connection fields. Kong: several plugins share this same record.
pub fn fields() -> Vec<(&'static str, Field)> {
    vec![
        (
            "host",
            typedef::host().describe("Host name or IP address of the Redis server."),
        ),
        (
            "port",
            typedef::port()
                .default(6379)
                .describe("Port of the Redis server."),
        ),
        (
            "timeout",
            typedef::timeout()
                .default(2000)
                .describe("Maximum time for the Redis server to respond, in ms."),
        ),
        (
            "username",
            Field::string()
                .referenceable()
                .masked(Masking::Never)
                .describe("User name for Redis authentication."),
        ),
        (
            "password",
            Field::string()
                .referenceable()
                .secret()
                .len_min(0)
                .describe("Password for Redis authentication."),
        ),
        (
            "database",
            Field::integer()
                .default(0)
                .describe("Number of the Redis database."),
        ),
        (
            "ssl",
            Field::boolean()
                .default(false)
                .describe("Whether the connection uses TLS.")
                .protects_when(true),
        ),
        (
            "ssl_verify",
            Field::boolean()
                .default(true)
                .describe(
                    "Whether the certificate of the Redis server is verified against the CAs in the node \
                           setting `trusted_certificates`.",
                )
                .protects_when(true),
        ),
        (
            "server_name",
            typedef::sni().describe(
                "Server name (SNI) to send in the TLS handshake. If null, the Redis server's host name is \
                 used.",
            ),
        ),
    ]
}

/// Adds the deprecated `redis_*` names, and requires a Redis host, port and timeout if `policy` is `redis`.
pub fn with_redis(schema: PluginSchema) -> PluginSchema {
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

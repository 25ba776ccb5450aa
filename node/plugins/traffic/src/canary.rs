//! `canary`: sends a fixed or growing share of the clients, or some groups of them, to another host, port or path.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{Category, Check, Descriptor, Effect, Field, Match, Meaning, PluginSchema, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Reroutes)
    .summary("A share of the clients gets a new version.")
    .level(4)
    .fields(&[
        ("upstream_host", Meaning::Upstream),
        ("upstream_port", Meaning::Port),
        ("percentage", Meaning::Share),
        ("upstream_fallback", Meaning::Fallback),
        ("upstream_uri", Meaning::Path),
    ])
    .essential("upstream_host upstream_port percentage hash");

pub struct Canary;

impl Plugin for Canary {
    fn name(&self) -> &'static str {
        "canary"
    }

    fn priority(&self) -> i32 {
        20
    }

    fn schema(&self) -> PluginSchema {
        let fields = [destination_fields(), share_fields(), client_fields()];
        PluginSchema::new(self.name(), fields.into_iter().flatten().collect())
            .without_consumer()
            .check(Check::AtLeastOneOf(vec![
                "config.upstream_host",
                "config.upstream_port",
                "config.upstream_uri",
            ]))
            .check(Check::conditional(
                "config.hash",
                Match::eq("header"),
                "config.hash_header",
                Match::required(),
            ))
            .check(Check::conditional(
                "config.upstream_fallback",
                Match::eq(true),
                "config.upstream_host",
                Match::required(),
            ))
            .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(handler::Release::new(setup.id, setup.read(self)?)))
    }
}

type Fields = Vec<(&'static str, Field)>;

fn destination_fields() -> Fields {
    vec![
        (
            "upstream_host",
            typedef::host()
                .describe("Host of the canary, or the name of an upstream; null for that of the service."),
        ),
        (
            "upstream_port",
            typedef::port().describe("Port of the canary; null for that of the service."),
        ),
        (
            "upstream_uri",
            typedef::path().describe("The whole path of requests to the canary; null leaves it as it is."),
        ),
        (
            "upstream_fallback",
            flag(false).describe(
                "Whether the service gets all requests while the upstream `upstream_host` is unhealthy.",
            ),
        ),
    ]
}

fn share_fields() -> Fields {
    vec![
        (
            "percentage",
            Field::number()
                .between(0, 100)
                .describe("Fixed share of the canary. It overrides `start` and `duration`."),
        ),
        (
            // Kong stores the current time. Then each application of a file would begin the release again.
            "start",
            Field::number().describe(
                "When the share begins to grow, in seconds since 1970; null for the instance's `created_at`.",
            ),
        ),
        (
            "duration",
            Field::number()
                .required()
                .between(0, u32::MAX)
                .default(3600)
                .describe("Seconds in which the share grows from none to all."),
        ),
        (
            "steps",
            Field::number()
                .required()
                .between(1, u32::MAX)
                .default(1000)
                .describe(
                    "Number of buckets into which clients are divided. A share is a whole number of them.",
                ),
        ),
    ]
}

fn client_fields() -> Fields {
    vec![
        (
            "hash",
            Field::string()
                .required()
                .default("consumer")
                .one_of(["consumer", "ip", "none", "allow", "deny", "header"])
                .or_unlisted(["whitelist", "blacklist"])
                .describe("What decides the bucket. With `allow` and `deny`, `groups` decides instead."),
        ),
        (
            "hash_header",
            typedef::header_name().describe("Name of the header for `hash: header`."),
        ),
        (
            "groups",
            Field::array(Field::string())
                .describe("ACL groups that get the canary with `allow`, or do not with `deny`."),
        ),
        (
            "canary_by_header_name",
            typedef::header_name().describe(
                "Header in which clients choose the canary with `always`, or avoid it with `never`.",
            ),
        ),
    ]
}

//! `canary`: sends a fixed or growing share of the clients, or some groups of them, to another host, port or path.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{flag, refuse_foreign};
use troop_schema::{Category, Check, Descriptor, Effect, Field, Match, Meaning, PluginSchema, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Reroutes)
    .summary("A share of the clients gets a new version.")
    .replaceable()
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
            typedef::host().describe(
                "Host of the canary, or the name of an upstream. If null, the service's host is used.",
            ),
        ),
        (
            "upstream_port",
            typedef::port().describe("Port of the canary. If null, the service's port is used."),
        ),
        (
            "upstream_uri",
            typedef::path().describe(
                "Path that replaces the whole path of requests to the canary. If null, the path is \
                 unchanged.",
            ),
        ),
        (
            "upstream_fallback",
            flag(false).describe(
                "Whether all requests go to the original service while the canary's upstream, named in \
                 `upstream_host`, is unhealthy.",
            ),
        ),
    ]
}

fn share_fields() -> Fields {
    vec![
        (
            "percentage",
            Field::number().between(0, 100).describe(
                "Fixed percentage of the traffic that goes to the canary. It overrides `start` and \
                 `duration`.",
            ),
        ),
        (
            // Kong defaults this field to the current time. troop does not, because each apply of a declarative file
            // would then restart the release.
            "start",
            Field::number().describe(
                "Time at which traffic starts to shift to the canary, in seconds since 1970. If null, the \
                 shift starts when the plugin instance is created.",
            ),
        ),
        (
            "duration",
            Field::number()
                .required()
                .between(0, u32::MAX)
                .default(3600)
                .describe(
                    "Time over which the canary's share of the traffic grows from 0% to 100%, in seconds.",
                ),
        ),
        (
            "steps",
            Field::number()
                .required()
                .between(1, u32::MAX)
                .default(1000)
                .describe(
                    "Number of buckets into which clients are divided. Traffic moves to the canary in whole \
                     buckets.",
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
                .describe(
                    "Property of the request that is hashed to choose between the canary and the service. \
                     The values `allow` and `deny` choose by ACL group instead. With `allow`, the members of \
                     `groups` go to the canary. With `deny`, the authenticated clients outside `groups` go \
                     to the canary. `whitelist` and `blacklist` are older names of these two values.",
                ),
        ),
        (
            "hash_header",
            typedef::header_name().describe("Request header that is hashed if `hash` is `header`."),
        ),
        (
            "groups",
            Field::array(Field::string()).describe(
                "ACL groups that decide who goes to the canary. With `hash: allow`, their members go to the \
                 canary. With `hash: deny`, their members stay on the service.",
            ),
        ),
        (
            "canary_by_header_name",
            typedef::header_name().describe(
                "Request header that a client can set to `always` to use the canary, or to `never` to avoid \
                 it.",
            ),
        ),
    ]
}

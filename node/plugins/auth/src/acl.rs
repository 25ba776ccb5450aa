//! `acl`: allows or denies consumers by group.

mod handler;

use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::flag;
use troop_schema::{
    Access, Category, Check, Descriptor, Effect, Entries, Field, Meaning, PluginSchema, Property, Shape,
    TrafficEffect,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authorizes)
    .summary("Only some groups of consumers may pass.")
    .properties(&[Property::NeedsCaller])
    .fields(&[("include_consumer_groups", Meaning::ConsumerGroups)]);

pub struct Acl;

impl Plugin for Acl {
    fn name(&self) -> &'static str {
        "acl"
    }

    fn priority(&self) -> i32 {
        950
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::EditsRequests, "hide_groups_header")
            .neutral_to_access("hide_groups_header")
    }

    fn shares_handlers(&self) -> bool {
        true
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::GroupCheck::configure(setup.read(self)?)?))
    }
}

/// The schema has the same fields and validation rules as Kong's plugin.
fn schema() -> PluginSchema {
    let lists = || vec!["config.allow", "config.deny"];
    PluginSchema::with_config(
        "acl",
        Shape::new(vec![
            (
                "allow",
                Field::array(Field::string())
                    .access(Access::AllowList(Entries::Groups))
                    .describe("Groups whose consumers are allowed. Cannot be combined with `deny`."),
            ),
            (
                "deny",
                Field::array(Field::string())
                    .access(Access::DenyList(Entries::Groups))
                    .describe("Groups whose consumers are refused. Cannot be combined with `allow`."),
            ),
            (
                "hide_groups_header",
                flag(false).describe(
                    "Whether the header `X-Consumer-Groups` is omitted from the request to the service.",
                ),
            ),
            (
                "always_use_authenticated_groups",
                flag(false).access(Access::Selects).describe(
                    "Whether groups from an authentication plugin, such as those in a token, take the place \
                     of the consumer's ACL groups when `allow` and `deny` are applied.",
                ),
            ),
            (
                "include_consumer_groups",
                Field::boolean()
                    .default(false)
                    .unlisted()
                    .access(Access::Selects)
                    .describe("Whether `allow` and `deny` may also contain the names of consumer groups."),
            ),
        ]),
    )
    .without_consumer()
    .check(Check::OnlyOneOf(lists()))
    .check(Check::AtLeastOneOf(lists()))
}

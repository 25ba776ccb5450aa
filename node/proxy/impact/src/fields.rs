//! Says what the change of one field does to requests, by what the field declares. A field that declares nothing is reported as
//! unchecked. No message quotes a value, because it may be a secret.

use crate::{
    effect::{Effect, Only, Unchecked, What},
    side::Plugins,
};
use serde::Serialize;
use serde_json::Value;
use troop_model::Plugin;
use troop_schema::{
    Bounds, Descriptors, Effect as PluginKind, FieldDifference, Meaning, Registry, TrafficEffect,
    TrafficRule, mentions_vault,
};

/// The request headers on which the gateway itself acts, or which say how the body is to be read.
const FRAMING_HEADERS: [&str; 10] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// The beginnings of the names of the response headers that make clients act differently.
const DIRECTING_HEADERS: [&str; 15] = [
    "access-control-",
    "alt-svc",
    "cache-control",
    "clear-site-data",
    "content-",
    "cross-origin-",
    "expires",
    "grpc-",
    "location",
    "refresh",
    "sec-websocket-",
    "set-cookie",
    "strict-transport-security",
    "www-authenticate",
    "x-frame-options",
];

/// What the fields of the entities in a model declare.
pub(crate) struct Rules {
    pub(crate) routes: Vec<TrafficRule>,
    pub(crate) services: Vec<TrafficRule>,
    pub(crate) upstreams: Vec<TrafficRule>,
    pub(crate) targets: Vec<TrafficRule>,
    pub(crate) plugins: Vec<TrafficRule>,
}

/// The plugins that run beside a changed field.
pub(crate) struct Context<'a> {
    plugins: &'a Plugins<'a>,
    /// The instance that has the field, with the descriptors of all plugins. It is `None` for the filters of a route, which
    /// apply after all plugins.
    editor: Option<(&'a Plugin, &'a Descriptors)>,
}

impl Rules {
    pub(crate) fn of(registry: &Registry) -> Rules {
        let of = |name| {
            registry
                .entity(name)
                .map(|entity| entity.traffic_rules())
                .unwrap_or_default()
        };
        Rules {
            routes: of("routes"),
            services: of("services"),
            upstreams: of("upstreams"),
            targets: of("targets"),
            plugins: of("plugins"),
        }
    }
}

/// Returns the effect of a difference, or `None` if it has none or if another comparison accounts for it.
pub(crate) fn judge(
    difference: &FieldDifference<'_>,
    owner: Option<&'static str>,
    context: &Context<'_>,
) -> Option<Effect> {
    let unchecked = || Effect::from(Unchecked::Field(owner, difference.path.clone()));
    let (old, new) = (texts(difference.old), texts(difference.new));
    // The stored entries of a hidden field must not influence the result.
    let known = old
        .iter()
        .filter(|one| !difference.is_hidden && !new.contains(one));
    let written = new.iter().filter(|one| {
        difference.is_hidden
            || difference.effect != Some(TrafficEffect::AddsToResponses)
            || !old.contains(one)
    });
    let names = Vec::from_iter(known.chain(written).flat_map(|text| header_names(text)));
    let has_framing = names.iter().any(|name| FRAMING_HEADERS.contains(&name.as_str()));
    // A template can fail for some requests, and so can a secret that is missing.
    let is_literal = new.iter().all(|text| !text.contains("$(")) && !has_vault_reference(difference.new);
    let Some(effect) = difference.effect else {
        return Some(unchecked());
    };
    match effect {
        TrafficEffect::None
        | TrafficEffect::Name
        | TrafficEffect::Routes
        | TrafficEffect::Balances
        | TrafficEffect::ChecksHealth
        | TrafficEffect::Bounds(_)
        | TrafficEffect::Admits
        | TrafficEffect::Answers => None,
        TrafficEffect::EditsRequests if is_literal && !has_framing && !context.may_read(&names) => {
            Some(What::Edited.into())
        }
        TrafficEffect::AddsToResponses => {
            let directs = |name: &String| DIRECTING_HEADERS.iter().any(|start| name.starts_with(start));
            let keeps_all =
                *difference.old != true && !difference.is_hidden && old.iter().all(|one| new.contains(one));
            let is_additive = keeps_all && is_literal && !has_framing && !names.iter().any(directs);
            Some(if is_additive {
                What::MoreResponseHeaders.into()
            } else {
                unchecked()
            })
        }
        TrafficEffect::HidesInResponses => (*difference.new == true).then(unchecked),
        TrafficEffect::AffectsCrossOrigin => Some(unchecked().only(Only::CrossOrigin)),
        TrafficEffect::EditsRequests => Some(unchecked()),
    }
}

impl<'a> Context<'a> {
    pub(crate) fn of(plugins: &'a Plugins<'a>, editor: Option<(&'a Plugin, &'a Descriptors)>) -> Self {
        Context { plugins, editor }
    }

    /// Returns whether another plugin may act on the headers that the editor changes.
    pub(crate) fn may_read(&self, names: &[String]) -> bool {
        let Some((editor, descriptors)) = self.editor else {
            return false;
        };
        // The plugins that edit every request, such as those for tracing, run before all others.
        let runs_first = editor.descriptor.traffic == Some(TrafficEffect::EditsRequests);
        let is_named_by = |other: &Plugin| {
            let config = other.config.get();
            let read = Vec::from_iter(texts(&config).into_iter().flat_map(header_names));
            names
                .iter()
                .any(|name| read.contains(name) || name.ends_with("authorization") || name == "cookie")
        };
        let reads = |other: &Plugin| match other.effect {
            _ if other.ordering.is_some() => true,
            PluginKind::Observes => false,
            _ if runs_first => other.effect == PluginKind::Unknown || is_named_by(other),
            PluginKind::Authenticates => editor.effect.controls_access(),
            PluginKind::Limits => {
                let key = Bounds::of(descriptors.traffic_rules(&other.name), &other.config.get()).key;
                editor.effect.controls_access() && key.header.is_some()
            }
            PluginKind::Terminates => !other.texts(Meaning::Trigger).is_empty(),
            PluginKind::Authorizes => false,
            PluginKind::Transforms => {
                other.descriptor.traffic.is_none() || other.config.get().to_string().contains("$(")
            }
            _ => true,
        };
        self.plugins
            .values()
            .any(|other| other.id != editor.id && reads(other))
    }
}

/// Returns the JSON of a typed entity, which has the field names of its schema.
pub(crate) fn tree(record: &impl Serialize) -> Value {
    serde_json::to_value(record).expect("invariant: an entity was read from JSON")
}

pub(crate) fn has_vault_reference(value: &Value) -> bool {
    texts(value)
        .into_iter()
        .any(|text| mentions_vault(text.as_bytes()))
}

/// Returns all texts in a value.
pub(crate) fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(list) => list.iter().flat_map(texts).collect(),
        Value::Object(members) => members.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}

/// Returns what may be the name of a header in an entry such as `name:value` or `old:new`.
fn header_names(entry: &str) -> impl Iterator<Item = String> {
    entry
        .splitn(2, ':')
        .map(|part| part.trim().to_ascii_lowercase().replace('_', "-"))
}

//! Static descriptions of plugins, for code that reasons about a plugin without running it: impact analysis, roles,
//! feature levels, lint warnings, the Kubernetes controller and the console. A bundled plugin's descriptor applies to
//! its name, even if the plugin is not enabled or a Lua plugin replaces it. All other plugins have the effect
//! `Unknown`.

use crate::{
    access::AccessRule,
    level_rules::LevelRule,
    plugin_lint::{InstanceLint, LintRule},
    record::{Record, value_at, values_at},
    traffic::{TrafficEffect, TrafficRule},
};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};

/// What a plugin does to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// Rejects requests without valid credentials, unless `config.anonymous` is set.
    Authenticates,
    /// Rejects requests based on the caller, the client address or the content.
    Authorizes,
    /// Rejects requests that exceed a limit, such as a rate or a size.
    Limits,
    /// May send the request to a different upstream.
    Reroutes,
    /// Sends the request to an external provider, so the route needs no service.
    Forwards,
    /// Responds instead of the service. A [`Meaning::Trigger`] or a [`Meaning::Exception`] limits that to some requests.
    Terminates,
    Transforms,
    Observes,
    Unknown,
}

impl Effect {
    pub fn controls_access(self) -> bool {
        matches!(self, Effect::Authenticates | Effect::Authorizes)
    }

    pub fn protects(self) -> bool {
        self.controls_access() || self == Effect::Limits
    }
}

/// A capability of a plugin that reaches beyond the requests that it handles. To configure such a plugin, a role must
/// list it explicitly, and a Kubernetes namespace must be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Privilege {
    /// The plugin runs user-supplied code. The lists in its configuration hold the scripts.
    RunsCode,
    WritesFiles,
    CloudIdentity,
    SharesTools,
    /// The plugin makes credentials for whichever consumer its route has authenticated.
    Credentials,
}

/// What the value of a field in a plugin's configuration represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Meaning {
    /// A host or an upstream name that receives requests instead of the service's host.
    Upstream,
    /// The percentage of requests that go to the alternative upstream.
    Share,
    /// Whether requests fall back to the service while the alternative upstream is unhealthy.
    Fallback,
    /// The request path that is sent to the upstream.
    Path,
    /// The path of a file on the nodes.
    File,
    Script,
    /// Template strings that may contain Lua expressions in `$(…)`.
    Template,
    /// A regular expression that is compiled.
    Pattern,
    /// A regular expression that is stored even if it does not compile, as in Kong.
    UncheckedPattern,
    /// Allowed CORS origins. The plugin must receive the preflight requests of pages from these origins.
    Origins,
    /// Allowed CORS origins that are compared literally with the browser's `Origin` header. `*` allows all origins.
    LiteralOrigins,
    /// A name under which several plugin instances share their counters.
    Counters,
    /// A name under which several plugin instances share a spending budget.
    Budget,
    /// Whether tokens that this plugin instance issues are also valid for other instances.
    GlobalTokens,
    /// A port that receives requests instead of the service's port.
    Port,
    /// The status with which the plugin responds instead of the service.
    Status,
    /// The name of a header or query argument without which the plugin does not respond instead of the service.
    Trigger,
    /// The addresses of the clients to which the plugin does not respond instead of the service.
    Exception,
    /// A URL that receives requests instead of the service.
    Url,
    /// Whether the lists of groups also apply to the names of consumer groups.
    ConsumerGroups,
    /// The id of a CA certificate.
    Authority,
    /// A server name for which the plugin obtains a certificate. It may contain one `*`, and a port, which is ignored.
    ServerName,
    /// Whether the plugin obtains a certificate for any server name that clients request.
    AnyServerName,
    /// If the field has the given value, the record that contains it can use the cloud identity of the nodes.
    CloudIdentity(&'static str),
}

/// The category under which a plugin is listed. The variants are in the order in which the console shows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Category {
    Security,
    Traffic,
    Changes,
    Telemetry,
    Models,
    Others,
}

impl Category {
    pub fn title(self) -> &'static str {
        match self {
            Category::Security => "Authentication and security",
            Category::Traffic => "Rate limiting and caching",
            Category::Changes => "Change requests and responses",
            Category::Telemetry => "Logs, metrics and traces",
            Category::Models => "Language models",
            Category::Others => "Others",
        }
    }
}

/// A property that a plugin has in addition to its `Effect`, in at least some of its configurations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Property {
    /// The plugin identifies the caller. This is implied by [`Effect::Authenticates`].
    NamesCaller,
    KeepsStateByCaller,
    ProtectsByBody,
    /// Requests must be refused if the plugin cannot run. This is implied by every effect except `Limits`, `Transforms`
    /// and `Observes`.
    FailsClosed,
    /// The plugin rejects every request whose caller was not identified by another plugin.
    NeedsCaller,
    /// If another plugin unwraps a request (an envelope, such as an MCP call) and resends its content as a subrequest,
    /// this plugin runs only for the subrequest. This is implied by [`Effect::Limits`].
    SkipsEnvelopes,
    /// A limiting plugin that also runs for the outer request when that is resent as a subrequest. This is safe because
    /// it counts nothing twice.
    LimitsEnvelopes,
    /// The plugin takes part in TLS handshakes, by providing certificates or requesting client certificates.
    AffectsHandshakes,
    /// The plugin changes only the headers or the body of the response, and neither its status nor the request.
    ChangesOnlyResponses,
}

#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    pub category: Category,
    pub effect: Effect,
    /// A one-sentence description of the plugin.
    pub summary: &'static str,
    pub privilege: Option<Privilege>,
    /// Whether an uploaded Lua plugin of the same name may replace this plugin, because Kong does not bundle it.
    pub is_replaceable: bool,
    /// The feature level at which all nodes bundle this plugin, or `None` if they do at the base level.
    pub level: Option<u32>,
    /// The meanings of configuration fields, by their paths in `config`. A path continues through lists, as in
    /// `rules.upstream_name`.
    pub fields: &'static [(&'static str, Meaning)],
    /// The names of the fields that most users fill in, separated by spaces.
    pub essential: &'static str,
    /// The entity type of the credentials that consumers must have to pass this plugin.
    pub credentials: Option<&'static str>,
    /// What the plugin does to requests with its default configuration, apart from its bounds. If this is `None`, the
    /// impact of adding or removing an instance is unknown.
    pub traffic: Option<TrafficEffect>,
    /// The KiB that a handler takes beyond what the memory budget counts for every plugin instance.
    pub extra_kib: u8,
    properties: &'static [Property],
    lint: Option<LintRule>,
}

impl Default for Descriptor {
    fn default() -> Self {
        Descriptor::new(Category::Others, Effect::Unknown)
    }
}

impl Descriptor {
    pub const fn new(category: Category, effect: Effect) -> Self {
        Descriptor {
            category,
            effect,
            summary: "",
            privilege: None,
            is_replaceable: false,
            level: None,
            fields: &[],
            essential: "",
            credentials: None,
            traffic: None,
            extra_kib: 0,
            properties: &[],
            lint: None,
        }
    }

    pub const fn summary(self, summary: &'static str) -> Self {
        Descriptor { summary, ..self }
    }

    pub const fn privilege(mut self, privilege: Privilege) -> Self {
        self.privilege = Some(privilege);
        self
    }

    pub const fn replaceable(mut self) -> Self {
        self.is_replaceable = true;
        self
    }

    pub const fn level(mut self, level: u32) -> Self {
        self.level = Some(level);
        self
    }

    pub const fn fields(self, fields: &'static [(&'static str, Meaning)]) -> Self {
        Descriptor { fields, ..self }
    }

    pub const fn extra_kib(self, extra_kib: u8) -> Self {
        Descriptor { extra_kib, ..self }
    }

    pub const fn essential(self, essential: &'static str) -> Self {
        Descriptor { essential, ..self }
    }

    pub const fn credentials(mut self, entity: &'static str) -> Self {
        self.credentials = Some(entity);
        self
    }

    pub const fn on_traffic(mut self, effect: TrafficEffect) -> Self {
        self.traffic = Some(effect);
        self
    }

    pub const fn properties(self, properties: &'static [Property]) -> Self {
        Descriptor { properties, ..self }
    }

    pub const fn lint(mut self, rule: LintRule) -> Self {
        self.lint = Some(rule);
        self
    }

    /// Runs the plugin's lint rule on the record of a plugin instance. A disabled instance yields no warning and no
    /// effect.
    pub fn linted(self, instance: &Value) -> InstanceLint {
        let rule = self.lint.filter(|_| instance["enabled"] != false);
        rule.map(|rule| rule(instance)).unwrap_or_default()
    }

    pub fn has_lint(self) -> bool {
        self.lint.is_some()
    }

    pub fn has(self, property: Property) -> bool {
        use Effect::{Authenticates, Limits, Observes, Transforms};
        let follows = match property {
            Property::NamesCaller => self.effect == Authenticates,
            Property::SkipsEnvelopes => self.effect == Limits && !self.has(Property::LimitsEnvelopes),
            Property::FailsClosed => !matches!(self.effect, Limits | Transforms | Observes),
            Property::KeepsStateByCaller
            | Property::ProtectsByBody
            | Property::NeedsCaller
            | Property::LimitsEnvelopes
            | Property::AffectsHandshakes
            | Property::ChangesOnlyResponses => false,
        };
        follows || self.properties.contains(&property)
    }

    pub fn is_privileged(self) -> bool {
        self.privilege.is_some()
    }

    pub fn paths(self, meaning: Meaning) -> impl Iterator<Item = &'static str> {
        let fields = self
            .fields
            .iter()
            .filter(move |(_, field_meaning)| *field_meaning == meaning);
        fields.map(|(path, _)| *path)
    }

    /// Returns the values of all fields in `config` that have this meaning. Lists are flattened into their elements,
    /// and nulls are skipped.
    pub fn values(self, meaning: Meaning, config: &Value) -> impl Iterator<Item = &Value> {
        self.paths(meaning).flat_map(move |path| values_at(config, path))
    }
}

/// The descriptors of all bundled plugins, keyed by plugin name. Each comes with what the fields of its plugin declare
/// about feature levels, access and traffic, which applies to stored instances also while the plugin is not enabled.
#[derive(Clone, Debug, Default)]
pub struct Descriptors(pub(crate) Arc<BTreeMap<&'static str, (Arc<Descriptor>, FieldRules)>>);

#[derive(Clone, Debug, Default)]
pub(crate) struct FieldRules {
    pub(crate) levels: Vec<LevelRule>,
    pub(crate) access: Vec<AccessRule>,
    pub(crate) traffic: Vec<TrafficRule>,
}

impl FromIterator<(&'static str, Descriptor)> for Descriptors {
    fn from_iter<I: IntoIterator<Item = (&'static str, Descriptor)>>(named: I) -> Self {
        let named = named
            .into_iter()
            .map(|(name, one)| (name, (Arc::new(one), FieldRules::default())));
        Descriptors(Arc::new(named.collect()))
    }
}

impl Descriptors {
    pub fn get(&self, name: &str) -> Descriptor {
        self.0
            .get(name)
            .map(|(descriptor, _)| **descriptor)
            .unwrap_or_default()
    }

    /// Like [`Descriptors::get`], for a caller that keeps the descriptor for each of many instances.
    pub fn shared(&self, name: &str) -> Arc<Descriptor> {
        let found = self.0.get(name);
        found
            .map(|(descriptor, _)| Arc::clone(descriptor))
            .unwrap_or_default()
    }

    pub(crate) fn level_rules(&self, name: &str) -> &[LevelRule] {
        self.0.get(name).map_or(&[], |(_, rules)| &rules.levels)
    }

    /// Returns one rule for each field in the `config` of a bundled plugin, and no rule for any other plugin.
    pub fn access_rules(&self, name: &str) -> &[AccessRule] {
        self.0.get(name).map_or(&[], |(_, rules)| &rules.access)
    }

    /// Like [`Descriptors::access_rules`], for what the fields declare about traffic.
    pub fn traffic_rules(&self, name: &str) -> &[TrafficRule] {
        self.0.get(name).map_or(&[], |(_, rules)| &rules.traffic)
    }

    /// Returns these descriptors together with `others`, which replace those of the same name.
    pub(crate) fn with(&self, others: &Descriptors) -> Descriptors {
        let mut all = BTreeMap::clone(&self.0);
        all.extend(BTreeMap::clone(&others.0));
        Descriptors(Arc::new(all))
    }

    pub fn of_instance(&self, instance: &Record) -> Descriptor {
        self.get(value_at(instance, "name").as_str().unwrap_or_default())
    }

    /// Like [`Descriptor::values`], but takes the whole record of a plugin instance.
    pub fn values<'r>(
        &self,
        meaning: Meaning,
        instance: &'r Record,
    ) -> impl Iterator<Item = &'r Value> + use<'r> {
        let config = value_at(instance, "config");
        self.of_instance(instance).values(meaning, config)
    }

    /// Returns whether troop bundles this plugin and Kong does not. Kong users may have installed their own plugin
    /// under that name, so it can be replaced.
    pub fn is_replaceable(&self, name: &str) -> bool {
        self.get(name).is_replaceable
    }

    pub fn iter(&self) -> impl Iterator<Item = (&'static str, Descriptor)> {
        self.0.iter().map(|(name, (descriptor, _))| (*name, **descriptor))
    }
}

//! The ways in which a change affects requests, and the questions that only the counted load can answer. Each is a typed
//! value, which `wording.rs` turns into a sentence.

use crate::sample::SampledRequest;
use troop_access::Widening;
use troop_api_types::impact::{AccessChange, FindingKind};
use troop_model::Server;
use troop_schema::{Limit, Span};
use uuid::Uuid;

/// Identical effects on several routes are merged into one finding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Effect {
    pub(crate) what: What,
    pub(crate) plugin: Option<String>,
    /// Whether it applies to only one of a route's weighted backends.
    pub(crate) is_partial: bool,
    /// Whether the sentence's subject is the route, rather than a percentage of the requests.
    pub(crate) is_about_route: bool,
    pub(crate) only: Only,
}

/// The requests of a route that an effect applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Only {
    #[default]
    All,
    WithHeader(String),
    /// The requests that may have this name in their query or in their cookies, which the sample does not record.
    PerhapsWithArgument(String),
    /// The requests with `Origin`, and those with the method `OPTIONS`.
    CrossOrigin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Severity {
    Harmless,
    Unknown,
    Harmful,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum What {
    Access(Widening),
    NoRoute,
    /// The route is gone, and without a router it is not known whether another one takes its place.
    LosesRoute,
    HiddenService,
    /// Requests of routes that the role does not see would be harmed, or may be.
    HiddenRequests {
        is_certain: bool,
    },
    NewlyRouted(String),
    OtherRoute(String),
    /// Values that are not sampled decide the route. `is_serious` says whether one of the possible routes may do harm.
    UnsampledValues {
        is_serious: bool,
    },
    WrongProtocol,
    OtherPath,
    PerhapsOtherPath,
    Redirected,
    OtherRedirect,
    Answered,
    PerhapsAnswered,
    /// The route has no service, and responds with this status.
    NoService(u16),
    NoTargets(String),
    LosesUpstream(String),
    /// The upstream with this name would count as unhealthy even if all its targets were healthy.
    UnreachableThreshold(String),
    /// The plugin names an upstream without targets.
    EmptyUpstream {
        is_certain: bool,
    },
    OtherService {
        name: String,
        has_other_address: bool,
    },
    OtherSplit,
    OtherAddress {
        from: String,
        to: String,
    },
    OtherTargets(String),
    /// A plugin that can refuse requests newly applies to them.
    MustPass,
    PerhapsRefused,
    Passes {
        change: PluginChange,
        is_known: bool,
    },
    /// CORS is lost, perhaps by going to the route with this name.
    LosesCors(Option<String>),
    OtherSettings,
    Edited,
    MoreResponseHeaders,
    Unchecked(Unchecked),
    Exceeds(Excess),
    /// The server has not recently answered the service's requests as well as those in use.
    UntriedAddress {
        server: Server,
        was_tried: bool,
    },
    /// The new health check fails on this many of the upstream's backends.
    FailsHealthCheck {
        upstream: String,
        reason: String,
        is_for_all: bool,
    },
    /// The consumer would be deleted, lose its last credential or fail a list of groups.
    LocksOut,
    LosesCertificate(LostCertificate),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum PluginChange {
    Added,
    Changed,
    Removed,
}

/// Something whose effect has not been shown.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Unchecked {
    /// A field of an entity, or of the plugin's `config` if the owner is `None`.
    Field(Option<&'static str>, String),
    /// The plugin is added or removed.
    Plugin(PluginChange),
    /// The plugin sends requests to an upstream that changes.
    UpstreamOfPlugin,
    /// The requests get another route or service, and some consumers have plugins of their own there.
    PluginsOfConsumers,
    /// The upstream with this name keeps each client at one target.
    Affinity(String),
    /// The health checks of the upstream with this name could not be tried.
    HealthChecks(String),
    /// The passive health checks of the upstream with this name would count recent responses as failures.
    PassiveFailures(String),
    /// The consumer's entities of this type change.
    OfConsumer(String),
    /// Other instances share the plugin's counters.
    SharedCounters,
    /// The field limits a period that began before the counts did.
    EarlierUse(String),
    /// The field is compared with counts that some nodes could not give in full.
    MissingCounts(Option<&'static str>, String),
    NewServerName(String),
    /// The requests were counted, but the sample has none of them to route again.
    Unsampled,
    /// Anonymous requests may already carry the credential that this consumer gets.
    NewLogin,
}

/// A limit that recent requests exceed, or come close to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Excess {
    /// The entity that has the field, or `None` for the plugin's `config`.
    pub(crate) owner: Option<&'static str>,
    pub(crate) field: String,
    pub(crate) consequence: Consequence,
    pub(crate) certainty: Certainty,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Consequence {
    Refused,
    TimedOut,
    NotRetried,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Certainty {
    /// The counts cannot rule out that the limit is exceeded.
    Possible,
    /// The limit would be exceeded if the requests went on at their rate. `is_steady` says whether they are still doing so.
    Projected { is_steady: bool },
    /// Counted requests exceeded the limit. `projected_percent` is the share that their callers would lose at their present rate.
    Counted { projected_percent: Option<u8> },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum LostCertificate {
    /// The plugin no longer has a certificate for this host.
    OfPlugin(String),
    NotRenewed(String),
    OfListener(String),
    OfServerName(String),
}

/// A question about the requests of some routes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Check {
    Time {
        owner: &'static str,
        span: Span,
        limit: Limit,
    },
    Retries {
        owner: &'static str,
        service: Uuid,
        limit: Limit,
    },
    Concurrency {
        service: Uuid,
        limit: Limit,
        queue: u64,
    },
    Size {
        plugin: String,
        limit: Limit,
    },
    /// The rate at this index among the bounds of the instance. `continues` says whether it keeps earlier counts.
    Rate {
        instance: Uuid,
        at: usize,
        continues: bool,
    },
    /// Whether these servers, which would get more of the service's requests, serve them well.
    Servers {
        service: Uuid,
        servers: Vec<Server>,
    },
    Health {
        service: Uuid,
        upstream: Uuid,
    },
}

/// The result of comparing how requests are handled.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Outcome {
    pub(crate) effects: Vec<Effect>,
    /// The checks, each with whether it applies to only one of a route's weighted backends.
    pub(crate) checks: Vec<(Check, bool)>,
}

impl From<What> for Effect {
    fn from(what: What) -> Self {
        Effect {
            what,
            plugin: None,
            is_partial: false,
            is_about_route: false,
            only: Only::All,
        }
    }
}

impl From<Unchecked> for Effect {
    fn from(unchecked: Unchecked) -> Self {
        What::Unchecked(unchecked).into()
    }
}

impl Effect {
    /// Converts a finding about access. `is_about_route` is false if the requests go from one route to another.
    pub(crate) fn of_access(widening: Widening, is_about_route: bool) -> Self {
        Effect {
            plugin: widening.plugin.clone(),
            is_about_route,
            ..What::Access(widening).into()
        }
    }

    pub(crate) fn by(self, plugin: &str) -> Self {
        Effect {
            plugin: Some(plugin.to_owned()),
            ..self
        }
    }

    pub(crate) fn about_route(self, is_about_route: bool) -> Self {
        Effect {
            is_about_route,
            ..self
        }
    }

    pub(crate) fn only(self, only: Only) -> Self {
        Effect { only, ..self }
    }

    pub(crate) fn kind(&self) -> FindingKind {
        self.rating().0
    }

    pub(crate) fn severity(&self) -> Severity {
        self.rating().1
    }

    fn rating(&self) -> (FindingKind, Severity) {
        use {FindingKind as Kind, Severity::*};
        let harmful_if = |is_certain: bool| if is_certain { Harmful } else { Unknown };
        match &self.what {
            What::Access(widening) => match widening.access() {
                AccessChange::NotWider | AccessChange::Wider => (widening.kind(), Harmless),
                AccessChange::Unknown => (widening.kind(), Unknown),
                AccessChange::Open => (widening.kind(), Harmful),
            },
            What::NoRoute | What::LosesRoute => (Kind::NoRoute, Harmful),
            What::HiddenService => (Kind::OtherService, Harmful),
            What::HiddenRequests { is_certain } => (Kind::OtherService, harmful_if(*is_certain)),
            What::NewlyRouted(_) => (Kind::NewlyRouted, Harmless),
            What::OtherRoute(_) | What::UnsampledValues { is_serious: false } => (Kind::OtherRoute, Harmless),
            What::WrongProtocol => (Kind::WrongProtocol, Harmful),
            What::OtherPath => (Kind::OtherPath, Harmful),
            What::OtherRedirect => (Kind::OtherPath, Unknown),
            What::Redirected | What::Answered => (Kind::Terminated, Harmful),
            What::NoService(_) | What::NoTargets(_) | What::LosesUpstream(_) => (Kind::NoBackend, Harmful),
            What::EmptyUpstream { is_certain: true } | What::UnreachableThreshold(_) => {
                (Kind::NoBackend, Harmful)
            }
            // Moving some requests to another service is what weights are for.
            What::OtherService {
                has_other_address: true,
                ..
            } => (Kind::OtherService, harmful_if(!self.is_partial)),
            What::OtherService { .. } | What::OtherSplit => (Kind::OtherService, Harmless),
            What::OtherAddress { .. } | What::OtherTargets(_) => (Kind::OtherAddress, Harmless),
            What::MustPass => (Kind::GainsProtection, Harmful),
            What::Passes { is_known: true, .. } | What::OtherSettings => (Kind::OtherPlugins, Harmless),
            What::UnsampledValues { is_serious: true }
            | What::PerhapsOtherPath
            | What::PerhapsAnswered
            | What::PerhapsRefused
            | What::EmptyUpstream { is_certain: false }
            | What::Passes { is_known: false, .. } => (Kind::Undecided, Unknown),
            What::LosesCors(_) => (Kind::LosesProtection, Harmful),
            What::Edited | What::MoreResponseHeaders => (Kind::Edited, Harmless),
            What::Unchecked(_) => (Kind::Unchecked, Unknown),
            What::Exceeds(excess) => {
                let is_shown = matches!(
                    excess.certainty,
                    Certainty::Counted { .. } | Certainty::Projected { is_steady: true }
                );
                (Kind::ExceedsLimit, harmful_if(is_shown))
            }
            What::UntriedAddress { .. } => (Kind::UntriedAddress, Unknown),
            What::FailsHealthCheck { is_for_all, .. } => (Kind::FailsHealthCheck, harmful_if(*is_for_all)),
            What::LocksOut => (Kind::LocksOut, Harmful),
            What::LosesCertificate(_) => (Kind::LosesCertificate, Harmful),
        }
    }
}

impl Only {
    pub(crate) fn applies_to(&self, request: &SampledRequest) -> bool {
        match self {
            Only::All => true,
            Only::WithHeader(name) => request.may_have_header(name),
            Only::PerhapsWithArgument(name) => {
                (request.has_query || request.may_have_header("cookie")) && !request.may_have_header(name)
            }
            Only::CrossOrigin => request.method == "OPTIONS" || request.may_have_header("origin"),
        }
    }
}

impl Outcome {
    pub(crate) fn of(effect: impl Into<Effect>) -> Self {
        Outcome {
            effects: vec![effect.into()],
            checks: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, effect: impl Into<Effect>) {
        self.effects.push(effect.into());
    }

    pub(crate) fn ask(&mut self, check: Check) {
        self.checks.push((check, false));
    }

    /// Adds the outcome for one of a route's weighted backends.
    pub(crate) fn add_part(&mut self, part: Outcome) {
        self.effects.extend(part.effects.into_iter().map(|effect| Effect {
            is_partial: true,
            ..effect
        }));
        self.checks
            .extend(part.checks.into_iter().map(|(check, _)| (check, true)));
    }

    /// Returns the outcome without repetitions, in an order that allows comparing it with another.
    pub(crate) fn sorted(mut self) -> Self {
        self.effects.sort();
        self.effects.dedup();
        self.checks.sort();
        self.checks.dedup();
        self
    }

    pub(crate) fn is_harmless(&self) -> bool {
        self.checks.is_empty()
            && self
                .effects
                .iter()
                .all(|effect| effect.severity() == Severity::Harmless)
    }
}

//! The ways in which a change lets more clients in. Each is a typed value, which `wording.rs` turns into a sentence.

use crate::lists::Extent;
use std::collections::{BTreeMap, HashSet};
use troop_api_types::{
    impact::{AccessChange, FindingKind},
    route_access::Audience,
};
use troop_schema::Entries;
use uuid::Uuid;

/// The maximum number of subjects that one finding names. The others are only counted.
const NAMED_MAX: usize = 3;

/// One way in which more clients may be admitted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Widening {
    pub(crate) what: What,
    pub plugin: Option<String>,
    /// The answer, which the circumstances can make milder or graver than `what` suggests.
    access: AccessChange,
    /// The answer if real requests are known to be affected. It is graver than `access` for requests that would go from a
    /// protected route to another application.
    access_if_used: AccessChange,
    /// Whether it concerns only one of a route's weighted backends.
    pub(crate) is_partial: bool,
    pub(crate) is_for_some_consumers: bool,
    pub(crate) compared_with: Option<Comparand>,
}

/// What the checks of a route were compared with, if that is not the route's own earlier version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Comparand {
    /// The requests go to the route with this name, or to one that the reader may not see.
    Successor(Option<String>),
    /// The other routes of the service with this name.
    Service(String),
    /// The route that protects the same pages, unless the reader may not see it. `service` is set if both routes have it.
    Pages {
        route: Option<String>,
        service: Option<String>,
        are_all: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum What {
    /// Some entities could not be read.
    Unreadable,
    TooManyRoutes,
    NewRoute(Audience),
    MatchesMore,
    ExpressionChanges,
    AllowsAmbiguousPaths,
    /// The route is no longer restricted by these fields.
    Unrestricted(Vec<String>),
    TakesFromHiddenRoute,
    ReachesService(String),
    /// The route leads to this server and path, or to some that the reader may not see.
    ReachesPages(Option<String>),
    /// A template or a script of the plugin chooses the server.
    ReachesAnyServer,
    LosesPlugin,
    LosesSources,
    AdmitsStrangers,
    /// The plugin gets an anonymous consumer, or another one in place of the one that it had.
    Anonymous {
        is_replaced: bool,
    },
    NoLongerAnswered,
    NoLongerRedirected,
    WithoutTls,
    WithoutClientCertificate,
    /// The plugin exposes something. The text continues the sentence "route A would".
    Exposes(&'static str),
    AllowsOrigins,
    IdentifiesOthers,
    PassesToSecondLogin,
    HigherLimit,
    Reordered,
    Script(ScriptChange),
    UnknownField,
    /// A field changes, of the plugin's `config` or else of the entity that the finding is about.
    Field(&'static str, FieldChange),
    /// The route's filter for CORS allows every origin.
    EveryOrigin,
    MoreOrigins(Vec<String>),
    OriginsWithCookies,
    /// The instance takes precedence over those of single consumers.
    OverridesClients,
    /// Some consumers have another instance than before.
    AnotherInstance,
    /// The consumer or group gets an instance of its own.
    OwnInstance,
    CodeChanges,
    NewCaller,
    Renamed,
    /// A credential changes. The text says what such a credential is called.
    Credential(String, CredentialChange),
    /// The consumer with this name gets back a revoked credential with this noun.
    RevivedCredential {
        consumer: String,
        noun: String,
    },
    RevivedSecret,
    Trusted,
    Joins(String),
    Leaves(String),
    Unblocked,
    NewListener,
    LeavesHostName,
    OtherSecrets,
    VouchesForOthers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ScriptChange {
    Added,
    Changed,
    Removed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum CredentialChange {
    New,
    Changed,
    LastsLonger,
    /// Too many credentials were revoked to tell whether this one was.
    PerhapsRevived,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum FieldChange {
    SwitchedOn,
    Exempts,
    Selects,
    Opaque,
    NewSecret,
    Emptied,
    /// A list admits more. `entries` is `None` if the reader may not see them.
    Listed {
        list: List,
        extent: Extent,
        entries: Option<Vec<String>>,
    },
    NoLimit,
    HigherLimit,
    /// A check gets this value, which is less strict.
    ChecksLess(&'static str),
    LosesCheck,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum List {
    Allowed(Entries),
    Denied,
    /// The list has the ways to present a valid credential.
    Presentations,
}

/// The entities that a finding is about.
#[derive(Debug, Default)]
pub struct Subjects {
    /// The names of the first few entities.
    pub names: Vec<String>,
    ids: HashSet<Uuid>,
}

#[derive(Debug, Default)]
pub struct Report {
    /// The findings about requests, by the route that matches them before and after the change. For a new route, both ids
    /// are the same.
    pub of_requests: BTreeMap<(Uuid, Uuid), Vec<Widening>>,
    /// The findings about other entities, each with the noun for them, such as "consumer".
    pub of_entities: BTreeMap<(Widening, &'static str), Subjects>,
    /// Whether a file may make the change only with its user's consent.
    pub needs_consent: bool,
}

impl What {
    pub(crate) fn access(&self) -> AccessChange {
        match self {
            What::Field(_, change) => change.access(),
            What::Unrestricted(_)
            | What::TakesFromHiddenRoute
            | What::LosesPlugin
            | What::LosesSources
            | What::AdmitsStrangers
            | What::Anonymous { .. }
            | What::WithoutTls
            | What::WithoutClientCertificate
            | What::Exposes(_)
            | What::EveryOrigin
            | What::RevivedCredential { .. }
            | What::RevivedSecret => AccessChange::Open,
            What::Unreadable
            | What::TooManyRoutes
            | What::ExpressionChanges
            | What::AllowsAmbiguousPaths
            | What::ReachesAnyServer
            | What::Reordered
            | What::Script(_)
            | What::UnknownField
            | What::CodeChanges
            | What::Credential(_, CredentialChange::PerhapsRevived)
            | What::OtherSecrets => AccessChange::Unknown,
            What::NewRoute(_)
            | What::MatchesMore
            | What::ReachesService(_)
            | What::ReachesPages(_)
            | What::NoLongerAnswered
            | What::NoLongerRedirected
            | What::AllowsOrigins
            | What::IdentifiesOthers
            | What::PassesToSecondLogin
            | What::HigherLimit
            | What::MoreOrigins(_)
            | What::OriginsWithCookies
            | What::OverridesClients
            | What::AnotherInstance
            | What::OwnInstance
            | What::NewCaller
            | What::Renamed
            | What::Credential(..)
            | What::Trusted
            | What::Joins(_)
            | What::Leaves(_)
            | What::Unblocked
            | What::NewListener
            | What::LeavesHostName
            | What::VouchesForOthers => AccessChange::Wider,
        }
    }

    pub(crate) fn by(self, plugin: &str) -> Widening {
        Widening::from(self).by(plugin)
    }
}

impl FieldChange {
    fn access(&self) -> AccessChange {
        match self {
            FieldChange::Listed { extent, .. } => match extent {
                Extent::Named => AccessChange::Wider,
                Extent::Pattern => AccessChange::Unknown,
                Extent::Everybody => AccessChange::Open,
            },
            FieldChange::SwitchedOn
            | FieldChange::Selects
            | FieldChange::NewSecret
            | FieldChange::HigherLimit => AccessChange::Wider,
            FieldChange::Opaque => AccessChange::Unknown,
            FieldChange::Exempts
            | FieldChange::Emptied
            | FieldChange::NoLimit
            | FieldChange::ChecksLess(_)
            | FieldChange::LosesCheck => AccessChange::Open,
        }
    }
}

impl From<What> for Widening {
    fn from(what: What) -> Self {
        Widening {
            access: what.access(),
            access_if_used: what.access(),
            what,
            plugin: None,
            is_partial: false,
            is_for_some_consumers: false,
            compared_with: None,
        }
    }
}

impl Widening {
    pub fn access(&self) -> AccessChange {
        self.access
    }

    pub fn kind(&self) -> FindingKind {
        match (self.access, &self.what) {
            (AccessChange::NotWider | AccessChange::Wider, _) => FindingKind::WiderAccess,
            (AccessChange::Unknown, _) => FindingKind::UnknownAccess,
            (_, What::LosesPlugin | What::Anonymous { .. }) => FindingKind::LosesProtection,
            (_, What::RevivedCredential { .. } | What::RevivedSecret) => FindingKind::RevivesCredential,
            (AccessChange::Open, _) => FindingKind::OpensAccess,
        }
    }

    /// Returns the finding as it applies to real requests that are known to be affected.
    pub fn used(&self) -> Widening {
        self.clone().rated(self.access_if_used)
    }

    /// Returns whether the finding is about a check that requests no longer pass, as opposed to something that is added.
    pub(crate) fn is_missing_check(&self) -> bool {
        !matches!(
            self.what,
            What::Exposes(_) | What::EveryOrigin | What::Script(ScriptChange::Added) | What::Reordered
        )
    }

    pub(crate) fn by(self, plugin: &str) -> Self {
        Widening {
            plugin: Some(plugin.to_owned()),
            ..self
        }
    }

    pub(crate) fn rated(self, access: AccessChange) -> Self {
        Widening {
            access,
            access_if_used: access,
            ..self
        }
    }

    /// Makes the finding no graver than `access`, unless real requests are known to be affected.
    pub(crate) fn unless_used(self, access: AccessChange) -> Self {
        Widening {
            access: self.access.min(access),
            ..self
        }
    }

    pub(crate) fn compared_with(self, comparand: Comparand) -> Self {
        Widening {
            compared_with: Some(comparand),
            ..self
        }
    }
}

impl Subjects {
    pub fn count(&self) -> usize {
        self.ids.len()
    }
}

impl Report {
    /// Returns the gravest answer among the findings.
    pub fn access(&self) -> AccessChange {
        let all = self
            .of_requests
            .values()
            .flatten()
            .chain(self.of_entities.keys().map(|(one, _)| one));
        all.map(Widening::access).max().unwrap_or(AccessChange::NotWider)
    }

    pub(crate) fn add_requests(&mut self, from: Uuid, to: Uuid, found: impl IntoIterator<Item = Widening>) {
        for widening in found {
            let known = self.of_requests.entry((from, to)).or_default();
            if !known.contains(&widening) {
                known.push(widening);
            }
        }
    }

    pub(crate) fn add_entity(
        &mut self,
        widening: impl Into<Widening>,
        noun: &'static str,
        id: Uuid,
        name: impl FnOnce() -> String,
    ) {
        let subjects = self.of_entities.entry((widening.into(), noun)).or_default();
        if subjects.ids.insert(id) && subjects.names.len() < NAMED_MAX {
            subjects.names.push(name());
        }
    }
}

//! Writes a finding about access as the predicate of a sentence, such as "would lose key-auth". Nothing reads these texts to
//! make a decision.

use crate::{
    lists::{Extent, named},
    report::{Comparand, CredentialChange, FieldChange, List, ScriptChange, What, Widening},
};
use std::fmt;
use troop_api_types::route_access::Audience;
use troop_entities::PUBLIC_TAG;

/// How certain a statement is.
#[derive(Clone, Copy)]
enum Verb {
    Would,
    May,
}

impl fmt::Display for Widening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let What::RevivedCredential { consumer, .. } = &self.what {
            // The name is part of the predicate, so that no consumer is hidden behind "and 5 more".
            write!(f, "{consumer} ")?;
        }
        let plugin = self.plugin.as_deref().unwrap_or_default();
        let (verb, rest) = self.statement(plugin);
        f.write_str(match verb {
            Verb::Would if self.is_partial => "would in part ",
            Verb::Would => "would ",
            Verb::May => "may ",
        })?;
        let is_loss = self.what == What::LosesPlugin;
        match &self.compared_with {
            Some(Comparand::Service(name)) if is_loss => write!(f, "reach service {name} without {plugin}")?,
            Some(Comparand::Pages {
                route,
                service: Some(name),
                are_all,
            }) if is_loss => {
                write!(
                    f,
                    "reach service {name} without {plugin}, including {}",
                    pages(route.as_deref(), *are_all)
                )?;
            }
            Some(Comparand::Pages { route, are_all, .. }) if is_loss => {
                write!(f, "reach {} without {plugin}", pages(route.as_deref(), *are_all))?;
            }
            _ => f.write_str(&rest)?,
        }
        if self.is_for_some_consumers {
            f.write_str(" for some consumers")?;
        }
        match &self.compared_with {
            None => Ok(()),
            Some(Comparand::Successor(route)) => write!(f, " by going to {}", route_called(route.as_deref())),
            Some(Comparand::Pages { route, are_all, .. }) if !is_loss => {
                write!(f, ", and reach {}", pages(route.as_deref(), *are_all))
            }
            Some(Comparand::Service(_) | Comparand::Pages { .. }) => Ok(()),
        }
    }
}

impl Widening {
    /// Returns a sentence that tells how to avoid or to accept the finding, if there is a way.
    pub fn hint(&self) -> Option<String> {
        match self.compared_with.as_ref()? {
            Comparand::Successor(_) => None,
            Comparand::Pages { are_all: true, .. } => Some(format!(
                "if the address is right, keep the route to its own pages with strip_path=false or a service with a longer path, \
                 and add the tag {PUBLIC_TAG} if those pages are public on purpose"
            )),
            Comparand::Service(_) | Comparand::Pages { .. } => Some(format!(
                "if a route is public on purpose, give it the tag {PUBLIC_TAG}"
            )),
        }
    }

    fn statement(&self, plugin: &str) -> (Verb, String) {
        let would = |rest: &str| (Verb::Would, rest.to_owned());
        let may = |rest: &str| (Verb::May, rest.to_owned());
        match &self.what {
            What::Unreadable => may("admit anybody, because some of its entities could not be read"),
            What::TooManyRoutes => {
                may("open access, but overlaps too many routes to be compared with all of them")
            }
            What::NewRoute(Audience::Unknown) => would("be new, and admit whom its scripts admit"),
            What::NewRoute(audience) => would(&format!("be new, and admit {}", audience.text())),
            What::MatchesMore => would("match more requests"),
            What::AllowsAmbiguousPaths => may("lead to protected pages, because it forwards ambiguous paths"),
            What::ExpressionChanges => may("match any request, because its expression changes"),
            What::Unrestricted(fields) => would(&format!("no longer be restricted by {}", named(fields))),
            What::TakesFromHiddenRoute => {
                would("take requests from a better protected route that this role does not see")
            }
            What::ReachesService(name) => would(&format!("reach service {name}")),
            What::ReachesPages(Some(pages)) => may(&format!("newly reach {pages}")),
            What::ReachesPages(None) => may("reach other pages"),
            What::ReachesAnyServer => may(&format!("reach any server through {plugin}")),
            What::LosesPlugin => would(&format!("lose {plugin}")),
            What::LosesSources => would("admit other sources"),
            What::AdmitsStrangers => would("admit clients without a credential"),
            What::Anonymous { is_replaced } => would(&format!(
                "get {} anonymous consumer in {plugin}, so that no credentials are needed",
                if *is_replaced { "another" } else { "an" }
            )),
            What::NoLongerAnswered => would(&format!("no longer be answered by {plugin}")),
            What::NoLongerRedirected => would("no longer be redirected"),
            What::WithoutTls => would("also be served without TLS"),
            What::WithoutClientCertificate => would("be served on a port that demands no client certificate"),
            What::Exposes(what) => would(what),
            What::AllowsOrigins => would(&format!(
                "let pages of other origins read responses, through {plugin}"
            )),
            What::IdentifiesOthers => may(&format!("admit other clients, whom {plugin} identifies")),
            What::PassesToSecondLogin => may(&format!(
                "admit other clients, because {plugin} passes other requests on to a second login"
            )),
            What::HigherLimit => may(&format!("let more requests pass a changed {plugin}")),
            What::Reordered => may("admit anybody, because plugins with an `ordering` change"),
            What::Script(change) => may(&format!(
                "admit anybody by {} {plugin}, whose effect is unknown",
                change.text()
            )),
            What::UnknownField => may(&format!(
                "admit anybody, because {plugin}'s config.* has a field that this node does not know"
            )),
            What::Field(field, change) if plugin.is_empty() => change.statement(&format!("its {field}")),
            What::Field(field, change) => change.statement(&format!("{plugin}'s config.{field}")),
            What::EveryOrigin => would("let the pages of every origin read responses, through filters.cors"),
            What::MoreOrigins(added) => {
                would(&format!("also accept {} in filters.cors.origins", named(added)))
            }
            What::OriginsWithCookies => would("accept more, with filters.cors.credentials on"),
            What::OverridesClients => would(&format!(
                "have its {plugin} in place of those of single consumers"
            )),
            What::AnotherInstance => would(&format!("have another {plugin}")),
            What::OwnInstance => would(&format!("have its own {plugin} in place of any other")),
            What::CodeChanges => may("admit anybody, because its code or its own entities change"),
            What::NewCaller => would("be new"),
            What::Renamed => would("be recognized by another name"),
            What::Credential(noun, change) => change.statement(noun),
            What::RevivedCredential { noun, .. } => would(&format!("get back a revoked {noun}")),
            What::RevivedSecret => would(
                "accept a revoked secret again, with the sessions and tokens that were obtained with it",
            ),
            What::Trusted => would("be trusted"),
            What::Joins(group) => would(&format!("join the group {group}")),
            What::Leaves(group) => would(&format!(
                "leave the group {group}, and any restrictions on its members"
            )),
            What::Unblocked => may("no longer be blocked"),
            What::NewListener => would("be new, and serve the routes that name it"),
            What::LeavesHostName => would("leave its host name to the other listeners of its port"),
            What::OtherSecrets => may("give other secrets to plugins that decide about access"),
            What::VouchesForOthers => would("vouch for the certificates of other clients"),
        }
    }
}

impl ScriptChange {
    fn text(self) -> &'static str {
        match self {
            ScriptChange::Added => "passing",
            ScriptChange::Changed => "passing a changed",
            ScriptChange::Removed => "no longer passing",
        }
    }
}

impl CredentialChange {
    fn statement(self, noun: &str) -> (Verb, String) {
        match self {
            CredentialChange::New => (Verb::Would, format!("get a new {noun}")),
            CredentialChange::Changed => (Verb::Would, format!("get a changed {noun}")),
            CredentialChange::LastsLonger => (Verb::May, format!("keep a {noun} for longer")),
            CredentialChange::PerhapsRevived => (
                Verb::May,
                format!("get back a revoked {noun}, because too many were revoked to tell"),
            ),
        }
    }
}

impl FieldChange {
    fn statement(&self, name: &str) -> (Verb, String) {
        let rest = match self {
            FieldChange::Selects => {
                return (Verb::May, format!("admit other clients, because {name} changes"));
            }
            FieldChange::Opaque => {
                return (
                    Verb::May,
                    format!("admit anybody, because a change of {name} cannot be evaluated"),
                );
            }
            FieldChange::SwitchedOn => format!("accept more, with {name} on"),
            FieldChange::Exempts => format!("exempt more clients through {name}"),
            FieldChange::NewSecret => format!("accept a new secret in {name}"),
            FieldChange::Emptied => format!("be open to everybody, because {name} would be empty"),
            FieldChange::NoLimit => format!("have no limit in {name}"),
            FieldChange::HigherLimit => format!("have a higher limit in {name}"),
            FieldChange::ChecksLess(value) => format!("check less, with {name} set to {value}"),
            FieldChange::LosesCheck => format!("lose a check of {name}"),
            FieldChange::Listed {
                list,
                extent,
                entries,
            } => {
                let which = entries
                    .as_deref()
                    .map_or_else(|| "other entries".to_owned(), named);
                let (some, all) = match list {
                    List::Denied => ("no longer refuse", "no longer refuse everybody"),
                    List::Allowed(_) | List::Presentations => ("also accept", "accept everybody"),
                };
                match extent {
                    Extent::Named => format!("{some} {which} in {name}"),
                    Extent::Pattern => format!("{some} whatever matches {which} in {name}"),
                    Extent::Everybody => format!("{all}, through {which} in {name}"),
                }
            }
        };
        (Verb::Would, rest)
    }
}

fn pages(route: Option<&str>, are_all: bool) -> String {
    format!(
        "{} of {}",
        if are_all { "the pages" } else { "some pages" },
        route_called(route)
    )
}

fn route_called(name: Option<&str>) -> String {
    name.map_or_else(
        || "a route that this role does not see".to_owned(),
        |name| format!("route {name}"),
    )
}

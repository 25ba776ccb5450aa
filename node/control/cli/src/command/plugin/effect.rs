//! Says where the effect of a command on a plugin differs from what its name suggests: where a plugin still runs after it was
//! turned off, and where an instance does not run although it is on. The node's model supplies the facts.

use serde_json::Value;
use troop_api_types::effective_plugins::{CoveredRoutes, PluginCoverage};
use troop_stdx::escaped;

use super::scope::Scope;
use crate::command::change::Changer;
use crate::error::CommandError;
use crate::records::{id_of, member, with_query};

/// So many lines can be read at a glance. A global plugin may be replaced on hundreds of routes.
const LINES_MAX: usize = 8;

/// What a user expects of the routes in the scope of a command.
pub(super) enum Expected {
    /// The instance with this id runs.
    Instance(String),
    /// Some instance runs.
    On,
    Off,
}

impl Expected {
    pub(super) fn of(instance: &Value) -> Expected {
        match instance["enabled"] == false {
            true => Expected::Off,
            false => Expected::Instance(id_of(instance).to_owned()),
        }
    }
}

/// Prints nothing if the role may not see it, or while a roll-out is pending.
pub(super) fn print(
    plugin: &str,
    scope: &Scope,
    expected: Expected,
    changer: &mut Changer<'_>,
) -> Result<(), CommandError> {
    if changer.may_be_pending() {
        return Ok(());
    }
    let query = Vec::from_iter(scope.references().map(|(field, id)| (field, Some(id))));
    let path = with_query(&member("/troop/effective-plugins", plugin), &query);
    // The change has been made, so a failure to describe it must not fail the command.
    let found = changer
        .target
        .get(&path)
        .and_then(|found| changer.target.parse::<PluginCoverage>(&found));
    let coverage = match found {
        Ok(coverage) => coverage,
        Err(CommandError::Refused {
            status: 403 | 404, ..
        }) => return Ok(()),
        Err(error) => {
            return changer.explain(&[format!(
                "Where {plugin} runs now is unknown: {}",
                error.printable()
            )]);
        }
    };
    let mut lines = Vec::from_iter(
        coverage
            .data
            .iter()
            .filter_map(|covered| line(plugin, covered, &expected, coverage.sees_all)),
    );
    if lines.len() > LINES_MAX {
        lines.truncate(LINES_MAX);
        lines.push("There are more such routes, and `troop plugin list` shows their instances.".to_owned());
    }
    let is_exempt = coverage.data.iter().all(|covered| covered.is_exempt);
    match expected {
        Expected::Off if !coverage.sees_all && !is_exempt => {
            lines.push(format!(
                "If {plugin} is enabled for all requests, which your role does not see, it still runs."
            ));
        }
        Expected::Instance(_) if coverage.data.is_empty() && !query.is_empty() => {
            lines.push("It runs for no request yet, because no route leads there.".to_owned());
        }
        _ => {}
    }
    changer.explain(&lines)
}

fn line(plugin: &str, covered: &CoveredRoutes, expected: &Expected, sees_all: bool) -> Option<String> {
    let (routes, place) = (routes_text(covered), place_text(covered));
    let route = match &covered.routes[..] {
        [only] => only.as_str(),
        _ => "NAME",
    };
    Some(match (expected, covered.instance) {
        (Expected::Instance(own), Some(id)) if *own == id.to_string() => return None,
        (Expected::Instance(_), Some(_)) => format!("For {routes}, the configuration for {place} applies instead."),
        (Expected::Instance(_), None) if covered.is_exempt => format!(
            "{plugin} does not run for {routes}, because of an exemption. To end that: troop plugin exempt {plugin} --route {route} --cancel"
        ),
        (Expected::Instance(_), None) if sees_all => format!("{plugin} does not run for {routes}, because the instance is for other protocols."),
        (Expected::On, Some(_)) => format!("{plugin} runs for {routes}, because it is enabled for {place}."),
        (Expected::On, None) if sees_all => format!("{plugin} does not run for {routes}, because it is not enabled there."),
        (Expected::Off, Some(_)) => {
            let flags = covered.scope.iter().map(|part| format!(" --{} {}", noun(&part.entity).replace(' ', "-"), part.name));
            let advice = match covered.scope.iter().any(|part| part.entity == "routes") {
                true => format!("To turn it off: troop plugin disable {plugin}{}", String::from_iter(flags)),
                false => format!("To exempt a route: troop plugin exempt {plugin} --route {route}"),
            };
            format!("{plugin} still runs for {routes}, because it is enabled for {place}. {advice}")
        }
        (_, None) => return None,
    })
    .map(|line| escaped(&line).into_owned())
}

fn routes_text(covered: &CoveredRoutes) -> String {
    let names = covered.routes.join(", ");
    match (covered.count, covered.count - covered.routes.len()) {
        (1, _) => format!("the route {names}"),
        (_, 0) => format!("the routes {names}"),
        (_, more) => format!("the routes {names} and {more} more"),
    }
}

fn place_text(covered: &CoveredRoutes) -> String {
    let parts = covered
        .scope
        .iter()
        .map(|part| format!("the {} {}", noun(&part.entity), part.name));
    parts
        .reduce(|all, part| format!("{all} and {part}"))
        .unwrap_or_else(|| "all requests".to_owned())
}

fn noun(entity: &str) -> String {
    entity.trim_end_matches('s').replace('_', " ")
}

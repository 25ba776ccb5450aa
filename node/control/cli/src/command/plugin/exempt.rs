//! `troop plugin exempt`: adds a plugin to the field `exempt_from` of a route, or removes it from there.

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::effect::{self, Expected};
use super::names;
use super::scope::Scope;
use crate::args::ExemptArgs;
use crate::batch::Batch;
use crate::command::{change::Changer, schemas};
use crate::error::CommandError;
use crate::records::name_of;

pub(super) fn run(args: &ExemptArgs, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let ExemptArgs {
        name, target, cancel, ..
    } = args;
    if !cancel && schemas::of_plugin(target, name)?.is_none() {
        let hint = names::hint(name, target)
            .map(|hint| format!("; {hint}"))
            .unwrap_or_default();
        return Err(CommandError::Document(format!(
            "there is no plugin '{name}'{hint}"
        )));
    }
    let (stored, mut batch) = (target.stored("route", &args.route)?, Batch::default());
    let mut names = stored.record["exempt_from"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    if *cancel {
        names.retain(|other| other != name);
    } else if !names.iter().any(|other| other == name) {
        names.push(json!(name));
    }
    let names = if names.is_empty() {
        Value::Null
    } else {
        names.into()
    };
    let position = batch.update("routes", stored, json!({ "exempt_from": names }));
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let route = committed.response.body(position);
    let (state, expected) = match cancel {
        true => ("no longer exempt", Expected::On),
        false => ("exempt", Expected::Off),
    };
    let text = format!("the route {} is {state} from {name}\n", escaped(name_of(route)));
    changer.finish(&committed, route.clone(), text)?;
    effect::print(name, &Scope::of_route(route.clone()), expected, changer)
}

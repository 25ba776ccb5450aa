//! `troop plugin enable | disable | set`, and `remove` with a scope. Each changes the instance of a plugin in exactly one
//! scope. Fields that the command does not name keep their values.

use serde_json::{Value, json};

use super::effect::{self, Expected};
use super::names::{self, full_name};
use super::scope::{self, Scope};
use crate::args::{InstanceArgs, Target};
use crate::batch::Batch;
use crate::command::change::{Changer, Committed};
use crate::command::fields::Fields;
use crate::command::schemas;
use crate::edit::{Edit, FieldSchema};
use crate::error::CommandError;

const ONE_INSTANCE: &str = "A plugin has one configuration in each place, so the given fields have changed, and the others keep their values.";

pub(super) fn enable(
    args: &InstanceArgs,
    enabled: bool,
    edits: &[Edit],
    changer: &mut Changer<'_>,
) -> Result<(), CommandError> {
    let InstanceArgs { name, target, .. } = args;
    let scope = Scope::read(&args.scope, target)?.expect("invariant: these commands require a scope");
    let (found, done) = if enabled {
        (scope.find(name, target)?, "enabled")
    } else {
        (Some(scope.existing(name, target)?), "disabled")
    };
    let mut implicit_edits = vec![Edit::set("name", name.as_str()), Edit::set("enabled", enabled)];
    implicit_edits.extend(
        scope
            .references()
            .map(|(field, id)| Edit::set(field, json!({ "id": id }))),
    );
    let Some((committed, instance)) = write(name, found.as_ref(), edits, &implicit_edits, changer)? else {
        return Ok(());
    };
    let place = scope.text();
    let text = match found.filter(|_| enabled).map(|found| found["enabled"] != false) {
        Some(true) => format!("changed {name} for {place}, where it was already enabled\n{ONE_INSTANCE}\n"),
        Some(false) => format!("{done} {name} for {place}, with the configuration that it had there\n"),
        None => format!("{done} {name} for {place}\n"),
    };
    let expected = Expected::of(&instance);
    changer.finish(&committed, instance, text)?;
    effect::print(name, &scope, expected, changer)
}

pub(super) fn set(
    args: &InstanceArgs,
    edits: &[Edit],
    changer: &mut Changer<'_>,
) -> Result<(), CommandError> {
    let InstanceArgs { name, target, .. } = args;
    let (found, place) = match Scope::read(&args.scope, target)? {
        Some(scope) => (scope.existing(name, target)?, scope.text()),
        None => only_instance(name, target)?,
    };
    let Some((committed, instance)) = write(name, Some(&found), edits, &[], changer)? else {
        return Ok(());
    };
    let state = if instance["enabled"] == false {
        ", where it is disabled"
    } else {
        ""
    };
    let (scope, expected) = (Scope::of_instance(&instance), Expected::of(&instance));
    changer.finish(
        &committed,
        instance,
        format!("changed {name} for {place}{state}\n"),
    )?;
    effect::print(name, &scope, expected, changer)
}

pub(super) fn remove(name: &str, scope: &Scope, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (target, mut batch) = (changer.target, Batch::default());
    let found = scope.existing(name, target)?;
    batch.delete("plugins", target.read_again("/plugins", &found)?);
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let document = json!({"removed": name, "id": found["id"], "revision": committed.response.revision});
    changer.finish(
        &committed,
        document,
        format!("removed {name} for {}\n", scope.text()),
    )?;
    effect::print(name, scope, Expected::Off, changer)
}

/// Returns the only instance of a plugin, and a description of its scope. Fails if the plugin has no instance or
/// several.
fn only_instance(plugin: &str, target: &Target) -> Result<(Value, String), CommandError> {
    let mut instances = scope::instances_of(plugin, target)?;
    if instances.len() > 1 {
        return Err(CommandError::Usage(format!(
            "{plugin} has {} instances, which `troop plugin list` shows: choose one with --route, --service, --consumer, --consumer-group or --global",
            instances.len()
        )));
    }
    scope::add_names(&mut instances, target)?;
    let instance = instances
        .pop()
        .ok_or_else(|| scope::not_configured(plugin, target))?;
    let place = scope::text_of(&instance);
    Ok((instance, place))
}

/// Creates or updates a plugin instance. `edits` come from the user, and `implicit` holds the edits that the command itself
/// makes. Returns the instance with its secrets masked, or `None` after a dry run.
fn write(
    plugin: &str,
    found: Option<&Value>,
    edits: &[Edit],
    implicit: &[Edit],
    changer: &mut Changer<'_>,
) -> Result<Option<(Committed, Value)>, CommandError> {
    let (target, mut batch) = (changer.target, Batch::default());
    let registry = changer.registry(Some(plugin))?;
    let schema = match schemas::of_plugin(target, plugin)? {
        Some(document) => FieldSchema::parse(&document),
        None => {
            // For a disabled bundled plugin or a Kong Enterprise plugin, the node's own error explains how to enable or
            // replace it, so no spelling hint is given.
            let is_explained = registry.plugin(plugin).is_some() || registry.plugin_hint(plugin).is_some();
            if let Some(hint) = names::hint(plugin, target).filter(|_| !is_explained && found.is_none()) {
                return Err(CommandError::Document(format!(
                    "there is no plugin '{plugin}'; {hint}"
                )));
            }
            schemas::of_entity(target, "plugins")?
        }
    };
    let mut edits: Vec<Edit> = edits.iter().map(|edit| full_name(&schema, edit)).collect();
    if let Some(edit) = edits
        .iter()
        .find(|edit| implicit.iter().any(|implicit| implicit.field() == edit.field()))
    {
        return Err(CommandError::Inapplicable(format!(
            "this command sets {} by itself; use `troop plugin set`",
            edit.name
        )));
    }
    edits.extend_from_slice(implicit);
    let fields = Fields {
        entity: "plugins",
        schema,
        registry: &registry,
        target,
    };
    let position = match found {
        Some(found) => fields.update(target.read_again("/plugins", found)?, &edits, &mut batch)?,
        None => fields.create("/plugins", &edits, &mut batch)?,
    };
    Ok(changer.commit(batch)?.map(|committed| {
        let instance = schemas::masked(&registry, "plugins", committed.response.body(position));
        (committed, instance)
    }))
}

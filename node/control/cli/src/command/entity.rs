//! The generic `add | list | show | set | remove` subcommands, shared by routes, services, upstreams and consumers. The
//! entity's schema determines its name field, its foreign keys and its child entities.

mod effects;
mod read;
mod remove;

use std::io::Write;

use troop_schema::Entity;
use troop_stdx::escaped;

use super::change::Changer;
use super::fields::Fields;
use super::schemas;
use crate::args::{EntityCommand, StoredCommand, Tables};
use crate::batch::Batch;
use crate::edit::Edit;
use crate::error::CommandError;
use crate::records::name_of;

/// Runs a subcommand for one entity type. `noun` is the singular of the schema name, such as `service`.
pub(super) fn run(
    noun: &'static str,
    command: EntityCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let registry = schemas::built_in();
    let entity = registry
        .entity(&format!("{noun}s"))
        .expect("invariant: each noun has a schema");
    match command {
        EntityCommand::Add {
            name,
            fields,
            change,
            target,
        } => {
            let edits = with_name(noun, entity, &name, fields)?;
            let fields = Fields::of(entity.name(), &registry, &target)?;
            Changer::new(&change, &target, tables, output, errors).run(|changer| {
                let mut batch = Batch::default();
                fields.create(&format!("/{}", entity.admin_path()), &edits, &mut batch)?;
                commit(changer, batch, &format!("created the {noun}"))
            })
        }
        EntityCommand::Stored(StoredCommand::Set {
            name,
            fields: edits,
            change,
            target,
        }) => Changer::new(&change, &target, tables, output, errors).run(|changer| {
            let (stored, mut batch) = (target.stored(noun, &name)?, Batch::default());
            Fields::of(entity.name(), &registry, &target)?.update(stored, &edits, &mut batch)?;
            commit(changer, batch, &format!("changed the {noun}"))
        }),
        EntityCommand::Stored(StoredCommand::List { tags, target }) => {
            read::list(&registry, entity, &tags, &target, output)
        }
        EntityCommand::Stored(StoredCommand::Show { name, target }) => {
            read::show(&registry, entity, &target.existing(noun, &name)?, &target, output)
        }
        EntityCommand::Stored(StoredCommand::Remove { name, change, target }) => {
            let target = if noun == "consumer" {
                target.urgent()
            } else {
                target
            };
            Changer::new(&change, &target, tables, output, errors)
                .run(|changer| remove::run(noun, &name, &registry, changer))
        }
    }
}

fn with_name(
    noun: &str,
    entity: &Entity,
    name: &str,
    mut edits: Vec<Edit>,
) -> Result<Vec<Edit>, CommandError> {
    if name
        .split_once('=')
        .is_some_and(|(field, _)| entity.field(field).is_some())
    {
        return Err(CommandError::Usage(format!(
            "the name of the {noun} comes before its fields"
        )));
    }
    if let Some(key) = entity.endpoint_key() {
        if edits.iter().any(|edit| edit.field() == key) {
            return Err(CommandError::Inapplicable(format!(
                "the {key} of the {noun} is given twice"
            )));
        }
        edits.push(Edit::set(key, Some(name).filter(|name| !name.is_empty())));
    }
    Ok(edits)
}

/// Commits the batch and prints the result. `done` is the text that precedes the entity's name in the message, such as
/// "created the service".
fn commit(changer: &mut Changer<'_>, batch: Batch, done: &str) -> Result<(), CommandError> {
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let entity = committed.response.body(0);
    changer.finish(
        &committed,
        entity.clone(),
        format!("{done} {}\n", escaped(name_of(entity))),
    )
}

//! `troop key create | rotate | list | remove`: credentials for key-auth. In text mode, standard output contains only
//! the new key, so that `key=$(troop key create anna)` works. Existing keys are never printed.

use std::collections::HashMap;
use std::io::Write;

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::change::Changer;
use super::last_use::{self, LAST_USED};
use super::pending;
use crate::args::{KeyCommand, NewKeyArgs, Output, Tables, Target};
use crate::batch::Batch;
use crate::columns::{Column, cell, minute, print};
use crate::error::CommandError;
use crate::http::Request;
use crate::listing::Listing;
use crate::records::{id_of, member, name_of};

const ENTITY: &str = "keyauth_credentials";

const COLUMNS: [Column; 3] = [("ID", "id"), ("SECONDS LEFT", "ttl"), LAST_USED];

pub(super) fn run(
    command: KeyCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        KeyCommand::Create(new) => Changer::new(&new.change, &new.target, tables, output, errors)
            .run(|changer| create(&new, None, changer)),
        KeyCommand::Rotate { overlap, mut new } => {
            if overlap == 0 {
                new.target = new.target.urgent();
            }
            Changer::new(&new.change, &new.target, tables, output, errors)
                .run(|changer| create(&new, Some(overlap), changer))
        }
        KeyCommand::List { consumer, target } => list(consumer.as_deref(), &target, output, errors),
        KeyCommand::Remove {
            consumer,
            id,
            change,
            target,
        } => Changer::new(&change, &target.urgent(), tables, output, errors)
            .run(|changer| remove(&consumer, &id, changer)),
    }
}

fn list(
    consumer: Option<&str>,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let path = consumer.map_or(Ok("/key-auths".to_owned()), |consumer| {
        collection(target, consumer)
    })?;
    let mut columns = COLUMNS.to_vec();
    let mut owners = HashMap::new();
    if consumer.is_none() {
        columns.insert(0, ("CONSUMER", "owner"));
        columns.insert(2, ("CREATED (UTC)", "created"));
        target.each_page("/consumers", |page| {
            owners.extend(
                page.iter()
                    .map(|one| (id_of(one).to_owned(), name_of(one).to_owned())),
            );
            Ok(())
        })?;
    }
    let mut listing = Listing::new();
    let mut missing = Vec::new();
    target.each_page(&path, |mut keys| {
        for key in keys.iter_mut().filter_map(Value::as_object_mut) {
            key.remove("key");
        }
        let mut rows = Vec::from_iter(keys.iter().map(|key| json!({"id": key["id"], "ttl": key["ttl"]})));
        missing = last_use::add_quietly(target, &mut keys, &mut rows)?;
        for (mut key, mut row) in keys.into_iter().zip(rows) {
            let created = key["created_at"].as_u64();
            // The list of all keys begins with those that have been unused the longest.
            let last_used = key["last_used_at"].as_u64().filter(|_| consumer.is_none());
            if consumer.is_none() {
                let id = id_of(&key["consumer"]);
                row["owner"] = json!(owners.get(id).map_or(id, String::as_str));
                row["created"] = json!(created.map(minute));
                key["consumer"]["name"] = row["owner"].clone();
            }
            let entry = if target.output == Output::Text { row } else { key };
            listing.push((last_used, created), &entry);
        }
        Ok(())
    })?;
    last_use::warn(missing, errors)?;
    listing.print(target.output, &columns, output)
}

fn remove(consumer: &str, name: &str, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (target, mut batch) = (changer.target, Batch::default());
    let keys = collection(target, consumer)?;
    let text = |removed: &Value| format!("removed the key {}\n", cell(Some(removed)));
    let Some(key) = target.find(&keys, name)? else {
        if changer.args.dry_run || !remove_pending(changer, &member(&keys, name))? {
            return Err(CommandError::Inapplicable(format!(
                "{consumer} has no such key (`troop key list` shows the ids)"
            )));
        }
        // The user may have identified the key by its secret value, so the output does not repeat the argument.
        let removed = json!("of a roll-out, which was aborted");
        return print(
            target.output,
            &json!({"removed": removed}),
            |_| text(&removed),
            changer.output,
        );
    };
    batch.delete(ENTITY, target.read_again(&keys, &key)?);
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    changer.finish(&committed, json!({"removed": key["id"]}), text(&key["id"]))
}

/// Deletes a key that exists only in a pending roll-out, which aborts that roll-out. Returns whether there was such a
/// roll-out.
fn remove_pending(changer: &Changer<'_>, path: &str) -> Result<bool, CommandError> {
    let removed = changer.target.successful(Request {
        method: "DELETE",
        path,
        body: None,
        comment: changer.args.comment.as_deref(),
    });
    match removed {
        Ok(_) => Ok(true),
        Err(CommandError::Refused { status: 404, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

fn collection(target: &Target, consumer: &str) -> Result<String, CommandError> {
    let consumer = target.existing("consumer", consumer)?;
    Ok(format!("/consumers/{}/key-auth", id_of(&consumer)))
}

fn add_rotation(
    batch: &mut Batch,
    args: &NewKeyArgs,
    keys: &str,
    overlap_s: u64,
) -> Result<(), CommandError> {
    let target = &args.target;
    if target.all(keys)?.is_empty() {
        let pending = pending::Pending::fetch(target, false).lines().replace('\n', " ");
        let reason = format!(
            "{} has no key (`troop key create` makes one){}",
            args.consumer,
            pending.trim_end()
        );
        return Err(CommandError::Inapplicable(reason));
    }
    let path = keys.replace("/key-auth", "/key-rotations");
    batch.create(ENTITY, &path, json!({"overlap": overlap_s, "ttl": args.ttl}));
    Ok(())
}

fn create(args: &NewKeyArgs, overlap_s: Option<u64>, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let target = &args.target;
    let keys = collection(target, &args.consumer)?;
    let mut batch = Batch::default();
    match overlap_s {
        Some(overlap_s) => add_rotation(&mut batch, args, &keys, overlap_s)?,
        None => _ = batch.create(ENTITY, &keys, json!({"ttl": args.ttl})),
    }
    changer.reserve_output_for_secret();
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let made = &committed.response;
    let key = made.body(0);
    let replaced = key["replaced"].as_array().cloned().unwrap_or_default();
    let document = json!({
        "id": key["id"],
        "key": key["key"],
        "ttl": key["ttl"],
        "replaced": replaced,
        "revision": made.revision,
    });
    changer.finish(&committed, document, cell(key.get("key")) + "\n")?;
    for old in &replaced {
        let id = escaped(id_of(old));
        match overlap_s {
            Some(0) => writeln!(changer.errors, "troop: removed the key {id}")?,
            _ => writeln!(changer.errors, "troop: the key {id} expires in {}s", old["ttl"])?,
        }
    }
    Ok(())
}

//! `troop key create | rotate | list | remove`: credentials for key-auth. As text, a new key is alone on standard
//! output, for `key=$(troop key create anna)`. No other key is ever printed.

use std::io::Write;

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::pending;
use crate::args::{KeyCommand, NewKeyArgs, Target};
use crate::batch::Batch;
use crate::columns::{Column, cell, print, render};
use crate::error::CommandError;
use crate::records::{id_of, member};

const COLUMNS: [Column; 2] = [("ID", "id"), ("SECONDS LEFT", "ttl")];

pub(super) fn run(
    command: KeyCommand,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        KeyCommand::Create(new) => create(&new, None, output, errors),
        KeyCommand::Rotate { overlap, new } => create(&new, Some(overlap), output, errors),
        KeyCommand::List { consumer, target } => {
            let mut keys = target.all(&collection(&target, &consumer)?)?;
            keys.sort_by_key(|key| key["created_at"].as_u64());
            for key in keys.iter_mut().filter_map(Value::as_object_mut) {
                key.remove("key");
            }
            print(
                target.output,
                &json!({"data": keys}),
                |_| render(&COLUMNS, &keys),
                output,
            )
        }
        KeyCommand::Remove { consumer, id, target } => {
            let keys = collection(&target, &consumer)?;
            let removed = match target.find(&keys, &id)? {
                Some(key) => {
                    let mut batch = Batch::default();
                    batch.delete("key", &keys, id_of(&key));
                    batch.send(&target, errors)?;
                    key["id"].clone()
                }
                None => remove_pending(&target, &keys, &id)?.ok_or_else(|| {
                    CommandError::Inapplicable(format!(
                        "{consumer} has no such key (`troop key list` shows the ids)"
                    ))
                })?,
            };
            let text = |done: &Value| format!("removed the key {}\n", cell(done.get("removed")));
            print(target.output, &json!({"removed": removed}), text, output)
        }
    }
}

/// Aborts a roll-out that would create the key. Its name may be its value, so the result does not repeat it.
fn remove_pending(target: &Target, keys: &str, name: &str) -> Result<Option<Value>, CommandError> {
    match target.delete(&member(keys, name)) {
        Ok(_) => Ok(Some(json!("of a roll-out, which was aborted"))),
        Err(CommandError::Refused { status: 404, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn collection(target: &Target, consumer: &str) -> Result<String, CommandError> {
    let consumer = target.existing("consumer", consumer)?;
    Ok(format!("/consumers/{}/key-auth", id_of(&consumer)))
}

fn create(
    args: &NewKeyArgs,
    overlap_s: Option<u64>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let target = &args.target;
    let keys = collection(target, &args.consumer)?;
    let mut batch = Batch::default();
    let new = batch.create("key", &keys, json!({"ttl": args.ttl}));
    let mut replaced = Vec::new();
    if let Some(overlap_s) = overlap_s {
        for key in target.all(&keys)? {
            // A second rotation must not prolong what the first one has ended.
            let sooner = key["ttl"].as_u64().filter(|left| *left <= overlap_s);
            if overlap_s == 0 {
                batch.delete("key", &keys, id_of(&key));
            } else if sooner.is_none() {
                batch.update("key", &keys, id_of(&key), json!({"ttl": overlap_s}));
            }
            replaced.push(json!({"id": key["id"], "ttl": sooner.unwrap_or(overlap_s)}));
        }
        if replaced.is_empty() {
            let pending = pending::Pending::fetch(target, false).lines().replace('\n', " ");
            let reason = format!(
                "{} has no key (`troop key create` makes one){}",
                args.consumer,
                pending.trim_end()
            );
            return Err(CommandError::Inapplicable(reason));
        }
    }
    let made = batch.send(target, errors)?;
    let key = made.body(new);
    let document = json!({
        "id": key["id"],
        "key": key["key"],
        "ttl": key["ttl"],
        "replaced": replaced,
        "revision": made.revision,
    });
    print(
        target.output,
        &document,
        |new| cell(new.get("key")) + "\n",
        output,
    )?;
    for old in &replaced {
        let id = escaped(id_of(old));
        match overlap_s {
            Some(0) => writeln!(errors, "troop: removed the key {id}")?,
            _ => writeln!(errors, "troop: the key {id} expires in {}s", old["ttl"])?,
        }
    }
    Ok(())
}

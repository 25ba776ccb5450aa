//! `troop encryption status | on | off | new-data-key`: encryption at rest. A command that changes it returns when all
//! values have the new form.

use std::io::Write;

use serde_json::{Value, json};

use super::wait::wait_until_done;
use crate::args::{EncryptionCommand, Target};
use crate::columns::{cell, print};
use crate::error::CommandError;

const PATH: &str = "/troop/encryption";

pub(super) fn run(command: EncryptionCommand, output: &mut dyn Write) -> Result<(), CommandError> {
    let (target, status) = match command {
        EncryptionCommand::Status(target) => {
            let status = target.get(PATH)?;
            (target, status)
        }
        EncryptionCommand::On(target) => {
            target.put(PATH, &json!({"state": "on"}))?;
            let done = wait(&target)?;
            (target, done)
        }
        EncryptionCommand::Off(target) => {
            target.put(PATH, &json!({"state": "off"}))?;
            let done = wait(&target)?;
            (target, done)
        }
        EncryptionCommand::NewDataKey(target) => {
            target.post("/troop/encryption/data-key", &json!({}))?;
            let done = wait(&target)?;
            (target, done)
        }
    };
    print(target.output, &status, text, output)
}

fn wait(target: &Target) -> Result<Value, CommandError> {
    let unfinished = |status: &Value| {
        let state = cell(status.get("state"));
        (state != "on" && state != "off").then_some(state)
    };
    wait_until_done(target, (PATH, "troop encryption status"), unfinished)
}

fn text(status: &Value) -> String {
    let mut text = format!("encryption {}\n", cell(status.get("state")));
    if status["key"].is_string() {
        text.push_str(&format!(
            "needs the encryption_key with the fingerprint {}\n",
            cell(status.get("key"))
        ));
    }
    if let Some(revision) = status["plain_history"].as_u64() {
        text.push_str(&format!(
            "the history up to revision {revision} has values in plain text; `troop config history purge` removes it\n"
        ));
    }
    let nodes = status["nodes_without_key"].as_array().into_iter().flatten();
    let nodes: Vec<&str> = nodes.filter_map(Value::as_str).collect();
    if !nodes.is_empty() {
        text.push_str(&format!(
            "not responding, or without the encryption_key of this node: {}\n",
            nodes.join(", ")
        ));
    }
    text
}

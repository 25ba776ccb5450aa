//! `troop target list | add | set | drain | remove`. The user may identify an upstream by the name of a service that
//! uses it. If an upstream and a service have the same name, the upstream takes precedence.

mod drain;

use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};
use troop_stdx::escaped;

use super::change::Changer;
use super::fields::Fields;
use super::references::upstream_name;
use super::{schemas, target_health};
use crate::args::{Output, Tables, Target, TargetArgs, TargetCommand};
use crate::batch::Batch;
use crate::columns::cell;
use crate::edit::Edit;
use crate::error::CommandError;
use crate::listing::Listing;
use crate::records::{id_of, name_of, targets_path};

pub(super) fn run(
    command: TargetCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let (args, action) = match &command {
        TargetCommand::List { upstream, node } => return list(upstream.as_deref(), node, output),
        TargetCommand::Add { target, fields } => {
            return Changer::new(&target.change, &target.node, tables, output, errors)
                .run(|changer| add(target, fields, changer));
        }
        TargetCommand::Set { target, fields } => (target, Change::Set(fields)),
        TargetCommand::Drain {
            target,
            wait,
            idle_for,
        } => (
            target,
            Change::Drain {
                waits: *wait,
                idle_for: *idle_for,
            },
        ),
        TargetCommand::Remove(target) => (target, Change::Remove),
    };
    Changer::new(&args.change, &args.node, tables, output, errors)
        .run(|changer| change(args, action, changer))
}

#[derive(Clone, Copy)]
enum Change<'a> {
    Set(&'a [Edit]),
    Drain { waits: bool, idle_for: Option<Duration> },
    Remove,
}

/// The entity to which the `UPSTREAM` argument resolves.
enum Owner {
    Upstream(Value),
    ServiceWithoutUpstream(Value),
}

fn list(name: Option<&str>, node: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    let named = |upstream: &Value| (name_of(upstream).to_owned(), id_of(upstream).to_owned());
    let mut upstreams = Vec::new();
    match name {
        Some(name) => upstreams.push(named(&upstream(node, name)?)),
        None => node.each_page("/upstreams", |page| {
            upstreams.extend(page.iter().map(named));
            Ok(())
        })?,
    }
    upstreams.sort();
    let (mut all, mut sections) = (Listing::new(), Vec::new());
    for (name, id) in &upstreams {
        let targets = target_health::targets(id, node)?;
        if node.output != Output::Text {
            targets.iter().for_each(|target| all.push((), target));
            continue;
        }
        let end = if targets.is_empty() {
            " has no targets"
        } else {
            ":"
        };
        sections.push(line(&format!("upstream {name}{end}")) + &target_health::text(&targets));
    }
    if node.output != Output::Text {
        return all.print(node.output, &[], output);
    }
    if upstreams.is_empty() {
        sections.push(line("there are no upstreams"));
    }
    output.write_all(sections.join("\n").as_bytes())?;
    Ok(output.flush()?)
}

fn add(args: &TargetArgs, edits: &[Edit], changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (node, mut batch, mut text) = (&args.node, Batch::default(), String::new());
    if edits.iter().any(|edit| edit.field() == "target") {
        return Err(CommandError::Usage(
            "the address of the target is given twice".to_owned(),
        ));
    }
    let upstream = match owner(node, &args.upstream)? {
        Owner::Upstream(upstream) => name_of(&upstream).to_owned(),
        Owner::ServiceWithoutUpstream(service) => {
            let (name, address) = (upstream_name(name_of(&service)), address_of(&service));
            batch.create("upstreams", "/upstreams", json!({"name": name}));
            batch.create("targets", &targets_path(&name), json!({"target": address}));
            batch.update(
                "services",
                node.read_again("/services", &service)?,
                json!({"host": name}),
            );
            text = line(&format!(
                "created the upstream {name} for the service {}, with the target {address}",
                name_of(&service)
            ));
            name
        }
    };
    let (registry, edits) = (
        schemas::built_in(),
        [edits, &[Edit::set("target", args.address.as_str())]].concat(),
    );
    let position =
        Fields::of("targets", &registry, node)?.create(&targets_path(&upstream), &edits, &mut batch)?;
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let added = committed.response.body(position).clone();
    text += &line(&format!(
        "added the target {} to the upstream {upstream}",
        name_of(&added)
    ));
    changer.finish(&committed, added, text)
}

fn change(args: &TargetArgs, change: Change<'_>, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let node = &args.node;
    let upstream = upstream(node, &args.upstream)?;
    let is_sticky = upstream["algorithm"] == "sticky-sessions";
    let (path, upstream) = (targets_path(id_of(&upstream)), name_of(&upstream));
    let stored = node.find(&path, &args.address)?.ok_or_else(|| {
        CommandError::Inapplicable(format!(
            "the upstream {upstream} has no target {} (`troop target list {upstream}` shows its targets)",
            args.address
        ))
    })?;
    let (id, address, weight) = (id_of(&stored), name_of(&stored), &stored["weight"]);
    let is_last = node
        .all(&path)?
        .iter()
        .all(|other| id_of(other) == id || other["weight"] == 0);
    let done = |verb: &str| line(&format!("{verb} the target {address} of the upstream {upstream}"));
    let (current, mut batch) = (node.read_again(&path, &stored)?, Batch::default());
    let (position, text) = match change {
        Change::Set(edits) => {
            let registry = schemas::built_in();
            let position = Fields::of("targets", &registry, node)?.update(current, edits, &mut batch)?;
            (Some(position), done("changed"))
        }
        Change::Remove => {
            batch.delete("targets", current);
            (None, done("removed"))
        }
        Change::Drain { .. } => {
            let mut text = done("drained");
            if *weight != 0 {
                text += &line(&format!(
                    "To bring it back: troop target set {upstream} {address} weight={weight}"
                ));
            }
            (Some(batch.update("targets", current, json!({"weight": 0}))), text)
        }
    };
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let made = &committed.response;
    let changed = position.map(|position| made.body(position).clone());
    if is_last && changed.as_ref().is_none_or(|changed| changed["weight"] == 0) {
        writeln!(
            changer.errors,
            "troop: warning: no target of the upstream {upstream} has a weight above 0, so its requests get 503"
        )?;
    }
    let document = changed.unwrap_or_else(
        || json!({"removed": [{"entity": "target", "id": id, "name": address}], "revision": made.revision}),
    );
    changer.finish(&committed, document, text)?;
    let drained = drain::Drained {
        upstream,
        address,
        is_sticky,
    };
    match change {
        Change::Drain {
            waits: true,
            idle_for,
        } => drained.wait(idle_for, changer),
        Change::Drain { .. } => drained.describe(changer),
        Change::Set(_) | Change::Remove => Ok(()),
    }
}

fn upstream(node: &Target, name: &str) -> Result<Value, CommandError> {
    match owner(node, name)? {
        Owner::Upstream(upstream) => Ok(upstream),
        Owner::ServiceWithoutUpstream(service) => Err(CommandError::Document(format!(
            "the service {name} has no upstream, and sends all requests to {}; `troop target add {name} HOST:PORT` adds a second address",
            address_of(&service)
        ))),
    }
}

fn owner(node: &Target, name: &str) -> Result<Owner, CommandError> {
    if let Some(upstream) = find_upstream(node, name)? {
        return Ok(Owner::Upstream(upstream));
    }
    let service = node.find("/services", name)?.ok_or_else(|| {
        CommandError::Document(format!(
            "there is no upstream or service '{name}'; `troop upstream list` shows all upstreams"
        ))
    })?;
    let upstream = find_upstream(node, &cell(service.get("host")))?;
    Ok(upstream.map_or(Owner::ServiceWithoutUpstream(service), Owner::Upstream))
}

/// Looks up an upstream by name, and treats status 400 as "not found". Kong: the Admin API responds with 400 if the
/// text is not a valid upstream name, such as an IP address.
fn find_upstream(node: &Target, name: &str) -> Result<Option<Value>, CommandError> {
    match node.find("/upstreams", name) {
        Err(CommandError::Refused { status: 400, .. }) => Ok(None),
        found => found,
    }
}

fn address_of(service: &Value) -> String {
    let (host, port) = (cell(service.get("host")), &service["port"]);
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn line(text: &str) -> String {
    format!("{}\n", escaped(text))
}

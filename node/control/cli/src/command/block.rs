//! `troop block add | list | lift`: addresses, networks and consumers that all nodes refuse.

mod recent;

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};
use troop_schema::CALLER_BLOCKS;
use troop_stdx::Network;
use troop_stdx::escaped;

use self::recent::Recent;
use super::change::Changer;
use crate::args::{BlockArgs, BlockCommand, Tables, Target};
use crate::batch::Batch;
use crate::columns::{Column, print, render};
use crate::error::CommandError;
use crate::records::{id_of, name_of};

const BLOCKS: &str = "/caller-blocks";

const COLUMNS: [Column; 4] = [
    ("ID", "id"),
    ("CALLER", "caller"),
    ("SECONDS LEFT", "ttl"),
    ("COMMENT", "comment"),
];

enum Caller {
    Network(Network),
    /// The consumer entity, as the Admin API returns it.
    Consumer(Value),
}

pub(super) fn run(
    command: BlockCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        BlockCommand::Add {
            lifetime_s,
            mut block,
        } => {
            block.target = block.target.urgent();
            Changer::new(&block.change(), &block.target, tables, output, errors)
                .run(|changer| add(&block, lifetime_s, changer))
        }
        BlockCommand::Lift(block) => Changer::new(&block.change(), &block.target, tables, output, errors)
            .run(|changer| lift(&block, changer)),
        BlockCommand::List(target) => list(&target, output),
    }
}

/// Blocks an address, a network or a consumer. If it is already blocked, the expiry time of the existing block is
/// updated.
fn add(args: &BlockArgs, lifetime_s: Option<u64>, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (target, caller, mut batch) = (&args.target, Caller::of(args)?, Batch::default());
    let mut body = json!({"ttl": lifetime_s.unwrap_or(0)});
    if let Some(comment) = &args.comment {
        body["comment"] = json!(comment);
    }
    let at = match caller.block(target)? {
        Some(block) => batch.update(CALLER_BLOCKS, target.read_again(BLOCKS, &block)?, body),
        None => {
            match &caller {
                Caller::Network(network) => body["address"] = json!(network),
                Caller::Consumer(consumer) => body["consumer"] = json!({"id": consumer["id"]}),
            }
            batch.create(CALLER_BLOCKS, BLOCKS, body)
        }
    };
    let recent = match &caller {
        Caller::Network(network) => Recent::of_network(target, *network),
        Caller::Consumer(consumer) => Recent::of_consumer(target, id_of(consumer)),
    };
    // During an incident the traffic query may fail, and that must not prevent the block from being added.
    let note = match &recent {
        Ok(recent) => recent.sentence(),
        Err(error) => format!(
            "the recent traffic of this caller is unknown: {}",
            error.printable()
        ),
    };
    writeln!(changer.errors, "troop: note: {note}")?;
    let is_vast = matches!(caller, Caller::Network(network) if network.is_vast());
    let danger = match &recent {
        _ if is_vast => Some(format!("{} is a large part of the Internet", caller.text())),
        Ok(recent) if recent.is_majority() => Some("this blocks most of the recent traffic".to_owned()),
        _ => None,
    };
    if let Some(danger) = danger {
        changer.warn_or_ask(&danger)?;
    }
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let mut document = committed.response.body(at).clone();
    document["recent"] = json!(recent.ok());
    let end = lifetime_s.map_or("until the block is lifted".to_owned(), |seconds| {
        format!("for {seconds} s")
    });
    changer.finish(&committed, document, format!("blocked {} {end}\n", caller.text()))
}

fn lift(args: &BlockArgs, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (target, caller, mut batch) = (&args.target, Caller::of(args)?, Batch::default());
    let block = caller.block(target)?;
    let wider = caller.wider_blocks(target)?;
    let remark = format!(
        "{} is within the blocked network {}",
        caller.text(),
        wider.join(" and ")
    );
    let Some(block) = block else {
        return Err(CommandError::Inapplicable(match wider.is_empty() {
            true => format!("{} has no block (`troop block list` shows all)", caller.text()),
            false => format!("{remark}, and has no block of its own"),
        }));
    };
    batch.delete(CALLER_BLOCKS, target.read_again(BLOCKS, &block)?);
    batch
        .notes
        .extend((!wider.is_empty()).then(|| format!("{remark}, so it is still refused")));
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    changer.finish(
        &committed,
        json!({"lifted": block["id"]}),
        format!("lifted the block of {}\n", caller.text()),
    )
}

fn list(target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    let mut blocks = target.all(BLOCKS)?;
    blocks.sort_by_key(|block| block["created_at"].as_u64());
    let mut names = BTreeMap::new();
    for id in blocks.iter().filter_map(|block| block["consumer"]["id"].as_str()) {
        let consumer = target.find("/consumers", id)?;
        names.insert(id, format!("consumer {}", consumer.as_ref().map_or(id, name_of)));
    }
    let row = |block: &Value| {
        let (mut row, consumer) = (block.clone(), block["consumer"]["id"].as_str());
        row["caller"] = consumer.map_or_else(|| block["address"].clone(), |id| json!(names[id]));
        row
    };
    let rows: Vec<Value> = blocks.iter().map(row).collect();
    print(
        target.output,
        &json!({"data": blocks}),
        |_| render(&COLUMNS, &rows),
        output,
    )
}

impl Caller {
    fn of(args: &BlockArgs) -> Result<Self, CommandError> {
        match (args.network, &args.consumer) {
            (Some(network), _) => Ok(Caller::Network(network)),
            (None, Some(name)) => Ok(Caller::Consumer(args.target.existing("consumer", name)?)),
            (None, None) => unreachable!("invariant: the parser requires an address or a consumer"),
        }
    }

    fn block(&self, target: &Target) -> Result<Option<Value>, CommandError> {
        match self {
            Caller::Network(network) => target.find(BLOCKS, &network.to_string()),
            Caller::Consumer(consumer) => Ok(target
                .all(&format!("/consumers/{}{BLOCKS}", id_of(consumer)))?
                .pop()),
        }
    }

    /// Returns the blocked networks that contain this address or network, other than the network itself.
    fn wider_blocks(&self, target: &Target) -> Result<Vec<String>, CommandError> {
        let Caller::Network(network) = self else {
            return Ok(Vec::new());
        };
        let (first, last) = network.bounds();
        let blocks = target.all(BLOCKS)?;
        let networks = blocks
            .iter()
            .filter_map(|block| block["address"].as_str()?.parse::<Network>().ok());
        let wider =
            networks.filter(|other| other != network && other.contains(first) && other.contains(last));
        Ok(wider.map(String::from).collect())
    }

    fn text(&self) -> String {
        match self {
            Caller::Network(network) => network.to_string(),
            Caller::Consumer(consumer) => format!("the consumer {}", escaped(name_of(consumer))),
        }
    }
}

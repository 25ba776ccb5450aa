//! `troop usage`: requests, bytes, tokens and cost by consumer, service, route or model. JSON and CSV are written page by
//! page, so a report on a million consumers needs little memory.

use std::io::{self, Write};

use serde_json::{Value, json};
use troop_api_types::traffic::MissingNode;
use troop_api_types::usage_csv::{Csv, number};

use crate::args::{Output, UsageArgs};
use crate::columns::{Column, described, print, render};
use crate::error::CommandError;
use crate::records::with_query;

const PAGE_ROWS: &str = "5000";

const MODEL: Column = ("MODEL", "model");

const FIGURES: [Column; 10] = [
    ("REQUESTS", "requests"),
    ("OK", "succeeded"),
    ("REFUSED", "refused"),
    ("4XX", "client_errors"),
    ("FAILED", "failed"),
    ("BYTES IN", "bytes_received"),
    ("BYTES OUT", "bytes_sent"),
    ("TOKENS IN", "prompt_tokens"),
    ("TOKENS OUT", "completion_tokens"),
    ("COST", "cost"),
];

/// The table has the figures from this index on only if a model was called.
const MODEL_FIGURES_AT: usize = 7;

/// A fleet that scales automatically has stopped edges in every report, so they get one line.
const STOPPED_EDGES_SHOWN: usize = 3;

pub(super) fn run(
    args: &UsageArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let (target, from) = (&args.target, args.month.as_deref().or(args.from.as_deref()));
    let to = args.month.as_deref().or(args.to.as_deref());
    if args.acknowledge {
        let path = with_query("/troop/usage/acknowledge", &[("from", from), ("to", to)]);
        target.post(&path, &json!({}))?;
    }
    let subjects = subjects(&args.by);
    let mut figures = FIGURES.to_vec();
    figures.extend(subjects.contains(&MODEL).then_some(("CALLS", "model_calls")));
    let by = args.by.join(",");
    let query = [
        ("by", Some(by.as_str())),
        ("period", Some(args.period.as_str())),
        ("from", from),
        ("to", to),
        ("consumer", args.consumer.as_deref()),
        ("service", args.service.as_deref()),
        ("size", Some(PAGE_ROWS)),
    ];
    let mut page = target.get(&with_query("/troop/usage", &query))?;
    let (mut kept, mut missing, mut comma) = (Vec::new(), Vec::<MissingNode>::new(), "");
    let keys = |columns: &[Column]| Vec::from_iter(columns.iter().map(|(_, key)| *key));
    let mut csv = Csv::new(&keys(&subjects), &keys(&figures));
    let mut text = match target.output {
        Output::Json => r#"{"data":["#.to_owned(),
        Output::Csv | Output::Text | Output::Yaml => String::new(),
    };
    loop {
        add_new(&mut missing, target.parse(&page["missing"])?);
        for row in page["data"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default()
        {
            match target.output {
                Output::Csv => csv.add(&row),
                Output::Json => text += &format!("{}{row}", std::mem::replace(&mut comma, ",")),
                Output::Text | Output::Yaml => kept.push(row),
            }
        }
        output.write_all(std::mem::take(&mut text).as_bytes())?;
        if target.output == Output::Csv {
            csv.write(page["next"].is_null(), output)?;
        }
        let Some(next) = page["next"].as_str() else { break };
        page = target.get(next)?;
    }
    let kept_since = &page["kept_since"];
    let acknowledged: Option<Vec<MissingNode>> = target.parse(&page["acknowledged"])?;
    let acknowledged = acknowledged.unwrap_or_default();
    let stopped_edges: Option<Vec<MissingNode>> = target.parse(&page["stopped_edges"])?;
    let stopped_edges = stopped_edges.unwrap_or_default();
    match target.output {
        Output::Csv => {}
        Output::Json => writeln!(
            output,
            r#"],"kept_since":{kept_since},"missing":{},"acknowledged":{},"stopped_edges":{}}}"#,
            json!(missing),
            json!(acknowledged),
            json!(stopped_edges)
        )?,
        Output::Text => output.write_all(table(&subjects, &figures, kept).as_bytes())?,
        Output::Yaml => {
            let document = json!({
                "data": kept, "kept_since": kept_since, "missing": missing, "acknowledged": acknowledged,
                "stopped_edges": stopped_edges,
            });
            print(Output::Yaml, &document, |_| String::new(), output)?;
        }
    }
    if let Some((from, since)) = from.zip(kept_since.as_str())
        && from < since
        && since.strip_suffix("-01") != Some(from)
    {
        writeln!(errors, "troop: note: no usage before {since} is stored")?;
    }
    let newly_acknowledged = if args.acknowledge { &acknowledged[..] } else { &[] };
    write_gaps(newly_acknowledged, &missing, errors)?;
    write_stopped_edges(&stopped_edges, errors)?;
    if args.acknowledge && !missing.is_empty() {
        writeln!(
            errors,
            "troop: note: the gap of a listed node is still growing, and cannot be acknowledged; start or remove the node"
        )?;
    }
    output.flush()?;
    match args.fail_on_gaps && !missing.is_empty() {
        true => Err(CommandError::Gaps),
        false => Ok(()),
    }
}

/// Adds the gaps of a page that no earlier page has named. A gap that is still growing has another end on each page.
fn add_new(known: &mut Vec<MissingNode>, mut of_page: Vec<MissingNode>) {
    let is_same = |one: &MissingNode, other: &MissingNode| {
        (one.id, &one.reason) == (other.id, &other.reason)
            && one.from.unwrap_or(0).abs_diff(other.from.unwrap_or(0)) <= 1
    };
    of_page.retain(|gap| !known.iter().any(|other| is_same(gap, other)));
    known.extend(of_page);
}

fn write_gaps(
    acknowledged: &[MissingNode],
    missing: &[MissingNode],
    errors: &mut dyn Write,
) -> io::Result<()> {
    for gap in acknowledged {
        writeln!(errors, "troop: note: acknowledged the gap of {}", described(gap))?;
    }
    for gap in missing {
        writeln!(
            errors,
            "troop: warning: this report may lack requests of {}",
            described(gap)
        )?;
    }
    Ok(())
}

fn write_stopped_edges(edges: &[MissingNode], errors: &mut dyn Write) -> io::Result<()> {
    if edges.is_empty() {
        return Ok(());
    }
    let mut named = Vec::from_iter(edges.iter().take(STOPPED_EDGES_SHOWN).map(described));
    if edges.len() > STOPPED_EDGES_SHOWN {
        named.push("and more, which --output json lists".to_owned());
    }
    writeln!(
        errors,
        "troop: note: this report lacks the requests of any edge that was started again where it reaches no member: {}",
        named.join("; ")
    )
}

/// Returns the columns that say whose usage a row is.
fn subjects(by: &[String]) -> Vec<Column> {
    let columns = [
        (("CONSUMER", "consumer"), &["consumer", "both"][..]),
        (("SERVICE", "service"), &["service", "both", "route"]),
        (("ROUTE", "route"), &["route"]),
        (MODEL, &["model"]),
    ];
    let is_wanted = |words: &[&str]| by.iter().any(|word| words.contains(&word.as_str()));
    let wanted = columns.into_iter().filter(|(_, words)| is_wanted(words));
    wanted.map(|(column, _)| column).collect()
}

fn table(subjects: &[Column], figures: &[Column], mut rows: Vec<Value>) -> String {
    if rows.is_empty() {
        return "no requests in this period\n".to_owned();
    }
    let has_tokens = rows
        .iter()
        .any(|row| row["prompt_tokens"] != 0 || row["completion_tokens"] != 0);
    for row in &mut rows {
        for (_, key) in subjects {
            row[key] = json!(
                row[key]["name"]
                    .as_str()
                    .or(row[key]["id"].as_str())
                    .or(row[key].as_str())
                    .unwrap_or("(none)")
            );
        }
        row["cost"] = json!(number(&row["cost"]));
    }
    rows.sort_by_cached_key(|row| {
        ["period", "consumer", "service", "route", "model"].map(|key| row[key].as_str().map(str::to_owned))
    });
    let figures = if has_tokens {
        figures
    } else {
        &figures[..MODEL_FIGURES_AT]
    };
    render(&[&[("PERIOD", "period")], subjects, figures].concat(), &rows)
}

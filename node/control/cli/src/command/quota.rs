//! `troop quota show | reset`: what one caller has used of the cluster's limits for an hour or longer.

use std::io::Write;

use serde_json::json;
use troop_api_types::usage::QuotaList;

use crate::args::QuotaCommand;
use crate::columns::{Column, minute, print, render};
use crate::error::CommandError;
use crate::records::with_query;

const COLUMNS: [Column; 7] = [
    ("PLUGIN", "plugin"),
    ("COUNTS", "counts"),
    ("WINDOW", "window"),
    ("USED", "used"),
    ("LIMIT", "limit"),
    ("RESETS (UTC)", "resets_at"),
    ("PLUGIN ID", "plugin_id"),
];

const NO_COUNTS: &str = "this caller has no count in a limit of an hour or longer with the policy cluster";

pub(super) fn run(command: &QuotaCommand, output: &mut dyn Write) -> Result<(), CommandError> {
    let (QuotaCommand::Show(args) | QuotaCommand::Reset(args)) = command;
    let identifier = match &args.identifier[..] {
        [] | [_] => args.identifier.first().cloned(),
        // This is how the plugins join the parts of a compound identifier.
        parts => Some(
            parts
                .iter()
                .map(|part| format!("{}:{part}", part.len()))
                .collect(),
        ),
    };
    let query = [
        ("consumer", &args.consumer),
        ("identifier", &identifier),
        ("plugin", &args.plugin),
    ];
    let path = with_query(
        "/troop/quotas",
        &query.map(|(name, value)| (name, value.as_deref())),
    );
    let (target, resets) = (&args.target, matches!(command, QuotaCommand::Reset(_)));
    let document = if resets {
        target.delete(&path)?
    } else {
        target.get(&path)?
    };
    let QuotaList { data } = target.parse(&document)?;
    let rows = Vec::from_iter(data.iter().map(|count| {
        let mut row = json!(count);
        (row["limit"], row["resets_at"]) = (json!(count.limit.to_string()), json!(minute(count.resets_at)));
        row
    }));
    let text = match (resets, rows.is_empty()) {
        (true, true) => return Err(CommandError::Inapplicable(NO_COUNTS.to_owned())),
        (false, true) => format!("{NO_COUNTS}\n"),
        (true, false) => format!("these counts were reset:\n{}", render(&COLUMNS, &rows)),
        (false, false) => render(&COLUMNS, &rows),
    };
    print(target.output, &document, |_| text, output)
}

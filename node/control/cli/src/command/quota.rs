//! `troop quota show | reset`: what callers have used of the cluster's limits for an hour or longer.

use std::io::Write;

use serde_json::json;
use troop_api_types::usage::QuotaList;

use crate::args::QuotaCommand;
use crate::columns::{Column, minute, print, render};
use crate::error::CommandError;
use crate::records::with_query;

const COLUMNS: [Column; 8] = [
    ("CONSUMER", "consumer"),
    ("PLUGIN", "plugin"),
    ("COUNTS", "counts"),
    ("WINDOW", "window"),
    ("USED", "used"),
    ("LIMIT", "limit"),
    ("RESETS (UTC)", "resets_at"),
    ("PLUGIN ID", "plugin_id"),
];

const NO_COUNTS: &str = "this caller has no count in a limit of an hour or longer with the policy cluster";

const NO_CONSUMERS: &str =
    "no consumer that you may read has a count in a limit of an hour or longer with the policy cluster";

const PARTIAL: &str =
    "there are too many consumers to read them all, so some are left out; --plugin reads fewer limits\n";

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
    let QuotaList { data, is_partial } = target.parse(&document)?;
    let rows = Vec::from_iter(data.iter().map(|count| {
        let mut row = json!(count);
        (row["limit"], row["resets_at"]) = (json!(count.limit.to_string()), json!(minute(count.resets_at)));
        let consumer = count.consumer.as_ref();
        row["consumer"] =
            json!(consumer.map(|consumer| consumer.name.clone().unwrap_or_else(|| consumer.id.to_string())));
        row
    }));
    let is_list = args.consumer.is_none() && identifier.is_none();
    let columns = &COLUMNS[usize::from(!is_list)..];
    let text = match (resets, rows.is_empty()) {
        (true, true) => return Err(CommandError::Inapplicable(NO_COUNTS.to_owned())),
        (false, true) if is_list => format!("{NO_CONSUMERS}\n"),
        (false, true) => format!("{NO_COUNTS}\n"),
        (true, false) => format!("these counts were reset:\n{}", render(columns, &rows)),
        (false, false) => render(columns, &rows),
    };
    print(
        target.output,
        &document,
        |_| text + if is_partial { PARTIAL } else { "" },
        output,
    )
}

//! `troop access`: lists who can reach each route, in a cluster or in declarative files.

use std::io::Write;

use serde_json::{Value, json};
use troop_access::{AccessTable, Filter, Reader};
use troop_api_types::route_access::{AccessPage, RouteAccess};
use troop_schema::Flavor;
use uuid::Uuid;

use super::config;
use crate::args::{AccessArgs, DocumentArgs, KnownPlugins, Output, Tables};
use crate::columns::Column;
use crate::error::CommandError;
use crate::listing::Listing;
use crate::records::id_of;

const COLUMNS: [Column; 4] = [
    ("ROUTE", "route"),
    ("REQUESTS", "requests"),
    ("WHO", "who"),
    ("DECIDED BY", "decided_by"),
];

pub(super) fn run(
    args: &AccessArgs,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let format = args.target.output;
    let mut listing = Listing::new();
    let mut take = |page: Vec<RouteAccess>| {
        for one in &page {
            let entry = if format == Output::Text {
                row(one)
            } else {
                json!(one)
            };
            listing.push(one.route.name_or_id(), &entry);
        }
    };
    if args.paths.is_empty() {
        of_cluster(args, take)?;
    } else {
        take(of_files(args, tables, errors)?);
    }
    listing.print(format, &COLUMNS, output)
}

/// Passes the routes of the cluster to `take`, a page at a time.
fn of_cluster(args: &AccessArgs, mut take: impl FnMut(Vec<RouteAccess>)) -> Result<(), CommandError> {
    let target = &args.target;
    let filter = match &args.consumer {
        Some(name) => format!("&consumer={}", id_of(&target.existing("consumer", name)?)),
        None if args.open => "&open=1".to_owned(),
        None => String::new(),
    };
    let mut next = Some(Uuid::nil());
    while let Some(offset) = next {
        let page: AccessPage =
            target.parse(&target.get(&format!("/troop/access?size=1000&offset={offset}{filter}"))?)?;
        take(page.data);
        next = page.offset;
    }
    Ok(())
}

fn of_files(
    args: &AccessArgs,
    tables: Tables<'_>,
    errors: &mut dyn Write,
) -> Result<Vec<RouteAccess>, CommandError> {
    let registry = tables(Flavor::Expressions, KnownPlugins::Bundled).map_err(CommandError::Document)?;
    let files = DocumentArgs {
        paths: args.paths.clone(),
        secrets_file: args.secrets_file.clone(),
        ..DocumentArgs::default()
    };
    let document = config::read_files(&files, &registry, errors)?;
    let (records, filter) = (
        document.records(),
        Filter {
            is_open: args.open,
            consumer: args.consumer.as_deref(),
        },
    );
    let model = troop_access::model_of(&registry, records);
    let table = AccessTable::new(&model, records, Reader::OF_EVERYTHING, filter)
        .map_err(|_| CommandError::Inapplicable("the files have no such consumer".to_owned()))?;
    Ok(table.page(Uuid::nil(), usize::MAX).data)
}

fn row(access: &RouteAccess) -> Value {
    let decided_by = Vec::from_iter(access.decided_by.iter().map(|one| one.text.as_str())).join(", ");
    json!({"route": access.route.name_or_id(), "requests": access.requests(), "who": access.audience.text(), "decided_by": decided_by})
}

//! Prints command results as JSON, YAML or text. A table column is as wide as its widest cell, columns are separated by
//! two spaces, and numbers are right-aligned.
//!
//! A table that is wider than the terminal is narrowed: long cells are truncated with `…`, except for ids and numbers.
//! Output to files and pipes, and JSON and YAML output, is never truncated.

use std::borrow::Borrow;
use std::io::{IsTerminal, Write};
use std::sync::OnceLock;

use serde_json::Value;
use troop_api_types::traffic::MissingNode;
use troop_declarative::to_yaml;
use troop_stdx::escaped;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::args::Output;
use crate::error::CommandError;

/// The width that is assumed for a terminal that does not report its size.
const DEFAULT_WIDTH: usize = 80;
/// The minimum width to which a table column is narrowed. A narrower cell would be unreadable.
const COLUMN_WIDTH_MIN: usize = 8;
const GAP: &str = "  ";

/// The width of the terminal on standard output. It is unset if standard output is not a terminal.
static TERMINAL_WIDTH: OnceLock<usize> = OnceLock::new();

/// Limits the width of all tables printed after this call to the width of the terminal, if standard output is a
/// terminal.
pub(crate) fn fit_to_terminal() {
    if std::io::stdout().is_terminal() {
        TERMINAL_WIDTH.get_or_init(terminal_width);
    }
}

pub(crate) fn terminal_width() -> usize {
    let size = crossterm::terminal::size();
    let width = size.map_or(0, |(width, _)| usize::from(width));
    if width == 0 { DEFAULT_WIDTH } else { width }
}

/// Formats a time in UTC, as in `2027-01-31 10:00`.
pub(crate) fn minute(time_s: u64) -> String {
    let mut text = second(time_s);
    text.truncate("2027-01-31 10:00".len());
    text
}

/// Formats a time in UTC like `2027-01-31 10:00:00`.
pub(crate) fn second(time_s: u64) -> String {
    let mut iso = Vec::new();
    troop_telemetry::write_iso(time_s.saturating_mul(1_000), &mut iso);
    iso.truncate("2027-01-31 10:00:00".len());
    String::from_utf8_lossy(&iso).replace('T', " ")
}

/// Returns the node of a gap with its cause and its interval.
pub(crate) fn described(gap: &MissingNode) -> String {
    let interval = match (gap.from.map(second), gap.until.map(second)) {
        (Some(from), Some(until)) => format!(" (from {from} to {until} UTC)"),
        (Some(from), None) => format!(" (since {from} UTC)"),
        (None, Some(until)) => format!(" (until {until} UTC)"),
        (None, None) => String::new(),
    };
    troop_stdx::escaped(&format!("{}, which {}{interval}", gap.name, gap.reason)).into_owned()
}

/// Prints the result of a command in the given format. For text output, the `text` callback receives the document with
/// all strings escaped, so that a newline in a value cannot start a new output line.
pub(crate) fn print(
    format: Output,
    document: &Value,
    text: impl FnOnce(&Value) -> String,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    match format {
        Output::Json => writeln!(output, "{document}")?,
        Output::Yaml => output.write_all(to_yaml(document).as_bytes())?,
        Output::Text | Output::Csv => output.write_all(text(&with_escaped_strings(document)).as_bytes())?,
    }
    Ok(output.flush()?)
}

pub(crate) fn with_escaped_strings(value: &Value) -> Value {
    match value {
        Value::String(text) => escaped(text).into(),
        Value::Array(list) => list.iter().map(with_escaped_strings).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(name, value)| (escaped(name), with_escaped_strings(value)))
            .collect(),
        other => other.clone(),
    }
}

/// A table column, as a pair of the heading and the name of the JSON field that supplies each row's cell.
pub(crate) type Column = (&'static str, &'static str);

pub(crate) fn render(columns: &[Column], rows: &[Value]) -> String {
    render_within(TERMINAL_WIDTH.get().copied(), columns, rows)
}

/// Renders a table, narrowing its columns to a total width of `limit` if possible.
pub(crate) fn render_within(limit: Option<usize>, columns: &[Column], rows: &[Value]) -> String {
    lines_within(limit, columns, rows.iter()).collect()
}

/// Renders a table line by line. It goes through `rows` twice, and holds one row at a time.
pub(crate) fn table_lines(
    columns: &[Column],
    rows: impl Iterator<Item = Value> + Clone,
) -> impl Iterator<Item = String> {
    lines_within(TERMINAL_WIDTH.get().copied(), columns, rows)
}

fn lines_within(
    limit: Option<usize>,
    columns: &[Column],
    rows: impl Iterator<Item = impl Borrow<Value>> + Clone,
) -> impl Iterator<Item = String> {
    let mut widths = Vec::from_iter(columns.iter().map(|(heading, _)| heading.width()));
    // A column has no verdict as long as all of its cells are empty.
    let mut are_numbers = vec![None; columns.len()];
    for row in rows.clone() {
        for (at, (_, member)) in columns.iter().enumerate() {
            let value = row.borrow().get(*member);
            widths[at] = widths[at].max(cell(value).width());
            if let Some(value) = value.filter(|value| !value.is_null()) {
                are_numbers[at] = Some(value.is_number() && are_numbers[at] != Some(false));
            }
        }
    }
    let mut layout = Vec::from_iter(columns.iter().enumerate().map(|(at, (heading, member))| {
        let is_number = are_numbers[at] == Some(true);
        Layout {
            width: widths[at],
            is_number,
            // The id column is never truncated, because users copy ids from it.
            min: (!is_number && *member != "id").then(|| heading.width().max(COLUMN_WIDTH_MIN)),
        }
    }));
    if let Some(limit) = limit {
        narrow(&mut layout, limit);
    }
    let headings = Vec::from_iter(columns.iter().map(|(heading, _)| (*heading).to_owned()));
    let cells =
        rows.map(|row| Vec::from_iter(columns.iter().map(|(_, member)| cell(row.borrow().get(*member)))));
    std::iter::once(headings)
        .chain(cells)
        .map(move |row| line(&row, &layout))
}

struct Layout {
    width: usize,
    is_number: bool,
    /// The minimum width of the column, or `None` if the column must not be narrowed.
    min: Option<usize>,
}

/// Repeatedly narrows the widest column, until the table fits into `limit` or no column can become narrower.
fn narrow(layout: &mut [Layout], limit: usize) {
    let gaps = GAP.len() * layout.len().saturating_sub(1);
    let mut excess = (layout.iter().map(|column| column.width).sum::<usize>() + gaps).saturating_sub(limit);
    while excess > 0 {
        let shrinkable = layout
            .iter_mut()
            .filter(|column| column.min.is_some_and(|min| column.width > min));
        let Some(widest) = shrinkable.max_by_key(|column| column.width) else {
            return;
        };
        widest.width -= 1;
        excess -= 1;
    }
}

fn line(row: &[String], layout: &[Layout]) -> String {
    let padded = row.iter().zip(layout).map(|(cell, column)| {
        let cell = shortened(cell, column.width);
        let space = " ".repeat(column.width.saturating_sub(cell.width()));
        if column.is_number {
            space + &cell
        } else {
            cell + &space
        }
    });
    let joined = padded.collect::<Vec<_>>().join(GAP);
    format!("{}\n", joined.trim_end())
}

/// Truncates `text` to `width` terminal columns. A truncated text ends with `…`.
pub(crate) fn shortened(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut left = width.saturating_sub(1);
    let fits = |letter: &char| {
        let needed = letter.width().unwrap_or(0);
        let fits = needed <= left;
        left = left.saturating_sub(needed);
        fits
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

/// Formats a JSON value as a human-readable table cell on one line.
pub(crate) fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => escaped(text).into_owned(),
        Some(Value::Bool(true)) => "yes".to_owned(),
        Some(Value::Bool(false)) => "no".to_owned(),
        Some(other) => escaped(&other.to_string()).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_numbers_end_together() {
        let rows = [
            json!({"id": "a", "lag": 5}),
            json!({"id": "bcdef", "lag": 12345, "more": true}),
        ];
        let table = render(&[("ID", "id"), ("LAG", "lag"), ("MORE", "more")], &rows);
        assert_eq!(table, "ID       LAG  MORE\na          5  -\nbcdef  12345  yes\n");
    }

    #[test]
    fn without_rows_there_are_headings() {
        assert_eq!(render(&[("ID", "id"), ("NAME", "name")], &[]), "ID  NAME\n");
    }

    const COLUMNS: [Column; 4] = [
        ("ID", "id"),
        ("NAME", "name"),
        ("ADDRESS", "address"),
        ("LAG", "lag"),
    ];

    #[test]
    fn a_table_is_narrowed_to_the_terminal_and_keeps_ids_and_numbers() {
        let id = "1e9b0f0c-7c5f-4a73-9d7e-8f0c8a6f1c11";
        let rows = [
            json!({"id": id, "name": "n".repeat(60), "address": "gateway-1.eu.example:7443", "lag": 1_234_567}),
            json!({"id": "b", "name": "短い名前のノード", "address": "b:1", "lag": 0}),
        ];
        let table = render_within(Some(80), &COLUMNS, &rows);
        for line in table.lines() {
            assert!(line.width() <= 80, "{} in {line}", line.width());
        }
        assert!(table.contains(id) && table.contains("1234567"), "{table}");
        assert!(table.contains("nnn…") && table.contains("b:1"), "{table}");
        let everything = render_within(None, &COLUMNS, &rows);
        assert!(
            everything.contains(&"n".repeat(60)) && !everything.contains('…'),
            "{everything}"
        );
    }

    #[test]
    fn a_table_that_fits_is_not_changed() {
        let rows = [json!({"id": 1, "name": "a".repeat(30), "address": "b", "lag": 1})];
        let table = render_within(None, &COLUMNS, &rows);
        let width = table.lines().map(UnicodeWidthStr::width).max();
        assert_eq!(render_within(width, &COLUMNS, &rows), table);
    }

    #[test]
    fn a_wide_letter_is_never_cut() {
        assert_eq!(shortened("ノード", 6), "ノード");
        assert_eq!(shortened("ノード", 5), "ノー…");
        assert_eq!(shortened("ノード", 4), "ノ…");
        assert_eq!(shortened("abc", 0), "…");
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        let table = render(&[("ERROR", "error")], &[json!({"error": "a\n\u{1b}[2Jb"})]);
        assert_eq!(table, "ERROR\na\\n\\u001b[2Jb\n");
    }

    #[test]
    fn yaml_has_the_same_members_as_json() {
        let document = json!({"nodes": [{"id": 1, "name": "no"}]});
        let mut output = Vec::new();
        print(Output::Yaml, &document, |_| String::new(), &mut output).unwrap();
        assert_eq!(
            String::from_utf8(output).unwrap(),
            "nodes:\n- id: 1\n  name: \"no\"\n"
        );
    }
}

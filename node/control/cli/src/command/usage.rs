//! `troop usage`: requests, bytes, tokens and cost by consumer or service. JSON and CSV are written page by page, so a report
//! on a million consumers needs little memory.

use std::io::Write;

use serde_json::{Value, json};
use troop_api_types::traffic::MissingNode;

use crate::args::{Output, UsageArgs};
use crate::columns::{Column, print, render};
use crate::error::CommandError;
use crate::records::with_query;

const PAGE_ROWS: &str = "5000";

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

pub(super) fn run(
    args: &UsageArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let (target, from) = (&args.target, args.month.as_deref().or(args.from.as_deref()));
    let subjects = [("CONSUMER", "consumer"), ("SERVICE", "service")].into_iter();
    let subjects: Vec<Column> = subjects
        .filter(|(_, key)| args.by == *key || args.by == "both")
        .collect();
    let query = [
        ("by", Some(args.by.as_str())),
        ("period", Some(args.period.as_str())),
        ("from", from),
        ("to", args.month.as_deref().or(args.to.as_deref())),
        ("consumer", args.consumer.as_deref()),
        ("service", args.service.as_deref()),
        ("size", Some(PAGE_ROWS)),
    ];
    let mut page = target.get(&with_query("/troop/usage", &query))?;
    let (mut kept, mut missing, mut comma) = (Vec::new(), Vec::<MissingNode>::new(), "");
    let mut text = match target.output {
        Output::Csv => csv_head(&subjects),
        Output::Json => r#"{"data":["#.to_owned(),
        Output::Text | Output::Yaml => String::new(),
    };
    loop {
        let mut named: Vec<MissingNode> = target.parse(&page["missing"])?;
        named.retain(|node| !missing.contains(node));
        missing.extend(named);
        for row in page["data"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default()
        {
            match target.output {
                Output::Csv => text += &csv_line(&subjects, &row),
                Output::Json => text += &format!("{}{row}", std::mem::replace(&mut comma, ",")),
                Output::Text | Output::Yaml => kept.push(row),
            }
        }
        output.write_all(std::mem::take(&mut text).as_bytes())?;
        let Some(next) = page["next"].as_str() else { break };
        page = target.get(next)?;
    }
    let kept_since = &page["kept_since"];
    match target.output {
        Output::Csv => {}
        Output::Json => writeln!(
            output,
            r#"],"kept_since":{kept_since},"missing":{}}}"#,
            json!(missing)
        )?,
        Output::Text => output.write_all(table(&subjects, kept).as_bytes())?,
        Output::Yaml => {
            let document = json!({"data": kept, "kept_since": kept_since, "missing": missing});
            print(Output::Yaml, &document, |_| String::new(), output)?;
        }
    }
    if let Some((from, since)) = from.zip(kept_since.as_str())
        && from < since
        && since.strip_suffix("-01") != Some(from)
    {
        writeln!(errors, "troop: note: no usage before {since} is stored")?;
    }
    for MissingNode { name, reason, .. } in missing {
        writeln!(
            errors,
            "troop: warning: this report may lack requests of {name}, which {reason}"
        )?;
    }
    Ok(output.flush()?)
}

fn table(subjects: &[Column], mut rows: Vec<Value>) -> String {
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
                    .unwrap_or("(none)")
            );
        }
        row["cost"] = json!(number(&row["cost"]));
    }
    rows.sort_by_cached_key(|row| {
        ["period", "consumer", "service"].map(|key| row[key].as_str().map(str::to_owned))
    });
    let figures = if has_tokens {
        &FIGURES[..]
    } else {
        &FIGURES[..MODEL_FIGURES_AT]
    };
    render(&[&[("PERIOD", "period")], subjects, figures].concat(), &rows)
}

fn csv_head(subjects: &[Column]) -> String {
    let subjects: String = subjects
        .iter()
        .map(|(_, key)| format!("{key}_id,{key},"))
        .collect();
    format!("period,{subjects}{}\n", FIGURES.map(|(_, key)| key).join(","))
}

fn csv_line(subjects: &[Column], row: &Value) -> String {
    let texts = subjects
        .iter()
        .flat_map(|(_, key)| [&row[key]["id"], &row[key]["name"]]);
    let texts = [&row["period"]]
        .into_iter()
        .chain(texts)
        .map(|text| csv_text(text.as_str().unwrap_or_default()));
    Vec::from_iter(texts.chain(FIGURES.map(|(_, key)| number(&row[key])))).join(",") + "\n"
}

/// Formats a number without an exponent, which JSON would use for a small cost.
fn number(value: &Value) -> String {
    value.as_u64().map_or_else(
        || value.as_f64().unwrap_or_default().to_string(),
        |count| count.to_string(),
    )
}

/// Quotes a field as in RFC 4180. An apostrophe keeps a spreadsheet from running a name as a formula. It is also needed after
/// a semicolon, at which spreadsheets split lines in many languages.
fn csv_text(text: &str) -> String {
    let parts = text.split(';').map(|part| {
        let start = part.trim_start_matches(|letter: char| letter.is_whitespace() || letter == '"');
        let is_formula = start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
        format!(
            "{}{}",
            if is_formula { "'" } else { "" },
            troop_stdx::escaped(part)
        )
    });
    let text = Vec::from_iter(parts).join(";");
    if text.contains([',', '"', ';']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_csv() {
        for (name, field) in [
            ("anna-1", "anna-1"),
            ("=1+1", "'=1+1"),
            (" @SUM(A1)", "' @SUM(A1)"),
            ("a,\"b\"", "\"a,\"\"b\"\"\""),
            ("a;-2", "\"a;'-2\""),
        ] {
            assert_eq!(csv_text(name), field);
        }
        assert!(!csv_text("a\r\n=1\t=2").contains(['\r', '\n']));
        assert_eq!(number(&json!(1.5e-7)), "0.00000015");
    }
}

//! Writes a usage report as CSV that programs and spreadsheets both read.

use std::io::{self, Write};

use serde_json::Value;

/// Excel reads a file as UTF-8 only if it begins with this mark. Many programs take the mark for a part of the first column's
/// name, so a file that is plain ASCII does without it.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// How much text is held back to see whether it needs the mark. This is about half a million rows; a larger file gets the mark.
const HELD_MAX_BYTES: usize = 64 << 20;

/// The members of a row that every file has as columns.
pub const FIGURES: [&str; 10] = [
    "requests",
    "succeeded",
    "refused",
    "client_errors",
    "failed",
    "bytes_received",
    "bytes_sent",
    "prompt_tokens",
    "completion_tokens",
    "cost",
];

pub struct Csv {
    /// The JSON pointer of each column's value in a row.
    pointers: Vec<String>,
    unwritten: String,
    has_begun: bool,
}

impl Csv {
    /// `subjects` and `figures` are the names of the members of a row that get columns.
    pub fn new(subjects: &[&str], figures: &[&str]) -> Csv {
        let plain = |name: &str| (name.to_owned(), format!("/{name}"));
        let mut columns = vec![plain("period")];
        for &subject in subjects {
            match subject {
                "model" => columns.push(plain(subject)),
                _ => columns.extend([
                    (format!("{subject}_id"), format!("/{subject}/id")),
                    (subject.to_owned(), format!("/{subject}/name")),
                ]),
            }
        }
        columns.extend(figures.iter().copied().map(plain));
        // `custom_id` comes last, so that the columns of release 0.5.0 keep their positions.
        columns.extend(subjects.contains(&"consumer").then(|| plain("custom_id")));
        let (names, pointers): (Vec<_>, _) = columns.into_iter().unzip();
        Csv {
            pointers,
            unwritten: names.join(",") + "\n",
            has_begun: false,
        }
    }

    pub fn add(&mut self, row: &Value) {
        let field = |pointer: &String| match row.pointer(pointer) {
            Some(Value::String(text)) => csv_text(text),
            Some(figure @ Value::Number(_)) => number(figure),
            _ => String::new(),
        };
        self.unwritten += &(Vec::from_iter(self.pointers.iter().map(field)).join(",") + "\n");
    }

    /// Writes the rows so far, unless they have to be held back.
    pub fn write(&mut self, is_last: bool, output: &mut dyn Write) -> io::Result<()> {
        if !self.has_begun {
            if !self.unwritten.is_ascii() || self.unwritten.len() > HELD_MAX_BYTES {
                output.write_all(BYTE_ORDER_MARK.as_bytes())?;
            } else if !is_last {
                return Ok(());
            }
            self.has_begun = true;
        }
        output.write_all(std::mem::take(&mut self.unwritten).as_bytes())
    }
}

/// Formats a number without an exponent, which JSON would use for a small cost.
pub fn number(value: &Value) -> String {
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
    use serde_json::json;

    #[test]
    fn only_a_file_beyond_ascii_is_marked_as_utf_8() {
        for (name, mark) in [("Miller", ""), ("Müller", BYTE_ORDER_MARK)] {
            let (mut csv, mut file) = (Csv::new(&["consumer"], &["requests"]), Vec::new());
            for (name, is_last) in [("anna", false), (name, false), ("bert", true)] {
                let consumer = json!({"id": "1", "name": name});
                csv.add(&json!({"period": "p", "consumer": consumer, "custom_id": "=7", "requests": 2}));
                csv.write(is_last, &mut file).unwrap();
            }
            let rows = ["anna", name, "bert"].map(|name| format!("p,1,{name},2,'=7\n"));
            let head = "period,consumer_id,consumer,requests,custom_id\n";
            assert_eq!(
                String::from_utf8(file).unwrap(),
                format!("{mark}{head}{}", rows.concat())
            );
        }
    }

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

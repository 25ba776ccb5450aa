//! Collects, sorts and prints a list that may have millions of entries. Each entry is kept as JSON text, which takes a
//! tenth of the memory of a tree of values, and is parsed again when it is printed.

use std::io::{BufWriter, Write};

use serde_json::{Value, json};
use troop_declarative::to_yaml;

use crate::args::Output;
use crate::columns::{Column, table_lines};
use crate::error::CommandError;

/// The entries of a list, each with the key by which it is sorted. Entries with equal keys keep their order.
pub(crate) struct Listing<K> {
    entries: Vec<(K, Box<str>)>,
}

impl<K: Ord> Listing<K> {
    pub(crate) fn new() -> Self {
        Listing { entries: Vec::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds a row of a table, or an element of a document.
    pub(crate) fn push(&mut self, key: K, entry: &Value) {
        self.entries.push((key, entry.to_string().into()));
    }

    /// Replaces each entry and its key.
    pub(crate) fn map<L: Ord>(self, mut change: impl FnMut(K, Value) -> (L, Value)) -> Listing<L> {
        let mut changed = Listing::new();
        for (key, text) in self.entries {
            let (key, entry) = change(key, parsed(&text));
            changed.push(key, &entry);
        }
        changed
    }

    /// Prints the entries as the rows of a table, or else as the list `data` of a document.
    pub(crate) fn print(
        self,
        format: Output,
        columns: &[Column],
        output: &mut dyn Write,
    ) -> Result<(), CommandError> {
        match format {
            Output::Text | Output::Csv => self.print_table(columns, output),
            _ => self.print_in(format, (json!({}), "data"), output),
        }
    }

    pub(crate) fn print_table(self, columns: &[Column], output: &mut dyn Write) -> Result<(), CommandError> {
        let texts = self.sorted();
        let mut output = BufWriter::new(output);
        for line in table_lines(columns, texts.iter().map(|text| parsed(text))) {
            output.write_all(line.as_bytes())?;
        }
        Ok(output.flush()?)
    }

    /// Prints `document` as JSON or YAML, with the entries as the list in its member `field`.
    pub(crate) fn print_in(
        self,
        format: Output,
        (mut document, field): (Value, &str),
        output: &mut dyn Write,
    ) -> Result<(), CommandError> {
        const HAS_LIST: &str = "invariant: the text of the document has the empty list";
        document[field] = json!([]);
        let texts = self.sorted();
        let mut output = BufWriter::new(output);
        if format == Output::Json {
            let text = document.to_string();
            let (before, after) = text.rsplit_once(&format!("\"{field}\":[]")).expect(HAS_LIST);
            write!(output, "{before}\"{field}\":[")?;
            for (at, text) in texts.iter().enumerate() {
                write!(output, "{}{text}", if at == 0 { "" } else { "," })?;
            }
            writeln!(output, "]{after}")?;
        } else if texts.is_empty() {
            output.write_all(to_yaml(&document).as_bytes())?;
        } else {
            let text = format!("\n{}", to_yaml(&document));
            let (before, after) = text.rsplit_once(&format!("\n{field}: []\n")).expect(HAS_LIST);
            output.write_all(format!("{before}\n{field}:\n").trim_start().as_bytes())?;
            for text in &texts {
                output.write_all(to_yaml(&json!([parsed(text)])).as_bytes())?;
            }
            output.write_all(after.as_bytes())?;
        }
        Ok(output.flush()?)
    }

    fn sorted(mut self) -> Vec<Box<str>> {
        self.entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        self.entries.into_iter().map(|(_, text)| text).collect()
    }
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).expect("invariant: the text was written from a value")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::columns::{print, render};

    #[test]
    fn a_listing_prints_what_the_whole_document_would() {
        let columns = [("NAME", "name"), ("PORT", "port")];
        let entries = [
            json!({"name": "a", "port": 8080, "tags": ["x", "no"], "text": "two\nlines\n"}),
            json!({"name": "b\n", "config": {"data": []}}),
        ];
        for count in 0..=entries.len() {
            for format in [Output::Text, Output::Json, Output::Yaml] {
                let mut listing = Listing::new();
                for (at, entry) in entries[..count].iter().enumerate().rev() {
                    listing.push(at, entry);
                }
                let document = json!({"before": [1], "data": entries[..count], "later": {"a": 1}});
                let (mut printed, mut expected) = (Vec::new(), Vec::new());
                print(
                    format,
                    &document,
                    |_| render(&columns, &entries[..count]),
                    &mut expected,
                )
                .unwrap();
                match format {
                    Output::Text => listing.print(format, &columns, &mut printed),
                    _ => listing.print_in(format, (document, "data"), &mut printed),
                }
                .unwrap();
                assert_eq!(String::from_utf8(printed), String::from_utf8(expected));
            }
        }
    }
}

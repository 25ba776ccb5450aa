//! The file of `--secrets-file`: a YAML or JSON mapping from the names of variables to their values. Lines of the form
//! `NAME=value` are read too, alone or among lines of YAML.
//! Errors and warnings never quote a value, because they end up in the logs of pipelines.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::path::Path;

use serde_json::{Value, json};
use troop_declarative::{ReadError, from_yaml, limits::DOCUMENT_MAX_BYTES, to_yaml, top_level_keys};
use troop_schema::Code;

use super::messages::unusable;
use crate::error::CommandError;

const EXPECTED: &str = "expected a line such as DECK_NAME: \"value\" or DECK_NAME=\"value\" for each secret, with the value in quotes";

#[derive(Default)]
pub(super) struct SecretsFile {
    pub(super) values: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
}

pub(super) fn text(secrets: &BTreeMap<String, String>) -> String {
    let comment = "# Secrets for `troop config apply --secrets-file`. Do not commit this file.";
    format!("{comment}\n{}", to_yaml(&json!(secrets)))
}

pub(super) fn read(path: &Path) -> Result<SecretsFile, CommandError> {
    let bytes = File::open(path)
        .and_then(|file| troop_text::read_bytes(file, DOCUMENT_MAX_BYTES as u64))
        .map_err(|error| unusable(path, &error.to_string()))?;
    let text = troop_text::decode(&bytes).map_err(|error| unusable(path, &error.to_string()))?;
    let mut file = parse(&text).map_err(|reason| unusable(path, &reason))?;
    for warning in &mut file.warnings {
        *warning = format!("{}: {warning}", path.display());
    }
    Ok(file)
}

fn parse(text: &str) -> Result<SecretsFile, String> {
    let text = &*troop_text::with_line_feeds(text);
    // The text counts as plain YAML only if no key contains `=`, because YAML would parse an assignment that contains a
    // colon as a mapping. YAML is tried first, because a line inside a quoted YAML value may look like an assignment.
    let is_yaml = |value: &Value| {
        value
            .as_object()
            .is_some_and(|map| !map.keys().any(|key| key.contains('=')))
    };
    let (yaml, parsed) = match from_yaml(text) {
        Ok(value) if is_yaml(&value) => (text.to_owned(), Ok(value)),
        _ => {
            let yaml = with_assignments_as_yaml(text)?;
            let parsed = from_yaml(&yaml);
            (yaml, parsed)
        }
    };
    let members = match parsed {
        Ok(Value::Object(members)) => members,
        Err(ReadError::Syntax { position, .. }) => return Err(format!("{position}: {EXPECTED}")),
        _ => return Err(EXPECTED.to_owned()),
    };
    // Only strings are accepted, because YAML may already have altered any other value. For example, it reads `010`
    // as 8.
    let variable = |(name, value): (String, Value)| match value {
        Value::String(value) => Ok((name, value)),
        _ if is_variable(&name) => Err(format!("write the value of {name} in quotes")),
        _ => Err(EXPECTED.to_owned()),
    };
    Ok(SecretsFile {
        values: members.into_iter().map(variable).collect::<Result<_, _>>()?,
        warnings: repeated_names(&yaml),
    })
}

fn repeated_names(yaml: &str) -> Vec<String> {
    let mut lines = HashMap::new();
    let repeated = top_level_keys(yaml).into_iter().filter_map(|(name, position)| {
        let (earlier, line) = (lines.insert(name.clone(), position.line)?, position.line);
        let name = if is_variable(&name) { &name } else { "a name" };
        let text =
            format!("{name} is set on line {earlier} and again on line {line}; the last value is used");
        Some(Code::DuplicateKey.explain(&text))
    });
    repeated.collect()
}

/// Rewrites each `NAME=value` as `NAME: "value"`, preserving line numbers.
fn with_assignments_as_yaml(text: &str) -> Result<String, String> {
    let (mut yaml, mut rest) = (String::new(), text);
    while let Some(line) = rest.split_inclusive('\n').next() {
        let start = rest.strip_prefix("export ").unwrap_or(rest);
        let name_end = start.find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_');
        let (name, after_name) = start.split_at(name_end.unwrap_or(start.len()));
        let Some(written) = after_name.strip_prefix('=').filter(|_| !name.is_empty()) else {
            yaml.push_str(line);
            rest = &rest[line.len()..];
            continue;
        };
        let Some((value, after)) = assigned_value(written) else {
            return Err(format!("line {}: {EXPECTED}", yaml.matches('\n').count() + 1));
        };
        let line_breaks = written[..written.len() - after.len()].matches('\n');
        yaml.push_str(&format!(
            "{name}: {}{}",
            json!(value),
            String::from_iter(line_breaks)
        ));
        rest = after;
    }
    Ok(yaml)
}

/// Parses the value after `NAME=`, and returns it with the remaining lines of the text. Returns `None` if shells,
/// Docker and dotenv libraries would disagree about the value, because a wrong value would silently replace a
/// credential.
fn assigned_value(text: &str) -> Option<(String, &str)> {
    let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        let (line, after) = text.split_once('\n').unwrap_or((text, ""));
        let is_ambiguous = line.contains(" #") || line.contains("\t#") || line.trim_end() != line.trim();
        return (!is_ambiguous).then(|| (line.trim_end().to_owned(), after));
    };
    let (mut value, mut signs) = (String::new(), text[1..].chars());
    loop {
        match signs.next()? {
            sign if sign == quote => break,
            '\\' if quote == '"' => match signs.next()? {
                'n' => value.push('\n'),
                sign @ ('"' | '\\' | '$') => value.push(sign),
                sign => value.extend(['\\', sign]),
            },
            sign => value.push(sign),
        }
    }
    let (end, after) = signs.as_str().split_once('\n').unwrap_or((signs.as_str(), ""));
    (end.trim().is_empty() || end.trim_start().starts_with('#')).then_some((value, after))
}

fn is_variable(name: &str) -> bool {
    name.starts_with("DECK_")
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_gives_its_value_unchanged() {
        for (text, expected) in [
            ("DECK_A=010", "010"),
            ("DECK_A=a\rDECK_B=b\r", "a"),
            ("# c\rDECK_A='a\rb'\r", "a\nb"),
            ("DECK_B=b\n\u{feff}DECK_A=a\u{1a}", "a"),
            ("\u{feff}# a=b\r\nexport DECK_A=a=b:#c\r\n", "a=b:#c"),
            ("DECK_A=a: b\n", "a: b"),
            ("DECK_B: b\nDECK_A=$a\\n\nOTHER=\n", "$a\\n"),
            ("DECK_A='a\\n\"\nB=b' # c\n", "a\\n\"\nB=b"),
            (r#"DECK_A="a\n\"\\\d #""#, "a\n\"\\\\d #"),
            ("DECK_A: \"a\nB=\"\n", "a B="),
        ] {
            let file = parse(text).unwrap();
            assert_eq!(
                (file.values["DECK_A"].as_str(), file.warnings.len()),
                (expected, 0),
                "{text}"
            );
        }
    }

    #[test]
    fn an_ambiguous_assignment_is_refused_with_its_line() {
        for value in ["a # b", " a", "\"a", "'a'b"] {
            let error = parse(&format!("DECK_B='b\nb'\nDECK_A={value}\n")).err();
            assert_eq!(error, Some(format!("line 3: {EXPECTED}")), "{value}");
        }
    }

    #[test]
    fn a_repeated_name_gets_a_warning_with_both_lines() {
        for text in [
            "DECK_A: a\nDECK_B: b\nDECK_A: c\n",
            "DECK_A: a\nDECK_B:\tb\nDECK_A: c\n",
            "{\"DECK_A\": \"a\",\n\n\"DECK_A\": \"c\"}",
            "DECK_A='a\na'\nDECK_A=c",
            "DECK_A: a\n\nDECK_A=c\n",
        ] {
            let file = parse(text).unwrap();
            assert_eq!(file.values["DECK_A"], "c", "{text}");
            let start = "DECK_A is set on line 1 and again on line 3";
            assert!(
                file.warnings.len() == 1 && file.warnings[0].starts_with(start),
                "{:?}",
                file.warnings
            );
        }
    }
}

//! Compares the entries of two lists of names, addresses, origins or patterns.

use serde_json::Value;
use troop_expression::{Flavor, RouteRegex};
use troop_schema::Entries;
use troop_stdx::Network;

/// The maximum number of entries that one sentence names.
const NAMED_MAX: usize = 3;
/// Texts that nobody would list on purpose. A pattern that matches one of them stands for everybody.
const UNRELATED: [&str; 3] = ["qzx.invalid", "https://qzx.invalid", "http://qzx.invalid"];

/// How many clients an entry stands for. A greater value is more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Extent {
    Named,
    /// The entry is a regular expression, whose extent is not computed.
    Pattern,
    Everybody,
}

/// Returns the entries of a list, or the lines of a text. Null has no entries.
pub(crate) fn entries(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(list) => list.iter().map(text).collect(),
        Value::String(lines) => lines.lines().map(str::to_owned).collect(),
        other => vec![other.to_string()],
    }
}

/// Returns a value as text, without the quotes of a string.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the entries of `list` that no entry of `others` includes.
pub(crate) fn beyond<'l>(kind: Entries, list: &'l [String], others: &[String]) -> Vec<&'l str> {
    let same = std::collections::HashSet::<&String>::from_iter(others);
    let mut rest: Vec<&str> = list
        .iter()
        .filter(|entry| !same.contains(entry))
        .map(String::as_str)
        .collect();
    if kind == Entries::Addresses && !rest.is_empty() {
        let mut ranges: Vec<_> = others
            .iter()
            .filter_map(|other| other.parse().ok())
            .map(Network::bounds)
            .collect();
        // Networks are nested or disjoint. Without the nested ones, only the nearest range can cover an entry.
        ranges.sort_unstable_by_key(|(first, last)| (*first, std::cmp::Reverse(*last)));
        ranges.dedup_by(|inner, outer| inner.1 <= outer.1);
        let is_covered = |(first, last)| {
            ranges[..ranges.partition_point(|range| range.0 <= first)]
                .last()
                .is_some_and(|range| last <= range.1)
        };
        rest.retain(|entry| !entry.parse().map(Network::bounds).is_ok_and(is_covered));
    }
    rest
}

pub(crate) fn extent(kind: Entries, entry: &str) -> Extent {
    let (is_pattern, regex) = match kind {
        Entries::Names | Entries::Groups => return Extent::Named,
        Entries::Addresses if entry.parse().is_ok_and(Network::is_vast) => return Extent::Everybody,
        Entries::Addresses => return Extent::Named,
        Entries::Origins if entry == "*" || entry == "null" => return Extent::Everybody,
        Entries::Origins => (entry.contains(is_operator), format!("^(?:{entry})$")),
        Entries::Patterns => (entry.contains(is_operator) || entry.len() < 3, entry.to_owned()),
    };
    if !is_pattern {
        return Extent::Named;
    }
    match RouteRegex::new(&regex, Flavor::Traditional) {
        Ok(regex) if UNRELATED.iter().any(|text| regex.is_match(text)) => Extent::Everybody,
        _ => Extent::Pattern,
    }
}

/// Returns whether a character makes a text a regular expression. A dot does not, because host names are full of them.
fn is_operator(sign: char) -> bool {
    "*+?[(|{\\".contains(sign)
}

pub(crate) fn named(entries: &[impl AsRef<str>]) -> String {
    let first = Vec::from_iter(entries.iter().take(NAMED_MAX).map(AsRef::as_ref)).join(", ");
    match entries.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_fits_everybody_is_told_from_one_that_names_somebody() {
        use {Entries::*, Extent::*};
        for (kind, entry, expected) in [
            (Addresses, "10.0.0.0/8", Named),
            (Addresses, "0.0.0.0/1", Everybody),
            (Addresses, "2000::/3", Everybody),
            (Origins, "https://a.test", Named),
            (Origins, r"https://.*\.a\.test", Pattern),
            (Origins, "https?://.+", Everybody),
            (Origins, "*", Everybody),
            (Patterns, "Googlebot", Named),
            (Patterns, ".", Everybody),
            (Groups, "*", Named),
        ] {
            assert_eq!(extent(kind, entry), expected, "{entry}");
        }
    }
}

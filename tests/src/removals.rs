//! The table "Removed" in the newest section of the changelog, which lists all that the interface of the latest release may lose.
//!
//! A row has a kind, the removed names in backticks, and their successor. The kind is the first word of the lines in
//! `interface.txt`, and a name is the rest of such a line. A name also covers its parts, such as the flags of a command.

use std::collections::BTreeSet;

#[derive(Debug)]
struct Removal<'a> {
    kind: &'a str,
    name: &'a str,
}

/// Returns a sentence for each line of `released` that `current` lacks although the changelog does not name it, and for each line
/// that `current` has although the changelog calls it removed.
pub fn disagreements(
    changelog: &str,
    released: &BTreeSet<String>,
    current: &BTreeSet<String>,
) -> Vec<String> {
    let removals = removals_in(changelog);
    let is_removed = |line: &&String| removals.iter().any(|removal| removal.covers(line));
    let lost = released.difference(current).filter(|line| !is_removed(line));
    let lost =
        lost.map(|line| format!("{line}: bring it back, or name it in the changelog's table \"Removed\""));
    let kept = current.iter().filter(is_removed);
    let kept = kept.map(|line| format!("{line}: the changelog calls it removed"));
    lost.chain(kept).collect()
}

fn removals_in(changelog: &str) -> Vec<Removal<'_>> {
    let newest = changelog.split("\n## ").nth(1).expect("a section");
    let table = newest.split("\n### ").find(|part| part.starts_with("Removed\n"));
    let rows = table.into_iter().flat_map(str::lines);
    let mut removals = Vec::new();
    for row in rows.filter(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let ["", kind, names, successor, ""] = cells[..] else {
            panic!("a removal has a kind, names and a successor: {row}");
        };
        assert!(!successor.is_empty(), "name the successor: {row}");
        let names = names.split('`').skip(1).step_by(2);
        removals.extend(names.map(|name| Removal { kind, name }));
    }
    removals
}

impl Removal<'_> {
    fn covers(&self, line: &str) -> bool {
        let (kind, subject) = line.split_once(' ').expect("a kind and a subject");
        if (kind, subject) == (self.kind, self.name) {
            return true;
        }
        let name = self.name;
        let is_followed_by = |text: &str| {
            subject
                .strip_prefix(name)
                .is_some_and(|rest| rest.starts_with(text))
        };
        match (self.kind, kind) {
            ("command", "command" | "flag" | "variable") | ("metric", "exported") => is_followed_by(" "),
            ("metric", "label") => [" ", "_bucket ", "_sum ", "_count "]
                .into_iter()
                .any(is_followed_by),
            ("plugin-api", "plugin-api") => is_followed_by("::"),
            ("setting", "flag") => subject == format!("troop start --{}", name.replace('_', "-")),
            ("setting", "response") => subject == format!("/ configuration.{name}"),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGELOG: &str = "# Changelog

## Unreleased

### Removed

| kind | removed | successor |
|---|---|---|
| command | `troop old` | `troop new` |
| setting | `old_size` | `size` |
| metric | `old_seconds` | `new_seconds` |
| plugin-api | `Old` and `New::old` | `New` |

## 0.1.0

### Removed

| kind | removed | successor |
|---|---|---|
| plugin-api | `Oldest` | `Old` |
";

    #[test]
    fn a_line_must_be_gone_exactly_if_the_newest_section_names_it() {
        for (line, is_named) in [
            ("command troop old", true),
            ("flag troop old list --all", true),
            ("command troop older", false),
            ("command troop new", false),
            ("setting old_size", true),
            ("flag troop start --old-size", true),
            ("response / configuration.old_size", true),
            ("setting old_size_max", false),
            ("flag troop route add --old-size", false),
            ("exported old_seconds histogram", true),
            ("label old_seconds_bucket le", true),
            ("metric old_seconds_total", false),
            ("plugin-api Old::name", true),
            ("plugin-api New::old", true),
            ("plugin-api New", false),
            ("plugin-api Oldest", false),
            ("plugin Old", false),
        ] {
            let with_line = BTreeSet::from([line.to_owned()]);
            let may_go = disagreements(CHANGELOG, &with_line, &BTreeSet::new()).is_empty();
            let may_stay = disagreements(CHANGELOG, &with_line, &with_line).is_empty();
            assert_eq!((may_go, may_stay), (is_named, !is_named), "{line}");
        }
    }
}

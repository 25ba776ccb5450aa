//! Where the instructions of a dump were spent: by function, and by the source of each line, which sees
//! through inlining. `callgrind_annotate` loses the functions of threads that ran before counting began.
//!
//! Format: `fn=(7) name` starts a function, later only `fn=(7)`; `fl`, `fi` and `fe` do the same for files. A
//! line of numbers is a position and its cost. The line after `calls=` is the cost of the callee, not of the
//! caller.

use std::{collections::HashMap, fmt::Write};

/// Rows of each table.
const ROWS_MAX: usize = 40;

/// Instructions by function and by source, without callees.
#[derive(Debug, Default)]
pub struct Hot {
    functions: HashMap<String, u64>,
    owners: HashMap<String, u64>,
    total: u64,
}

/// Names that are written in full only once.
#[derive(Debug, Default)]
struct NameTable(HashMap<String, String>);

impl NameTable {
    /// Returns the full name for `(7) name` or `(7)`.
    fn resolve(&mut self, text: &str) -> String {
        let (id, name) = text.split_once(' ').unwrap_or((text, ""));
        if name.is_empty() {
            return self.0.get(id).cloned().unwrap_or_else(|| id.to_owned());
        }
        self.0.insert(id.to_owned(), name.to_owned());
        name.to_owned()
    }
}

impl Hot {
    pub fn of(dump: &str) -> Self {
        let (mut functions, mut files) = (NameTable::default(), NameTable::default());
        let (mut function, mut owner) = (String::new(), String::new());
        let mut hot = Hot::default();
        let mut lines = dump.lines();
        while let Some(line) = lines.next() {
            match line.split_once('=') {
                Some(("fn", text)) => function = functions.resolve(text),
                Some(("cfn", text)) => drop(functions.resolve(text)),
                Some(("fl" | "fi" | "fe", text)) => owner = owner_of(&files.resolve(text)),
                Some(("cfi" | "cfl", text)) => drop(files.resolve(text)),
                Some(("calls", _)) => drop(lines.next()),
                _ => hot.add(&function, &owner, line),
            }
        }
        hot
    }

    fn add(&mut self, function: &str, owner: &str, line: &str) {
        let is_cost = line.starts_with(|c: char| c.is_ascii_digit() || "+-*".contains(c));
        let cost = line.split(' ').nth(1).and_then(|cost| cost.parse::<u64>().ok());
        let (true, Some(cost)) = (is_cost, cost) else {
            return;
        };
        self.total += cost;
        *self.functions.entry(function.to_owned()).or_default() += cost;
        *self.owners.entry(owner.to_owned()).or_default() += cost;
    }

    /// Both tables. Counts are divided by the number of `requests`.
    pub fn tables(&self, requests: usize) -> String {
        let mut out = String::new();
        for (title, costs) in [("source", &self.owners), ("function", &self.functions)] {
            // Writing to a string cannot fail.
            let _ = writeln!(
                out,
                "| {title} | instructions per request | share |\n|---|---|---|"
            );
            let mut rows: Vec<_> = costs.iter().collect();
            rows.sort_by_key(|(name, cost)| (std::cmp::Reverse(**cost), name.as_str()));
            for (name, cost) in rows.into_iter().take(ROWS_MAX) {
                let share = 100.0 * *cost as f64 / self.total as f64;
                let _ = writeln!(
                    out,
                    "| {name} | {:.0} | {share:.1} % |",
                    *cost as f64 / requests as f64
                );
            }
            out.push('\n');
        }
        out
    }
}

/// One of our files, the name of a dependency, or a system library.
fn owner_of(file: &str) -> String {
    if let Some((_, below)) = file.split_once("/registry/src/") {
        let package = below.split('/').nth(1).unwrap_or(below);
        return package.to_owned();
    }
    if file.contains("/library/") {
        return "std".to_owned();
    }
    for part in ["node/", "raft-store/", "proto/"] {
        if let Some(at) = file.find(part) {
            return file[at..].to_owned();
        }
    }
    file.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUMP: &str = "\
fl=(1) /home/x/.cargo/registry/src/index/hyper-1.0.0/src/a.rs
fn=(1) outer
10 5
fi=(2) /rustc/1/library/core/src/b.rs
+1 7
fe=(1)
cfn=(2) inner
calls=3 40
12 1000
fn=(2)
* 30
totals: 42
";

    #[test]
    fn callees_are_not_counted_for_the_caller() {
        let hot = Hot::of(DUMP);
        assert_eq!(hot.total, 42);
        assert_eq!((hot.functions["outer"], hot.functions["inner"]), (12, 30));
    }

    #[test]
    fn inlined_lines_belong_to_their_source_file() {
        let hot = Hot::of(DUMP);
        assert_eq!((hot.owners["hyper-1.0.0"], hot.owners["std"]), (35, 7));
    }

    #[test]
    fn our_files_have_paths_relative_to_the_root() {
        assert_eq!(
            owner_of("/work/x/node/proxy/gateway/src/proxy/route/validate.rs"),
            "node/proxy/gateway/src/proxy/route/validate.rs"
        );
        assert_eq!(
            owner_of("node/proxy/gateway/src/proxy/route/validate.rs"),
            "node/proxy/gateway/src/proxy/route/validate.rs"
        );
    }

    #[test]
    fn the_tables_are_sorted_by_cost() {
        let tables = Hot::of(DUMP).tables(2);
        let rows: Vec<_> = tables.lines().filter(|line| line.contains('%')).collect();
        assert_eq!(rows[0], "| hyper-1.0.0 | 18 | 83.3 % |");
        assert_eq!(rows[2], "| inner | 15 | 71.4 % |");
    }
}

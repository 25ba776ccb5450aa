//! Counts instructions with valgrind's callgrind.
//!
//! Dumps are requested from outside and reset the counters, so the start and the warm-up are not included.
//! There is one count per thread: the worker's is the cost of requests. `callgrind_control` returns before
//! all files are written, so a dump waits for them.

use crate::program::{self, words};
use anyhow::{Context, Result, ensure};
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

/// Counts a program that is started with [`Callgrind::prefix`].
#[derive(Debug)]
pub struct Callgrind {
    dir: PathBuf,
    dumps: usize,
}

/// Instructions since the previous dump.
#[derive(Clone, Debug)]
pub struct Dump {
    /// Instructions per thread, with the file that contains the details.
    threads: Vec<(PathBuf, u64)>,
}

impl Callgrind {
    /// Writes the counts to files in `dir`.
    pub fn new(dir: &Path) -> Self {
        Callgrind {
            dir: dir.to_owned(),
            dumps: 0,
        }
    }

    /// The words to put before a command.
    pub fn prefix(&self) -> Vec<OsString> {
        let mut out = OsString::from("--callgrind-out-file=");
        out.push(self.dir.join("callgrind.out"));
        // valgrind runs one thread at a time. Without fair scheduling a busy thread starves the others.
        let mut prefix = words([
            "valgrind",
            "--tool=callgrind",
            "--separate-threads=yes",
            "--fair-sched=yes",
        ]);
        prefix.push(out);
        prefix
    }

    /// Resets the counters.
    pub fn zero(&mut self, pid: u32) -> Result<()> {
        control("--zero", pid)
    }

    /// Writes the counters to files and resets them.
    pub fn dump(&mut self, pid: u32) -> Result<Dump> {
        control("--dump", pid)?;
        self.dumps += 1;
        let prefix = format!("callgrind.out.{}-", self.dumps);
        let mut threads = Vec::new();
        for file in fs::read_dir(&self.dir)? {
            let path = file?.path();
            let name = path
                .file_name()
                .and_then(|name| name.to_str())
                .unwrap_or_default();
            if name.starts_with(&prefix) {
                let count = total(&fs::read_to_string(&path)?).with_context(|| path.display().to_string())?;
                threads.push((path, count));
            }
        }
        ensure!(!threads.is_empty(), "callgrind wrote no {prefix}*");
        Ok(Dump { threads })
    }
}

impl Dump {
    /// The thread with the most instructions, which is the worker, and its file.
    pub fn busiest(&self) -> (&Path, u64) {
        let busiest = self.threads.iter().max_by_key(|(_, count)| *count);
        busiest.map_or((Path::new(""), 0), |(path, count)| (path.as_path(), *count))
    }

    pub fn total(&self) -> u64 {
        self.threads.iter().map(|(_, count)| count).sum()
    }
}

fn control(order: &str, pid: u32) -> Result<()> {
    program::output(&words(["callgrind_control", order, &pid.to_string()])).map(drop)
}

/// The total in a dump.
fn total(dump: &str) -> Result<u64> {
    let line = dump.lines().find_map(|line| {
        line.strip_prefix("totals:")
            .or_else(|| line.strip_prefix("summary:"))
    });
    // Other events may follow the instructions.
    let number = line.and_then(|line| line.split_whitespace().next());
    let number = number.context("the dump has no total")?;
    number
        .parse()
        .with_context(|| format!("{number:?} is not a total"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_of_a_dump_is_found() {
        assert_eq!(
            total("version: 1\nfn=(1) main\n1 7\ntotals: 123456\n").unwrap(),
            123_456
        );
        assert!(total("version: 1\n").is_err());
    }

    #[test]
    fn the_busiest_thread_is_found() {
        let dump = Dump {
            threads: vec![("a".into(), 5), ("b".into(), 90), ("c".into(), 5)],
        };
        assert_eq!(dump.busiest(), (Path::new("b"), 90));
        assert_eq!(dump.total(), 100);
    }
}

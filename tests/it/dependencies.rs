//! The contract for dependencies: each one meets each failure, and the node names it, treats its traffic as the manual says,
//! and recovers by itself. The table is in `table.rs`, and must cover every file that calls a server or follows a file.
//! `WRITE_REFERENCE=1` writes the manual's page from it.

mod files;
mod front;
mod scene;
mod servers;
mod table;

use scene::{FAILURES, Failure, Scene, Traffic};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};
use table::{Check, ROWS, Row};
use troop_tests::deadline::DEADLINE;

/// The contract's ten seconds, and half as much again for a machine that runs many nodes at once.
const WITHIN: Duration = Duration::from_secs(15);
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// How many rows run at once, each with a node. They mostly wait.
const PARALLEL: usize = 11;

/// What shows in a file that it connects to a server, follows a file or writes a log.
const SIGNS: [&str; 12] = [
    "HttpClient::new(",
    "http_client(",
    "HttpConnection::open(",
    "troop_client::connect",
    "connect(&self.host",
    "connect_address(",
    "connect_resolved(",
    "connect_unix",
    "= udp_socket(",
    "fn read_if_replaced",
    ".ctime()",
    "WriteWatch::new(",
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the repository")
}

fn sources_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory").flatten();
    let found = entries
        .map(|entry| entry.path())
        .flat_map(|path| match path.is_dir() {
            true => sources_in(&path),
            false => vec![path],
        });
    found
        .filter(|path| path.extension().is_some_and(|end| end == "rs"))
        .collect()
}

#[test]
fn every_caller_followed_file_and_log_has_a_row() {
    let (mut users, mut without_row) = (0, Vec::new());
    for path in sources_in(&root().join("node")) {
        let name = path.strip_prefix(root().join("node")).unwrap().to_str().unwrap();
        // The client is the means of all rows, and a command is not a node.
        if ["base/client/", "control/cli/"]
            .iter()
            .any(|start| name.starts_with(start))
            || name.contains("test")
        {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        if SIGNS.iter().any(|sign| code.contains(sign)) {
            users += 1;
            if !ROWS
                .iter()
                .flat_map(|row| row.sources)
                .any(|start| name.starts_with(start))
            {
                without_row.push(name.to_owned());
            }
        }
    }
    assert_eq!(without_row, [""; 0]);
    assert!(users > 25, "{users}");
}

#[test]
fn the_tests_that_rows_name_exist() {
    for row in &ROWS {
        if let Check::Elsewhere(file, test) = row.check {
            let text = fs::read_to_string(root().join(file)).unwrap();
            assert!(text.contains(&format!("fn {test}(")), "{file} has no {test}");
        }
    }
}

#[test]
fn the_reference_page_is_current() {
    let path = root().join("docs/src/reference/dependencies.md");
    let page = fs::read_to_string(&path).unwrap();
    let mut expected = page[..page.find("| Dependency |").unwrap()].to_owned();
    expected += "| Dependency | While it fails | `troop status` says |\n|---|---|---|\n";
    for row in &ROWS {
        let says = match row.says {
            "" => "Nothing".to_owned(),
            words => format!("`{words}`"),
        };
        expected += &format!("| {} | {} | {says} |\n", row.name, row.effect);
    }
    if std::env::var_os("WRITE_REFERENCE").is_some() {
        return fs::write(path, expected).unwrap();
    }
    assert!(page == expected, "run this test with WRITE_REFERENCE=1");
}

#[test]
fn every_dependency_keeps_the_contract() {
    check_all(|check| matches!(check, Check::Here(..)));
}

#[test]
#[ignore = "needs Redis"]
fn redis_keeps_the_contract() {
    check_all(|check| matches!(check, Check::WithRedis(..)));
}

/// `ROW` selects the rows whose name contains it.
fn check_all(is_chosen: impl Fn(&Check) -> bool) {
    let only = std::env::var("ROW").unwrap_or_default();
    let rows = ROWS
        .iter()
        .filter(|row| is_chosen(&row.check) && row.name.contains(&only));
    let (rows, cells) = (Mutex::new(Vec::from_iter(rows)), Mutex::new(Vec::new()));
    let next = || rows.lock().expect("rows").pop();
    thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(|| {
                while let Some(row) = next() {
                    let found = check_row(row);
                    cells.lock().expect("cells").extend(found);
                }
            });
        }
    });
    let cells = cells.into_inner().expect("cells");
    let wrong = Vec::from_iter(cells.iter().filter_map(|cell| cell.clone().err()));
    assert!(!cells.is_empty());
    assert!(
        wrong.is_empty(),
        "{} of {} cells:\n{}",
        wrong.len(),
        cells.len(),
        wrong.join("\n")
    );
}

/// Returns the result of each cell. A failure and the return after it are one cell each.
fn check_row(row: &Row) -> Vec<Result<(), String>> {
    let (Check::Here(build, traffic) | Check::WithRedis(build, traffic)) = row.check else {
        return Vec::new();
    };
    let mut scene = build();
    let mut cells = Vec::new();
    let mut add = |cell: String, result: Result<(), String>| {
        cells.push(result.map_err(|reason| format!("{}, {cell}: {reason}", row.name)));
    };
    if let Err(reason) = works(&mut scene, 1, DEADLINE) {
        return vec![Err(format!("{} never works: {reason}", row.name))];
    }
    for failure in FAILURES {
        if scene.fail(failure) {
            add(
                format!("{failure:?}"),
                is_named(&mut scene, row.says, traffic, failure),
            );
            scene.repair();
            add(format!("after {failure:?}"), works(&mut scene, 1, WITHIN));
        }
    }
    if scene.change() {
        add("a new answer".to_owned(), works(&mut scene, 2, WITHIN));
    }
    cells
}

/// Repeats `look` at the pace of a client until it succeeds, and returns its last error otherwise.
fn paced(within: Duration, mut look: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match look() {
            Err(_) if began.elapsed() < within => thread::sleep(REQUEST_INTERVAL),
            result => return result,
        }
    }
}

fn works(scene: &mut Scene, answer: u8, within: Duration) -> Result<(), String> {
    paced(within, || match (scene.answer_in_use(), scene.complaints()) {
        (Some(found), complaints) if found == answer && complaints.is_empty() => Ok(()),
        found => Err(format!("{found:?}")),
    })
}

fn is_named(scene: &mut Scene, says: &str, traffic: Traffic, failure: Failure) -> Result<(), String> {
    let mut served = Vec::new();
    paced(WITHIN, || {
        served.push(scene.is_served());
        let complaints = scene.complaints();
        match says.split(" … ").all(|part| complaints.contains(part)) {
            true if scene.has_metric_of_problem() => Ok(()),
            true => Err("no metric shows it".to_owned()),
            false => Err(format!("the status says {complaints:?}")),
        }
    })?;
    // A server that hangs can delay a request, but traffic that continues must not fail.
    let is_right = match traffic {
        Traffic::Continues if failure == Failure::Hangs => !served.contains(&Some(false)),
        Traffic::Continues => served.iter().all(|served| *served == Some(true)),
        Traffic::Fails => served.last() != Some(&Some(true)),
    };
    is_right
        .then_some(())
        .ok_or_else(|| format!("requests were served: {served:?}"))
}

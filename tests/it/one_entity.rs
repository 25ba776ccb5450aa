//! Every command and console page about one entity moves no more bytes and rows beside 1,000 entities than beside 10.
//!
//! A relay counts the bytes. The rows are measured by the node's allocations, because reading a row allocates its key and
//! its value. The commands come from the program's manual pages, and the pages from the console's links.
//! The two nodes start together and are measured together, because the graphs of a page grow with the age of a node.

mod cluster;
mod commands;
mod meter;
mod pages;

use self::{cluster::Cluster, meter::Cost, pages::Page};
use std::{collections::BTreeMap, thread};
use troop_tests::permits::ProcessPermits;

const FEW: u64 = 10;
const MANY: u64 = 1_000;
/// The node's timers add allocations to the requests during which they fire, and never take any away. So the cost of a
/// subject is its lowest, and a subject that seems to have grown is measured up to this many times.
const MEASUREMENTS_MAX: usize = 6;

/// The costs of commands or pages, by command line or path.
type Costs = BTreeMap<String, Cost>;

/// Something that can be repeated with the same result: one page, or commands that undo each other.
enum Subject {
    Commands(&'static [&'static str]),
    Page(Page),
}

impl Subject {
    /// Measures the subject, and lowers its `costs` accordingly.
    fn measure(&self, cluster: &Cluster, costs: &mut Costs) {
        let measured = match self {
            Subject::Commands(lines) => commands::run(cluster, lines),
            Subject::Page(page) => vec![(page.path.clone(), page.get(cluster).1)],
        };
        for (name, cost) in measured {
            let lowest = costs.get(&name).map_or(cost, |known| known.lowest(cost));
            costs.insert(name, lowest);
        }
    }

    /// Returns the costs beside few entities, and those beside many.
    fn compare(&self, small: &Cluster, large: &Cluster) -> (Costs, Costs) {
        let (mut few, mut many) = (Costs::new(), Costs::new());
        for _ in 0..MEASUREMENTS_MAX {
            thread::scope(|scope| {
                scope.spawn(|| self.measure(small, &mut few));
                self.measure(large, &mut many);
            });
            if grown(&few, &many).is_empty() {
                break;
            }
        }
        (few, many)
    }
}

/// Returns the commands or pages that have grown, each with its costs. Ids, revisions and counts differ in length, so the
/// bound is less than what the cheapest list would take: one byte and one allocation for each added entity of a kind.
fn grown(few: &Costs, many: &Costs) -> Vec<String> {
    let added = MANY - FEW;
    let grown = many.iter().filter(|(name, cost)| {
        let may_read_all = commands::ABOUT_ALL_ROUTES.iter().any(|(line, _)| line == name);
        let before = few[*name];
        cost.bytes >= before.bytes + added
            || (cost.allocations >= before.allocations + added && !may_read_all)
    });
    Vec::from_iter(grown.map(|(name, cost)| format!("{name}: from {:?} to {cost:?}", few[name])))
}

#[test]
fn a_command_or_page_about_one_entity_costs_no_more_beside_many_entities() {
    let _permits = ProcessPermits::take(2);
    let (mut small, mut large) = (Cluster::start("small"), Cluster::start("large"));
    small.grow_to(FEW);
    large.grow_to(MANY);
    let (with_suggestions, others) = pages::crawl(&small);
    let commands = commands::ABOUT_ONE.iter().copied().map(Subject::Commands);
    let subjects = commands.chain(others.into_iter().map(Subject::Page));
    let mut costs = Vec::from_iter(subjects.map(|subject| subject.compare(&small, &large)));
    // A form suggests a fixed number of names, so it grows until there are that many.
    small.grow_to(pages::SUGGESTIONS + 1);
    let subjects = with_suggestions.into_iter().map(Subject::Page);
    costs.extend(subjects.map(|subject| subject.compare(&small, &large)));

    let mut failures = Vec::from_iter(costs.iter().flat_map(|(few, many)| grown(few, many)));
    for cluster in [&small, &large] {
        failures.extend(cluster.failed_commands.lock().unwrap().iter().cloned());
    }
    let count: usize = costs.iter().map(|(few, _)| few.len()).sum();
    assert!(
        failures.is_empty(),
        "among {count} commands and pages: {failures:#?}"
    );
}

//! The memory of route regexes must not grow with the number of threads. The test has a process of its own, because it
//! reads that process's size.

use std::{fs, thread};
use troop_expression::{Flavor, RouteRegex};

#[test]
fn seven_more_workers_need_less_memory_than_the_first() {
    let resident_pages = || -> i64 {
        fs::read_to_string("/proc/self/statm")
            .unwrap()
            .split(' ')
            .nth(1)
            .unwrap()
            .parse()
            .unwrap()
    };
    let regex = |number| {
        RouteRegex::new(
            &format!(r"^/shop{number}/(\w+)/orders/(\d+)$"),
            Flavor::Traditional,
        )
        .unwrap()
    };
    let regexes = Vec::from_iter((0..500).map(regex));
    let work = || {
        for (number, regex) in regexes.iter().enumerate() {
            assert_eq!(regex.captures(&format!("/shop{number}/anna/orders/17")).len(), 3);
        }
    };
    let growth = |workers: usize| {
        let before = resident_pages();
        (0..workers).for_each(|_| thread::scope(|scope| _ = scope.spawn(work)));
        resident_pages() - before
    };
    let (first, others) = (growth(1), growth(7));
    assert!(
        others < first / 2,
        "{first} pages for the first worker, {others} for the others"
    );
}

//! The guide for contributors stays short enough to be read before a first change.

use super::markdown::read;

const CONTRIBUTING_WORDS_MAX: usize = 800;

#[test]
fn the_guide_for_contributors_stays_below_its_limit_of_words() {
    let total = read("CONTRIBUTING.md").split_whitespace().count();
    assert!(total < CONTRIBUTING_WORDS_MAX, "{total} words");
}

//! Finds the closest known name to a misspelt name, for "did you mean" hints.

pub use strsim::levenshtein as distance;

/// Returns the candidate that is most similar to `name`, if any is similar enough.
pub fn nearest(name: &str, candidates: impl Iterator<Item = String>) -> Option<String> {
    // Allow a third of the letters to differ. With more, it is probably another word instead of a typo.
    let allowed = (name.len() / 3).max(1);
    // The distance is at least the difference in length, so candidates of a very different length are skipped without
    // comparison.
    let length = name.chars().count();
    let candidates = candidates.filter(|candidate| candidate.chars().count().abs_diff(length) <= allowed);
    let ranked = candidates.map(|candidate| (distance(name, &candidate), candidate));
    ranked
        .filter(|(distance, _)| *distance <= allowed)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

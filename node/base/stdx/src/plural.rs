//! A number with its noun.

/// Returns `1 node` or `2 nodes`. `one` is the singular, whose plural must be regular.
pub fn counted(count: u64, one: &str) -> String {
    match one
        .strip_suffix('y')
        .filter(|stem| !stem.ends_with(['a', 'e', 'o']))
    {
        _ if count == 1 => format!("1 {one}"),
        Some(stem) => format!("{count} {stem}ies"),
        None => format!("{count} {one}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts =
            [(0, "node"), (1, "entity"), (2, "entity"), (3, "key")].map(|(count, one)| counted(count, one));
        assert_eq!(texts, ["0 nodes", "1 entity", "2 entities", "3 keys"]);
    }
}

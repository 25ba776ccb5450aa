//! An edge has the same content as a member at the same revision. Under writes the two rarely respond from one
//! revision at one time, so the responses of several rounds are matched.

use bytes::Bytes;
use serde_json::{Deserializer, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Responses of `/troop/digest`, or of `/troop/records`. Both begin with an object that has the revision.
#[derive(Debug, Default)]
pub struct Contents {
    of_member: BTreeMap<u64, Bytes>,
    of_edges: BTreeMap<(usize, u64), Bytes>,
}

impl Contents {
    /// Without the number of an edge it is a member's. A body without a revision matches nothing.
    pub fn add(&mut self, edge: Option<usize>, body: Bytes) {
        let head = Deserializer::from_slice(&body).into_iter::<Value>().next();
        let Some(revision) = head.and_then(|head| head.ok()?["revision"].as_u64()) else {
            return;
        };
        match edge {
            Some(edge) => self.of_edges.insert((edge, revision), body),
            None => self.of_member.insert(revision, body),
        };
    }

    /// The edges that are known to be equal, or the first difference.
    pub fn equal_edges(&self) -> Result<BTreeSet<usize>, String> {
        let mut equal = BTreeSet::new();
        for ((edge, revision), own) in &self.of_edges {
            let Some(right) = self.of_member.get(revision) else {
                continue;
            };
            if let Some(text) = difference(&String::from_utf8_lossy(own), &String::from_utf8_lossy(right)) {
                return Err(format!("at revision {revision} node {edge}, an edge, has {text}"));
            }
            equal.insert(*edge);
        }
        Ok(equal)
    }
}

/// The first line that differs.
pub fn difference(own: &str, right: &str) -> Option<String> {
    let (mut own, mut right) = (own.lines(), right.lines());
    loop {
        match [own.next(), right.next()] {
            [None, None] => return None,
            [own, right] if own == right => {}
            lines => return Some(lines.map(|line| line.unwrap_or("nothing")).join(" instead of ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(responses: &[(Option<usize>, u64, &str)]) -> Result<Vec<usize>, String> {
        let mut contents = Contents::default();
        for (edge, revision, records) in responses {
            contents.add(*edge, format!("{{\"revision\":{revision}}}\n{records}").into());
        }
        contents.equal_edges().map(Vec::from_iter)
    }

    #[test]
    fn an_edge_is_equal_only_at_a_revision_that_a_member_has_shown() {
        let responses = [
            (Some(4), 8, "b"),
            (Some(5), 6, "a"),
            (None, 7, "a"),
            (None, 8, "b"),
        ];
        assert_eq!(check(&responses), Ok(vec![4]));
    }

    #[test]
    fn a_changed_missing_or_extra_record_is_named() {
        for (own, expected) in [
            ("a\nx", "x instead of b"),
            ("a", "nothing instead of b"),
            ("a\nb\nc", "c instead of nothing"),
        ] {
            let found = check(&[(None, 7, "a\nb"), (Some(4), 7, "a\nb"), (Some(5), 7, own)]);
            assert_eq!(
                found,
                Err(format!("at revision 7 node 5, an edge, has {expected}"))
            );
        }
    }
}

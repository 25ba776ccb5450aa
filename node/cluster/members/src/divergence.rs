//! Finds members whose configuration differs although they have applied the same changes. Only a damaged disk or a
//! fault of the program can cause that.

use crate::members::MemberStatus;
use troop_proto::peer as wire;

/// A sentence for each member that differs from at least half of the members at its revision.
pub fn warnings(members: &[MemberStatus]) -> Vec<String> {
    members
        .iter()
        .filter_map(|member| warning(member, members))
        .collect()
}

fn warning(member: &MemberStatus, all: &[MemberStatus]) -> Option<String> {
    let own = member.report.as_ref()?;
    // A store that cannot be read reports none.
    let revision = Some(own.applied_revision).filter(|revision| *revision > 0)?;
    let contents = |report: &wire::NodeReport| (report.digest.clone(), report.chain.clone());
    let at_revision = all
        .iter()
        .filter_map(|other| Some((&*other.name, other.report.as_ref()?)))
        .filter(|(_, report)| report.applied_revision == revision);
    let (same, differing): (Vec<_>, Vec<_>) =
        at_revision.partition(|(_, report)| contents(report) == contents(own));
    if differing.is_empty() || same.len() > differing.len() {
        return None;
    }
    let others: Vec<&str> = differing.into_iter().map(|(name, _)| name).collect();
    Some(format!(
        "{}: at revision {revision}, its configuration differs from that of {}. If theirs is right, remove this node \
         (`troop node remove {}`) and let it join again with an empty data directory",
        member.name,
        others.join(", "),
        member.member.id,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use troop_raft_store::MemberInfo;

    fn member(id: u64, applied_revision: u64, digest: &'static str) -> MemberStatus {
        MemberStatus {
            member: MemberInfo {
                id,
                address: String::new(),
                voter: true,
                is_changing: false,
                matched: None,
            },
            name: format!("node-{id}"),
            report: Some(wire::NodeReport {
                applied_revision,
                digest: Bytes::from_static(digest.as_bytes()),
                ..wire::NodeReport::default()
            }),
        }
    }

    #[test]
    fn a_member_with_another_configuration_is_named() {
        let [one, two, three] = [member(1, 7, "a"), member(2, 7, "b"), member(3, 7, "a")];
        let named = warnings(&[one.clone(), two.clone(), three]);
        let [warning] = &named[..] else {
            panic!("{named:?}")
        };
        assert!(
            warning
                .starts_with("node-2: at revision 7, its configuration differs from that of node-1, node-3."),
            "{warning}"
        );
        assert_eq!(warnings(&[one, two]).len(), 2, "nobody knows which one is right");
    }

    #[test]
    fn members_at_other_revisions_are_not_compared() {
        let silent = MemberStatus {
            report: None,
            ..member(4, 7, "d")
        };
        let members = [member(1, 7, "a"), member(2, 8, "b"), member(3, 0, ""), silent];
        assert_eq!(warnings(&members), Vec::<String>::new());
    }
}

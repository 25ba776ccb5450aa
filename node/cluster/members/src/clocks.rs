//! Finds members whose clock differs from that of the others. Certificates, tokens and expiry dates mean the same only
//! if the clocks agree. What is deleted for its age must be that old by the clocks of a majority.

use crate::{admit::CLOCK_SKEW_MAX_MS, cluster::Cluster, members::MemberStatus};
use futures_util::future::join_all;
use troop_stdx::clock::now_ms;

impl Cluster {
    /// The latest time that has passed on this node and on a majority of the voters, in milliseconds since 1970. Zero
    /// if no majority responds. It calls all voters, so ask only when something has expired by this node's clock.
    pub async fn agreed_time_ms(&self) -> u64 {
        let voters = self.store.members().into_iter().filter(|member| member.voter);
        let clocks = voters.map(|voter| async move {
            let report = self.report_of(&voter).await;
            report.map_or(0, |report| report.clock_ms)
        });
        passed_for_majority(join_all(clocks).await).min(now_ms())
    }
}

fn passed_for_majority(mut clocks_ms: Vec<u64>) -> u64 {
    clocks_ms.sort_unstable_by(|one, other| other.cmp(one));
    clocks_ms.get(clocks_ms.len() / 2).copied().unwrap_or_default()
}

/// A sentence for each member whose clock is further from the middle one than that of a joining node may be.
pub fn warnings(members: &[MemberStatus]) -> Vec<String> {
    let reports = members.iter().filter_map(|member| {
        let report = member.report.as_ref()?;
        Some((report.clock_ms, &*member.name))
    });
    let mut clocks: Vec<(u64, &str)> = reports.collect();
    clocks.sort_unstable();
    let Some((middle_ms, middle)) = clocks.get(clocks.len() / 2).copied() else {
        return Vec::new();
    };
    let is_wrong = |clock_ms: u64| clock_ms.abs_diff(middle_ms) > CLOCK_SKEW_MAX_MS;
    let wrong = clocks.iter().filter(|(clock_ms, _)| is_wrong(*clock_ms));
    let warnings = wrong.map(|(clock_ms, name)| {
        let seconds = clock_ms.abs_diff(middle_ms) / 1_000;
        let side = if *clock_ms < middle_ms {
            "behind"
        } else {
            "ahead of"
        };
        format!(
            "{name}: its clock is {seconds} s {side} that of {middle}. Set the time of both machines (NTP)"
        )
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_proto::peer as wire;
    use troop_raft_store::MemberInfo;

    const NOW_S: u64 = 1_800_000_000;

    fn member(id: u64, clock_s: u64) -> MemberStatus {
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
                clock_ms: clock_s * 1_000,
                ..wire::NodeReport::default()
            }),
        }
    }

    #[test]
    fn a_time_has_passed_when_more_than_half_of_the_clocks_say_so() {
        for (clocks, passed) in [
            (vec![], 0),
            (vec![7], 7),
            (vec![900, 7], 7),
            (vec![900, 7, 8], 8),
            (vec![900, 7, 0], 7),
            (vec![900, 0, 0], 0),
            (vec![900, 900, 7, 8], 8),
        ] {
            assert_eq!(passed_for_majority(clocks.clone()), passed, "{clocks:?}");
        }
    }

    #[test]
    fn a_member_whose_clock_differs_from_the_others_is_named() {
        let silent = MemberStatus {
            report: None,
            ..member(4, 0)
        };
        let [one, three] = [member(1, NOW_S), member(3, NOW_S + 60)];
        assert_eq!(
            warnings(&[one.clone(), silent, three.clone()]),
            Vec::<String>::new()
        );
        for (clock_s, difference) in [(NOW_S - 90, "90 s behind"), (NOW_S + 3_600, "3540 s ahead of")] {
            let warnings = warnings(&[one.clone(), member(2, clock_s), three.clone()]);
            let [warning] = &warnings[..] else {
                panic!("{warnings:?}")
            };
            let begin = format!("node-2: its clock is {difference} that of node-");
            assert!(warning.starts_with(&begin), "{warning}");
        }
    }
}

//! Which frames the switch drops or delays. Hosts are numbered from 0. The rules never apply to the
//! driver.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

/// The longest round trip between members with which troop promises to work without configuration.
pub const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);

/// The quality of the link from one host to another.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkQuality {
    /// Share of dropped frames, 0 to 1.
    pub loss: f64,
    pub delay: Duration,
    /// Maximum additional delay, drawn for each frame, which reorders frames.
    pub jitter: Duration,
    /// Frames that exceed this rate wait for their turn.
    pub bits_per_second: Option<u64>,
}

impl LinkQuality {
    /// Drops all frames.
    pub const CUT: LinkQuality = LinkQuality {
        loss: 1.0,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        bits_per_second: None,
    };

    /// One direction of a link with this round trip.
    pub fn with_round_trip(round_trip: Duration) -> LinkQuality {
        LinkQuality {
            delay: round_trip / 2,
            ..LinkQuality::default()
        }
    }
}

/// Faulty links by sender and receiver. All other links are good.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rules(BTreeMap<(usize, usize), LinkQuality>);

impl Rules {
    pub fn link(&self, from: usize, to: usize) -> Option<LinkQuality> {
        self.0.get(&(from, to)).copied()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A partition: no frames between hosts of different groups.
    pub fn split(groups: &[&[usize]]) -> Rules {
        let mut rules = Rules::default();
        for (at, group) in groups.iter().enumerate() {
            for other in groups
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != at)
                .map(|(_, group)| *group)
            {
                for from in *group {
                    for to in other {
                        rules.0.insert((*from, *to), LinkQuality::CUT);
                    }
                }
            }
        }
        rules
    }

    /// Drops all frames that `from` sends to the others.
    pub fn mute(from: usize, others: &[usize]) -> Rules {
        Rules(others.iter().map(|to| ((from, *to), LinkQuality::CUT)).collect())
    }

    /// Drops all frames that `to` would receive from the others.
    pub fn deafen(to: usize, others: &[usize]) -> Rules {
        Rules(
            others
                .iter()
                .map(|from| ((*from, to), LinkQuality::CUT))
                .collect(),
        )
    }

    /// Each host is connected to a majority, and no two to the same one: a ring in which each reaches its
    /// nearest neighbours. With three hosts, two of them lose each other and both keep the third.
    pub fn majority_ring(hosts: &[usize]) -> Rules {
        let count = hosts.len();
        let reach = (count / 2).div_ceil(2);
        let mut rules = Rules::default();
        for (at, from) in hosts.iter().enumerate() {
            for (other, to) in hosts.iter().enumerate() {
                let apart = at.abs_diff(other).min(count - at.abs_diff(other));
                let is_far = if count <= 3 {
                    at.max(other) == 1 && at != other
                } else {
                    apart > reach
                };
                if is_far {
                    rules.0.insert((*from, *to), LinkQuality::CUT);
                }
            }
        }
        rules
    }

    /// The same quality for all links between these hosts.
    pub fn all(hosts: &[usize], link: LinkQuality) -> Rules {
        let mut rules = Rules::default();
        for from in hosts {
            for to in hosts.iter().filter(|to| *to != from) {
                rules.0.insert((*from, *to), link);
            }
        }
        rules
    }

    /// The same quality for all links of one host, in both directions.
    pub fn around(host: usize, others: &[usize], link: LinkQuality) -> Rules {
        let mut rules = Rules::default();
        others.iter().for_each(|other| rules.connect(host, *other, link));
        rules
    }

    /// Sets both directions between two hosts.
    pub fn connect(&mut self, one: usize, other: usize, link: LinkQuality) {
        self.0.extend([((one, other), link), ((other, one), link)]);
    }

    /// Hosts at sites along a line. Within a site the round trip is the shortest one, between the outermost sites the
    /// longest. Of three or more members, the first two share a site. Further hosts are at the members' sites in turn.
    pub fn distances(hosts: usize, members: usize, round_trips: &RangeInclusive<Duration>) -> Rules {
        let site = |host: usize| (host % members).saturating_sub(usize::from(members > 2));
        let farthest = site(members - 1).max(1);
        let (shortest, longest) = (*round_trips.start(), *round_trips.end());
        let mut rules = Rules::default();
        for one in 0..hosts {
            for other in 0..one {
                let share = site(one).abs_diff(site(other)) as f64 / farthest as f64;
                let round_trip = shortest + (longest - shortest).mul_f64(share);
                rules.connect(one, other, LinkQuality::with_round_trip(round_trip));
            }
        }
        rules
    }

    /// These rules, with no link faster than its distance allows.
    pub fn at_least(mut self, distances: &Rules) -> Rules {
        for ((from, to), link) in &mut self.0 {
            link.delay = link
                .delay
                .max(distances.link(*from, *to).unwrap_or_default().delay);
        }
        self
    }

    /// Whether some link loses frames by chance. TCP then needs any time, with some probability.
    pub fn has_random_loss(&self) -> bool {
        self.0.values().any(|link| link.loss > 0.0 && link.loss < 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receives(rules: &Rules, to: usize, from: usize) -> bool {
        rules.link(from, to).is_none()
    }

    #[test]
    fn a_partition_cuts_both_directions_between_groups() {
        let rules = Rules::split(&[&[0, 1], &[2]]);
        assert!(receives(&rules, 0, 1) && receives(&rules, 1, 0));
        assert!(
            !receives(&rules, 0, 2)
                && !receives(&rules, 2, 0)
                && !receives(&rules, 1, 2)
                && !receives(&rules, 2, 1)
        );
    }

    #[test]
    fn distances_span_the_requested_round_trips() {
        let range = Duration::from_millis(1)..=Duration::from_millis(250);
        let rules = Rules::distances(7, 5, &range);
        let one_way = |from, to| rules.link(from, to).unwrap().delay.as_secs_f64();
        let ms = |one, other| ((one_way(one, other) + one_way(other, one)) * 1e3).round();
        assert_eq!(
            [1, 2, 3, 4, 5].map(|other| ms(0, other)),
            [1.0, 84.0, 167.0, 250.0, 1.0]
        );
        assert_eq!([ms(3, 4), ms(4, 6)], [84.0, 250.0]);
        let two = Rules::distances(2, 2, &range);
        assert_eq!(two.link(0, 1).unwrap().delay, Duration::from_millis(125));
    }

    #[test]
    fn a_fault_never_makes_a_link_faster() {
        let link = |ms| LinkQuality::with_round_trip(Duration::from_millis(ms));
        let distances = Rules::around(0, &[1], link(200));
        let rules = Rules::around(0, &[1, 2], link(100)).at_least(&distances);
        assert_eq!(
            (rules.link(1, 0), rules.link(0, 2)),
            (Some(link(200)), Some(link(100)))
        );
    }

    #[test]
    fn mute_and_deaf_cut_one_direction() {
        let rules = Rules::mute(0, &[1, 2]);
        assert!(receives(&rules, 0, 1) && !receives(&rules, 1, 0));
        let rules = Rules::deafen(0, &[1, 2]);
        assert!(!receives(&rules, 0, 1) && receives(&rules, 1, 0));
    }

    #[test]
    fn in_a_majority_ring_every_machine_reaches_a_majority() {
        for count in [3, 5, 7] {
            let hosts: Vec<usize> = (0..count).collect();
            let rules = Rules::majority_ring(&hosts);
            let reached = |to: usize| -> Vec<usize> {
                let both = |from: &usize| receives(&rules, to, *from) && receives(&rules, *from, to);
                hosts
                    .iter()
                    .copied()
                    .filter(|from| *from == to || both(from))
                    .collect()
            };
            assert!(hosts.iter().any(|one| reached(*one).len() < count));
            for one in 0..count {
                assert!(
                    reached(one).len() > count / 2,
                    "{count}: {one} reaches {:?}",
                    reached(one)
                );
                assert!(count == 3 || (0..one).all(|other| reached(one) != reached(other)));
            }
        }
    }
}

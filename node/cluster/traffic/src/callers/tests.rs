//! Compares caller reports with exact counts of the same requests.

use super::history::*;
use crate::{Caller, CallerCounts, NodeCounts, Question, Routing, Tally, report};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::HashMap, net::IpAddr, net::Ipv4Addr};
use troop_api_types::{
    traffic::TrafficGroup,
    traffic::{TrafficQuery, TrafficReport},
};
use uuid::Uuid;

const START_S: u64 = 1_800_000_000;

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from(number).into()
}

fn route(number: u32) -> Uuid {
    Uuid::from_u128(u128::from(number) + 1)
}

/// Builds tallies from requests, each given as a route number and a client address number.
fn tallies(requests: &[(u32, u32)]) -> Vec<Tally> {
    let mut by_route: HashMap<u32, Tally> = HashMap::new();
    let mut one = CallerCounts::default();
    one.count_success();
    for (route_number, client) in requests {
        let routing = Routing {
            route: route(*route_number),
            ..Routing::default()
        };
        let tally = by_route
            .entry(*route_number)
            .or_insert_with(|| Tally::new(routing, None));
        tally.callers.push((Caller::Client(address(*client)), one));
    }
    by_route.into_values().collect()
}

fn question(routes: Option<Vec<Uuid>>, now_s: u64) -> Question {
    let query = TrafficQuery {
        group: TrafficGroup::Clients,
        routes,
        window_s: 3_600,
        ..TrafficQuery::default()
    };
    Question::new(query, now_s)
}

/// Checks that no caller is overcounted, and that none is undercounted by more than the report's error bound.
#[track_caller]
fn check(report: &TrafficReport, exact: &HashMap<u32, u64>, seed: u64) {
    let rows = report.rows.iter();
    let listed: HashMap<_, _> = rows
        .map(|row| (row.client.unwrap(), row.stats.requests))
        .collect();
    let undercount_max = report.undercount_max.unwrap();
    for (client, requests) in exact {
        let shown = listed.get(&address(*client)).copied().unwrap_or(0);
        assert!(
            (shown..=shown + undercount_max).contains(requests),
            "seed {seed}: {shown} of {requests}"
        );
    }
}

#[test]
fn every_count_is_within_the_stated_error_on_members_and_edges() {
    let mut inexact = 0;
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let (routes, clients) = (
            [1, 30, 3_000][seed as usize % 3],
            [40, 5_000, u32::MAX][seed as usize / 4],
        );
        let [mut member, mut edge] = [(); 2].map(|()| NodeCounts::new(START_S));
        assert!(edge.take_delivery(2, START_S).is_some());
        let (mut all, mut of_route, mut now_s) = (HashMap::new(), HashMap::new(), START_S);
        for _ in 0..20 {
            // The heavy caller changes with time, so it often has to displace an established one.
            let heavy = random.random_range(0..4);
            let mut request = || match random.random_range(0..10) {
                0 => (0, heavy),
                1 => (random.random_range(0..routes), heavy),
                _ => (random.random_range(0..routes), random.random_range(0..clients)),
            };
            for node in [&mut member, &mut edge] {
                let requests: Vec<_> = (0..1_500).map(|_| request()).collect();
                for (own, client) in &requests {
                    *all.entry(*client).or_default() += 1;
                    *of_route.entry(*client).or_default() += u64::from(*own == 0);
                }
                node.add_tallies(&tallies(&requests), now_s);
            }
            let json = serde_json::to_vec(&edge.take_delivery(2, now_s).unwrap()).unwrap();
            assert!(json.len() < 2 << 20, "a delivery has {} bytes", json.len());
            member.add_delivery(&serde_json::from_slice(&json).unwrap(), now_s);
            now_s += [1, 7, 90][random.random_range(0..3)];
            member.age(now_s);
        }
        let ask = |question: Question| report(&question, &[member.answer(&question).answer]);
        let whole = ask(question(None, now_s));
        check(&whole, &all, seed);
        assert_eq!(whole.total.requests, 60_000);
        assert!(
            whole.undercount_max <= Some(60_000 / CALLERS_MAX as u64),
            "seed {seed}"
        );
        check(&ask(question(Some(vec![route(0)]), now_s)), &of_route, seed);
        inexact += u32::from(whole.undercount_max > Some(0));
    }
    assert_eq!(
        inexact, 8,
        "forty callers are counted exactly, and thousands are not"
    );
}

#[test]
fn among_a_million_addresses_memory_stays_flat_and_a_caller_with_one_percent_is_listed() {
    const HEAVY: u32 = u32::MAX;
    let (mut history, mut entries) = (CallerHistory::default(), Vec::new());
    for batch in 0..500 {
        let client = |number: u32| if number.is_multiple_of(100) { HEAVY } else { number };
        let requests: Vec<_> = (batch * 2_020..(batch + 1) * 2_020)
            .map(|n| (n % 7, client(n)))
            .collect();
        history.add(
            &CallerSlice::of(&tallies(&requests)),
            START_S + u64::from(batch / 100),
        );
        entries.push(history.entries());
    }
    assert!(
        entries
            .iter()
            .all(|count| *count <= 5 * (CALLERS_MAX + ROUTE_ENTRIES_MAX))
    );
    for routes in [None, Some(vec![route(3)])] {
        let question = question(routes, START_S + 5);
        let report = super::report(&question, [history.answer(&question)].iter());
        let first = &report.rows[0];
        assert_eq!(first.client, Some(address(HEAVY)));
        assert!(first.stats.requests * 101 >= report.total.requests, "{first:?}");
    }
}

#[test]
fn histories_that_shrink_stay_within_their_size_and_keep_the_totals_and_the_heavy_caller() {
    const HEAVY: u32 = u32::MAX;
    const SECONDS: u32 = 120;
    let (mut node, mut exact) = (NodeCounts::new(START_S), HashMap::new());
    let mut limits = (usize::MAX, usize::MAX);
    for second in 0..SECONDS {
        if second == SECONDS / 2 {
            limits = (node.history_bytes() / 8, node.callers_bytes() / 8);
            node.resize_history(limits.0);
            node.resize_callers(limits.1);
            assert!(node.history_bytes() <= limits.0 && node.callers_bytes() <= limits.1);
        }
        let client = |number: u32| if number % 7 == 3 { HEAVY } else { number };
        let requests: Vec<_> = (second * 750..(second + 1) * 750)
            .map(|n| (n % 60, client(n)))
            .collect();
        for (_, client) in &requests {
            *exact.entry(*client).or_default() += 1;
        }
        let mut tallies = tallies(&requests);
        tallies.iter_mut().for_each(|tally| tally.count_response(1));
        node.add_tallies(&tallies, START_S + u64::from(second));
        node.age(START_S + u64::from(second));
        assert!(
            node.history_bytes() <= limits.0 && node.callers_bytes() <= limits.1,
            "{second}"
        );
    }
    let mut asked = question(None, START_S + u64::from(SECONDS));
    let callers = report(&asked, &[node.answer(&asked).answer]);
    check(&callers, &exact, 0);
    assert_eq!(callers.total.requests, u64::from(SECONDS) * 750);
    assert_eq!(callers.rows[0].client, Some(address(HEAVY)));
    asked.query.group = TrafficGroup::Routes;
    let routes = report(&asked, &[node.answer(&asked).answer]);
    assert!(routes.is_trimmed);
    assert_eq!(routes.total.requests, u64::from(SECONDS) * 60);
}

#[test]
fn a_node_that_counts_no_addresses_says_so() {
    let mut member = NodeCounts::new(START_S);
    let mut edge = NodeCounts::new(START_S).without_clients();
    member.add_delivery(&edge.take_delivery(2, START_S).unwrap(), START_S);
    let mut asked = question(None, START_S);
    assert_eq!(member.answer(&asked).edges_without_callers, [2]);
    assert!(edge.answer(&asked).lacks_callers && !member.answer(&asked).lacks_callers);
    asked.query.group = TrafficGroup::Consumers;
    assert!(member.answer(&asked).edges_without_callers.is_empty());
}

#[test]
fn the_callers_of_a_rollout_are_counted_apart() {
    let mut staged = tallies(&[(0, 1), (0, 2)]);
    staged.iter_mut().for_each(|tally| tally.routing.rollout = 7);
    let mut node = NodeCounts::new(START_S);
    node.add_tallies(&[staged, tallies(&[(0, 3)])].concat(), START_S);
    for (with_rollout, without_rollout, expected) in [(Some(7), None, 2), (None, Some(7), 1), (None, None, 3)]
    {
        let mut asked = question(Some(vec![route(0)]), START_S + 1);
        (asked.query.with_rollout, asked.query.without_rollout) = (with_rollout, without_rollout);
        assert_eq!(report(&asked, &[node.answer(&asked).answer]).rows.len(), expected);
    }
}

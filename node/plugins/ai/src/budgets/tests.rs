//! Tests of nodes that exchange their spending and store it, without a network.

use super::{
    account::{BudgetKey, Per},
    released_file,
    spending::{Denial, Reservation, Spending},
};
use crate::call_limits::Measure;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use siphasher::sip::SipHasher13;
use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};
use troop_ledger::{
    accounts::{AccountKey as _, AccountSync, Amounts, SHARES_MAX, Table},
    book::Book,
    storage::{MemoryStorage, Storage},
};
use troop_stdx::clock::now_s;

fn key(owner: usize) -> BudgetKey {
    BudgetKey {
        budget: "b".to_owned(),
        per: Per::Consumer,
        owner: owner.to_string(),
        measure: Measure::TotalTokens,
        starts_s: 0,
        ends_s: 1 << 40,
    }
}

fn spend(spending: &Spending, owner: usize, amount: u64) {
    let reservation = Reservation::make(spending, key(owner), 50, u64::MAX);
    reservation.expect("a reservation").settle(amount);
}

fn total(spending: &Spending) -> Amounts {
    let accounts = spending.all();
    accounts
        .iter()
        .fold(Amounts::default(), |sum, account| sum.plus(account.total()))
}

fn spent(used: u64) -> Amounts {
    Amounts { used, reserved: 0 }
}

struct TestNode {
    spending: Arc<Spending>,
    sync: AccountSync<BudgetKey>,
    book: Book,
}

impl TestNode {
    fn save(&self) {
        self.spending.save(&self.book).expect("room in memory");
    }
}

fn start(disk: &Arc<MemoryStorage>) -> TestNode {
    let (spending, book) = (
        Arc::new(Spending::default()),
        Book::open(disk.clone(), 1).expect("a book"),
    );
    spending.attach(&book).expect("readable rows");
    TestNode {
        sync: AccountSync::new(Arc::clone(&spending)),
        book,
        spending,
    }
}

/// Performs one sync call between two nodes, and returns whether more shares remain to be exchanged.
fn call(nodes: &mut [TestNode], from: usize, to: usize, now: Instant, loses_reply: bool) -> bool {
    let others: Vec<u64> = (0..nodes.len() as u64)
        .filter(|node| *node != from as u64)
        .collect();
    nodes[from].sync.round(&others, now);
    let Some(call) = nodes[from].sync.call_for(to as u64, now) else {
        return false;
    };
    let reply = AccountSync::respond(&nodes[to].spending, &call).filter(|_| !loses_reply);
    nodes[from].sync.replied(to as u64, reply.as_deref(), now)
}

#[test]
fn calls_at_the_same_time_exceed_a_limit_by_less_than_one() {
    let spending = Spending::default();
    let reserve = || {
        (0..100)
            .filter_map(|_| Reservation::make(&spending, key(0), 30, 1_000).ok())
            .collect::<Vec<_>>()
    };
    let open: Vec<_> = thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(reserve));
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    });
    let all = Amounts {
        used: 1_020,
        reserved: 1_020,
    };
    assert_eq!(
        Reservation::make(&spending, key(0), 1, 1_000).err(),
        Some(Denial::UsedUp(all))
    );
    open.into_iter()
        .take(10)
        .for_each(|reservation| reservation.settle(7));
    assert_eq!(total(&spending), spent(70));
}

#[test]
fn lost_replies_and_restarts_neither_lose_nor_repeat_what_was_saved() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let disks = [(); 3].map(|()| Arc::default());
        let (mut nodes, mut now, mut expected) = (disks.each_ref().map(start), Instant::now(), 0);
        for _ in 0..300 {
            now += Duration::from_millis(100);
            let (node, step) = (random.random_range(0..3), random.random_range(1..3));
            match random.random_range(0..10) {
                0..4 => {
                    spend(&nodes[node].spending, random.random_range(0..5), 3);
                    nodes[node].save();
                    expected += 3;
                }
                4 => nodes[node] = start(&disks[node]),
                _ => _ = call(&mut nodes, node, (node + step) % 3, now, random.random_bool(0.3)),
            }
            assert!(total(&nodes[node].spending).used <= expected, "{seed}");
        }
        // The last node acts as an edge node: it makes calls but never receives any.
        for (from, to) in [(2, 0), (1, 0)].repeat(3) {
            now += Duration::from_secs(1);
            call(&mut nodes, from, to, now, false);
        }
        assert_eq!(
            nodes.each_ref().map(|node| total(&node.spending)),
            [spent(expected); 3],
            "{seed}"
        );
    }
}

#[test]
fn a_new_node_is_synchronized_when_it_has_all_and_no_longer_after_silence() {
    let now = Instant::now();
    let mut nodes = [(); 2].map(|()| start(&Arc::default()));
    (0..=SHARES_MAX).for_each(|owner| spend(&nodes[0].spending, owner, 1));
    let is_synchronized = |node: &mut TestNode, after_s| {
        node.sync.round(&[0], now + Duration::from_secs(after_s));
        node.spending.is_synchronized()
    };
    assert!(call(&mut nodes, 1, 0, now, false));
    assert!(!is_synchronized(&mut nodes[1], 0));
    while call(&mut nodes, 1, 0, now, false) {}
    assert_eq!(total(&nodes[1].spending), spent(SHARES_MAX as u64 + 1));
    assert!(is_synchronized(&mut nodes[1], 3) && !is_synchronized(&mut nodes[1], 4));
}

#[test]
fn a_message_has_the_bytes_of_version_one() {
    let spending = Spending::default();
    let call = [&[1][..], &[0; 17]].concat();
    let reply = [&[1][..], &spending.process.to_le_bytes(), &[0; 9]].concat();
    assert_eq!(AccountSync::respond(&spending, &call), Some(reply));
    for wrong in [&[][..], &call[..17], &[2; 18], &[1; 19]] {
        assert_eq!(AccountSync::respond(&spending, wrong), None);
    }
}

#[test]
fn a_file_that_is_cut_or_damaged_keeps_its_other_blocks() {
    let mut whole = b"troop budgets 1\n".to_vec();
    for (owner, amount) in [(0, 1), (1, 10), (2, 100)] {
        let spending = Spending::default();
        spend(&spending, owner, amount);
        let mut block = Vec::new();
        BudgetKey::write(&spending.changes_since(0).shares, &mut block);
        whole.extend((block.len() as u32).to_le_bytes());
        whole.extend(SipHasher13::new().hash(&block).to_le_bytes());
        whole.extend(block);
    }
    assert_eq!(
        (&whole[..20], whole.len()),
        (&b"troop budgets 1\n\x3e\0\0\0"[..], 16 + 3 * 74)
    );
    let mut damaged = whole.clone();
    damaged[16 + 74 + 60] ^= 1;
    for (bytes, expected) in [
        (&whole[..], 111),
        (&whole[..whole.len() - 1], 11),
        (&damaged[..], 101),
    ] {
        let disk = Arc::default();
        let node = start(&disk);
        assert_eq!(
            released_file::read(bytes, &node.spending) == Some(0),
            expected == 111
        );
        spend(&node.spending, 0, 1_000);
        node.save();
        let restarted = start(&disk).spending;
        assert_eq!(total(&restarted), spent(1_000 + expected));
        released_file::read(bytes, &restarted).unwrap();
        assert_eq!(total(&restarted), spent(1_000 + expected));
    }
    assert_eq!(
        released_file::read(b"troop budgets 2\n", &Spending::default()),
        None
    );
}

#[test]
fn the_stored_spending_does_not_grow_without_end_and_drops_old_periods() {
    let disk = Arc::default();
    let node = start(&disk);
    for _ in 0..100 {
        (0..300).for_each(|owner| spend(&node.spending, owner, 1));
        node.save();
    }
    assert!(disk.bytes(vec![0]..vec![255]) < 50_000);
    for (ended_ago_s, amount) in [(3_600, 5), (86_401, 70)] {
        let ends_s = now_s() - ended_ago_s;
        let day = BudgetKey {
            starts_s: ends_s - 86_400,
            ends_s,
            ..key(0)
        };
        Reservation::make(&node.spending, day, 1, 100)
            .unwrap()
            .settle(amount);
    }
    node.save();
    assert_eq!(total(&start(&disk).spending), spent(30_005));
}

#[test]
fn a_budget_that_fills_the_ledger_is_named_and_leaves_room_for_others() {
    let spending = Spending::default();
    spending.set_accounts_max(100);
    let admitted = |budget: &str| {
        let keys = (0..1_000).map(|owner| BudgetKey {
            budget: budget.to_owned(),
            ..key(owner)
        });
        keys.flat_map(|key| Reservation::make(&spending, key, 1, 10))
            .count()
    };
    assert_eq!(["flooded", "other", "flooded"].map(admitted), [100, 20, 100]);
    let (incidents, named) = (
        troop_telemetry::incident::current(),
        "budget flooded, which has 100",
    );
    assert!(
        incidents.iter().any(|found| found.detail.contains(named)),
        "{incidents:?}"
    );
}

#[test]
fn fifty_edges_admit_at_most_one_call_more_than_the_budget() {
    let start = || {
        let spending = Arc::new(Spending::default());
        (Arc::clone(&spending), AccountSync::new(spending))
    };
    for seed in 0..5 {
        let (mut random, mut now) = (StdRng::seed_from_u64(seed), Instant::now());
        let (members, mut edges) = ([(); 3].map(|()| Spending::default()), [(); 50].map(|()| start()));
        // The number of rounds depends on the seed, to vary the timing of calls relative to heartbeats.
        for round in 0..100 + seed as usize {
            now += Duration::from_millis(100);
            for (spending, sync) in &mut edges {
                sync.round(&[0, 1, 2], now);
                for (node, member) in (0..).zip(&members) {
                    let Some(call) = sync.call_for(node, now) else {
                        continue;
                    };
                    if random.random_bool(0.1) {
                        AccountSync::respond(member, &call).expect("a reply to the duplicate");
                    }
                    let reply = AccountSync::respond(member, &call).filter(|_| random.random_bool(0.95));
                    sync.replied(node, reply.as_deref(), now);
                }
                assert!(total(spending).used <= 6, "{seed}");
            }
            if let Some(round) = round
                .checked_sub(2 * seed as usize)
                .filter(|round| round.is_multiple_of(4))
            {
                if let Ok(reservation) = Reservation::make(&edges[round / 4].0, key(0), 1, 5) {
                    reservation.settle(1);
                }
                edges[(round / 4 + 49) % 50] = start();
            }
        }
        assert!(total(&edges[0].0).used >= 5, "{seed}");
    }
}

#[test]
fn a_correction_reaches_other_nodes_and_outlives_a_restart() {
    let disks = [(); 2].map(|()| Arc::default());
    let (mut nodes, now) = (disks.each_ref().map(start), Instant::now());
    spend(&nodes[1].spending, 0, 900);
    call(&mut nodes, 0, 1, now, false);
    for corrected in [100, 100, 500, 20] {
        nodes[0]
            .spending
            .correct(&nodes[0].spending.all()[0].key, corrected);
        call(&mut nodes, 0, 1, now, false);
        assert_eq!(total(&nodes[1].spending), spent(corrected));
    }
    nodes[1].save();
    let spending = start(&disks[1]).spending;
    assert_eq!(spending.all()[0].limit(), u64::MAX);
    assert!(Reservation::make(&spending, key(0), 1, 20).is_err());
    assert!(Reservation::make(&spending, key(0), 1, 21).is_ok());
}

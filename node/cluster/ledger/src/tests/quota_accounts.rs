//! Quotas that move between the memory and the book.

use super::*;
use crate::{
    accounts::{Account, Table},
    quotas::{Callers, QuotaKey, Quotas},
};
use std::time::{Duration, Instant};

fn key(name: u64) -> QuotaKey {
    QuotaKey {
        name,
        ends_s: 1 << 40,
    }
}

fn loaded(quotas: &Quotas, book: &Book, name: u64, callers: Callers) -> Option<Arc<Account<QuotaKey>>> {
    let account = quotas.account(key(name), callers)?;
    quotas
        .accounts
        .load_from(book, vec![(Arc::clone(&account), None)])
        .unwrap();
    Some(account)
}

fn evict(quotas: &Quotas, book: &Book, name: u64) {
    let since = Instant::now();
    while quotas.accounts.get(&key(name)).is_some() {
        assert!(since.elapsed() < Duration::from_secs(60), "the account stays");
        quotas.accounts.save(book).unwrap();
        quotas.accounts.sweep();
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_flood_leaves_room_for_consumers_in_memory_and_on_disk() {
    let (quotas, book) = (Quotas::default(), open(&Arc::default()));
    quotas.accounts.set_accounts_max(40);
    let opened = |names: Range<u64>, callers| {
        names
            .filter_map(|name| loaded(&quotas, &book, name, callers))
            .count()
    };
    assert_eq!(
        [opened(0..100, Callers::Anybody), opened(100..200, Callers::Known)],
        [30, 10]
    );
    quotas.accounts.set_accounts_max(4_000);
    quotas.is_flooded.store(true, SeqCst);
    assert_eq!(
        [
            opened(200..300, Callers::Anybody),
            opened(300..400, Callers::Known)
        ],
        [0, 100]
    );
}

#[test]
fn an_evicted_account_loses_nothing_even_if_it_is_used_before_it_is_read() {
    let (quotas, book) = (Quotas::default(), open(&Arc::default()));
    quotas.accounts.set_accounts_max(1);
    let held = loaded(&quotas, &book, 1, Callers::Known).unwrap();
    held.add(100);
    evict(&quotas, &book, 1);
    held.add(20);
    assert_eq!(quotas.account(key(1), Callers::Known).unwrap().add(3), 3);
    quotas.accounts.save(&book).unwrap();
    assert_eq!(loaded(&quotas, &book, 1, Callers::Known).unwrap().add(1), 124);
    evict(&quotas, &book, 1);
    assert_eq!(loaded(&quotas, &book, 1, Callers::Known).unwrap().add(1), 125);
    quotas.accounts.save(&book).unwrap();
    assert_eq!(
        loaded(&Quotas::default(), &book, 1, Callers::Known)
            .unwrap()
            .total()
            .used,
        125
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_first_requests_wait_for_a_disk_that_hangs() {
    let (quotas, since) = (Quotas::default(), tokio::time::Instant::now());
    quotas.accounts.attach(&open(&Arc::default())).unwrap();
    for name in 0..10 {
        let account = quotas.account(key(name), Callers::Known).unwrap();
        quotas.accounts.load(&account).await;
        assert_eq!(account.add(1), 1);
    }
    assert_eq!(since.elapsed(), Duration::from_secs(2));
}

//! Tests which requests wait or are refused and which plugins are reported, using a simulated clock.

use super::*;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use troop_plugin_api::Phases;

const ROUTE: u64 = 7;
const START_MS: u64 = 1_000;

struct Plugin;

impl Handler for Plugin {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }
}

/// A simulated worker with one plugin on one route.
struct SimulatedWorker {
    time: WorkerTime,
    handler: Arc<dyn Handler>,
    now_ms: u64,
    has_other_routes: bool,
}

impl SimulatedWorker {
    fn new(has_other_routes: bool) -> Self {
        let mut worker = SimulatedWorker {
            time: WorkerTime::new(Arc::default()),
            handler: Arc::new(Plugin),
            now_ms: START_MS,
            has_other_routes,
        };
        worker.pass(0);
        worker
    }

    fn site(&self) -> u64 {
        site_id(ROUTE, &self.handler)
    }

    /// Simulates a plugin call that the watchdog has observed, followed by a tick and a new time slice.
    fn call(&mut self, call_ms: u64) {
        self.time.activity.long_calls_ms.fetch_add(call_ms, Relaxed);
        self.time
            .charge(ROUTE, &self.handler, call_ms, self.now_ms + call_ms);
        self.pass(call_ms);
        self.time.slice_ms.set(0);
    }

    fn pass(&mut self, millis: u64) {
        self.now_ms += millis;
        self.time.tick(true, self.has_other_routes, self.now_ms);
    }

    fn poll(&self, stage: Stage, ticket: &mut Ticket) -> Poll<bool> {
        let cx = Context::from_waker(Waker::noop());
        self.time.poll_turn(&cx, self.site(), stage, ticket, self.now_ms)
    }

    fn arrive(&self) -> Poll<bool> {
        self.poll(Stage::Arriving, &mut Ticket::default())
    }

    fn is_reported(&self) -> bool {
        self.time.activity.busy_sites.get().eq([self.site()])
    }
}

#[test]
fn only_sites_that_use_much_are_held_and_only_for_a_while() {
    let mut worker = SimulatedWorker::new(true);
    let (light_route, light) = (8, site_id(8, &worker.handler));
    worker.time.charge(light_route, &worker.handler, 12, START_MS);
    worker.time.charge(NO_ROUTE, &worker.handler, 300, START_MS);
    worker.call(300);
    let held = |worker: &SimulatedWorker, site| worker.time.most_used([site].into_iter()).is_some();
    assert!(worker.time.is_contended() && held(&worker, worker.site()));
    assert!(!held(&worker, light) && !held(&worker, site_id(NO_ROUTE, &worker.handler)));
    worker.time.tick(false, true, worker.now_ms);
    assert!(!held(&worker, worker.site()), "the protection is off");
    worker.pass(CONTENTION_MS);
    assert!(!worker.time.is_contended());
}

#[test]
fn requests_that_are_under_way_go_first_and_the_others_in_order() {
    let worker = SimulatedWorker::new(true);
    worker.time.charge(ROUTE, &worker.handler, SLICE_MS, START_MS);
    let mut waiting = Vec::from(
        [Stage::Arriving, Stage::Arriving, Stage::Resuming].map(|stage| (stage, Ticket::default())),
    );
    assert!(
        waiting
            .iter_mut()
            .all(|(stage, ticket)| worker.poll(*stage, ticket).is_pending())
    );
    worker.time.slice_ms.set(0);
    assert!(worker.arrive().is_pending(), "a new request passes nobody");
    for next in [2, 0, 0] {
        assert_eq!(worker.time.accounts.borrow_mut().wake(1, None), 1);
        let served = waiting
            .iter_mut()
            .position(|(stage, ticket)| worker.poll(*stage, ticket).is_ready());
        assert_eq!(served, Some(next));
        waiting.remove(next);
    }
}

#[test]
fn while_clients_give_up_every_second_turn_goes_to_the_newest_request() {
    let mut worker = SimulatedWorker::new(true);
    worker.time.charge(ROUTE, &worker.handler, SLICE_MS, START_MS);
    let mut waiting: Vec<(u8, Ticket)> = (0..5).map(|number| (number, Ticket::default())).collect();
    for (_, ticket) in &mut waiting {
        assert!(worker.poll(Stage::Arriving, ticket).is_pending());
    }
    waiting.remove(0);
    worker.pass(100);
    worker.time.slice_ms.set(0);
    for expected in [4, 1, 3, 2] {
        worker.time.accounts.borrow_mut().wake(1, None);
        let served = waiting
            .iter_mut()
            .position(|(_, ticket)| worker.poll(Stage::Arriving, ticket).is_ready());
        assert_eq!(waiting.remove(served.unwrap()).0, expected);
    }
}

#[test]
fn a_request_is_refused_when_it_has_had_no_turn_for_a_minute() {
    let (mut worker, mut ticket) = (SimulatedWorker::new(true), Ticket::default());
    worker.time.charge(ROUTE, &worker.handler, SLICE_MS, START_MS);
    for (millis, expected) in [
        (0, Poll::Pending),
        (WAIT_MAX_MS - 1, Poll::Pending),
        (1, Poll::Ready(false)),
    ] {
        worker.pass(millis);
        assert_eq!(worker.poll(Stage::Arriving, &mut ticket), expected);
    }
}

#[test]
fn repeated_long_calls_pause_a_site_only_while_other_routes_are_in_use() {
    for (has_other_routes, call_ms, expected) in [
        (false, 3_000, Poll::Ready(true)),
        (true, 3_000, Poll::Pending),
        (true, 5_000, Poll::Ready(false)),
    ] {
        let mut worker = SimulatedWorker::new(has_other_routes);
        worker.call(call_ms);
        assert_eq!(worker.arrive(), Poll::Ready(true), "the first call may load code");
        worker.call(call_ms);
        assert_eq!(worker.arrive(), expected, "{call_ms}");
        assert_eq!(
            worker.poll(Stage::Resuming, &mut Ticket::default()),
            Poll::Ready(true)
        );
        worker.pass(125_000);
        assert_eq!(worker.arrive(), Poll::Ready(true));
    }
}

#[test]
fn a_site_is_reported_while_it_keeps_the_worker_busy() {
    let mut worker = SimulatedWorker::new(false);
    worker.call(10_000);
    assert!(!worker.is_reported(), "one call is no load");
    (0..7).for_each(|_| worker.call(300));
    assert!(worker.is_reported());
    for _ in 0..3 {
        worker.pass(10_000);
        worker.call(300);
        assert!(!worker.is_reported());
    }
}

#[test]
fn a_site_is_reported_after_one_long_call_if_requests_have_queued_behind_it() {
    let (mut worker, mut ticket) = (SimulatedWorker::new(true), Ticket::default());
    worker
        .time
        .charge(ROUTE, &worker.handler, 5_000, START_MS + 5_000);
    assert!(worker.poll(Stage::Arriving, &mut ticket).is_pending());
    worker.pass(5_000);
    assert!(worker.is_reported());
}

/// With four busy threads per CPU, the test's thread gets only a fraction of the time.
#[cfg(target_os = "linux")]
#[test]
fn a_plugin_is_not_charged_for_the_time_in_which_its_worker_had_no_processor() {
    let (worker, is_over) = (
        SimulatedWorker::new(false),
        std::sync::atomic::AtomicBool::new(false),
    );
    let (began_ms, began_cpu) = (coarse_ms(), thread_cpu_time());
    std::thread::scope(|threads| {
        for _ in 0..4 * std::thread::available_parallelism().unwrap().get() {
            threads.spawn(|| {
                while !is_over.load(Relaxed) {
                    std::hint::spin_loop()
                }
            });
        }
        let calls = worker.time.calls(ROUTE);
        calls.begin(&worker.handler);
        while thread_cpu_time() < began_cpu + Duration::from_millis(60) {}
        drop(calls);
        is_over.store(true, Relaxed);
    });
    let (charged_ms, elapsed_ms) = (worker.time.slice_ms.get(), coarse_ms() - began_ms);
    assert!(
        charged_ms < 120,
        "{charged_ms} ms of {elapsed_ms} ms were charged for 60 ms of work"
    );
}

/// Sends a burst of requests to a plugin whose calls take `call_ms`. Returns the times at which requests were lost, and
/// the times at which the plugin was reported as harmful.
fn run_burst(
    requests: usize,
    call_ms: u64,
    patience_ms: u64,
    has_other_routes: bool,
) -> (Vec<u64>, Vec<u64>) {
    let mut worker = SimulatedWorker::new(has_other_routes);
    worker.time.charge(ROUTE, &worker.handler, SLICE_MS, START_MS);
    let mut waiting: Vec<Ticket> = (0..requests).map(|_| Ticket::default()).collect();
    let (mut lost, mut named) = (Vec::new(), Vec::new());
    while worker.now_ms < 100_000 {
        let mut is_served = false;
        waiting.retain_mut(|ticket| {
            let turn = match worker.now_ms - START_MS > patience_ms {
                true => Poll::Ready(false),
                false => worker.poll(Stage::Arriving, ticket),
            };
            if turn == Poll::Ready(true) {
                // This request's plugin call uses up the time slice.
                is_served = true;
                worker.time.slice_ms.set(SLICE_MS);
            }
            lost.extend((turn == Poll::Ready(false)).then_some(worker.now_ms));
            turn.is_pending()
        });
        if is_served {
            worker.call(call_ms)
        } else {
            worker.pass(100)
        }
        worker.time.slice_ms.set(0);
        worker
            .time
            .accounts
            .borrow_mut()
            .wake(1, worker.time.pause_clock(worker.now_ms));
        named.extend(worker.time.activity.harmful_sites.get().map(|_| worker.now_ms));
    }
    (lost, named)
}

#[test]
fn a_slow_plugin_raises_an_alarm_when_it_costs_requests_and_only_for_that_time() {
    let (mut random, mut outcomes) = (StdRng::seed_from_u64(87), [0, 0]);
    for _ in 0..100 {
        let case: (usize, u64, u64, bool) = (
            random.random_range(20..300),
            random.random_range(25..400),
            random.random_range(5_000..90_000),
            random.random(),
        );
        let (lost, named) = run_burst(case.0, case.1, case.2, case.3);
        outcomes[usize::from(lost.is_empty())] += 1;
        let Some((first, last)) = lost.first().zip(lost.last()) else {
            assert!(named.is_empty(), "{case:?}");
            continue;
        };
        let (raised, ended) = named
            .first()
            .zip(named.last())
            .unwrap_or_else(|| panic!("no alarm: {case:?}"));
        assert!(
            raised.abs_diff(*first) <= 1_000 && (*last..last + 20_000).contains(ended),
            "{case:?}"
        );
    }
    assert!(outcomes.iter().all(|count| *count >= 20), "{outcomes:?}");
}

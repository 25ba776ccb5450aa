//! Counter increments that wait to be sent to Redis, and the task that sends them in batches. Increments of the same
//! counter are merged. If Redis is down, they wait until it is back or their window ends. Redis stores the number of
//! each sender's last batch, so that a batch that is resent after a lost reply is counted only once.

use super::{counters::Key, redis_totals::Totals};
use crate::redis_client::{Cause, Lease, RedisClient, RedisFailure};
use futures_util::future::{BoxFuture, join_all};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::mpsc, time::sleep};
use troop_plugin_api::BackgroundTasks;
use troop_stdx::{
    clock::{now_ms, now_s},
    memory::{self, Part},
};

/// The maximum number of counters that wait to be sent. Further counters are not sent to Redis, but are still counted
/// on this node.
const PENDING_MAX: usize = 100_000;

/// The number of counters in one batch. That makes a few tens of kilobytes, which Redis processes in less than a
/// millisecond.
const BATCH_SIZE: usize = 256;

/// The delay before sending is retried after a failure. The Redis client reports the failure and reconnects by itself.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long Redis keeps the number of a sender's last batch. After a longer outage, a batch may be counted twice.
const SENDER_TTL_S: u64 = 86_400;

/// The Lua script that applies a batch of increments and returns the new sums. A batch with the same number as its
/// sender's previous batch is not applied again. The script reads with `INCRBY 0`, because a Redis user that was set up
/// for Kong may lack the rights to `GET` and `SET`.
const COUNT: &str = "\
local ahead, sums = ARGV[1] - redis.call('INCRBY', KEYS[1], 0), {}
redis.call('EXPIRE', KEYS[1], ARGV[2])
redis.call('INCRBY', KEYS[1], ahead)
for i = 2, #KEYS do
  local sum = redis.pcall('INCRBY', KEYS[i], ahead == 0 and '0' or ARGV[2 * i - 1])
  redis.pcall('EXPIRE', KEYS[i], ARGV[2 * i])
  sums[i - 1] = tonumber(sum) or 0
end
return sums";

/// The Lua script that increments one counter, sets its expiry and returns the new sum.
const COUNT_ONE: &str = "\
local sum = redis.call('INCRBY', KEYS[1], ARGV[1])
redis.call('EXPIRE', KEYS[1], ARGV[2])
return sum";

#[derive(Clone, Copy, Debug)]
pub struct PendingCount {
    pub key: Key,
    pub by: u64,
}

type Named = (Vec<u8>, PendingCount);

#[derive(Default)]
struct Waiting {
    counts: HashMap<Vec<u8>, PendingCount>,
    /// The total length of the counter names.
    bytes: usize,
}

impl Waiting {
    fn add(&mut self, (name, count): Named) {
        if let Some(known) = self.counts.get_mut(&name) {
            known.by = known.by.saturating_add(count.by);
        } else if self.counts.len() < PENDING_MAX && self.bytes + name.len() <= max_bytes() {
            self.bytes += name.len();
            self.counts.insert(name, count);
        } else {
            tracing::debug!(
                limit = PENDING_MAX,
                limit_bytes = max_bytes(),
                "too many counts wait for Redis; one is not sent"
            );
        }
    }
}

/// Returns the size limit for the names of all waiting counters, because a name can take kilobytes if clients are
/// identified by a long header. While a flush is in progress, the same amount can queue up again.
fn max_bytes() -> usize {
    memory::max_bytes(Part::RedisIncrements)
}

type SharedWaiting = Arc<Mutex<Waiting>>;

fn lock(waiting: &SharedWaiting) -> MutexGuard<'_, Waiting> {
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the increment of a counter that has not been sent yet.
fn unsent(waiting: &SharedWaiting, name: &[u8]) -> u64 {
    lock(waiting).counts.get(name).map_or(0, |count| count.by)
}

/// The queue of increments for Redis. A background task sends them until this value is dropped, and then flushes once
/// more.
pub struct PendingCounts {
    waiting: SharedWaiting,
    wake: mpsc::Sender<()>,
}

struct CountSender {
    waiting: SharedWaiting,
    woken: mpsc::Receiver<()>,
    client: Arc<RedisClient>,
    interval: Duration,
    /// Receives the other nodes' counts from Redis's replies, if this node counts locally with `sync_rate`.
    totals: Option<Totals>,
    /// The Redis key that holds the number of this sender's last batch.
    name: String,
    number: u64,
    /// The last batch, for as long as it is unknown whether Redis has applied it.
    unconfirmed: Vec<Named>,
    /// Whether Lua scripts are used. This turns off if Redis denies `EVAL`, as it may for a user that was set up for
    /// Kong's `response-ratelimiting`, which sends no scripts.
    sends_scripts: bool,
    _lease: Lease,
}

impl PendingCounts {
    /// Starts the task that sends the increments. `prefix` is the common prefix of the counters' Redis keys.
    pub fn start(
        background_tasks: &Arc<dyn BackgroundTasks>,
        client: &Arc<RedisClient>,
        prefix: &str,
        interval: Duration,
        totals: Option<Totals>,
    ) -> Self {
        let (wake, woken) = mpsc::channel(1);
        let waiting = SharedWaiting::default();
        memory::track(Part::RedisIncrements, &waiting, |waiting| {
            waiting.lock().unwrap_or_else(PoisonError::into_inner).bytes
        });
        let sender = CountSender {
            waiting: Arc::clone(&waiting),
            woken,
            client: Arc::clone(client),
            interval,
            totals,
            name: format!("{prefix}sender:{:032x}", rand::random::<u128>()),
            number: 0,
            unconfirmed: Vec::new(),
            sends_scripts: true,
            _lease: client.lease(),
        };
        let sending = sender.run(background_tasks.closing());
        background_tasks.spawn("send counts to Redis", Box::pin(sending));
        PendingCounts { waiting, wake }
    }

    pub fn add(&self, name: Vec<u8>, count: PendingCount) {
        lock(&self.waiting).add((name, count));
        // If the channel is full, the task has already been woken.
        _ = self.wake.try_send(());
    }

    /// Reads a counter's total from Redis immediately, without waiting for the next batch.
    pub async fn read_total(
        &self,
        client: &RedisClient,
        totals: &Totals,
        name: Vec<u8>,
        key: Key,
    ) -> Result<(), RedisFailure> {
        let asked_ms = now_ms();
        let sum = add_to(client, &name, 0, seconds_left(key.ends_s, asked_ms / 1_000), true).await?;
        totals.learn(key, sum, unsent(&self.waiting, &name), asked_ms);
        Ok(())
    }
}

impl CountSender {
    async fn run(mut self, mut closing: BoxFuture<'static, ()>) {
        let mut is_sent = true;
        loop {
            // After a failed send, retry without waiting for another request to wake the task.
            let mut ends = is_sent && self.wait_for_counts(&mut closing).await;
            if !ends {
                let pause = if is_sent {
                    self.interval
                } else {
                    self.interval.max(RETRY_DELAY)
                };
                ends = self.pause(pause, &mut closing).await;
            }
            is_sent = self.send_all().await;
            if ends {
                let lost = lock(&self.waiting).counts.len() + self.unconfirmed.len();
                if lost > 0 {
                    tracing::warn!(
                        lost,
                        "rate limit counters were not sent to Redis before their plugin ended"
                    );
                }
                return;
            }
        }
    }

    /// Waits for new increments. Returns `true` if no more will come, because the queue was dropped or the node is
    /// stopping.
    async fn wait_for_counts(&mut self, closing: &mut BoxFuture<'static, ()>) -> bool {
        tokio::select! {
            woken = self.woken.recv() => woken.is_none(),
            () = closing => true,
        }
    }

    /// Sleeps for `pause`. Returns `true` if the sleep ended early because no more increments will come.
    async fn pause(&mut self, pause: Duration, closing: &mut BoxFuture<'static, ()>) -> bool {
        let last = async { while self.woken.recv().await.is_some() {} };
        tokio::select! {
            () = sleep(pause) => false,
            () = last => true,
            () = closing => true,
        }
    }

    /// Sends all waiting increments in batches, and returns whether Redis has received all of them.
    async fn send_all(&mut self) -> bool {
        if !self.confirm().await {
            return false;
        }
        let mut is_sent = true;
        let counts = std::mem::take(&mut *lock(&self.waiting)).counts;
        let mut counts = counts.into_iter();
        loop {
            self.unconfirmed = counts.by_ref().take(BATCH_SIZE).collect();
            self.number += 1;
            if self.unconfirmed.is_empty() {
                return is_sent;
            }
            let sent = self.unconfirmed.len();
            if self.confirm().await {
                continue;
            }
            is_sent = false;
            // With Redis Cluster, a shard that is down must not hold back the counters on the other shards.
            let has_others = self.unconfirmed.len() < sent;
            if self.client.needs_single_key_commands() {
                let failed = std::mem::take(&mut self.unconfirmed);
                self.put_back(failed);
            }
            if !has_others || !self.unconfirmed.is_empty() {
                self.put_back(counts);
                return false;
            }
        }
    }

    fn put_back(&self, counts: impl IntoIterator<Item = Named>) {
        let (mut waiting, now_s) = (lock(&self.waiting), now_s());
        let current = counts.into_iter().filter(|(_, count)| count.key.ends_s > now_s);
        current.for_each(|count| waiting.add(count));
    }

    /// Sends the unconfirmed batch, if there is any, and returns whether Redis has now applied it.
    async fn confirm(&mut self) -> bool {
        let now_s = now_s();
        if self.unconfirmed.iter().any(|(_, count)| count.key.ends_s > now_s)
            && let Err(error) = self.send(now_s).await
        {
            tracing::debug!(%error, "counts stay here for now");
            return false;
        }
        self.unconfirmed.clear();
        true
    }

    async fn send(&mut self, now_s: u64) -> Result<(), RedisFailure> {
        if self.sends_scripts && !self.client.needs_single_key_commands() {
            match self.send_together(now_s).await {
                Ok(true) => return Ok(()),
                Ok(false) => self.sends_scripts = false,
                Err(error) if error.cause() == Some(&Cause::CrossSlot) => {}
                Err(error) => return Err(error),
            }
        }
        self.send_apart(now_s).await
    }

    /// Sends the batch as one script call. Returns `false` if the Redis user is not allowed to run the script.
    async fn send_together(&self, now_s: u64) -> Result<bool, RedisFailure> {
        let asked_ms = now_ms();
        let mut command = redis::cmd("EVAL");
        command.arg(COUNT).arg(self.unconfirmed.len() + 1).arg(&self.name);
        for (name, _) in &self.unconfirmed {
            command.arg(name);
        }
        command.arg(self.number).arg(SENDER_TTL_S);
        for (_, count) in &self.unconfirmed {
            command.arg(count.by).arg(seconds_left(count.key.ends_s, now_s));
        }
        // The sums are read as signed numbers, because other programs may have written arbitrary values to these keys.
        let Some(sums) = self.client.query_if_allowed::<Vec<i64>>(&command).await? else {
            return Ok(false);
        };
        for ((name, count), sum) in self.unconfirmed.iter().zip(sums) {
            self.learn(name, count.key, sum, asked_ms);
        }
        Ok(true)
    }

    /// Sends one command per counter. An increment whose reply is lost may be counted twice.
    async fn send_apart(&mut self, now_s: u64) -> Result<(), RedisFailure> {
        let mut sending = Vec::with_capacity(self.unconfirmed.len());
        for (name, count) in &self.unconfirmed {
            sending.push(self.send_one(name, count, now_s));
        }
        let mut results = join_all(sending).await.into_iter();
        let mut failure = Ok(());
        // Keep only the failed increments, so that the successful increments are not sent again.
        self.unconfirmed.retain(|_| match results.next() {
            Some(Err(error)) => {
                failure = Err(error);
                true
            }
            _ => false,
        });
        failure
    }

    async fn send_one(&self, name: &[u8], count: &PendingCount, now_s: u64) -> Result<(), RedisFailure> {
        let (asked_ms, ttl_s) = (now_ms(), seconds_left(count.key.ends_s, now_s));
        let sum = add_to(&self.client, name, count.by, ttl_s, self.sends_scripts).await?;
        self.learn(name, count.key, sum, asked_ms);
        Ok(())
    }

    fn learn(&self, name: &[u8], key: Key, sum: i64, asked_ms: u64) {
        if let Some(totals) = &self.totals {
            totals.learn(key, sum, unsent(&self.waiting, name), asked_ms);
        }
    }
}

/// Increments one counter and returns its new sum. A script is used if possible, so that the counter is sure to get an
/// expiry time.
pub(super) async fn add_to(
    client: &RedisClient,
    name: &[u8],
    by: u64,
    ttl_s: u64,
    sends_scripts: bool,
) -> Result<i64, RedisFailure> {
    let adding = async {
        let mut script = redis::cmd("EVAL");
        script.arg(COUNT_ONE).arg(1).arg(name).arg(by).arg(ttl_s);
        if sends_scripts && let Some(sum) = client.query_if_allowed::<i64>(&script).await? {
            return Ok(sum);
        }
        let (mut add, mut expire) = (redis::cmd("INCRBY"), redis::cmd("EXPIRE"));
        add.arg(name).arg(by);
        expire.arg(name).arg(ttl_s);
        let sum = client.query::<i64>(&add).await?;
        // A failure is ignored, because a retry would repeat the increment. The next increment sets the expiry again.
        _ = client.query::<i64>(&expire).await;
        Ok::<i64, RedisFailure>(sum)
    };
    match adding.await {
        // Another program has written a non-numeric value to this key, so a retry would always fail.
        Err(error) if error.cause() == Some(&Cause::NoNumber) => Ok(0),
        sum => sum,
    }
}

/// Returns the TTL for a counter whose window ends at `ends_s`. The extra second allows for clock skew.
pub(super) fn seconds_left(ends_s: u64, now_s: u64) -> u64 {
    ends_s.saturating_sub(now_s) + 1
}

#[cfg(test)]
mod tests;

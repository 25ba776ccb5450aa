//! Test objects that are replaced after a number of operations.
//!
//! The clients of a group use one object together. After a number of operations, or after a few with an
//! unknown outcome, the group gets a new object, because long histories and unknown outcomes make the search
//! for an order hard.

use crate::history::{
    Counts, End, History, Invocation,
    recorder::{Clock, Process, Recorder},
};
use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicU64, Ordering},
};

/// Operations with an unknown outcome after which an object is replaced.
const INFOS_MAX: u64 = 5;

/// One object with its history.
#[derive(Debug)]
pub struct TestObject<C: Invocation, X> {
    pub name: String,
    /// Data of the workload.
    pub extra: X,
    recorder: Recorder<C>,
    operations: u64,
    left: AtomicU64,
    infos: AtomicU64,
}

impl<C: Invocation, X> TestObject<C, X> {
    /// An object for this number of operations.
    pub fn new(clock: Clock, name: String, operations: u64, extra: X) -> Self {
        TestObject {
            name,
            extra,
            recorder: Recorder::new(clock),
            operations,
            left: AtomicU64::new(operations),
            infos: AtomicU64::new(0),
        }
    }

    /// Whether it must be replaced.
    pub fn is_exhausted(&self) -> bool {
        self.left.load(Ordering::Relaxed) == 0 || self.infos.load(Ordering::Relaxed) >= INFOS_MAX
    }

    /// Whether more than half of its operations are done.
    pub fn is_half_done(&self) -> bool {
        self.left.load(Ordering::Relaxed) < self.operations / 2
    }

    /// Does one operation and records it.
    pub async fn record(
        &self,
        process: &mut Process,
        node: usize,
        invocation: C,
        action: impl Future<Output = End<C::Response>>,
    ) -> End<C::Response> {
        // Saturating, because several clients may do the last operation at once.
        let _ = self
            .left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                Some(left.saturating_sub(1))
            });
        let started = self.recorder.invoke(*process, node, invocation);
        let end = action.await;
        if matches!(end, End::Info(_)) {
            self.infos.fetch_add(1, Ordering::Relaxed);
        }
        process.after(&end);
        self.recorder.end(started, end.clone());
        end
    }

    pub fn history(&self) -> History<C> {
        self.recorder.history()
    }
}

/// The current object of a group.
type Current<C, X> = tokio::sync::Mutex<Option<Arc<TestObject<C, X>>>>;

/// All objects of a workload, and the current one of each group.
#[derive(Debug)]
pub struct ClientGroups<C: Invocation, X> {
    current: Vec<Current<C, X>>,
    all: Mutex<Vec<Arc<TestObject<C, X>>>>,
}

impl<C: Invocation, X> ClientGroups<C, X> {
    pub fn new(groups: usize) -> Self {
        ClientGroups {
            current: (0..groups).map(|_| tokio::sync::Mutex::new(None)).collect(),
            all: Mutex::default(),
        }
    }

    /// The current object of a group. If it must be replaced, `set_up` creates a new one. If that fails, the
    /// next client tries again.
    pub async fn object(
        &self,
        group: usize,
        set_up: impl Future<Output = Option<TestObject<C, X>>>,
    ) -> Option<Arc<TestObject<C, X>>> {
        let mut current = self.current[group].lock().await;
        if let Some(object) = current.as_ref().filter(|object| !object.is_exhausted()) {
            return Some(Arc::clone(object));
        }
        *current = None;
        let object = Arc::new(set_up.await?);
        *current = Some(Arc::clone(&object));
        self.all
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(Arc::clone(&object));
        Some(object)
    }

    pub fn newest(&self) -> Option<Arc<TestObject<C, X>>> {
        self.all
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .last()
            .cloned()
    }

    pub fn all(&self) -> Vec<Arc<TestObject<C, X>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Every object's history, and how all operations ended.
    pub fn histories(&self) -> (Vec<(String, History<C>)>, Counts) {
        let histories: Vec<_> = self
            .all()
            .iter()
            .map(|object| (object.name.clone(), object.history()))
            .collect();
        let mut counts = Counts::default();
        histories
            .iter()
            .for_each(|(_, history)| counts.add(history.counts()));
        (histories, counts)
    }
}

//! Where the calls to other servers run, so that they go on when the request that began them has left.

use futures_util::future::BoxFuture;
use std::{
    future::pending,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::task::JoinSet;

pub trait Tasks: Send + Sync + 'static {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);

    /// Resolves when tasks that would otherwise go on forever must end.
    fn closing(&self) -> BoxFuture<'static, ()>;
}

impl<T: Tasks + ?Sized> Tasks for Arc<T> {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        T::spawn(self, name, task);
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        T::closing(self)
    }
}

/// Tasks that run on their caller's runtime, and are aborted when this set is dropped.
#[derive(Default)]
pub struct OwnedTasks(Mutex<JoinSet<()>>);

impl Tasks for OwnedTasks {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }

    fn closing(&self) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }
}

#[cfg(test)]
impl OwnedTasks {
    pub(crate) async fn finish(&self) {
        let tasks = std::mem::take(&mut *self.0.lock().expect("the tasks"));
        tasks.join_all().await;
    }
}

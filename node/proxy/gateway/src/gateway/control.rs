//! Commands for workers that go on serving. New options and access logs reach all of them, or none.

use crate::{
    observe::{
        access_log::loggers::{AccessLogError, AccessLoggers, LogFiles},
        metrics::WorkerMetrics,
    },
    options::GatewayOptions,
    worker::{WorkerSockets, control::Message},
};
use futures_util::future::join_all;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use thiserror::Error;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
    time::timeout,
};

/// Replaced options are never freed, see [`CurrentOptions`](crate::options::CurrentOptions). They have a few kilobytes,
/// and this allows a change each hour for a year.
const RELOADS_MAX: u32 = 10_000;
/// Only a worker that is stuck has more than one waiting.
const MESSAGES_MAX: usize = 16;
/// A worker that takes longer gets the options when it goes on. A log that does is finished in the background.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum ReloadError {
    #[error("a worker is stuck or has ended")]
    Worker,
    #[error("settings were changed {} times since the start", RELOADS_MAX)]
    TooMany,
}

/// Access logs that are open, but not in use yet.
pub struct NewLogs(LogFiles);

impl NewLogs {
    /// May wait for the disk.
    ///
    /// # Errors
    /// Names the file that cannot be opened.
    pub fn open(options: &GatewayOptions) -> Result<Self, AccessLogError> {
        LogFiles::open(options).map(NewLogs)
    }
}

pub struct WorkerControl {
    workers: Vec<(mpsc::Sender<Message>, Arc<WorkerMetrics>)>,
    state: Mutex<State>,
}

struct State {
    options: &'static GatewayOptions,
    /// `None` once the workers have ended.
    log_files: Option<LogFiles>,
    reloads: u32,
}

impl WorkerControl {
    pub(super) fn new(
        options: &GatewayOptions,
        log_files: LogFiles,
        metrics: &[Arc<WorkerMetrics>],
        sockets: &mut [WorkerSockets],
    ) -> Arc<Self> {
        let workers = sockets.iter_mut().zip(metrics).map(|(own, metrics)| {
            let (sender, messages) = mpsc::channel(MESSAGES_MAX);
            own.messages = Some(messages);
            (sender, Arc::clone(metrics))
        });
        Arc::new(WorkerControl {
            workers: workers.collect(),
            state: Mutex::new(State {
                options: Box::leak(Box::new(options.clone())),
                log_files: Some(log_files),
                reloads: 0,
            }),
        })
    }

    /// Those in effect.
    pub fn options(&self) -> &'static GatewayOptions {
        self.state().options
    }

    /// New requests get these options, also on open connections. What was built from the first options stays, such as
    /// listeners, TLS and pools.
    ///
    /// # Errors
    /// Nothing has changed then.
    pub async fn reload(&self, options: GatewayOptions, logs: Option<NewLogs>) -> Result<(), ReloadError> {
        let mut logs = logs.map(|logs| logs.0);
        let replies = self.swap(options, &mut logs)?;
        let finished = async move {
            join_all(replies).await;
            if let Some(former) = logs {
                let _ = spawn_blocking(move || former.finish()).await;
            }
        };
        if timeout(REPLY_TIMEOUT, finished).await.is_err() {
            tracing::warn!("a worker or an access log is slow to follow the reload");
        }
        Ok(())
    }

    /// Drains the connections that are open now, and returns when they have ended. New ones are served as usual. A
    /// later [`join`](super::Gateway::join) waits only for the requests of those, and not for tunnels.
    pub async fn drain_open(&self) {
        let mut replies = Vec::new();
        for (worker, _) in &self.workers {
            let (done, reply) = oneshot::channel();
            // A worker that has ended, or has long been stuck, is not waited for.
            let _ = worker.try_send(Message::DrainOpen { done });
            replies.push(reply);
        }
        join_all(replies).await;
    }

    /// After a rotation.
    pub fn reopen_logs(&self) {
        if let Some(reopen) = self.state().log_files.as_ref().and_then(LogFiles::reopen) {
            reopen.request();
        }
    }

    pub(super) fn loggers(&self, metrics: &Arc<WorkerMetrics>) -> AccessLoggers {
        let state = self.state();
        let loggers = state.log_files.as_ref().map(|files| files.loggers(metrics));
        loggers.unwrap_or_default()
    }

    pub(super) fn take_logs(&self) -> Option<LogFiles> {
        self.state().log_files.take()
    }

    /// Leaves the logs that were replaced in `logs`.
    fn swap(
        &self,
        options: GatewayOptions,
        logs: &mut Option<LogFiles>,
    ) -> Result<Vec<oneshot::Receiver<()>>, ReloadError> {
        let mut state = self.state();
        if state.reloads == RELOADS_MAX {
            return Err(ReloadError::TooMany);
        }
        let mut permits = Vec::new();
        for (worker, metrics) in &self.workers {
            permits.push((worker.try_reserve().map_err(|_| ReloadError::Worker)?, metrics));
        }
        state.reloads += 1;
        state.options = Box::leak(Box::new(options));
        let mut replies = Vec::new();
        for (permit, metrics) in permits {
            let (done, reply) = oneshot::channel();
            permit.send(Message::Reload {
                options: state.options,
                loggers: logs.as_ref().map(|files| files.loggers(metrics)),
                done,
            });
            replies.push(reply);
        }
        if logs.is_some() {
            std::mem::swap(&mut state.log_files, logs);
        }
        Ok(replies)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

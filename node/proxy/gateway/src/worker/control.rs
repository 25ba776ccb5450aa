//! What the control runtime asks of a running worker, between its requests.

use crate::{observe::access_log::loggers::AccessLoggers, options::GatewayOptions, proxy::worker::Worker};
use std::rc::Rc;
use tokio::sync::{mpsc, oneshot};

/// The worker drops `done` when it has finished.
pub(crate) enum Message {
    Reload {
        options: &'static GatewayOptions,
        /// `None` keeps the current ones.
        loggers: Option<AccessLoggers>,
        done: oneshot::Sender<()>,
    },
}

pub(super) async fn serve(worker: Rc<Worker>, mut messages: mpsc::Receiver<Message>) {
    while let Some(message) = messages.recv().await {
        match message {
            Message::Reload {
                options,
                loggers,
                done,
            } => {
                worker.reload(options, loggers);
                drop(done);
            }
        }
    }
}

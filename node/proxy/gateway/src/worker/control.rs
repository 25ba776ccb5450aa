//! What the control runtime asks of a running worker, between its requests.

use crate::{
    observe::access_log::loggers::AccessLoggers,
    options::GatewayOptions,
    proxy::{client::DRAIN_GRACE, worker::Worker},
};
use std::rc::Rc;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_local,
    time::sleep,
};
use troop_http::timer::TICK;

/// The worker drops `done` when it has finished.
pub(crate) enum Message {
    Reload {
        options: &'static GatewayOptions,
        /// `None` keeps the current ones.
        loggers: Option<AccessLoggers>,
        done: oneshot::Sender<()>,
    },
    DrainOpen {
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
            Message::DrainOpen { done } => {
                spawn_local(drain_open(Rc::clone(&worker), done));
            }
        }
    }
}

async fn drain_open(worker: Rc<Worker>, done: oneshot::Sender<()>) {
    worker.timers.drain_open();
    while worker.timers.draining_count() > 0 && !worker.stops_accepting() {
        sleep(TICK).await;
    }
    drop(done);
    worker.until_draining().await;
    // From here on nobody serves new clients, and a WebSocket that came meanwhile does not end by itself.
    sleep(DRAIN_GRACE).await;
    worker.timers.end_tunnels();
}

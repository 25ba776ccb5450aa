//! A worker is a thread with a dedicated runtime, which accepts and serves connections until it is told to stop.

mod accept;
pub(crate) mod control;
pub(crate) mod listeners;
mod open_streams;
mod quic;

use crate::{
    downstream::tls::TlsAcceptors,
    options::ListenOptions,
    protections::watchdog::Watchdog,
    proxy::worker::{Worker, WorkerParts},
    stream::udp,
    subrequests,
    test_request::{self, TestRequest},
    worker::{
        accept::{ListenerProtocol, accept_all},
        listeners::PortSocket,
        quic::QuicPort,
    },
};
use futures_util::future::join_all;
use std::{future::pending, net::UdpSocket, rc::Rc, sync::Arc};
use tokio::sync::{mpsc, oneshot, watch};
use troop_compiled::PluginList;
use troop_plugin_api::Plugin;
use troop_runtime::BoundListener;

/// Runs a worker on this thread and signals `ready` when it accepts connections. Returns how many connections
/// were still open at the end.
pub(crate) fn run(
    parts: WorkerParts,
    mut plugins: watch::Receiver<PluginList>,
    sockets: WorkerSockets,
    client_tls: Option<Arc<TlsAcceptors>>,
    watchdog: Watchdog,
    ready: oneshot::Sender<()>,
) -> std::io::Result<u64> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    troop_stdx::descriptors::limit_thread(parts.options.limits.descriptor_ceiling);
    let local = tokio::task::LocalSet::new();
    let (cut, worker) = local.block_on(&runtime, async move {
        let watched = watchdog.watch();
        let latest_plugins = plugins.clone();
        let started = start_new(&mut plugins, &Arc::default());
        tokio::task::spawn_local(start_later(plugins, started));
        let worker = Worker::new(parts);
        subrequests::enable(&worker);
        tokio::task::spawn_local(open_streams::review(Rc::clone(&worker)));
        if let Some(messages) = sockets.messages {
            tokio::task::spawn_local(control::serve(Rc::clone(&worker), messages));
        }
        if let Some(test_requests) = sockets.test_requests {
            tokio::task::spawn_local(test_request::serve(Rc::clone(&worker), test_requests));
        }
        for (listener, options) in sockets.listeners {
            let listener = listener.open()?;
            let tls = client_tls.as_ref().filter(|_| options.tls);
            let protocol = ListenerProtocol {
                tls: tls.map(|tls| {
                    if options.raw {
                        tls.for_streams()
                    } else {
                        tls.for_http(options.http2)
                    }
                }),
                http2: options.http2,
                quic: options.quic,
                proxy_protocol: options.proxy_protocol,
                raw: options.raw,
            };
            tokio::task::spawn_local(accept_all(
                Rc::clone(&worker),
                listener,
                options.address,
                protocol,
            ));
        }
        for socket in sockets.datagrams {
            let socket = tokio::net::UdpSocket::from_std(socket)?;
            tokio::task::spawn_local(udp::serve(Rc::clone(&worker), socket));
        }
        if let Some(tls) = &client_tls {
            for socket in sockets.quic {
                let port = QuicPort::open(Rc::clone(&worker), socket, tls.for_quic(), false)?;
                tokio::task::spawn_local(port.serve(pending()));
            }
        }
        if let Some((queue, tls)) = sockets.of_listeners.zip(client_tls) {
            tokio::task::spawn_local(listeners::serve(Rc::clone(&worker), queue, tls));
        }
        // The receiver is gone if startup was cancelled. Dropping the `Gateway` then stops the worker.
        let _ = ready.send(());
        worker.run_ticks().await;
        drop(watched);
        let cut = worker.metrics.open();
        worker.end_connections().await;
        let plugins = Arc::clone(&latest_plugins.borrow());
        join_all(plugins.iter().map(|plugin| plugin.stop_worker())).await;
        Ok::<_, std::io::Error>((cut, worker))
    })?;
    drop(local);
    worker.traffic.finish();
    drop(worker);
    runtime.shutdown_background();
    Ok(cut)
}

/// Starts on this worker the plugins that are not in `started`. Returns the complete current list.
fn start_new(plugins: &mut watch::Receiver<PluginList>, started: &PluginList) -> PluginList {
    let all = Arc::clone(&plugins.borrow_and_update());
    let is_new = |plugin: &&Arc<dyn Plugin>| !started.iter().any(|known| Arc::ptr_eq(known, plugin));
    all.iter().filter(is_new).for_each(|plugin| plugin.start_worker());
    all
}

/// Starts plugins that are added while the worker runs, which happens for plugins whose code is in the store.
async fn start_later(mut plugins: watch::Receiver<PluginList>, mut started: PluginList) {
    while plugins.changed().await.is_ok() {
        started = start_new(&mut plugins, &started);
    }
}

/// The listening sockets of one worker, and the channels on which it receives commands and test requests.
#[derive(Default)]
pub(crate) struct WorkerSockets {
    pub listeners: Vec<(BoundListener, ListenOptions)>,
    pub datagrams: Vec<UdpSocket>,
    pub quic: Vec<UdpSocket>,
    /// The channel that delivers the sockets of `listeners` entities as they are opened.
    pub of_listeners: Option<mpsc::Receiver<PortSocket>>,
    pub messages: Option<mpsc::Receiver<control::Message>>,
    /// The channel for test requests. Only one of the workers has it.
    pub test_requests: Option<mpsc::Receiver<TestRequest>>,
}

//! The peer port: one listener with mutual TLS and four gRPC services.

use crate::{
    credentials::tls::{self, TlsError},
    edge::edge_service::EdgeService,
    joining::admit::AdmitService,
    services::service::ClusterService,
    state::cluster::Cluster,
    transport::{
        listen,
        liveness::PING_REPLY_MAX,
        require_member::{RequireMember, require_certificate},
        sockets::Incoming,
    },
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tonic::{
    Request, Status,
    service::interceptor::InterceptedService,
    transport::{Server, server::Router},
};
use troop_raft_store::{ClusterCheck, PeerService};

/// The most concurrent calls on one connection. It must be enough for all proposals that one node forwards.
const CALLS_MAX: u32 = 4_096;

/// Serves the peer port until `stop` resolves. It runs on the current runtime, which is the Raft runtime.
pub fn serve(
    cluster: &Arc<Cluster>,
    listener: Incoming,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<BoxFuture<'static, ()>, TlsError> {
    // Build a TLS configuration once here, so that an unusable certificate prevents the start.
    tls::server_config(&cluster.identity.load())?;
    let identity = Arc::clone(&cluster.identity);
    let services = services(cluster);
    let recorder = Arc::clone(cluster);
    let incoming = listen::accept(
        listener,
        Arc::new(move || identity.server_config()),
        Arc::new(move |origin| recorder.record_connection(origin)),
    );
    Ok(Box::pin(async move {
        if let Err(error) = services.serve_with_incoming_shutdown(incoming, stop).await {
            tracing::error!(%error, "the peer port stopped");
        }
    }))
}

fn services(cluster: &Arc<Cluster>) -> Router {
    let store = Arc::clone(&cluster.store);
    let old_nodes = Arc::clone(&cluster.connector.old_nodes);
    let require_member = RequireMember::new(store, Arc::clone(&cluster.identity), old_nodes);
    let cluster_check: Arc<dyn ClusterCheck> = Arc::new(require_member.clone());
    Server::builder()
        .http2_keepalive_interval(Some(listen::PINGS.interval))
        .http2_keepalive_timeout(Some(PING_REPLY_MAX))
        .max_concurrent_streams(CALLS_MAX)
        .add_service(with_certificate(PeerService::server(
            Arc::clone(&cluster.store),
            Arc::clone(&cluster_check),
        )))
        .add_service(with_certificate(EdgeService::server(
            Arc::clone(cluster),
            Arc::clone(&cluster_check),
        )))
        .add_service(with_certificate(ClusterService::server(
            Arc::clone(cluster),
            cluster_check,
            require_member.admitting_removed(),
        )))
        .add_service(AdmitService::server(Arc::clone(cluster)))
}

type CheckCaller = fn(Request<()>) -> Result<Request<()>, Status>;

/// Wraps a service so that calls without a client certificate are refused at once. The services authenticate callers
/// too, but only after reading a message, which may be megabytes long.
fn with_certificate<S>(service: S) -> InterceptedService<S, CheckCaller> {
    InterceptedService::new(service, require_certificate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        convert::Infallible,
        future::{Ready, ready},
        task::{Context, Poll},
    };
    use tower_service::Service;

    /// Responds to every call.
    struct Anything;

    impl Service<http::Request<()>> for Anything {
        type Response = http::Response<()>;
        type Error = Infallible;
        type Future = Ready<Result<http::Response<()>, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: http::Request<()>) -> Self::Future {
            ready(Ok(http::Response::new(())))
        }
    }

    #[tokio::test]
    async fn a_call_without_a_certificate_does_not_reach_its_service() {
        let mut service = with_certificate(Anything);
        let response = service.call(http::Request::new(())).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "16");
    }
}

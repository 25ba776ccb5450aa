//! Nodes of a release before 0.6.0 are refused. Mocks play them.

use super::{DEADLINE, Node, TestCluster, has, record, runtime, until};
use crate::{
    credentials::{tls, token::Role},
    edge::endpoint_feed,
    joining::{
        admit::AdmitService,
        start_files::{self, SEEDS_FILE, Seed},
    },
    startup::{bootstrap_or_register, until_in_old_cluster},
    transport::{connect, listen, sockets::Listener},
};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use std::sync::Arc;
use tokio::{runtime::Runtime, time::timeout};
use tonic::{
    Request, Response, Status,
    transport::{Channel, Server},
};
use troop_proto::peer::{
    self as wire, admit_server::Admit as _, cluster_client::ClusterClient, cluster_server,
    edges_client::EdgesClient, follow_request::Part, join_reply,
};
use troop_raft_store::network::CallMetadata;
use troop_telemetry::incident::{self, IncidentKind};

const LEVEL_OF_0_5_0: u32 = 8;
const LEVEL_OF_0_6_0: u32 = 9;

/// A node of release 0.5.0 with this id. It says who it is, and does nothing else.
struct OldNode(u64);

macro_rules! old_node_without {
    ($($call:ident: $request:ty => $reply:ty,)+) => {
        #[tonic::async_trait]
        impl cluster_server::Cluster for OldNode {
            type FollowEndpointsStream = endpoint_feed::Updates;

            async fn report(&self, _: Request<wire::Empty>) -> Result<Response<wire::NodeReport>, Status> {
                Ok(Response::new(wire::NodeReport {
                    node_id: self.0,
                    feature_level: LEVEL_OF_0_5_0,
                    ..wire::NodeReport::default()
                }))
            }

            async fn announce(
                &self,
                _: Request<wire::AnnounceRequest>,
            ) -> Result<Response<wire::AnnounceReply>, Status> {
                Ok(Response::new(wire::AnnounceReply {
                    node_id: self.0,
                    ..wire::AnnounceReply::default()
                }))
            }

            $(async fn $call(&self, _: Request<$request>) -> Result<Response<$reply>, Status> {
                Err(Status::unavailable("this is a mock"))
            })+
        }
    };
}

old_node_without! {
    register: wire::RegisterRequest => wire::RegisterReply,
    remove: wire::RemoveRequest => wire::RegisterReply,
    hand_over: wire::HandOverRequest => wire::RegisterReply,
    leave: wire::LeaveNotice => wire::Empty,
    wait_served: wire::WaitServedRequest => wire::NodeReport,
    ask: wire::AskRequest => wire::AskReply,
    change_voters: wire::ChangeVotersRequest => wire::RegisterReply,
    renew_certificate: wire::Empty => wire::NodeReport,
    follow_endpoints: wire::Empty => endpoint_feed::Updates,
}

impl TestCluster {
    /// Runs an [`OldNode`] in the place of node `id`, until the returned runtime is dropped.
    fn start_old(&mut self, id: u64) -> Runtime {
        let listener = self.listener(id);
        let config = tls::server_config(&self.machines[&id].identity).unwrap();
        let runtime = runtime();
        runtime.spawn(async move {
            let listener = Listener::incoming(&listener).unwrap();
            let incoming = listen::accept(listener, Arc::new(move || Arc::clone(&config)), Arc::new(|_| {}));
            let service = cluster_server::ClusterServer::new(OldNode(id));
            Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming)
                .await
        });
        runtime
    }

    /// Returns what a client needs to call node 1 in the name of node `from`.
    fn connection_from(&self, from: u64) -> (Channel, CallMetadata) {
        let config = tls::peer_config(&self.machines[&from].identity, 1).unwrap();
        let address = self.machines[&1].advertise.to_string();
        let metadata = CallMetadata {
            cluster: self.authority.cluster_id().to_string(),
            from,
            to: 1,
        };
        (
            connect::channel(self.running[&1].runtime.handle(), &address, config, DEADLINE),
            metadata,
        )
    }
}

fn is_refusal<T>(reply: Result<T, Status>) -> bool {
    reply.is_err_and(|status| format!("{status:?}").contains("upgrade it through 0.6.0"))
}

#[track_caller]
fn expect_exit(Node { cluster, runtime }: &Node) {
    let exits = runtime.block_on(async { timeout(DEADLINE, until_in_old_cluster(cluster)).await });
    assert!(exits.is_ok());
}

#[test]
fn an_old_member_is_refused_in_both_directions_until_it_is_upgraded() {
    let mut cluster = TestCluster::of(3);
    cluster.kill(3);
    let old = cluster.start_old(3);
    let Node {
        cluster: node,
        runtime,
    } = &cluster.running[&1];
    let watched = Arc::clone(node);
    runtime.spawn(async move { crate::health::watch::run(&watched).await });
    let (channel, metadata) = cluster.connection_from(3);
    let mut incoming = ClusterClient::with_interceptor(channel, metadata);
    let mut outgoing = node.client(3, &cluster.machines[&3].advertise.to_string());
    for client in [&mut incoming, &mut outgoing] {
        until("the call is refused", || {
            is_refusal(runtime.block_on(client.report(wire::Empty {}))).then_some(())
        });
    }
    until("the status names the member", || {
        let mut incidents = incident::current().into_iter();
        incidents.find(|found| found.kind == IncidentKind::ReleaseTooOld && found.detail == "node 3")
    });
    assert_eq!(until_in_old_cluster(node).now_or_never(), None);

    cluster.write(record("meanwhile"), Vec::new());
    old.shutdown_timeout(DEADLINE);
    cluster.start(3);
    until("the upgraded member catches up", || {
        has(cluster.node(3), &record("meanwhile")).then_some(())
    });
}

#[test]
fn a_member_that_starts_among_old_ones_exits() {
    let mut cluster = TestCluster::of(3);
    (1..=3).for_each(|id| cluster.kill(id));
    let _old = [2, 3].map(|id| cluster.start_old(id));
    cluster.start(1);
    let node = &cluster.running[&1];
    assert!(
        node.runtime
            .block_on(crate::startup::is_in_old_cluster(&node.cluster))
    );
    expect_exit(&cluster.running[&1]);
}

#[test]
fn a_node_that_joins_an_old_cluster_exits() {
    let mut cluster = TestCluster::unstarted();
    let _old = cluster.start_old(1);
    let address = cluster.machines[&1].advertise.to_string();
    let seeds = vec![Seed { id: 1, address }];
    for (id, role) in [(12, Role::Voter), (13, Role::Edge)] {
        cluster.add_machine(id, role);
        cluster.start(id);
        let node = &cluster.running[&id];
        start_files::save_seeds(&node.cluster.dir, SEEDS_FILE, &seeds).unwrap();
        if role == Role::Voter {
            let joining = bootstrap_or_register(Arc::clone(&node.cluster), None, seeds.clone());
            let gave_up = node.runtime.block_on(async { timeout(DEADLINE, joining).await });
            assert!(gave_up.is_ok());
        }
        expect_exit(node);
    }
}

#[test]
fn an_old_node_is_not_admitted() {
    let cluster = TestCluster::of(1);
    let Node {
        cluster: node,
        runtime,
    } = cluster.leader();
    let request = wire::JoinRequest {
        feature_level: LEVEL_OF_0_5_0,
        ..wire::JoinRequest::default()
    };
    let reply = runtime.block_on(AdmitService::new(Arc::clone(node)).join(Request::new(request)));
    let result = reply.unwrap().into_inner().result;
    assert!(
        matches!(&result, Some(join_reply::Result::Refused(reason)) if reason.contains("through 0.6.0")),
        "{result:?}"
    );
}

#[test]
fn an_old_edge_gets_nothing_but_the_refusal() {
    let mut cluster = TestCluster::of(1);
    for (id, feature_level, is_refused) in [(22, LEVEL_OF_0_5_0, true), (23, LEVEL_OF_0_6_0, false)] {
        cluster.add_machine(id, Role::Edge);
        let edges = vec![wire::EdgeReport {
            node_id: id,
            feature_level,
            ..wire::EdgeReport::default()
        }];
        let parts = [
            Part::Start(wire::FollowStart::default()),
            Part::Reports(wire::EdgeReports { edges }),
        ];
        let requests = parts.map(|part| wire::FollowRequest { part: Some(part) });
        let (channel, metadata) = cluster.connection_from(id);
        let mut client = EdgesClient::with_interceptor(channel, metadata);
        let first = cluster.running[&1].runtime.block_on(async {
            let replies = client
                .follow(stream::iter(requests).chain(stream::pending()))
                .await?;
            replies.into_inner().message().await
        });
        assert_eq!(first.is_ok(), !is_refused, "{first:?}");
        assert_eq!(is_refusal(first), is_refused);
    }
}

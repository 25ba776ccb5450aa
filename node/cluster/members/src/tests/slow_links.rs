//! Tests that a transfer over a slow link continues as long as bytes arrive, and that the health verdict names the node
//! that is waiting for it.

use super::{TestCluster, has, record, runtime, until};
use crate::{credentials::token::Role, health::observe::ClusterHealth, state::own_report::Reporter};
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, duplex},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    runtime::Runtime,
};
use troop_api_types::cluster::{Reason, ReasonCode};

/// The speed of the slow link: 256 kbit/s.
const BYTES_PER_SECOND: u32 = 32_000;
/// An entry of this size takes longer on the slow link than any ping or silence timeout allows.
const ENTRY_BYTES: usize = 400_000;
const OTHER: u64 = 2;

/// Lets the others reach a node only through a slow link, which lasts as long as the returned runtime.
fn put_behind_slow_link(cluster: &mut TestCluster, id: u64) -> Runtime {
    let (link, machine) = (runtime(), cluster.machines.get_mut(&id).unwrap());
    let listener = link.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    machine.advertise = listener.local_addr().unwrap();
    link.spawn(accept(listener, machine.listen));
    link
}

async fn accept(listener: TcpListener, target: SocketAddr) {
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(target).await else {
            continue;
        };
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        tokio::spawn(forward(from_client, to_server));
        tokio::spawn(forward(from_server, to_client));
    }
}

/// Forwards bytes at the slow link's speed, and drops the bytes in transit when the sender closes the connection. On
/// plain loopback, the kernel would buffer them all and deliver them after the close.
async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    to.as_ref().set_nodelay(true)?;
    let (mut entry, mut exit) = duplex(16 << 20);
    let delivering = async {
        let mut chunk = [0; 4_096];
        loop {
            let length = exit.read(&mut chunk).await?;
            tokio::time::sleep(Duration::from_secs(length as u64) / BYTES_PER_SECOND).await;
            to.write_all(&chunk[..length]).await?;
        }
    };
    tokio::select! {
        copied = copy(&mut from, &mut entry) => copied.map(drop),
        failed = delivering => failed,
    }
}

fn reasons_at(cluster: &TestCluster, id: u64) -> Vec<Reason> {
    let asking = ClusterHealth(cluster.node(id)).judged_status(false);
    cluster.running[&id].runtime.block_on(asking).verdict.reasons
}

#[test]
fn a_member_gets_an_entry_that_takes_longer_than_a_ping_may() {
    let mut cluster = TestCluster::of(1);
    cluster.add_machine(OTHER, Role::Learner);
    let _link = put_behind_slow_link(&mut cluster, OTHER);
    cluster.join(OTHER, Role::Learner);
    cluster.write(record("large"), vec![7; ENTRY_BYTES]);
    until("the entry arrives", || {
        has(cluster.node(OTHER), &record("large")).then_some(())
    });
}

#[test]
fn an_edge_is_not_ready_before_it_has_a_backlog_that_arrives_slowly() {
    let mut cluster = TestCluster::unstarted();
    let _link = put_behind_slow_link(&mut cluster, 1);
    cluster.bootstrap();
    cluster.write(record("large"), vec![7; ENTRY_BYTES]);
    cluster.add_machine(OTHER, Role::Edge);
    cluster.join(OTHER, Role::Edge);
    let edge = cluster.node(OTHER);
    until("the edge is ready", || {
        Reporter(edge).freshness().is_enough().then_some(())
    });
    assert!(has(edge, &record("large")));
}

#[test]
fn the_verdict_names_an_edge_that_is_far_behind() {
    let mut cluster = TestCluster::unstarted();
    let _link = put_behind_slow_link(&mut cluster, 1);
    cluster.bootstrap();
    cluster.add_machine(OTHER, Role::Edge);
    cluster.join(OTHER, Role::Edge);
    until("the edge follows", || {
        cluster.node(1).edges.live_ids().contains(&OTHER).then_some(())
    });
    // Write more than the connection can buffer, so that the source has to wait for the edge to read.
    for number in 0..8 {
        cluster.write(record(&number.to_string()), vec![7; 900_000]);
    }
    for id in [1, OTHER] {
        let reasons = until("the edge is named as behind", || {
            let reasons = reasons_at(&cluster, id);
            let names_it = |reason: &Reason| {
                let is_exact = id == OTHER || reason.message.contains("log entries");
                reason.code == ReasonCode::NodeBehind && reason.node == Some(OTHER) && is_exact
            };
            reasons.iter().any(names_it).then_some(reasons)
        });
        let misleading = [ReasonCode::NoQuorum, ReasonCode::NoLeader];
        assert!(
            reasons.iter().all(|reason| !misleading.contains(&reason.code)),
            "{reasons:?}"
        );
    }
}

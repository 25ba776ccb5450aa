//! A cluster with one voter, in this process and without a peer port.

use super::*;
use crate::{cluster::ClusterAddresses, connect::PeerConnector, data_dir::DataDir, testing};
use std::{path::Path, sync::Arc};
use tokio::{runtime::Handle, sync::watch};
use troop_raft_store::{Options, RaftStore};

async fn start(path: &Path) -> Arc<Cluster> {
    let dir = DataDir::open(path.join("data")).unwrap();
    let authority = testing::cluster(1);
    let connector = Arc::new(PeerConnector::new(
        testing::node_of(&authority, 1),
        Handle::current(),
    ));
    let options = Options {
        disk_reserve_bytes: 0,
        ..Options::new(dir.path().to_owned(), 1)
    };
    let store = RaftStore::open(options, authority.cluster_id().to_string(), connector.clone());
    let store = store.await.unwrap();
    let addresses = ClusterAddresses {
        advertise: "127.0.0.1:0".to_owned(),
        join: Vec::new(),
    };
    let cluster = Cluster::new(dir, store, connector, addresses, None, Handle::current());
    Arc::clone(&cluster)
        .bootstrap_or_register(Some(authority), Vec::new())
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_list_of_nodes_is_not_an_empty_one() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    let (_serving, served) = watch::channel(Revision::ZERO);
    cluster.set_served(served);
    let key = member_records::node_key(&[7; 16]);
    let damage = Op::Put {
        key: key.clone(),
        value: vec![0xff_u8].into(),
    };
    for (op, is_readable) in [(damage, false), (Op::Delete { key }, true)] {
        cluster.writer.write(Vec::new(), vec![op]).await.unwrap();
        let verdict = format!("{:?}", cluster.verdict());
        assert_ne!(verdict.contains("cannot read the list"), is_readable, "{verdict}");
        assert_eq!(cluster.status().await.is_ok(), is_readable);
        assert_eq!(cluster.edges(false).await.is_ok(), is_readable);
        let served = cluster
            .served_by(Revision::ZERO, WaitScope::All, CALL_TIMEOUT)
            .await;
        assert_eq!(served.complete, is_readable);
    }
    cluster.store.stop().await;
}

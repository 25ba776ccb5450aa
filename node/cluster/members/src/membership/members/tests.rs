//! Tests with in-process clusters, most of which have one voter and no peer port.

use super::*;
use crate::{
    credentials::{authority::Authority, data_dir::DataDir},
    duties::{base_level, certificates::Pki},
    edge::absent_edges::EdgeList,
    health::observe::ClusterHealth,
    joining::{admit::AdmitService, tokens::JoinTokens},
    membership::{
        edges::EdgeTracker,
        members::Members,
        voters::{VoterChange, Voters},
    },
    records::{member_records, writer::WRITE_DEADLINE},
    startup::bootstrap_or_register,
    state::{cluster::ClusterAddresses, own_report::Reporter},
    testing,
    transport::connect::PeerConnector,
};
use futures_util::FutureExt as _;
use std::{collections::BTreeSet, net::TcpListener, path::Path, sync::Arc};
use tokio::{runtime::Handle, sync::watch};
use troop_catalog::level_marks;
use troop_raft_store::{Options, RaftStore};
use troop_stdx::clock::{TrustedTime, now_ms};
use troop_store::{
    Op,
    feature_level::{self, FeatureLevel},
    read,
};

async fn start(path: &Path) -> Arc<Cluster> {
    let authority = testing::cluster(1);
    let cluster = open(path, &authority, 1, "127.0.0.1:0".to_owned()).await;
    bootstrap_or_register(Arc::clone(&cluster), Some(authority), Vec::new()).await;
    cluster
}

async fn open(path: &Path, authority: &Authority, id: u64, advertise: String) -> Arc<Cluster> {
    let dir = DataDir::open(path.join(id.to_string())).unwrap();
    let connector = Arc::new(PeerConnector::new(
        testing::node_of(authority, id),
        Handle::current(),
    ));
    let options = Options {
        disk_reserve_bytes: 0,
        ..Options::new(dir.path().to_owned(), id)
    };
    let store = RaftStore::open(options, authority.cluster_id().to_string(), connector.clone());
    let store = store.await.unwrap();
    let addresses = ClusterAddresses {
        advertise,
        join: Vec::new(),
    };
    Cluster::new(dir, store, connector, addresses, None, Handle::current())
}

async fn open_with_port(path: &Path, authority: &Authority, id: u64) -> Arc<Cluster> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = open(path, authority, id, listener.local_addr().unwrap().to_string()).await;
    let listener = crate::transport::sockets::Listener::incoming(&listener.into_std().unwrap()).unwrap();
    tokio::spawn(crate::services::port::serve(&cluster, listener, std::future::pending()).unwrap());
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_voters_goes_on_without_its_caller() {
    let (directory, authority) = (tempfile::tempdir().unwrap(), testing::cluster(1));
    let first = open_with_port(directory.path(), &authority, 1).await;
    let second = open_with_port(directory.path(), &authority, 2).await;
    bootstrap_or_register(Arc::clone(&first), Some(authority), Vec::new()).await;
    first.store.add_learner(2, &second.advertise).await.unwrap();
    let voters = || first.store.members().iter().filter(|member| member.voter).count();
    // Both membership changes are retried, because a stall of the test machine can make an attempt fail.
    let changing = async {
        while voters() == 1 {
            let _ = first.store.promote(BTreeSet::from([2])).await;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        while voters() == 2 {
            let change = VoterChange {
                demote: BTreeSet::from([2]),
                ..VoterChange::default()
            };
            let _ = Voters::change(&first, change).now_or_never();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let changed = tokio::time::timeout(Duration::from_secs(120), changing).await;
    assert!(changed.is_ok(), "{:?}", first.store.members());
    tokio::join!(first.store.stop(), second.store.stop());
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
        let verdict = format!("{:?}", ClusterHealth(&cluster).verdict());
        assert_ne!(verdict.contains("cannot read the list"), is_readable, "{verdict}");
        assert_eq!(Members(&cluster).status().await.is_ok(), is_readable);
        assert_eq!(EdgeTracker(&cluster).edges(false).await.is_ok(), is_readable);
        let served = Members(&cluster)
            .served_by(Revision::ZERO, WaitScope::All, CALL_TIMEOUT)
            .await;
        assert_eq!(served.complete, is_readable);
    }
    cluster.store.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_not_refused_after_one_missed_probe() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    cluster.store.add_learner(9, &address).await.unwrap();
    while cluster.others().is_empty() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let began = Instant::now();
    let promotion = async {
        let change = VoterChange {
            promote: BTreeSet::from([9]),
            demote: BTreeSet::from([1]),
            remove: false,
        };
        let refusal = Voters::change(&cluster, change).await.unwrap_err().to_string();
        assert!(refusal.contains("node 9 does not respond"), "{refusal}");
        began.elapsed()
    };
    let status = async {
        assert_eq!(
            Members(&cluster).status_for_change().await.unwrap().members.len(),
            2
        );
        began.elapsed()
    };
    let waited: [Duration; 2] = tokio::join!(promotion, status).into();
    assert!(waited.iter().all(|time| *time > REPORT_TIMEOUT * 2), "{waited:?}");
    cluster.store.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_edges_leave_the_list_and_no_earlier_report_brings_one_back() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    let report = |node_id: u64, applied_index: u64, is_stopping: bool| {
        let report = wire::EdgeReport {
            node_id,
            applied_index,
            is_stopping,
            ..wire::EdgeReport::default()
        };
        cluster.edges.record(node_id, 1, vec![report]);
    };
    let mut ops = Vec::new();
    for id in 100..200 {
        let mut row =
            member_records::NodeRow::joined("edge".into(), crate::credentials::token::Role::Edge, 0);
        row.founder = Some(id);
        ops.push(Op::Put {
            key: member_records::returned_key(id),
            value: row.to_bytes().unwrap(),
        });
        report(id, 0, true);
        cluster.edges.end(id, 1);
    }
    cluster.writer.write(Vec::new(), ops).await.unwrap();
    assert_eq!(cluster.admitted_edges().unwrap().len(), 100);
    for (applied_index, is_stopping, listed) in [(u64::MAX, true, 0), (1, false, 0), (u64::MAX, false, 1)] {
        report(100, applied_index, is_stopping);
        EdgeList(&cluster).update_edge_list().await.unwrap();
        assert_eq!(cluster.admitted_edges().unwrap().len(), listed);
    }
    cluster.store.stop().await;
}

/// Adds an edge to the node list, and then records that it stopped. Its last report reuses the member's certificate.
async fn stop_edge(cluster: &Cluster, node_id: u64) {
    let mut row = member_records::NodeRow::joined("edge".into(), crate::credentials::token::Role::Edge, 0);
    row.founder = Some(node_id);
    let put = Op::Put {
        key: member_records::returned_key(node_id),
        value: row.to_bytes().unwrap(),
    };
    cluster.writer.write(Vec::new(), vec![put]).await.unwrap();
    let report = wire::EdgeReport {
        node_id,
        is_stopping: true,
        certificate: Some(Reporter(cluster).certificate_report()),
        encryption_keys: vec!["key".into()],
        ..wire::EdgeReport::default()
    };
    cluster.edges.record(node_id, 1, vec![report]);
    cluster.edges.end(node_id, 1);
    EdgeList(cluster).update_edge_list().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_waits_some_time_for_a_stopped_edge_that_it_would_lock_out() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    stop_edge(&cluster, 100).await;
    let (guards, ops) = crate::records::authority_records::introduce(&testing::cluster(1));
    cluster.writer.write(guards, ops).await.unwrap();
    Pki(&cluster).refresh_identity(false).unwrap();
    stop_edge(&cluster, 101).await;
    let replacement = Pki(&cluster).certificates().await.unwrap().replacement.unwrap();
    let reasons = replacement.waits_for.join("; ");
    assert!(
        reasons.contains("node 100") && !reasons.contains("node 101"),
        "{reasons}"
    );
    let stopped = |at_ms| {
        EdgeTracker(&cluster)
            .recently_stopped_edges(&BTreeSet::from([100]), at_ms)
            .unwrap()
    };
    assert_eq!(stopped(now_ms()).len(), 1);
    assert_eq!(stopped(now_ms())[0].encryption_keys, ["key"]);
    assert!(stopped(now_ms() + crate::records::stopped_edges::GRACE_MS).is_empty());
    cluster.store.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_oldest_records_of_absent_edges_are_purged_and_such_an_edge_can_return() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    for id in [3, 2] {
        stop_edge(&cluster, id).await;
    }
    EdgeList(&cluster)
        .purge_absent(1, TrustedTime::vouched_for(u64::MAX))
        .await
        .unwrap();
    assert!(
        read(&*cluster.store, crate::records::stopped_edges::rows)
            .unwrap()
            .is_empty()
    );
    for node_id in [2, 3] {
        let report = wire::EdgeReport {
            node_id,
            applied_index: u64::MAX,
            ..wire::EdgeReport::default()
        };
        cluster.edges.record(node_id, 1, vec![report]);
        EdgeList(&cluster).update_edge_list().await.unwrap();
    }
    let edges = cluster.admitted_edges().unwrap();
    let names: Vec<String> = edges.into_iter().map(|edge| edge.row.name).collect();
    assert_eq!(names, ["edge", "edge-3"]);
    cluster.store.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_join_gets_the_same_id_and_the_token_admits_no_other_node() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    let creating = JoinTokens(&cluster).create_token(
        crate::credentials::token::Role::Learner,
        Duration::from_secs(3_600),
        1,
    );
    let (token, _) = creating.await.unwrap();
    let csr = || {
        crate::credentials::authority::NodeKey::generate()
            .unwrap()
            .csr_der()
            .unwrap()
    };
    let (own, service, mut ids) = (csr(), AdmitService::new(Arc::clone(&cluster)), Vec::new());
    for signing_request in [own.clone(), own, csr()] {
        let request = wire::JoinRequest {
            token: token.to_text().into_inner(),
            signing_request: signing_request.into(),
            address: "127.0.0.2:0".into(),
            name: "new".into(),
            clock_ms: now_ms(),
            feature_level: troop_store::feature_level::KNOWN_LEVEL,
            ..wire::JoinRequest::default()
        };
        let admission = service.admit(request).await.ok();
        ids.push(admission.map(|admission| admission.node_id));
    }
    assert!(ids[0].is_some());
    assert_eq!(ids, [ids[0], ids[0], None]);
    assert_eq!(cluster.admitted().unwrap().len(), 2);
    cluster.store.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_topics_of_a_source_keep_their_released_names_and_encodings() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    let ask = |name: &'static str| cluster.answer_query(2, name, bytes::Bytes::new());
    assert_eq!(ask("time").await.unwrap().len(), 9);
    let reply = ask("latest-index").await.unwrap();
    let index = u64::from_be_bytes(reply[..].try_into().unwrap());
    assert!((1..1_000).contains(&index), "{index}");
    cluster.store.stop().await;
}

/// Stores a level without the marks of the base level, as an earlier release would have left it.
async fn leave_at(cluster: &Cluster, level: u32, at_most: Option<u32>) {
    let marks = level_marks::put_base().map(|op| match op {
        Op::Put { key, .. } => Op::Delete { key },
        other => other,
    });
    let ops = marks.chain([FeatureLevel { level, at_most }.put()]).collect();
    cluster.writer.write(Vec::new(), ops).await.unwrap();
    cluster.store.linearize(WRITE_DEADLINE).await.unwrap();
}

/// Returns the bytes of the stored level, as release 0.6.0 reads them, and whether the base level has its marks.
fn stored_level(cluster: &Cluster) -> (Vec<u8>, bool) {
    let row = read(&*cluster.store, |view| view.get(&feature_level::key())).unwrap();
    let has_base = read(&*cluster.store, level_marks::has_base).unwrap();
    (row.unwrap().value.to_vec(), has_base)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lower_level_rises_to_the_base_level_and_a_higher_one_stays() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path()).await;
    cluster.store.linearize(WRITE_DEADLINE).await.unwrap();
    assert_eq!(stored_level(&cluster), (vec![9, 0, 0, 0, 0, 0, 0, 0], true));
    let unlimited = (1..=10).map(|level| (level, None));
    for (level, at_most) in unlimited.chain([(1, Some(1))]) {
        leave_at(&cluster, level, at_most).await;
        base_level::run(&cluster).await;
        let expected = [level.max(9).to_le_bytes(), [0; 4]].concat();
        assert_eq!(stored_level(&cluster), (expected, true), "{level}");
    }
    // A second run writes nothing.
    let applied = *cluster.store.applied().borrow();
    base_level::migrate(&cluster).await.unwrap();
    assert_eq!(*cluster.store.applied().borrow(), applied);
    cluster.store.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_raises_the_level_without_the_help_of_the_leader() {
    let (directory, authority) = (tempfile::tempdir().unwrap(), testing::cluster(1));
    let first = open_with_port(directory.path(), &authority, 1).await;
    let second = open_with_port(directory.path(), &authority, 2).await;
    bootstrap_or_register(Arc::clone(&first), Some(authority), Vec::new()).await;
    leave_at(&first, 3, None).await;
    first.store.add_learner(2, &second.advertise).await.unwrap();
    let migrated = async {
        while second.store.linearize(WRITE_DEADLINE).await.is_err() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        base_level::run(&second).await;
    };
    tokio::time::timeout(Duration::from_secs(60), migrated)
        .await
        .unwrap();
    first.store.linearize(WRITE_DEADLINE).await.unwrap();
    assert_eq!(stored_level(&first), (vec![9, 0, 0, 0, 0, 0, 0, 0], true));
    second.store.stop().await;
    first.store.stop().await;
}

//! A thousand light edges follow two followers and four relays, over links of 10 ms. The leader must send no more for
//! them than for ten, and the last edge must get a change within 250 ms, also in bursts.
//!
//! A light edge joins, reads the log and reports like a real one, but has no store.

use crate::{
    host::{clock, machine::Machine, network, network::PeerPort, trace},
    node::{SECRET, Settings},
    operator::Operator,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};
use tokio::{runtime::Handle, sync::mpsc, task::spawn_local, time::interval};
use tokio_stream::wrappers::ReceiverStream;
use troop_cluster::{
    bootstrap::{JoinOptions, load_or_create_identity},
    cluster_secret::ClusterSecret,
    connect,
    data_dir::DataDir,
    identity::NodeIdentity,
    tls,
    token::Role,
};
use troop_proto::peer::{self as wire, edges_client::EdgesClient, follow_reply, follow_request::Part};
use troop_raft_store::network::CallMetadata;

const FEW_EDGES: usize = 10;
const RELAYS: usize = 4;
const LATENCY: Duration = Duration::from_millis(10);
const ARRIVAL_MAX: Duration = Duration::from_millis(250);
const JOINS_AT_ONCE: usize = 25;
/// The pauses in milliseconds before the writes of one measurement: single writes, a burst, and a steady stream.
const PAUSES_MS: [(usize, u64); 3] = [(3, 300), (60, 0), (37, 15)];
/// The leader's heartbeats and pings fall differently into two measurements.
const SEGMENTS_TOLERANCE: f64 = 1.05;

/// For each log index, how many light edges have it, and when the last of them got it.
type Arrivals = Rc<RefCell<BTreeMap<u64, (usize, Duration)>>>;

pub fn run(operator: &mut Operator, edges: usize) -> Result<String> {
    operator.found(3)?;
    let mut sources = vec![Machine(2), Machine(3)];
    for _ in 0..RELAYS {
        sources.push(operator.add(Role::Edge)?);
    }
    operator.settle()?;
    let home = operator.world.add_machine(Settings::default())?;
    for one in operator.world.machines() {
        for other in operator.world.machines().into_iter().filter(|other| *other > one) {
            network::set_latency(one, other, LATENCY);
        }
    }
    let joining = operator.world.spawn(home, join(home, edges));
    let mut identities = operator.answer(joining)?.context("the edges have no machine")??;
    operator.wait(Duration::from_secs(1))?;
    let (arrivals, mut results) = (Arrivals::default(), Vec::new());
    let many = identities.split_off(FEW_EDGES);
    for (group, count) in [(identities, FEW_EDGES), (many, edges)] {
        for (identity, source) in group.into_iter().zip(sources.iter().copied().cycle()) {
            let store = operator
                .world
                .node(source)
                .context("a source does not run")?
                .store;
            let (id, last, arrivals) = (store.node_id(), store.last_entry()?, Rc::clone(&arrivals));
            operator.world.spawn(home, async move {
                let Err(error) = follow(identity, (source, id), last, arrivals).await;
                trace::violation(format_args!("a light edge has lost its source: {error:#}"));
            });
        }
        operator.wait(Duration::from_millis(500))?;
        results.push(measure(operator, &arrivals, count)?);
    }
    let [(few, _), (many, p99)] = results[..] else {
        unreachable!("there are two measurements")
    };
    let figures = format!(
        "segments from the leader per write: {few:.2} with {FEW_EDGES} edges, {many:.2} with {edges}; the last edge has a change after {p99:?} (p99)"
    );
    ensure!(
        many <= few * SEGMENTS_TOLERANCE && p99 <= ARRIVAL_MAX,
        "{figures}"
    );
    Ok(figures)
}

/// Returns the segments that the leader sends per write, and the 99th percentile of the time from the beginning of a
/// write until the last edge has it.
fn measure(operator: &mut Operator, arrivals: &Arrivals, edges: usize) -> Result<(f64, Duration)> {
    let (leader, _) = operator.leader().context("no node leads")?;
    let client = operator.world.client(leader).context("the leader does not run")?;
    let segments_before = network::segments_sent(leader);
    let writing = operator.world.spawn(leader, async move {
        let mut writes = Vec::new();
        for pause_ms in PAUSES_MS
            .into_iter()
            .flat_map(|(count, pause_ms)| std::iter::repeat_n(pause_ms, count))
        {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let (client, began) = (client.clone(), clock::elapsed());
            writes.push(spawn_local(async move {
                Some((client.write(Bytes::new()).await?, began))
            }));
        }
        futures_util::future::join_all(writes).await
    });
    let writes = operator.answer(writing)?.context("the leader has crashed")?;
    operator.wait(ARRIVAL_MAX * 2)?;
    let segments = (network::segments_sent(leader) - segments_before) as f64 / writes.len() as f64;
    let mut times = Vec::new();
    for write in writes {
        let (revision, began) = write?.context("a write has failed")?;
        let (count, last_at) = arrivals
            .borrow()
            .get(&revision.get())
            .copied()
            .unwrap_or_default();
        ensure!(
            count == edges,
            "only {count} of {edges} edges have revision {revision}"
        );
        times.push(last_at - began);
    }
    times.sort_unstable();
    Ok((segments, times[(times.len() * 99).div_ceil(100) - 1]))
}

async fn join(home: Machine, edges: usize) -> Result<Vec<NodeIdentity>> {
    let unused_port = &PeerPort::bind()?;
    let joins = (0..edges).map(|number| async move {
        let name = format!("light-{number}");
        let dir = DataDir::open(&name)?;
        let options = JoinOptions {
            name,
            advertise: home.peer_address(),
            join: vec![Machine(2).peer_address()],
            token: None,
            role: Some(Role::Edge),
            cluster_secret: Some(ClusterSecret::new(SECRET)),
            is_ephemeral: false,
        };
        Ok(
            load_or_create_identity(&dir, &options, unused_port, &Handle::current(), |_| Ok(None))
                .await?
                .identity,
        )
    });
    stream::iter(joins).buffered(JOINS_AT_ONCE).try_collect().await
}

async fn follow(
    edge: NodeIdentity,
    (source, source_id): (Machine, u64),
    last: Option<wire::LogId>,
    arrivals: Arrivals,
) -> Result<std::convert::Infallible> {
    let config = tls::peer_config(&edge, source_id)?;
    let channel = connect::channel(
        &Handle::current(),
        &source.peer_address(),
        config,
        Duration::from_secs(5),
    );
    let metadata = CallMetadata {
        cluster: edge.cluster_id().to_string(),
        from: edge.node_id(),
        to: source_id,
    };
    let (requests, sent) = mpsc::channel(2);
    let send = async |part| requests.send(wire::FollowRequest { part: Some(part) }).await;
    send(Part::Start(wire::FollowStart {
        last,
        ..wire::FollowStart::default()
    }))
    .await?;
    let mut client = EdgesClient::with_interceptor(channel, metadata);
    let mut replies = client.follow(ReceiverStream::new(sent)).await?.into_inner();
    let (mut report_due, mut served_revision) = (interval(Duration::from_secs(1)), 0);
    loop {
        tokio::select! {
            reply = replies.message() => {
                let Some(follow_reply::Part::Entries(list)) = reply?.context("the stream has ended")?.part else {
                    continue;
                };
                let now = clock::elapsed();
                for log_id in wire::EntryList::decode(list)?.entries.into_iter().filter_map(|entry| entry.log_id) {
                    served_revision = log_id.index;
                    let mut arrivals = arrivals.borrow_mut();
                    let (count, last_at) = arrivals.entry(log_id.index).or_default();
                    (*count, *last_at) = (*count + 1, now);
                }
            }
            _ = report_due.tick() => {
                let edges = vec![wire::EdgeReport {
                    node_id: edge.node_id(),
                    source: source_id,
                    served_revision,
                    feature_level: troop_store::feature_level::KNOWN_LEVEL,
                    ..wire::EdgeReport::default()
                }];
                send(Part::Reports(wire::EdgeReports { edges })).await?;
            }
        }
    }
}

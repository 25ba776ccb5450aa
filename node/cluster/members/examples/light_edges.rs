//! Measures what edges cost the writes of a running cluster. The edges are tasks that read the log and report like
//! real ones, but keep nothing.
//!
//! `cargo run --release -p troop-cluster --example light_edges -- 127.0.0.1:8001 200`

#![allow(clippy::print_stdout, reason = "it is a command")]

use serde_json::{Value, json};
use std::{
    env,
    error::Error,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task::JoinSet, time::interval};
use tokio_stream::wrappers::ReceiverStream;
use troop_cluster::{
    bootstrap::{JoinOptions, load_or_create_identity},
    connect,
    data_dir::DataDir,
    identity::NodeIdentity,
    tls,
};
use troop_proto::peer::{
    EdgeReport, EdgeReports, FollowRequest, FollowStart, edges_client::EdgesClient, follow_reply,
    follow_request::Part,
};
use troop_raft_store::{network::CallMetadata, options::MESSAGE_MAX_BYTES};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const ROUNDS: usize = 10;
const WRITES: usize = 100;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Edges that join or connect at once.
const AT_ONCE: usize = 4;

fn main() -> Result<()> {
    let mut arguments = env::args().skip(1);
    let admin = arguments
        .next()
        .ok_or("usage: light_edges ADMIN_ADDRESS [COUNT]")?;
    let count = arguments.next().map_or(Ok(200), |count| count.parse())?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let nodes = request(&admin, "GET", "/troop/nodes", None)?;
    let members: Vec<Member> = nodes["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|node| node["role"] != "edge")
        .filter_map(|node| Some((node["id"].as_u64()?, node["address"].as_str()?.to_owned())))
        .collect();
    let leader = nodes["nodes"].as_array().into_iter().flatten();
    let leader = leader
        .filter(|node| node["leader"] == true)
        .find_map(|node| node["id"].as_u64());
    let followers: Vec<Member> = members
        .iter()
        .filter(|(id, _)| Some(*id) != leader)
        .cloned()
        .collect();
    let sources = if followers.is_empty() { members } else { followers };
    let options = json!({"role": "edge", "uses": count});
    let token = request(&admin, "POST", "/troop/tokens", Some(&options))?;
    let token = token["token"].as_str().ok_or("no token")?.to_owned();
    let directory = tempfile::tempdir()?;
    let edges = runtime.block_on(admit(directory.path(), &sources[0].1, &token, count))?;
    println!("{count} edges admitted");

    let (mut without, mut with) = (Vec::new(), Vec::new());
    let received = Arc::new(AtomicU64::new(0));
    write_all(&admin, "warm")?;
    for round in 0..ROUNDS {
        without.extend(write_all(&admin, &format!("without-{round}"))?);
        let following = runtime.block_on(follow_all(&edges, &sources, &received))?;
        with.extend(write_all(&admin, &format!("with-{round}"))?);
        drop(following);
    }
    for times in [&mut without, &mut with] {
        times.sort_unstable();
    }
    for (name, share) in [("p50", 50), ("p90", 90), ("p99", 99)] {
        let at = |times: &[Duration]| times[times.len() * share / 100].as_secs_f64() * 1e3;
        let (without, with) = (at(&without), at(&with));
        println!(
            "write {name}: {without:.2} ms without, {with:.2} ms with edges: {:+.0} %",
            (with / without - 1.0) * 100.0
        );
    }
    let mean = |times: &[Duration]| times.iter().sum::<Duration>().as_secs_f64() / times.len() as f64 * 1e3;
    let (without, with) = (mean(&without), mean(&with));
    println!(
        "write mean: {without:.2} ms without, {with:.2} ms with edges: {:+.0} %",
        (with / without - 1.0) * 100.0
    );
    println!("{} messages received", received.load(Ordering::Relaxed));
    for edge in edges {
        request(
            &admin,
            "DELETE",
            &format!("/troop/nodes/{}", edge.node_id()),
            None,
        )?;
    }
    Ok(())
}

/// Id and peer address.
type Member = (u64, String);

async fn admit(
    directory: &std::path::Path,
    address: &str,
    token: &str,
    count: usize,
) -> Result<Vec<NodeIdentity>> {
    let (mut joining, mut joined) = (JoinSet::new(), Vec::new());
    for number in 0..count {
        if joining.len() == AT_ONCE {
            joined.extend(joining.join_next().await.transpose()?.transpose()?);
        }
        let directory = directory.join(number.to_string());
        let (address, token) = (address.to_owned(), token.parse()?);
        joining.spawn(async move {
            let options = JoinOptions {
                name: format!("light-{number}"),
                advertise: "127.0.0.1:1".into(),
                join: vec![address],
                token: Some(token),
                role: None,
                cluster_secret: None,
                is_ephemeral: false,
            };
            let unused = TcpListener::bind("127.0.0.1:0")?;
            let runtime = tokio::runtime::Handle::current();
            let joined =
                load_or_create_identity(&DataDir::open(directory)?, &options, &unused, &runtime, |_| {
                    Ok(None)
                })
                .await?;
            Ok::<_, Box<dyn Error + Send + Sync>>(joined.identity)
        });
    }
    while let Some(more) = joining.join_next().await {
        joined.push(more??);
    }
    Ok(joined)
}

/// Returns when all edges have their first message. They end when the set is dropped.
async fn follow_all(
    edges: &[NodeIdentity],
    sources: &[Member],
    received: &Arc<AtomicU64>,
) -> Result<JoinSet<()>> {
    let mut following = JoinSet::new();
    let (ready, mut is_ready) = mpsc::channel(AT_ONCE);
    for (number, edge) in edges.iter().enumerate() {
        let source = sources[number % sources.len()].clone();
        let (edge, received, ready) = (edge.clone(), Arc::clone(received), ready.clone());
        following.spawn(async move {
            if let Err(error) = follow(&edge, &source, &received, &ready).await {
                println!("an edge lost its source: {error}");
                // Nobody waits for it after the first message.
                let _ = ready.send(()).await;
            }
        });
        if number >= AT_ONCE {
            is_ready.recv().await;
        }
    }
    for _ in 0..edges.len().min(AT_ONCE) {
        is_ready.recv().await;
    }
    Ok(following)
}

async fn follow(
    edge: &NodeIdentity,
    (id, address): &Member,
    received: &AtomicU64,
    ready: &mpsc::Sender<()>,
) -> Result<()> {
    let config = tls::peer_config(edge, *id)?;
    let channel = connect::channel(
        &tokio::runtime::Handle::current(),
        address,
        config,
        CONNECT_TIMEOUT,
    );
    let metadata = CallMetadata {
        cluster: edge.cluster_id().to_string(),
        from: edge.node_id(),
        to: *id,
    };
    let mut client =
        EdgesClient::with_interceptor(channel, metadata).max_decoding_message_size(MESSAGE_MAX_BYTES);
    let (requests, sent) = mpsc::channel(4);
    let start = Part::Start(FollowStart::default());
    requests.send(FollowRequest { part: Some(start) }).await?;
    let mut replies = client.follow(ReceiverStream::new(sent)).await?.into_inner();
    let mut report_due = interval(Duration::from_secs(1));
    let mut served_revision = 0;
    let mut is_first = true;
    loop {
        tokio::select! {
            reply = replies.message() => {
                let reply = reply?.ok_or("the stream ended")?;
                received.fetch_add(1, Ordering::Relaxed);
                if std::mem::take(&mut is_first) {
                    ready.send(()).await?;
                }
                match reply.part {
                    Some(follow_reply::Part::AwaitedRevision(revision)) => served_revision = revision,
                    _ => continue,
                }
            }
            _ = report_due.tick() => {}
        }
        let report = EdgeReport {
            node_id: edge.node_id(),
            source: *id,
            served_revision,
            feature_level: troop_store::feature_level::KNOWN_LEVEL,
            ..EdgeReport::default()
        };
        let reports = Part::Reports(EdgeReports { edges: vec![report] });
        requests.send(FollowRequest { part: Some(reports) }).await?;
    }
}

/// Creates services one after the other.
fn write_all(admin: &str, name: &str) -> Result<Vec<Duration>> {
    let mut times = Vec::with_capacity(WRITES);
    let mut connection = TcpStream::connect(admin)?;
    connection.set_nodelay(true)?;
    for number in 0..WRITES {
        let service = json!({"name": format!("{name}-{number}-{}", std::process::id()), "host": "localhost"});
        let started = Instant::now();
        send(&mut connection, "POST", "/services", Some(&service))?;
        times.push(started.elapsed());
    }
    Ok(times)
}

fn request(admin: &str, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
    send(&mut TcpStream::connect(admin)?, method, path, body)
}

fn send(connection: &mut TcpStream, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
    let body = body.map(Value::to_string).unwrap_or_default();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    connection.write_all((head + &body).as_bytes())?;
    let mut received = Vec::new();
    let mut part = [0; 16 << 10];
    loop {
        let count = connection.read(&mut part)?;
        received.extend_from_slice(&part[..count]);
        let text = String::from_utf8_lossy(&received);
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(": ")?;
            name.eq_ignore_ascii_case("content-length")
                .then(|| value.parse::<usize>().ok())?
        });
        if count == 0 || body.len() >= length.unwrap_or_default() {
            let is_success = head.starts_with("HTTP/1.1 2");
            return if is_success {
                Ok(serde_json::from_str(body).unwrap_or_default())
            } else {
                Err(text.into_owned().into())
            };
        }
    }
}

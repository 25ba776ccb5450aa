//! Tests with in-process clusters, a paused clock, and a seeded network that loses, delays and repeats calls.

use crate::{
    channel::{Channel, ChannelState, locked},
    exchange::{Exchange, keep_exchanging},
    handlers::Handlers,
    network::{Failure, Hop, Network},
    topic::{Json, Reach, Topic},
};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{sync::Notify, time::sleep};

const MEMBERS: [u64; 3] = [1, 2, 3];
/// A test topic. The call carries a process id and that process's count, and the reply is the sum of all counts that
/// the member has received.
const TOTALS: Topic<Json<(u64, u64)>, Json<u64>> = Topic::new("totals");
const WHO: Topic<(), Json<u64>> = Topic::new("who");

#[derive(Default)]
struct World {
    nodes: BTreeMap<u64, Arc<Node>>,
    sources: BTreeMap<u64, u64>,
    /// The edges that have lost their source.
    detached: Vec<u64>,
    down: Vec<u64>,
    /// The edges that can reach the members' addresses directly.
    near: Vec<u64>,
    faults: Option<StdRng>,
    calls: u64,
    starts: u64,
}

#[derive(Clone, Default)]
struct Net(Arc<Mutex<World>>);

struct Node {
    id: u64,
    process: u64,
    net: Net,
    state: ChannelState,
    stop: Notify,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    own: u64,
    /// The last reply of each member.
    sums: BTreeMap<u64, u64>,
    unheard: Vec<String>,
}

impl Net {
    /// Starts a cluster. `sources` lists each edge with the node that it follows.
    fn with(sources: &[(u64, u64)]) -> Self {
        let net = Net::default();
        locked(&net.0).sources = sources.iter().copied().collect();
        for id in MEMBERS.into_iter().chain(sources.iter().map(|(edge, _)| *edge)) {
            net.start(id);
        }
        net
    }

    /// Starts a new process for the node, and stops its previous process.
    fn start(&self, id: u64) {
        let mut world = locked(&self.0);
        world.starts += 1;
        let node = Arc::new(Node {
            id,
            process: world.starts,
            net: self.clone(),
            state: ChannelState::default(),
            stop: Notify::new(),
            seen: Mutex::default(),
        });
        let (mut handlers, totals) = (Handlers::default(), Mutex::new(BTreeMap::<u64, u64>::new()));
        handlers.on(WHO, move |()| Some(Json::of(&id)));
        handlers.idle_while(WHO, move || id == 1);
        handlers.on(TOTALS, move |call| {
            let ((process, count), mut totals) = (call.read()?, locked(&totals));
            let known = totals.entry(process).or_default();
            *known = count.max(*known);
            Some(Json::of(&totals.values().sum::<u64>()))
        });
        node.channel().serve(handlers);
        if let Some(earlier) = world.nodes.insert(id, Arc::clone(&node)) {
            earlier.stop.notify_one();
        }
        let sender = Sender {
            node: Arc::clone(&node),
            sent: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            is_synchronized: false,
        };
        tokio::spawn(async move { keep_exchanging(node.channel(), sender, node.stop.notified()).await });
    }

    fn node(&self, id: u64) -> Arc<Node> {
        Arc::clone(&locked(&self.0).nodes[&id])
    }

    fn count(&self, edge: u64) {
        locked(&self.node(edge).seen).own += 1;
    }

    fn sums(&self, edge: u64) -> Vec<u64> {
        locked(&self.node(edge).seen).sums.values().copied().collect()
    }

    fn unheard(&self, id: u64) -> Vec<String> {
        locked(&self.node(id).seen).unheard.clone()
    }

    /// Returns a random number below `below`, or always 0 if faults are disabled.
    fn draw(&self, below: u64) -> u64 {
        locked(&self.0)
            .faults
            .as_mut()
            .map_or(0, |random| random.random_range(0..below))
    }

    async fn deliver(self, from: u64, to: u64, topic: String, payload: Bytes) -> Result<Bytes, Failure> {
        sleep(Duration::from_millis(1 + self.draw(200))).await;
        let node = self.node(to);
        node.channel().answer(from, &topic, payload).await
    }
}

impl Node {
    fn channel(&self) -> Channel<'_> {
        Channel {
            network: self,
            state: &self.state,
        }
    }

    fn connect(&self, hop: Hop) -> Option<u64> {
        let mut world = locked(&self.net.0);
        world.calls += 1;
        let to = match hop {
            Hop::Source => world.sources.get(&self.id).copied(),
            Hop::Node(to) => {
                (to == self.id || !self.is_edge() || world.near.contains(&self.id)).then_some(to)
            }
        };
        to.filter(|to| !world.down.contains(to) && !world.down.contains(&self.id))
    }
}

impl Network for Node {
    fn me(&self) -> u64 {
        self.id
    }

    fn is_edge(&self) -> bool {
        !MEMBERS.contains(&self.id)
    }

    fn members(&self) -> Vec<u64> {
        MEMBERS.to_vec()
    }

    fn path(&self) -> Vec<u64> {
        let world = locked(&self.net.0);
        let first = (!world.detached.contains(&self.id)).then_some(self.id);
        let path = std::iter::successors(first, |node| world.sources.get(node).copied());
        path.skip(1).take(4).collect()
    }

    fn edges_below(&self) -> Vec<u64> {
        let mut sources = locked(&self.net.0).sources.clone();
        sources.retain(|_, source| *source == self.id);
        sources.into_keys().collect()
    }

    fn names(&self) -> Option<BTreeMap<u64, String>> {
        Some(
            locked(&self.net.0)
                .nodes
                .keys()
                .map(|id| (*id, format!("n{id}")))
                .collect(),
        )
    }

    fn call(
        &self,
        hop: Hop,
        topic: &str,
        payload: Bytes,
        _: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Failure>> {
        let (topic, fate) = (topic.to_owned(), self.net.draw(10));
        Box::pin(async move {
            let Some(to) = self.connect(hop).filter(|_| fate != 1) else {
                sleep(Duration::from_millis(500)).await;
                return Err(Failure::Lost);
            };
            if fate == 2 {
                tokio::spawn(
                    self.net
                        .clone()
                        .deliver(self.id, to, topic.clone(), payload.clone()),
                );
            }
            let reply = self.net.clone().deliver(self.id, to, topic, payload).await;
            if fate == 3 { Err(Failure::Lost) } else { reply }
        })
    }
}

/// A test exchange that sends its total whenever it changes, and at least once a second.
struct Sender {
    node: Arc<Node>,
    sent: BTreeMap<u64, u64>,
    acknowledged: BTreeMap<u64, (u64, Instant)>,
    is_synchronized: bool,
}

impl Exchange for Sender {
    type Call = Json<(u64, u64)>;
    type Reply = Json<u64>;
    const LIMITS: Option<&'static str> = Some("totals");

    fn topic(&self) -> Topic<Self::Call, Self::Reply> {
        TOTALS
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(100)
    }

    fn round(&mut self, peers: &[u64], now: Instant) {
        let recent = self
            .acknowledged
            .values()
            .filter(|(_, at)| (now - *at).as_secs() < 3);
        self.is_synchronized = recent.count() >= peers.len().div_ceil(2);
    }

    async fn call(&mut self, peer: u64, now: Instant) -> Option<Self::Call> {
        let (own, last) = (locked(&self.node.seen).own, self.acknowledged.get(&peer));
        if last.is_some_and(|(count, at)| *count == own && (now - *at).as_secs() < 1) {
            return None;
        }
        assert_eq!(self.sent.insert(peer, own), None, "two open calls");
        Some(Json::of(&(self.node.process, own)))
    }

    fn replied(&mut self, peer: u64, reply: Result<Self::Reply, Failure>, now: Instant) -> bool {
        let sent = self.sent.remove(&peer).unwrap();
        if let Ok(sum) = reply {
            self.acknowledged.insert(peer, (sent, now));
            locked(&self.node.seen).sums.insert(peer, sum.read().unwrap());
        }
        false
    }

    fn is_delivered(&self) -> bool {
        let own = locked(&self.node.seen).own;
        self.acknowledged.values().all(|(count, _)| *count == own)
    }

    fn is_synchronized(&self) -> bool {
        self.is_synchronized
    }

    fn set_unheard(&mut self, names: Vec<String>) {
        locked(&self.node.seen).unheard = names;
    }
}

async fn pass_seconds(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn all_agree_after_loss_delay_duplication_restarts_and_changes_of_source() {
    for seed in 0..10 {
        // Edge 4 only relays and counts nothing, so restarting it loses no count.
        let net = Net::with(&[(4, 1), (5, 4), (6, 5), (7, 2)]);
        locked(&net.0).faults = Some(StdRng::seed_from_u64(seed));
        for counted in 1..=20 {
            net.count(5 + net.draw(3));
            match net.draw(12) {
                node @ 1..=4 => net.start(node),
                source @ 5..=7 => locked(&net.0).sources.extend([(4, source - 4)]),
                _ => {}
            }
            pass_seconds(1).await;
            assert!(net.sums(6).iter().all(|sum| *sum <= counted), "seed {seed}");
        }
        locked(&net.0).faults = None;
        pass_seconds(10).await;
        for id in 1..=7 {
            let peers = if id <= 3 { 2 } else { 3 };
            assert_eq!(net.sums(id), vec![20; peers], "seed {seed}, node {id}");
            assert!(net.unheard(id).is_empty(), "seed {seed}, node {id}");
            assert!(net.node(id).state.problems().is_empty(), "seed {seed}, node {id}");
            net.node(id).stop.notify_one();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_edge_that_reaches_only_its_source_reports_that() {
    let net = Net::with(&[(4, 2)]);
    locked(&net.0).down = vec![1, 3];
    net.count(4);
    pass_seconds(15).await;
    assert_eq!(net.sums(4), [1]);
    assert_eq!(
        net.node(4).state.problems(),
        ["this node exchanges totals with no majority of the members"]
    );
}

#[tokio::test(start_paused = true)]
async fn an_edge_whose_counts_do_not_arrive_is_named_until_they_do() {
    let net = Net::with(&[(4, 1), (5, 2)]);
    locked(&net.0).detached = vec![4];
    pass_seconds(5).await;
    for id in [1, 2, 3, 5] {
        assert_eq!(net.unheard(id), ["n4"], "{id}");
    }
    assert!(net.node(1).state.problems().is_empty());
    pass_seconds(10).await;
    assert_eq!(net.node(1).state.problems(), ["no totals arrive from n4"]);
    locked(&net.0).detached.clear();
    pass_seconds(5).await;
    assert!(net.unheard(5).is_empty() && net.node(1).state.problems().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_edge_whose_source_hangs_calls_the_other_members_directly() {
    let net = Net::with(&[(4, 1)]);
    locked(&net.0).near = vec![4];
    pass_seconds(2).await;
    locked(&net.0).down = vec![1];
    net.count(4);
    pass_seconds(1).await;
    assert_eq!(net.sums(4), [0, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_edge_that_stops_delivers_its_last_counts() {
    let net = Net::with(&[(4, 1), (5, 2)]);
    pass_seconds(2).await;
    net.count(4);
    net.node(4).stop.notify_one();
    pass_seconds(3).await;
    assert_eq!(net.sums(5), [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_edge_costs_the_same_however_many_there_are() {
    for edges in [2, 50] {
        let sources: Vec<(u64, u64)> = (4..4 + edges).map(|edge| (edge, 1)).collect();
        let net = Net::with(&sources);
        pass_seconds(10).await;
        // Each second has three calls from each edge, two of which are relayed, and six calls between the members.
        assert!(locked(&net.0).calls <= 10 * (5 * edges + 6));
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_of_an_edge_tells_replies_refusals_and_silence_apart() {
    let net = Net::with(&[(4, 1), (5, 4), (6, 7), (7, 6)]);
    locked(&net.0).down = vec![3];
    let edge = net.node(5);
    let replies = edge.channel().ask_all(WHO, ()).await.into_iter();
    let found: Vec<Option<u64>> = replies.map(|reply| reply.payload?.read()).collect();
    assert_eq!(found, [Some(1), Some(2), None, Some(5)]);
    let replies = edge.channel().ask_all(Topic::<(), ()>::new("unknown"), ()).await;
    let refused: Vec<bool> = replies.iter().map(|reply| reply.is_refused).collect();
    assert_eq!(refused, [true, true, false, true]);
    for (reach, node) in [(Reach::OneMember, 1), (Reach::Source, 4)] {
        let reply = edge.channel().ask(0, WHO.reaching(reach), ()).await;
        assert_eq!(reply.unwrap().read(), Some(node));
    }
    let in_a_circle = net.node(6).channel().ask(1, WHO, ()).await;
    assert_eq!(in_a_circle.err(), Some(Failure::Lost));
}

#[tokio::test(start_paused = true)]
async fn a_relayed_call_keeps_its_bytes() {
    let member = Net::with(&[]).node(1);
    let call = Bytes::from_static(b"\x08\x04\x10\x02\x1a\x03who\x22\x01x\x28\x02\x30\x01");
    let reply = member.channel().answer(4, "relayed", call).await;
    assert_eq!(reply, Ok(Bytes::from_static(b"\x0a\x012")));
}

#[tokio::test(start_paused = true)]
async fn an_edge_skips_calls_only_while_it_knows_that_its_member_wants_none() {
    let net = Net::with(&[(4, 1), (5, 4)]);
    let (relay, edge) = (net.node(4), net.node(5));
    let follow = |member: u64| {
        locked(&net.0).sources.insert(4, member);
        let source = net.node(member);
        relay.channel().set_idle_topics(source.channel().idle_topics());
        edge.channel().set_idle_topics(relay.channel().idle_topics());
    };
    let ask = || edge.channel().ask(0, WHO.reaching(Reach::OneMember), ());
    // No status has arrived from the source yet.
    assert_eq!(ask().await.err(), None);
    follow(1);
    assert_eq!(ask().await.err(), Some(Failure::Refused));
    locked(&net.0).sources.remove(&4);
    assert!(relay.channel().idle_topics().is_empty());
    follow(2);
    assert_eq!(ask().await.err(), None);
}

#[tokio::test(start_paused = true)]
async fn a_refused_call_is_a_contact_but_not_heard() {
    let member = Net::with(&[]).node(1);
    let reply = member.channel().answer(4, TOTALS.name, Bytes::new()).await;
    assert_eq!(reply, Err(Failure::Refused));
    let contacts = locked(&member.state.contacts);
    assert!(contacts.has_called(4) && !contacts.is_heard(4, TOTALS.name));
}

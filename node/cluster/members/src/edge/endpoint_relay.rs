//! Receives upstream endpoints from other nodes. An edge gets them from its source, and a member gets them from the
//! other members while its own Kubernetes watch is down. So an edge stays current even behind a member that has lost
//! the API server. No quorum is needed.

use crate::{
    state::cluster::{CALL_TIMEOUT, Cluster, ClusterPeer, within},
    transport::liveness::IN_FLIGHT_MAX,
};
use futures_util::future::{join, join_all};
use std::{convert::Infallible, future::pending, time::Duration};
use tokio::time::{sleep, timeout};
use tonic::Status;
use troop_endpoints::{HEARTBEAT_INTERVAL, Relay, Supply};
use troop_proto::peer as wire;
use troop_stdx::Backoff;

/// The longest wait for the next update. One update can be 2 MB, which takes long on a slow link. If no bytes arrive at
/// all, the connection is closed much sooner.
const SILENCE_MAX: Duration = HEARTBEAT_INTERVAL.saturating_add(IN_FLIGHT_MAX);
/// The first pause of the backoff between attempts to reach one node.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often a member checks whether the other members or their addresses have changed.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Receives endpoints from other nodes into the table of this node.
#[derive(Clone, Copy)]
pub struct EndpointRelay<'a>(pub &'a Cluster);

impl EndpointRelay<'_> {
    /// Receives endpoints from other nodes until the future is dropped. It is idle while this node expects no endpoints
    /// or gets them from its own watch.
    pub async fn relay_endpoints(self) {
        let mut state = self.0.endpoints.subscribe();
        // The table lives as long as `self`, so waiting cannot fail.
        loop {
            let _ = state
                .wait_for(|state| state.is_expected && state.supply != Supply::Watch)
                .await;
            let is_unneeded = async {
                let _ = state
                    .wait_for(|state| !state.is_expected || state.supply == Supply::Watch)
                    .await;
            };
            tokio::select! {
                () = is_unneeded => {}
                () = self.relay_from_source(), if self.0.is_edge() => {}
                () = self.relay_from_members(), if !self.0.is_edge() => {}
            }
        }
    }

    /// Receives endpoints from this edge's source. Returns when the edge switches to another source.
    async fn relay_from_source(self) {
        let mut sources = self.0.freshness.source.subscribe();
        let source = sources.borrow_and_update().clone();
        let relaying = async {
            let Some(source) = source else {
                return pending().await;
            };
            let id = || self.0.edges.path().first().copied().unwrap_or_default();
            let open = || (source.clone(), Relay::from_source(&self.0.endpoints, id()));
            keep_receiving(open).await
        };
        tokio::select! {
            _ = sources.changed() => {}
            never = relaying => match never {},
        }
    }

    /// Receives endpoints from all other members. Returns when the members or their addresses have changed.
    async fn relay_from_members(self) {
        let others = || {
            let ids = self.0.others().into_iter();
            let known = ids.filter_map(|id| Some((id, self.0.store.address_of(id)?)));
            known.collect::<Vec<(u64, String)>>()
        };
        let members = others();
        let relays = members.iter().map(|(id, address)| {
            keep_receiving(move || {
                (
                    self.0.client(*id, address),
                    Relay::from_member(&self.0.endpoints, *id),
                )
            })
        });
        // `pending` keeps this future from completing at once when there are no other members.
        let relaying = join(join_all(relays), pending::<()>());
        let has_changed = async {
            while others() == members {
                sleep(MEMBERS_INTERVAL).await;
            }
        };
        tokio::select! {
            () = has_changed => {}
            _ = relaying => {}
        }
    }
}

async fn keep_receiving<'a>(open: impl Fn() -> (ClusterPeer, Relay<'a>)) -> Infallible {
    let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX);
    loop {
        let (peer, relay) = open();
        let Err(status) = receive(peer, relay).await;
        tracing::debug!(reason = status.message(), "no endpoints from another node");
        sleep(backoff.next_delay(rand::random())).await;
    }
}

async fn receive(mut peer: ClusterPeer, mut relay: Relay<'_>) -> Result<Infallible, Status> {
    let mut updates = within(CALL_TIMEOUT, peer.follow_endpoints(wire::Empty {})).await?;
    loop {
        let update = timeout(SILENCE_MAX, updates.message()).await;
        let update =
            update.map_err(|_| Status::deadline_exceeded(format!("silent for {SILENCE_MAX:?}")))??;
        let update = update.ok_or_else(|| Status::unavailable("it has closed the stream"))?;
        let received = relay.receive(&update);
        received.map_err(|error| Status::invalid_argument(error.to_string()))?;
    }
}

//! Reads the content of every edge and of a member, to compare them.

use super::Cluster;
use crate::{
    check::content::Contents,
    connection::{AdminRequest, send_once},
};
use futures_util::future::join_all;
use http::Method;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Cheap, and covers the whole history; but a node computes it from what it applies, not from what it has stored.
pub const DIGEST: &str = "/troop/digest";
/// All entities, read from the store.
pub const RECORDS: &str = "/troop/records?consistency=local";
/// All nodes read the entities of a long run at once, perhaps in a debug build.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Short, so that few revisions pass unseen.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

impl Cluster {
    /// Asks at least once, and until the deadline. Returns the edges that never responded from a revision of the
    /// member. An error is a difference.
    pub async fn compare_edges(&self, path: &str, deadline: Instant) -> Result<Vec<usize>, String> {
        let mut open = self.edges();
        let member = self.numbers().into_iter().find(|number| !open.contains(number));
        let mut contents = Contents::default();
        while !open.is_empty() {
            let reads = open.iter().copied().chain(member).map(|number| async move {
                let (node, request) = (self.node(number), AdminRequest::new(Method::GET, path));
                let reply = send_once(node.admin(), request, READ_TIMEOUT).await.ok()?;
                (reply.status == 200).then_some((node.is_edge.then_some(number), reply.body))
            });
            for (edge, body) in join_all(reads).await.into_iter().flatten() {
                contents.add(edge, body);
            }
            let equal = contents.equal_edges()?;
            open.retain(|edge| !equal.contains(edge));
            if Instant::now() >= deadline {
                break;
            }
            sleep(ROUND_PAUSE).await;
        }
        Ok(open)
    }
}

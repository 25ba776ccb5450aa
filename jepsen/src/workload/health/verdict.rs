//! Reads the verdict from `GET /troop/status`, with the run's numbers of nodes instead of their ids.

use crate::{
    check::health::named::Reason,
    connection::{AdminRequest, send_once},
};
use http::Method;
use serde_json::Value;
use std::{net::SocketAddr, time::Duration};

/// A node waits for the leader and for the other members, for some seconds in all.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StatedVerdict {
    pub(super) reasons: Vec<Reason>,
    pub(super) connected: Vec<usize>,
}

pub(super) async fn ask(admin: SocketAddr) -> Result<StatedVerdict, String> {
    let request = AdminRequest::new(Method::GET, "/troop/status");
    let reply = send_once(admin, request, STATUS_TIMEOUT).await;
    let reply = reply.map_err(|no_response| no_response.to_string())?;
    if reply.status != 200 {
        return Err(reply.summary());
    }
    read(&reply.json()).ok_or_else(|| "the status has no verdict".to_owned())
}

fn read(status: &Value) -> Option<StatedVerdict> {
    let members = status["members"].as_array()?;
    let number = |member: &Value| {
        member["name"]
            .as_str()?
            .strip_prefix("node-")?
            .parse::<usize>()
            .ok()
    };
    let number_of_id = |id: &Value| members.iter().find(|member| member["id"] == *id).and_then(number);
    let reason = |reason: &Value| {
        Some(Reason {
            code: reason["code"].as_str()?.to_owned(),
            nodes: [&reason["node"], &reason["peer"]]
                .into_iter()
                .filter_map(number_of_id)
                .collect(),
        })
    };
    let connected = members.iter().filter(|member| member["connected"] == true);
    Some(StatedVerdict {
        reasons: status["verdict"]["reasons"]
            .as_array()?
            .iter()
            .map(reason)
            .collect::<Option<_>>()?,
        connected: connected.filter_map(number).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ids_become_numbers_and_a_status_without_a_verdict_is_refused() {
        let members = json!([
            {"id": 1, "name": "node-1", "connected": true},
            {"id": 70, "name": "node-3", "connected": false},
        ]);
        assert_eq!(read(&json!({"members": members})), None);
        let reasons =
            json!([{"code": "link_down", "node": 70, "peer": 1}, {"code": "no_quorum", "node": null}]);
        let verdict = read(&json!({"members": members, "verdict": {"reasons": reasons}})).unwrap();
        let nodes: Vec<_> = verdict
            .reasons
            .iter()
            .map(|reason| reason.nodes.clone())
            .collect();
        assert_eq!((nodes, verdict.connected), (vec![vec![3, 1], vec![]], vec![1]));
    }
}

//! Waits until the name servers of a zone have the record of a challenge.

use super::{
    lookup::records_of_name,
    name_server::{NameServer, Role},
    txt_record::DnsError,
    zone::{Zone, is_authoritative},
};
use futures_util::future::join_all;
use hickory_proto::{
    op::Message,
    rr::{Name, RData, RecordType},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The longest wait for a resolver's cached response to expire. Most zones and resolvers limit negative caching to this
/// time.
const CACHE_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// Exponentially growing delays between polls, up to a deadline.
pub(crate) struct Polling {
    until: Instant,
    pause: Duration,
}

impl Polling {
    pub fn during(time: Duration) -> Self {
        Polling {
            until: Instant::now() + time,
            pause: FIRST_PAUSE,
        }
    }

    /// Sleeps until the next poll, the last of which is at the deadline. Returns `false` once the deadline has passed.
    pub async fn pause(&mut self) -> bool {
        let left = self.until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        sleep(self.pause.min(left)).await;
        self.pause = PAUSE_MAX.min(self.pause * 2);
        true
    }
}

/// Waits until every authoritative server that responds has the TXT record, and returns the record's TTL. A server that
/// does not respond is ignored, because the CA skips it too. If no authoritative server is reachable, the resolvers are
/// polled instead, and the wait is extended by the time for which they cache their first response.
pub(super) async fn wait_for_text(
    zone: &Zone<'_>,
    (name, value): (&Name, &str),
    time_max: Duration,
) -> Result<Duration, DnsError> {
    let (began, mut polling, mut has_extended) = (Instant::now(), Polling::during(time_max), false);
    loop {
        let mut responses = responses(zone, name).await;
        let lacking = responses
            .iter()
            .position(|(_, response)| ttl_of_text(response, name, value).is_none());
        let reason = match lacking.map(|at| responses.swap_remove(at)) {
            Some((Some(server), _)) => format!("{server} does not have it"),
            Some((None, response)) => {
                if !std::mem::replace(&mut has_extended, true) {
                    polling.until += cache_time(&response, name);
                }
                "the node reaches no authoritative name server, and its resolver does not have it".to_owned()
            }
            None => match responses
                .first()
                .and_then(|(_, response)| ttl_of_text(response, name, value))
            {
                Some(ttl) => return Ok(ttl),
                None => "no name server answers".to_owned(),
            },
        };
        if !polling.pause().await {
            let seconds = began.elapsed().max(time_max).as_secs();
            return Err(DnsError::Failed(format!(
                "the record {name} has not appeared within {seconds} s: {reason}"
            )));
        }
    }
}

/// Queries the TXT record at each authoritative server, and returns the responses with their servers. If the zone has
/// no reachable server, the resolvers are queried and the server is `None`.
async fn responses<'z>(zone: &'z Zone<'_>, name: &Name) -> Vec<(Option<&'z NameServer>, Message)> {
    if zone.servers.is_empty() {
        let response = zone.resolvers.query(name, RecordType::TXT).await;
        return response.map(|response| (None, response)).into_iter().collect();
    }
    let asking = zone
        .servers
        .iter()
        .map(|addresses| first_response(addresses, name));
    join_all(asking)
        .await
        .into_iter()
        .flatten()
        .map(|(server, response)| (Some(server), response))
        .collect()
}

async fn first_response<'s>(addresses: &'s [NameServer], name: &Name) -> Option<(&'s NameServer, Message)> {
    for server in addresses {
        let response = server.query(name, RecordType::TXT, Role::Authority).await;
        if let Some(response) = response.ok().filter(is_authoritative) {
            return Some((server, response));
        }
    }
    None
}

fn ttl_of_text(response: &Message, name: &Name, value: &str) -> Option<Duration> {
    let mut records = records_of_name(&response.answers, name, RecordType::TXT);
    let found = records.find(
        |record| matches!(&record.data, RData::TXT(text) if text.txt_data.concat() == value.as_bytes()),
    );
    found.map(|record| Duration::from_secs(record.ttl.into()))
}

/// Returns how long the resolver will cache this response. A negative response is cached for the TTL of the SOA record.
fn cache_time(response: &Message, name: &Name) -> Duration {
    let of_zone = response
        .authorities
        .iter()
        .filter(|record| record.record_type() == RecordType::SOA);
    let ttl_s = response
        .answers
        .iter()
        .chain(of_zone)
        .map(|record| record.ttl)
        .next();
    let time = Duration::from_secs(ttl_s.unwrap_or(0).into()).min(CACHE_WAIT_MAX);
    tracing::warn!(
        %name,
        seconds = time.as_secs(),
        "the order waits until the resolver forgets its response; dns_01.propagation_delay and follow_cnames avoid that"
    );
    time
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_poll_is_at_the_deadline() {
        for time in (0..20).map(Duration::from_secs) {
            let (began, mut polling) = (Instant::now(), Polling::during(time));
            while polling.pause().await {}
            assert_eq!(began.elapsed(), time);
        }
    }
}

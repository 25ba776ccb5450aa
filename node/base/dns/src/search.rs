//! One lookup of a host: which names and record types are queried, and how the replies become its addresses.
//!
//! A failure is no answer. If a query fails, the reply from the previous lookup takes its place. Without such a reply the
//! lookup fails too, because the next search domain could have another host of the same name.

use crate::{
    address::{AddressOrigin, ResolvedAddress, SrvRecord},
    reply::Reply,
    servers::is_refusal,
    sources::Sources,
};
use futures_util::{
    FutureExt, StreamExt,
    future::{Either, select},
    stream::{self, FuturesUnordered},
};
use hickory_resolver::{
    net::NetError,
    proto::rr::{Name, RecordType},
};
use std::{
    collections::HashMap,
    net::IpAddr,
    pin::pin,
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// The maximum number of hosts of one `SRV` name that are resolved. Each host needs a separate lookup.
const SERVICE_HOSTS_MAX: usize = 256;

/// How long the remaining queries are awaited once some addresses are known. It is longer than the timeout of a query, so
/// that the server behind a silent one has its turn.
const REMAINING_QUERIES_DELAY: Duration = Duration::from_millis(2_500);

/// How long the other address family is awaited when the reply for the preferred one is urgent (RFC 8305 §3).
const RESOLUTION_DELAY: Duration = Duration::from_millis(50);

/// Names under this domain are looked up as `SRV` first, because Consul publishes the ports of its services in those
/// records.
const CONSUL_DOMAIN: &str = ".consul";

/// The replies on which a lookup was based.
pub(crate) type Replies = HashMap<(Name, RecordType), Reply>;

#[derive(Default)]
pub(crate) struct Answer {
    /// The addresses of the preferred family, or those of the other family if there are none.
    pub addresses: Vec<ResolvedAddress>,
    /// The addresses of the other family.
    pub fallbacks: Vec<ResolvedAddress>,
    pub ttl: Duration,
    pub replies: Replies,
}

struct Search<'a> {
    sources: &'a Sources,
    /// The record types of both address families, the preferred one first.
    families: [RecordType; 2],
    previous: &'a Replies,
    /// Whether a caller waits for the lookup, as opposed to a renewal in the background.
    is_awaited: bool,
    replies: Mutex<Replies>,
    failure: &'a OnceLock<String>,
}

/// When the `SRV` records of a name are queried.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SrvUse {
    Only,
    First,
    Last,
    Never,
}

/// Resolves `host`. The answer has no addresses if the host does not exist. `failure` gets the first failed query that
/// could have changed the answer.
pub(crate) async fn find(
    host: &str,
    order: &[RecordType],
    sources: &Sources,
    previous: &Replies,
    is_awaited: bool,
    failure: &OnceLock<String>,
) -> Result<Answer, NetError> {
    // The relaxed parser accepts underscores, which container names may contain although IDNA forbids them.
    let name = Name::from_str_relaxed(host.to_ascii_lowercase())?;
    let fixed = sources.static_addresses(&name);
    if !fixed.is_empty() {
        return Ok(Answer::of(&fixed, RecordType::A, Duration::MAX));
    }
    let families = match order.iter().find(|record_type| record_type.is_ip_addr()) {
        Some(RecordType::AAAA) => [RecordType::AAAA, RecordType::A],
        _ => [RecordType::A, RecordType::AAAA],
    };
    let search = Search {
        sources,
        families,
        previous,
        is_awaited,
        replies: Mutex::default(),
        failure,
    };
    let answer = search.find_in_domains(&name, SrvUse::of(host, order)).await?;
    Ok(Answer {
        replies: search
            .replies
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner),
        ..answer
    })
}

impl SrvUse {
    /// Kong: its newer DNS client queries `SRV` only for names that start with an underscore, while the older one always
    /// does.
    fn of(host: &str, order: &[RecordType]) -> Self {
        match order {
            _ if host.starts_with('_') => SrvUse::Only,
            [] if host.trim_end_matches('.').ends_with(CONSUL_DOMAIN) => SrvUse::First,
            [RecordType::SRV, ..] => SrvUse::First,
            _ if order.contains(&RecordType::SRV) => SrvUse::Last,
            _ => SrvUse::Never,
        }
    }
}

impl Search<'_> {
    async fn find_in_domains(&self, name: &Name, srv_use: SrvUse) -> Result<Answer, NetError> {
        let names = self.sources.complete_names(name);
        // The names that the previous lookup went through are queried together, so that a slow server is awaited once.
        let was_asked = |name: &Name| self.previous.keys().any(|(asked, _)| asked == name);
        let last = names
            .iter()
            .position(|name| self.had_records(name))
            .or_else(|| names.iter().rposition(was_asked));
        let mut refusal = None;
        let (familiar, others) = names.split_at(last.map_or(0, |at| at + 1));
        for (names, at_once) in [(familiar, names.len()), (others, 1)] {
            let lookups = Vec::from_iter(names.iter().map(|name| self.find_name(name, srv_use).boxed()));
            let mut answers = stream::iter(lookups).buffered(at_once).zip(stream::iter(names));
            while let Some((answer, name)) = answers.next().await {
                match answer {
                    // A host that has just lost its addresses is left only by the next lookup, because it may have changed
                    // its address family between the two queries.
                    Ok(answer) if answer.addresses.is_empty() && !self.had_records(name) => {}
                    // A server for one zone, such as Consul's, refuses the names in all other search domains.
                    Err(error) if is_refusal(&error) => refusal = Some(error),
                    result => return result,
                }
            }
        }
        refusal.map_or_else(|| Ok(Answer::default()), Err)
    }

    async fn find_name(&self, name: &Name, srv_use: SrvUse) -> Result<Answer, NetError> {
        let first = match srv_use {
            SrvUse::Only => return self.find_service(name).await,
            SrvUse::Never => return self.find_addresses(name).await,
            SrvUse::First => self.find_service(name).await,
            SrvUse::Last => self.find_addresses(name).await,
        };
        let second = match &first {
            Ok(answer) if !answer.addresses.is_empty() => return first,
            _ if srv_use == SrvUse::First => self.find_addresses(name).await,
            _ => self.find_service(name).await,
        };
        match second {
            Ok(answer) if !answer.addresses.is_empty() => Ok(answer),
            second => first.and(second),
        }
    }

    /// Queries both address families at once.
    async fn find_addresses(&self, name: &Name) -> Result<Answer, NetError> {
        let [preferred, other] = self.families;
        let queries = (
            pin!(self.sources.servers.query(name, preferred)),
            pin!(self.sources.servers.query(name, other)),
        );
        let (first, second) = match select(queries.0, queries.1).await {
            Either::Left((first, second)) => {
                let delay = match &first {
                    Ok(reply) if self.is_urgent(name, reply) => RESOLUTION_DELAY,
                    _ => REMAINING_QUERIES_DELAY,
                };
                (first, within(delay, second).await)
            }
            Either::Right((second, first)) => (within(REMAINING_QUERIES_DELAY, first).await, second),
        };
        let is_half_known = is_half_known(&first, &second) || is_half_known(&second, &first);
        let first = self.settle(name, preferred, first, true);
        let is_decided = first
            .as_ref()
            .is_ok_and(|reply| reply.has_records() || reply.is_name_missing);
        let replies = [first, self.settle(name, other, second, !is_decided)];
        let found = || replies.iter().flatten().filter(|reply| reply.has_records());
        if let Some(used) = found().next() {
            let addresses = Vec::from_iter(found().flat_map(|reply| reply.addresses.iter().copied()));
            return Ok(Answer::of(&addresses, preferred, used.ttl));
        }
        match replies.into_iter().filter_map(Result::err).min_by_key(is_refusal) {
            Some(error) if !is_decided => Err(error),
            None if is_half_known => Err("the name servers answer for only one address family".into()),
            _ => Ok(Answer::default()),
        }
    }

    fn had_records(&self, name: &Name) -> bool {
        self.previous
            .iter()
            .any(|((asked, _), reply)| asked == name && reply.has_records())
    }

    /// Whether a reply for the preferred family decides the lookup of `name` and is either awaited or has a new address.
    fn is_urgent(&self, name: &Name, reply: &Reply) -> bool {
        match self.previous.get(&(name.clone(), self.families[0])) {
            Some(previous) if !self.is_awaited => reply
                .addresses
                .iter()
                .any(|address| !previous.addresses.contains(address)),
            _ => reply.has_records() || reply.is_name_missing,
        }
    }

    /// Records the reply to a query, or replaces a failure with the previous reply. `matters` says whether a failure
    /// makes the answer incomplete.
    fn settle(
        &self,
        name: &Name,
        record_type: RecordType,
        result: Result<Reply, NetError>,
        matters: bool,
    ) -> Result<Reply, NetError> {
        let key = (name.clone(), record_type);
        let previous = self.previous.get(&key);
        let has_failed = match &result {
            Ok(reply) => reply.is_doubtful,
            Err(error) => !is_refusal(error) || previous.is_some(),
        };
        if has_failed && matters {
            self.failure.get_or_init(|| match &result {
                Ok(_) => format!("not every server has answered the query for {record_type} {name}"),
                Err(error) => format!("the query for {record_type} {name} has failed: {error}"),
            });
        }
        let reply = match (result, previous) {
            // Only the server that had the records can say that they are gone. Another one may never have known them.
            (Ok(reply), Some(previous))
                if previous
                    .server
                    .is_some_and(|server| reply.is_doubtful && !reply.denied_by.contains(&server)) =>
            {
                previous.clone()
            }
            (Err(_), Some(previous)) => previous.clone(),
            (result, _) => result?,
        };
        self.replies
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(key, reply.clone());
        Ok(reply)
    }

    /// Resolves an `SRV` name to the addresses of its hosts. Kong: only the hosts with the best priority are used, and a
    /// host without an address is left out. A host whose lookup fails or is too slow keeps its previous addresses.
    async fn find_service(&self, name: &Name) -> Result<Answer, NetError> {
        let reply = self.sources.servers.query(name, RecordType::SRV).await;
        let Reply {
            mut services, ttl, ..
        } = self.settle(name, RecordType::SRV, reply, true)?;
        let best = services.iter().map(|(record, _)| record.priority).min();
        services.retain(|(record, _)| Some(record.priority) == best);
        services.truncate(SERVICE_HOSTS_MAX);
        let mut lookups = FuturesUnordered::new();
        for (at, (record, given)) in services.iter().enumerate() {
            lookups.push(async move { (at, self.find_host(&record.target, given).await) }.boxed());
        }
        let (mut hosts, mut has_addresses) = (HashMap::new(), false);
        let mut deadline = pin!(sleep(REMAINING_QUERIES_DELAY));
        loop {
            let next = tokio::select! {
                // Prefer an answer if the timer expires at the same moment.
                biased;
                next = lookups.next() => next,
                () = &mut deadline, if has_addresses => None,
            };
            let Some((at, host)) = next else { break };
            has_addresses |= host.as_ref().is_ok_and(|host| !host.addresses.is_empty());
            hosts.insert(at, host);
        }
        let (mut answer, mut failure) = (
            Answer {
                ttl,
                ..Answer::default()
            },
            None,
        );
        for (at, (record, _)) in services.iter().enumerate() {
            let origin = AddressOrigin::Service(SrvRecord {
                port: record.port,
                weight: record.weight,
                name: record.target.to_utf8().trim_end_matches('.').into(),
            });
            let of_service = |address: ResolvedAddress| ResolvedAddress {
                origin: origin.clone(),
                ..address
            };
            match hosts
                .remove(&at)
                .unwrap_or_else(|| Ok(self.previous_addresses(&record.target)))
            {
                Ok(host) if host.addresses.is_empty() => {}
                Ok(host) => {
                    answer.ttl = answer.ttl.min(host.ttl);
                    answer
                        .addresses
                        .extend(host.addresses.into_iter().map(of_service));
                    answer
                        .fallbacks
                        .extend(host.fallbacks.into_iter().map(of_service));
                }
                Err(error) => failure = Some(error),
            }
        }
        failure
            .filter(|_| answer.addresses.is_empty())
            .map_or(Ok(answer), Err)
    }

    /// Resolves the host that an `SRV` record names. The addresses that were `given` in the additional section come
    /// first, because some servers provide them only there.
    async fn find_host(&self, name: &Name, given: &[IpAddr]) -> Result<Answer, NetError> {
        // Kong: an `SRV` record may name an address.
        let known = match name.to_utf8().trim_end_matches('.').parse() {
            Ok(address) => vec![address],
            Err(_) if given.is_empty() => self.sources.static_addresses(name),
            Err(_) => given.to_vec(),
        };
        match known.is_empty() {
            true => self.find_addresses(name).await,
            false => Ok(Answer::of(&known, self.families[0], Duration::MAX)),
        }
    }

    /// Treats the queries for the addresses of `name` as timed out.
    fn previous_addresses(&self, name: &Name) -> Answer {
        let replies = self
            .families
            .map(|family| self.settle(name, family, Err(NetError::Timeout), true));
        let addresses = Vec::from_iter(replies.into_iter().flatten().flat_map(|reply| reply.addresses));
        Answer::of(&addresses, self.families[0], Duration::MAX)
    }
}

/// Whether one reply says that a name exists, while no server that knows the name has answered for the other family.
fn is_half_known(one: &Result<Reply, NetError>, other: &Result<Reply, NetError>) -> bool {
    one.as_ref().is_ok_and(|reply| !reply.is_name_missing)
        && other
            .as_ref()
            .ok()
            .is_none_or(|reply| reply.is_doubtful && reply.is_name_missing)
}

async fn within(
    limit: Duration,
    query: impl Future<Output = Result<Reply, NetError>>,
) -> Result<Reply, NetError> {
    timeout(limit, query).await.unwrap_or(Err(NetError::Timeout))
}

impl Answer {
    fn of(addresses: &[IpAddr], preferred: RecordType, ttl: Duration) -> Self {
        let all = addresses.iter().copied().map(ResolvedAddress::of);
        let (mut addresses, mut fallbacks): (Vec<_>, Vec<_>) =
            all.partition(|address| address.ip.is_ipv4() == (preferred == RecordType::A));
        if addresses.is_empty() {
            addresses.append(&mut fallbacks);
        }
        Answer {
            addresses,
            fallbacks,
            ttl,
            ..Answer::default()
        }
    }
}

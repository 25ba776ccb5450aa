//! Subrequests, which a plugin sends through the routes on behalf of its client. Each uses a separate in-process
//! connection to the worker, so it is validated, limited, counted and logged like any other request, and ordinary
//! requests have no extra cost.

use crate::{
    downstream::{client_io::ClientIo, http1},
    proxy::{
        access::withheld_token,
        client::{Client, ClientSource, port_connection::PortConnection, tls::TlsInfo},
        worker::Worker,
    },
};
use bytes::Bytes;
use futures_util::future::{join, ready};
use http::{Request, Response, header, uri::Authority};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use rustc_hash::FxHashMap;
use std::{
    cell::RefCell,
    fmt::Display,
    net::SocketAddr,
    rc::{Rc, Weak},
};
use tokio::{net::UnixStream, task::spawn_local};
use troop_compiled::PortNumber;
use troop_http::{
    BodyMemory, Demand,
    body_memory::{RESPONSE_COPIES, WAIT_MAX, length_up_to},
};
use troop_plugin_api::{
    Client as PluginClient, Exchange, RequestInfo, Scheme,
    gateway::{self, Gateway, Offer, Subrequest, SubrequestError, SubrequestFuture},
};
use troop_runtime::Socket;
use troop_stdx::budget::Charge;
use uuid::Uuid;

/// The maximum number of open subrequests per worker. Each takes two file descriptors, and memory for its response.
const OPEN_MAX: usize = 512;

/// Maps the connection number of each open subrequest to the id of its sender and to the token that must not reach the
/// service.
type Senders = Rc<RefCell<FxHashMap<u64, (Uuid, Option<Bytes>)>>>;

struct Subrequests {
    /// The reference is weak, because this value is thread-local and the thread outlives the worker.
    worker: Weak<Worker>,
    senders: Senders,
}

/// A guard that removes an entry from [`Senders`] when dropped, even if a plugin panics.
struct OpenSubrequest {
    senders: Senders,
    connection: u64,
}

impl Drop for OpenSubrequest {
    fn drop(&mut self) {
        self.senders.borrow_mut().remove(&self.connection);
    }
}

/// Makes `worker` available to the plugins on this thread, for subrequests and other gateway calls.
pub(crate) fn enable(worker: &Rc<Worker>) {
    gateway::set_current(Rc::new(Subrequests {
        worker: Rc::downgrade(worker),
        senders: Senders::default(),
    }));
}

impl Gateway for Subrequests {
    fn send(&self, parent: &RequestInfo<'_>, subrequest: Subrequest) -> SubrequestFuture {
        let Some(charge) = self.body_charge(parent) else {
            return Box::pin(ready(Err(broken("the worker has ended"))));
        };
        match self.connect(parent, &subrequest) {
            Ok(stream) => Box::pin(exchange(
                stream,
                subrequest.request,
                subrequest.response_max_bytes,
                BodyMemory::new(Rc::new(charge)),
            )),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }

    fn sender_of(&self, client: &PluginClient) -> Option<Uuid> {
        self.senders.borrow().get(&client.connection).map(|entry| entry.0)
    }

    fn withhold_token(&self, exchange: &mut Exchange<'_>) {
        let connection = exchange.info.client.connection;
        if let Some((_, Some(token))) = self.senders.borrow().get(&connection) {
            withheld_token::remove(token, exchange);
        }
    }

    fn offers(&self, plugin: &str, tag: &str) -> Vec<Offer> {
        let worker = self.worker.upgrade();
        worker.map_or_else(Vec::new, |worker| worker.config().instances.offers(plugin, tag))
    }

    fn body_charge(&self, request: &RequestInfo<'_>) -> Option<Charge> {
        let owner = request.service.as_ref().or(request.route.as_ref());
        let worker = self.worker.upgrade()?;
        Some(
            worker
                .body_budget
                .charge(owner.map_or(0, |owner| owner.id.as_u128())),
        )
    }

    fn is_blocked(&self, consumer: Uuid) -> bool {
        let worker = self.worker.upgrade();
        worker.is_some_and(|worker| worker.config().blocks.of_consumer(consumer).is_some())
    }

    fn is_upstream_healthy(&self, name: &str) -> Option<bool> {
        let config = self.worker.upgrade()?.config();
        let backends = config.upstreams.get(name)?.backends();
        Some(backends.has_capacity())
    }
}

impl Subrequests {
    /// Opens an in-process connection to the worker and returns its client side. The worker serves the other side until
    /// the client side is closed.
    fn connect(
        &self,
        parent: &RequestInfo<'_>,
        subrequest: &Subrequest,
    ) -> Result<UnixStream, SubrequestError> {
        if self.sender_of(&parent.client).is_some() {
            return Err(SubrequestError::Nested);
        }
        if self.senders.borrow().len() >= OPEN_MAX {
            return Err(SubrequestError::Busy);
        }
        let worker = self
            .worker
            .upgrade()
            .ok_or_else(|| broken("the worker has ended"))?;
        let (ours, theirs) = UnixStream::pair().map_err(broken)?;
        let client = Rc::new(client_like(&worker, parent, subrequest));
        let sender = (subrequest.sender, subrequest.withheld_token.clone());
        self.senders.borrow_mut().insert(client.number, sender);
        let open = OpenSubrequest {
            senders: Rc::clone(&self.senders),
            connection: client.number,
        };
        spawn_local(async move {
            http1::serve_connection(client, ClientIo::Plain(Socket::Unix(theirs))).await;
            drop(open);
        });
        Ok(ours)
    }
}

fn client_like(worker: &Rc<Worker>, parent: &RequestInfo<'_>, subrequest: &Subrequest) -> Client {
    let (config, port) = (worker.config(), PortNumber::Tcp(parent.port));
    let settings = config
        .listeners
        .ports
        .get(port)
        .map(|listener_port| listener_port.settings);
    let has_tls = match settings {
        Some(_) => parent.tls.is_some(),
        None => subrequest.scheme == Scheme::Https,
    };
    let host = subrequest.request.headers().get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let sni = host.as_ref().map(Authority::host).filter(|_| has_tls);
    let tls = has_tls.then(|| TlsInfo {
        protocol: match parent.tls {
            Some(tls) if tls.protocol == "TLSv1.2" => "TLSv1.2",
            _ => "TLSv1.3",
        },
        // Nothing is encrypted within the process.
        cipher: "NONE",
        sni: sni.map(str::to_owned),
        http2: false,
        asked_for_certificate: true,
        certificates: parent.tls.map_or_else(Vec::new, |tls| tls.certificates.to_vec()),
    });
    let address = parent.client.address.ip();
    let source = ClientSource {
        address: address.map(|address| SocketAddr::new(address, parent.peer.port)),
        forwarded_address: None,
        permit: None,
        slot: worker.admission.connections.add(),
    };
    let (listener, mut number) = (parent.client.listener, worker.next_connection());
    // Skip connection numbers until one gets the same configuration as the parent request during a roll-out. On
    // average, at least every tenth number does.
    let of_parent = config.share_of(parent.client.connection, parent.client.request);
    while config.share_of(number, 1).is_some() != of_parent.is_some() {
        number = worker.next_connection();
    }
    let mut client = Client::new(Rc::clone(worker), source, listener, tls, number);
    client.mark_as_subrequest();
    client.withheld_token = subrequest.withheld_token.clone().map(Box::new);
    match settings {
        // The certificate counts as not yet verified, because the host may belong to a different listener than the
        // parent request's.
        Some(settings) => client.on_port(settings, PortConnection::new(port, sni, None)),
        None => client,
    }
}

async fn exchange(
    stream: UnixStream,
    request: Request<Bytes>,
    max_bytes: usize,
    mut memory: BodyMemory,
) -> Result<Response<Bytes>, SubrequestError> {
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let receiving = async move {
        let response = sender.send_request(request.map(Full::new)).await;
        let (head, mut body) = response.map_err(broken)?.into_parts();
        let mut whole = Vec::new();
        let length = length_up_to(body.size_hint().exact(), max_bytes);
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(broken)?.into_data().unwrap_or_default();
            if whole.len() + data.len() > max_bytes {
                return Err(SubrequestError::TooLarge(max_bytes));
            }
            let demand = Demand {
                bytes: whole.len() + data.len(),
                length,
                copies: RESPONSE_COPIES,
                wait_max: WAIT_MAX,
            };
            if !memory.reserve(demand).await {
                return Err(broken("the node is short of memory"));
            }
            whole.extend_from_slice(&data);
        }
        Ok(Response::from_parts(head, memory.attach(Bytes::from(whole))))
    };
    // The connection ends when `sender` and the response body are dropped.
    join(receiving, connection).await.0
}

fn broken(reason: impl Display) -> SubrequestError {
    SubrequestError::Broken(reason.to_string())
}

//! A store in memory with the servers around it, and gateways that serve it.

use rustls::{ClientConfig, pki_types::ServerName};
use serde_json::Value;
use std::{
    cell::Cell,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::TlsConnector;
use troop_catalog::{Catalog, PreparedWrite, Selector};
use troop_gateway::{DnsOptions, Gateway, GatewayOptions, KeyFiles, ListenOptions, Plugins, TlsOptions};
use troop_schema::{Flavor, WriteContext};
use troop_stdx::PemSource;
use troop_store::{Key, MemoryStore, Op, Outcome, RequestId, Store, Txn, read};
use troop_test_kit::{origin::Origin, raw_client::TIMEOUT, tls_files::TlsFiles};
use uuid::Uuid;

const NOW_MS: u64 = 1_700_000_000_000;

pub struct Cluster {
    pub store: Arc<MemoryStore>,
    pub origins: [Origin; 2],
    /// It has the certificates `default`, `0` and `1`.
    pub files: TlsFiles,
    name_server: SocketAddr,
    writes: Cell<u64>,
}

impl Cluster {
    pub async fn new() -> Self {
        let files = TlsFiles::make();
        for name in ["default", "0", "1"] {
            files.add(name, &format!("{name}.test"));
        }
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a socket");
        let name_server = socket.local_addr().expect("an address");
        tokio::spawn(know_no_name(socket));
        Cluster {
            store: Arc::new(MemoryStore::new()),
            origins: ["0", "1"].map(Origin::start),
            files,
            name_server,
            writes: Cell::new(0),
        }
    }

    /// Starts a gateway from the state that the store has now.
    pub async fn start(&self, plugins: Plugins, router_flavor: Flavor) -> Node {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let own = KeyFiles {
            certificate: PemSource::File(self.files.path("default.pem")),
            key: PemSource::File(self.files.path("default.key")),
        };
        let options = GatewayOptions {
            listeners: vec![ListenOptions::plain(any_port), ListenOptions::tls(any_port)],
            router_flavor,
            tls: TlsOptions {
                certificates: vec![own],
                ..TlsOptions::default()
            },
            resolves_for_process: true,
            dns: DnsOptions {
                name_servers: vec![self.name_server],
                ..DnsOptions::default()
            },
            ..GatewayOptions::default()
        };
        let store = Arc::clone(&self.store) as Arc<dyn Store>;
        let gateway = Gateway::start(
            options,
            troop_gateway::ConfigStore::alone(self.store.clone()),
            Arc::new(plugins),
        )
        .await;
        Node {
            gateway: gateway.expect("a gateway"),
            store,
        }
    }

    /// Writes an entity as `PUT` does. Returns the stored record, or `None` if the write is refused.
    pub fn put(&self, catalog: &Catalog, entity: &str, id: Uuid, body: &Value) -> Option<Value> {
        let mut random = || *Uuid::from_u128(u128::from(self.writes.get()) << 64).as_bytes();
        let mut context = WriteContext::new(NOW_MS + self.writes.get(), &mut random);
        let body = body.as_object().cloned().expect("an object");
        let prepared = read(&*self.store, |view| {
            catalog.upsert(view, entity, &Selector::Id(id), body, &mut context)
        });
        self.apply(prepared.ok()?).then(|| self.stored(entity, id))?
    }

    pub fn delete(&self, catalog: &Catalog, entity: &str, id: Uuid) -> bool {
        let prepared = read(&*self.store, |view| {
            catalog.delete(view, entity, &Selector::Id(id), NOW_MS)
        });
        prepared
            .ok()
            .flatten()
            .is_some_and(|prepared| self.apply(prepared))
    }

    pub fn stored(&self, entity: &str, id: Uuid) -> Option<Value> {
        let row = read(&*self.store, |view| view.get(&Key::record(entity, id.as_bytes())));
        Some(serde_json::from_slice(&row.expect("a store")?.value).expect("JSON"))
    }

    /// Applies operations that no catalog has checked.
    pub fn commit(&self, ops: Vec<Op>) {
        assert!(self.apply(PreparedWrite {
            ops,
            ..PreparedWrite::of_record(Default::default())
        }));
    }

    fn apply(&self, prepared: PreparedWrite) -> bool {
        let sequence = self.writes.get() + 1;
        self.writes.set(sequence);
        let txn: Txn = prepared.into_txn(RequestId { client: 1, sequence }, NOW_MS, "test");
        matches!(self.store.apply(&txn), Ok(Outcome::Applied(_)))
    }
}

/// Answers every DNS query with "no such name".
async fn know_no_name(socket: UdpSocket) {
    let mut message = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut message).await {
        (message[2], message[3]) = (0x81, 0x83);
        let _ = socket.send_to(&message[..length], client).await;
    }
}

pub struct Node {
    pub gateway: Gateway,
    store: Arc<dyn Store>,
}

impl Node {
    pub fn catalog(&self) -> Arc<Catalog> {
        self.gateway.status().plugins().catalog().load()
    }

    /// Waits until the gateway serves all that was written. Writes since the last call reach it together.
    pub async fn catch_up(&self) {
        let (revision, mut served) = (*self.store.applied().borrow(), self.gateway.served());
        let reached = tokio::time::timeout(TIMEOUT, served.wait_for(|now| *now >= revision)).await;
        reached.expect("served in time").expect("a gateway");
    }

    pub fn address(&self, listener: usize) -> SocketAddr {
        self.gateway.addresses()[listener]
            .address
            .ip()
            .expect("an address")
    }

    /// What a client gets for a server name; `None` if the handshake fails.
    pub async fn certificate(&self, name: &str) -> Option<Vec<u8>> {
        let config = ClientConfig::builder_with_provider(Arc::new(troop_client::tls_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .dangerous()
            .with_custom_certificate_verifier(troop_client::no_verification())
            .with_no_client_auth();
        let stream = TcpStream::connect(self.address(1)).await.expect("a connection");
        let name = ServerName::try_from(name.to_owned()).expect("a name");
        let stream = TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .ok()?;
        Some(stream.get_ref().1.peer_certificates()?.first()?.to_vec())
    }

    pub async fn stop(self) {
        self.gateway.join(Duration::ZERO).await;
    }
}

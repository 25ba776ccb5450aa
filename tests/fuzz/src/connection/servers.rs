//! A gateway with one worker and the route `/echo`, and its backend. Both run until the process ends.

use super::message::Message;
use serde_json::json;
use std::{
    io::{BufReader, Write},
    net::{TcpListener, TcpStream},
    os::unix::net::UnixStream,
    path::PathBuf,
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};
use tokio::runtime::Builder;
use troop_catalog::Catalog;
use troop_gateway::{Gateway, GatewayOptions, Limits, ListenOptions, Plugins};
use troop_schema::{Registry, WriteContext};
use troop_stdx::ListenAddr;
use troop_store::{MemoryStore, Outcome, RequestId, Txn, read};
use uuid::Uuid;

/// In the path of requests that the backend must not get as a whole.
pub const NEVER_FORWARDED: &str = "never";

/// A gateway that is silent for so long hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

static SOCKET: LazyLock<PathBuf> = LazyLock::new(start);

/// Over a unix socket: TCP would run out of ports, and its reset discards responses.
pub fn connect() -> BufReader<UnixStream> {
    let stream = UnixStream::connect(&*SOCKET).expect("a connection");
    stream.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout");
    BufReader::new(stream)
}

fn start() -> PathBuf {
    let backend = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = backend.local_addr().expect("an address").port();
    thread::spawn(move || {
        for stream in backend.incoming() {
            thread::spawn(move || echo(&stream.expect("a connection")));
        }
    });
    let path = std::env::temp_dir().join(format!("troop-fuzz-{:x}", Uuid::new_v4().as_fields().0));
    let options = GatewayOptions {
        listeners: vec![ListenOptions::plain(ListenAddr::Unix(path.clone()))],
        // A stalled machine must not change a response.
        limits: Limits {
            head_timeout: READ_TIMEOUT * 2,
            first_byte_timeout: READ_TIMEOUT * 2,
            rate_min_bytes: 0,
            overload_lag: None,
            ..Limits::default()
        },
        ..GatewayOptions::default()
    };
    let registry = Arc::new(Registry::new(Vec::new()).expect("a registry"));
    let store = Arc::new(configuration(&Catalog::new(Arc::clone(&registry)), port));
    let plugins = Arc::new(Plugins::new(registry, Vec::new()));
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let gateway = runtime
        .block_on(Gateway::start(
            options,
            troop_gateway::ConfigStore::alone(store),
            plugins,
        ))
        .expect("a gateway");
    std::mem::forget((gateway, runtime));
    path
}

fn configuration(catalog: &Catalog, port: u16) -> MemoryStore {
    let (store, id) = (MemoryStore::new(), Uuid::new_v4());
    // A retry would hide an upstream connection that is out of step.
    let service = json!({"id": id, "host": "127.0.0.1", "port": port, "retries": 0});
    let route = json!({"service": {"id": id}, "paths": ["/echo"], "strip_path": false});
    for (sequence, entity, body) in [(1, "services", service), (2, "routes", route)] {
        let body = body.as_object().cloned().expect("an object");
        let mut random = || Uuid::new_v4().into_bytes();
        let mut context = WriteContext::new(1_700_000_000_000, &mut random);
        let write =
            read(&store, |view| catalog.insert(view, entity, body, &mut context)).expect("a valid entity");
        let outcome = store.apply(&Txn {
            request: RequestId { client: 1, sequence },
            guards: write.guards,
            ops: write.ops,
            ensures: write.ensures,
            stamped_at_ms: 1,
            actor: "fuzz".into(),
        });
        assert!(matches!(outcome, Ok(Outcome::Applied(_))));
    }
    store
}

/// Returns each body in the framing that the path names.
fn echo(mut stream: &TcpStream) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut input = BufReader::new(stream);
    loop {
        let Message { head, body } = Message::read(&mut input, false)?;
        let (line, length) = (&head[0], body.len());
        assert!(!line.contains(NEVER_FORWARDED), "{head:?}");
        let closes = line.contains("/close ");
        let (framing, body) = if closes {
            ("Connection: close".to_owned(), body)
        } else if line.contains("/chunked ") {
            (
                "Transfer-Encoding: chunked".to_owned(),
                Message::chunks(&body, "0\r\n\r\n"),
            )
        } else {
            (format!("Content-Length: {length}"), body)
        };
        let start = format!("HTTP/1.1 200 OK\r\nX-Request: {line}, {length}\r\n{framing}\r\n\r\n");
        stream.write_all(start.as_bytes()).ok()?;
        if !line.starts_with("HEAD ") {
            stream.write_all(&body).ok()?;
        }
        if closes {
            return Some(());
        }
    }
}

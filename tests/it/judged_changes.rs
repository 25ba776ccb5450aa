//! One table of changes under real requests. No harmful one passes a guard or a roll-out, and no harmless one is undone
//! because its backend fails at the same time.

mod backends;

use Expected::{Innocent, Refused, Revoked, Undone, Unused};
use rustls::{ClientConfig, ClientConnection, StreamOwned, client::Resumption, pki_types::ServerName};
use serde_json::{Value, json};
use std::{
    io,
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};
use troop_tests::{
    admin::Admin,
    background::while_repeating,
    deadline::{DEADLINE, eventually},
    listener::Listener,
    node::Node,
    ports,
    tls_files::TlsFiles,
    wire::{self, Request},
};

#[derive(Clone, Copy)]
enum Expected {
    /// With a part of the reason.
    Undone(&'static str),
    /// A guard undoes it, and a roll-out asks about it. The text is a part of the reason.
    Refused(&'static str),
    /// Its backend fails right after it.
    Innocent,
    /// The errors are seen. They make a roll-out ask, and make a guard undo nothing.
    Revoked,
    /// No request reaches it, so it passes and says so.
    Unused,
}

/// A name, a request to the Admin API with its body, and the result. `@` stands for the name, which the row's upstream,
/// service and route have; [`Scene::filled`] has the other variables.
type Row = (&'static str, &'static str, &'static str, Expected);

#[rustfmt::skip]
const CHANGES: &[Row] = &[
    ("hanging", "PATCH /services/@", r#"{"url": "http://$hanging"}"#, Undone("route hanging")),
    ("half-hanging", "POST /upstreams/@/targets", r#"{"target": "$hanging"}"#, Undone("")),
    ("unfinished", "PATCH /services/@", r#"{"path": "/unfinished"}"#, Undone("waited over")),
    ("slow", "PATCH /services/@", r#"{"path": "/slow"}"#, Undone("waited over")),
    ("broken", "PATCH /services/@", r#"{"path": "/broken"}"#, Undone("broken body")),
    ("moved", "PATCH /services/@", r#"{"path": "/moved"}"#, Refused("were redirected")),
    ("websocket", "PATCH /services/@", r#"{"path": "/plain"}"#, Undone("refused a WebSocket")),
    ("dead", "PATCH /services/@", r#"{"url": "http://$dead"}"#, Undone("got 502")),
    ("dead-target", "POST /upstreams/@/targets", r#"{"target": "$dead", "weight": 900}"#, Undone("got 502")),
    ("wrong-path", "PATCH /services/@", r#"{"path": "/missing"}"#, Undone("got 404")),
    ("locked", "POST /routes/@/plugins", r#"{"name": "basic-auth"}"#, Refused("got 401")),
    ("unrouted", "PATCH /routes/@", r#"{"paths": ["/b"]}"#, Refused("route")),
    ("typo", "PATCH /routes/@", r#"{"paths": ["/b"]}"#, Refused("route")),
    ("taken", "POST /services/missing/routes", r#"{"hosts": ["@"], "paths": ["/a/1"]}"#, Refused("404")),
    ("rare", "POST /services/@/plugins", r#"{"name": "request-termination", "config": {"trigger": "rare"}}"#, Undone("route seldom")),
    ("certificate", "PATCH /certificates/@", r#"{"cert": $cert, "key": $key}"#, Refused("TLS handshakes")),
    ("grpc-head", "PATCH /services/@", r#"{"url": "grpc://$head"}"#, Undone("gRPC error")),
    ("grpc-trailers", "PATCH /services/@", r#"{"url": "grpc://$trailers"}"#, Undone("gRPC error")),
    ("tcp", "PATCH /services/@", r#"{"url": "tcp://$dead"}"#, Undone("TCP sessions")),
    ("probe", "PATCH /upstreams/@", r#"{"healthchecks": {"active": {"http_path": "/missing", "healthy": {"interval": 1}, "unhealthy": {"http_failures": 200}}}}"#, Undone("responds with 404")),
    ("cors", "POST /routes/@/plugins", r#"{"name": "cors", "config": {"origins": ["https://b.test"]}}"#, Refused("CORS")),
    ("throwing", "POST /routes/@/plugins", r#"{"name": "pre-function", "config": {"access": ["assert(math.random() > 0.2)"]}}"#, Undone("pre-function fails")),
    ("revoked", "DELETE /consumers/@/key-auth/@", "{}", Revoked),
    ("tagged", "PATCH /routes/@", r#"{"tags": ["a"]}"#, Innocent),
    ("timeout", "PATCH /services/@", r#"{"read_timeout": 50000}"#, Innocent),
    ("limited", "POST /routes/@/plugins", r#"{"name": "request-size-limiting"}"#, Innocent),
    ("consumer", "POST /consumers", r#"{"username": "@"}"#, Innocent),
];
/// It harms all rows beside it.
#[rustfmt::skip]
const SPINNING: Row = ("spinning", "POST /routes/@/plugins", r#"{"name": "pre-function", "config": {"access": ["while true do end"]}}"#, Undone(""));

const FAILING_CODE: &str = r#"{"files": {
    "handler.lua": "return { PRIORITY = 1, VERSION = '1.0.0', access = function() kong.response.exit(503) end }",
    "schema.lua": "return { name = '@', fields = { { config = { type = 'record', fields = {} } } } }"
}}"#;

/// Of each row. They wait for their responses, so a backend that hangs gets only so many requests.
const CLIENTS: usize = 8;
/// Requests of a row before a guarded change.
const BASELINE: usize = 100;

#[test]
fn guards_undo_the_harmful_changes_and_no_others() {
    let (_node, scene) = Scene::start(CHANGES, "guard");
    thread::scope(|scope| {
        for row in CHANGES {
            let scene = &scene;
            scope.spawn(move || scene.check(row));
        }
    });
}

#[test]
fn a_guard_undoes_a_change_that_keeps_the_workers_busy() {
    let (_node, scene) = Scene::start(&[SPINNING], "guard");
    scene.check(&SPINNING);
}

#[test]
fn rollouts_abort_the_harmful_changes_and_no_others_1() {
    roll_out(0);
}

#[test]
fn rollouts_abort_the_harmful_changes_and_no_others_2() {
    roll_out(1);
}

#[test]
fn rollouts_abort_the_harmful_changes_and_no_others_3() {
    roll_out(2);
}

#[test]
fn rollouts_abort_the_harmful_changes_and_no_others_4() {
    roll_out(3);
}

#[test]
fn a_single_node_tries_code_on_a_share_of_its_requests() {
    let rows: [Row; 3] = [
        (
            "uploaded",
            "PUT /troop/plugins/@",
            FAILING_CODE,
            Undone("got 503"),
        ),
        ("unused", "PUT /troop/plugins/@", FAILING_CODE, Unused),
        SPINNING,
    ];
    let (_node, scene) = Scene::start(&rows, "rollout");
    rows.iter().for_each(|row| scene.check(row));
}

/// A cluster has one roll-out at a time, so four nodes share the rows.
fn roll_out(part: usize) {
    // It might have caused the incident, so a guard would undo it.
    let other_path: Row = ("other-path", "PATCH /services/@", r#"{"path": "/b"}"#, Innocent);
    let rows: Vec<Row> = CHANGES
        .iter()
        .copied()
        .chain([other_path])
        .skip(part)
        .step_by(4)
        .collect();
    let (_node, scene) = Scene::start(&rows, "rollout");
    rows.iter().for_each(|row| scene.check(row));
}

struct Scene {
    /// The argument of the changes: `guard` or `rollout`.
    kind: &'static str,
    admin: Admin,
    /// For HTTP, HTTPS and TCP.
    ports: [SocketAddr; 3],
    files: TlsFiles,
    tls: Arc<ClientConfig>,
    backends: [(&'static str, Listener); 4],
    dead: SocketAddr,
}

impl Scene {
    fn start(rows: &[Row], kind: &'static str) -> (Node, Scene) {
        let [plain, secure, tcp, dead] = [(); 4].map(|()| ports::free());
        let (proxy, stream) = (format!("{plain}, {secure} ssl"), tcp.to_string());
        let node = Node::single(&[("proxy_listen", &proxy), ("stream_listen", &stream)]);
        let files = TlsFiles::make();
        files.add("right", "certificate");
        files.add("wrong", "other");
        let mut tls = files.client_config();
        tls.resumption = Resumption::disabled();
        let scene = Scene {
            kind,
            admin: node.admin(),
            ports: [plain, secure, tcp],
            files,
            tls: Arc::new(tls),
            backends: [
                ("$good", backends::http(Arc::default())),
                ("$hanging", backends::hanging()),
                ("$head", backends::grpc(false)),
                ("$trailers", backends::grpc(true)),
            ],
            dead,
        };
        let missing = json!({"name": "missing", "url": scene.filled("http://$good/missing", "")});
        scene.admin.post("/services", &missing).expecting(201);
        for (name, ..) in rows {
            scene.publish(name);
        }
        (node, scene)
    }

    fn publish(&self, name: &str) {
        let post =
            |path: &str, body: Value| _ = self.admin.post(&path.replace('@', name), &body).expecting(201);
        let (protocol, route) = match name {
            "tcp" => (
                "tcp",
                json!({"protocols": ["tcp"], "destinations": [{"port": self.ports[2].port()}]}),
            ),
            _ => ("http", json!({"name": name, "hosts": [name], "paths": ["/a"]})),
        };
        post("/upstreams", json!({"name": name}));
        post(
            "/services",
            json!({"name": name, "protocol": protocol, "host": name, "retries": 0}),
        );
        post("/services/@/routes", route);
        match name {
            "typo" => post(
                "/services/missing/routes",
                json!({"hosts": [name], "paths": ["/"]}),
            ),
            "rare" => post(
                "/services/@/routes",
                json!({"name": "seldom", "hosts": [name], "paths": ["/seldom"]}),
            ),
            "certificate" => {
                let [cert, key] = ["right.pem", "right.key"].map(|file| self.files.read(file));
                post("/certificates", json!({"cert": cert, "key": key, "snis": [name]}));
            }
            "uploaded" | "unused" => {
                let code = self
                    .filled(FAILING_CODE, name)
                    .replace("kong.response.exit(503)", "");
                let code: Value = serde_json::from_str(&code).expect("JSON");
                self.admin
                    .put(&format!("/troop/plugins/{name}"), &code)
                    .expecting(201);
                // The requests of the other row do not go there.
                post("/routes/uploaded/plugins", json!({"name": name}));
            }
            "cors" => post("/services/@/plugins", json!({"name": "cors"})),
            "revoked" => {
                post("/consumers", json!({"username": name}));
                post("/consumers/@/key-auth", json!({"key": name}));
                post("/routes/@/plugins", json!({"name": "key-auth"}));
            }
            _ => {}
        }
    }

    fn filled(&self, text: &str, name: &str) -> String {
        let mut text = text.replace('@', name).replace("$dead", &self.dead.to_string());
        for (variable, backend) in &self.backends {
            text = text.replace(*variable, &backend.address().to_string());
        }
        let quoted = |file: &str| json!(self.files.read(file)).to_string();
        text.replace("$cert", &quoted("wrong.pem"))
            .replace("$key", &quoted("wrong.key"))
    }

    fn check(&self, &(name, request, body, expected): &Row) {
        let incident = Arc::new(AtomicBool::new(false));
        let backend = backends::http(Arc::clone(&incident));
        let target = json!({"target": backend.address().to_string()});
        self.admin
            .post(&format!("/upstreams/{name}/targets?wait=all"), &target)
            .expecting(201);
        let (is_guard, sent) = (self.kind == "guard", &AtomicUsize::new(0));
        let client = move || {
            // What clients get is for the node to find out.
            _ = self.send(name, sent.fetch_add(1, Relaxed));
            // A roll-out begins with a tenth of the requests, and runs alone.
            thread::sleep(Duration::from_millis(if is_guard { 400 } else { 80 }));
        };
        let guard = while_repeating([client; CLIENTS], || {
            eventually(DEADLINE, "the route has had requests", || {
                let count = sent.load(Relaxed);
                (count > BASELINE).then_some(()).ok_or(count)
            });
            let time = if matches!(expected, Innocent | Unused) {
                "5s"
            } else {
                "2m"
            };
            let request = self.filled(&format!("{request}?{}={time}", self.kind), name);
            let (method, path) = request.split_once(' ').expect("a method and a path");
            let body: Value = serde_json::from_str(&self.filled(body, name)).expect("JSON");
            let made = self.admin.send(&Request::new(method, path).json(&body));
            incident.store(matches!(expected, Innocent), Relaxed);
            self.decided(name, made.required_header("X-Troop-Guard"))
        });
        let is_right = match expected {
            Undone(reason) => guard["state"] == "undone" && guard["reason"].to_string().contains(reason),
            Revoked if !is_guard => guard["reason"].to_string().contains("are still valid"),
            Refused(reason) if is_guard => {
                guard["state"] == "undone" && guard["reason"].to_string().contains(reason)
            }
            Refused(_) => guard["rollout"]["advice"] == "undo" && guard["rollout"]["stages"] == json!([]),
            Revoked => guard["state"] == "pending",
            Unused => {
                guard["state"] != "undone" && guard["reason"].to_string().contains("the code of unused")
            }
            Innocent => guard["state"] != "undone" && guard["state"] != "undo_failed",
        };
        assert!(is_right, "{name}: {guard}");
    }

    /// The guard when it has ended, or has left the decision to its author.
    fn decided(&self, name: &str, revision: &str) -> Value {
        let path = format!("/troop/guards/{revision}");
        eventually(DEADLINE, name, || {
            thread::sleep(Duration::from_millis(500));
            let guard = self.admin.get(&path).json();
            let is_revoked = guard["reason"].to_string().contains("never bring a revoked");
            // A roll-out would wait for minutes for an incident to end.
            let is_overdue = guard["remaining_seconds"] == 0 && guard["rollout"].is_object();
            if is_revoked || is_overdue || guard["rollout"]["needs_confirmation"] == true {
                self.admin.post(&format!("{path}/undo"), &json!({}));
            } else if !guard["ended_revision"].is_u64() {
                return Err(guard);
            }
            Ok(guard)
        })
    }

    fn send(&self, name: &str, number: usize) -> io::Result<()> {
        let path = if name == "rare" && number.is_multiple_of(7) {
            "/seldom?rare=1"
        } else {
            "/a/1"
        };
        let mut request = Request::get(path).header("Host", name).header("apikey", name);
        if name == "cors" {
            request = request.header("Origin", "https://a.test");
        }
        if name == "websocket" {
            request = request
                .header("Connection", "upgrade")
                .header("Upgrade", "websocket");
        }
        let address = match name {
            "certificate" => self.ports[1],
            "tcp" => self.ports[2],
            _ => self.ports[0],
        };
        let stream = TcpStream::connect(address)?;
        // Longer than the judge waits for a request that hangs.
        stream.set_read_timeout(Some(Duration::from_secs(12)))?;
        if name != "certificate" {
            return wire::send_over(stream, address, &request).map(drop);
        }
        let server = ServerName::try_from("certificate").map_err(io::Error::other)?;
        let session = ClientConnection::new(Arc::clone(&self.tls), server).map_err(io::Error::other)?;
        wire::send_over(StreamOwned::new(session, stream), address, &request).map(drop)
    }
}

//! Tests over real connections, including servers that die, hang, come back or send invalid data.

use super::*;
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::{Instant, sleep},
};
use troop_plugins_testing::TestTasks;
use troop_test_kit::redis::Redis;

/// The deadline for all waits in these tests. It is generous, so that they also pass on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

fn server(port: u16, changes: Value) -> RedisServer {
    let mut redis = json!({ "host": "127.0.0.1", "port": port, "timeout": 10_000, "database": 0 });
    redis
        .as_object_mut()
        .expect("an object")
        .extend(changes.as_object().cloned().expect("an object"));
    let config = json!({ "redis": redis });
    RedisServer::configure(config.as_object().expect("an object")).expect("a configuration")
}

fn client(port: u16, changes: Value) -> Arc<RedisClient> {
    let tasks = Arc::new(TestTasks::default()) as Arc<dyn BackgroundTasks>;
    RedisClients::default().client(server(port, changes), &tasks)
}

fn increment(key: &str) -> Cmd {
    let mut command = redis::cmd("INCR");
    command.arg(key);
    command
}

/// Repeats a command until it succeeds.
async fn until_answered(client: &RedisClient) -> i64 {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match client.query(&increment("a")).await {
            Ok(count) => return count,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn an_external_only_instance_shares_no_client_and_reaches_no_local_server() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let confined = troop_client::Egress::ExternalOnly.scope(|| server(port, json!({})));
    assert!(confined != server(port, json!({})));
    let address = topology::Address {
        host: "127.0.0.1".into(),
        port,
    };
    for login in [
        confined.sentinel_login(),
        confined.primary_login(),
        confined.member_login(),
        confined.login,
    ] {
        let connected = tokio::time::timeout(PATIENCE, login.connect(&address)).await;
        let error = connected.expect("a result").map(drop).expect_err("refused");
        assert!(error.to_string().contains("only local addresses"), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn many_commands_share_one_connection() {
    let redis = Redis::start(&[]);
    let client = client(redis.port, json!({}));
    let counted = futures_util::future::join_all((0..100).map(|_| {
        let client = Arc::clone(&client);
        async move { client.query::<i64>(&increment("a")).await.expect("a reply") }
    }));
    let mut counted = counted.await;
    counted.sort_unstable();
    assert_eq!(counted, (1..=100).collect::<Vec<_>>());
    let clients: String = client
        .query(redis::cmd("CLIENT").arg("LIST"))
        .await
        .expect("a list");
    assert_eq!(clients.lines().count(), 1, "{clients}");
}

#[tokio::test]
async fn instances_with_the_same_settings_share_a_client() {
    let clients = RedisClients::default();
    let tasks = Arc::new(TestTasks::default()) as Arc<dyn BackgroundTasks>;
    let first = clients.client(server(1, json!({})), &tasks);
    assert!(Arc::ptr_eq(&first, &clients.client(server(1, json!({})), &tasks)));
    assert!(!Arc::ptr_eq(
        &first,
        &clients.client(server(1, json!({"database": 2})), &tasks)
    ));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn users_passwords_and_databases_are_used() {
    let acl = [
        "--requirepass",
        "pw",
        "--user",
        "anna",
        "on",
        ">secret",
        "~*",
        "+@all",
    ];
    let redis = Redis::start(&acl);
    for (changes, fits) in [
        (json!({"password": "pw", "database": 3}), true),
        (json!({"username": "anna", "password": "secret"}), true),
        (json!({"username": "anna", "password": "pw"}), false),
        (json!({}), false),
    ] {
        let result: Result<i64, _> = client(redis.port, changes.clone()).query(&increment("a")).await;
        assert_eq!(result.is_ok(), fits, "{changes}");
        let text = result
            .map(|count| count.to_string())
            .unwrap_or_else(|error| error.to_string());
        assert!(!text.contains("secret") && !text.contains("pw"), "{text}");
        if fits {
            assert_eq!(
                text, "1",
                "each database and each user of it has its own keys: {changes}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_died_is_found_again() {
    let mut redis = Redis::start(&[]);
    let client = client(redis.port, json!({}));
    assert_eq!(until_answered(&client).await, 1);
    redis.kill();
    let failed = client.query::<i64>(&increment("a")).await;
    assert!(failed.is_err(), "{failed:?}");
    redis.restart();
    assert_eq!(until_answered(&client).await, 1, "it lost its data");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_hangs_delays_one_timeout_only() {
    let redis = Redis::start(&[]);
    let client = client(redis.port, json!({"timeout": 500}));
    until_answered(&client).await;
    redis.freeze();
    let started = Instant::now();
    let first = client.query::<i64>(&increment("a")).await;
    assert!(matches!(first, Err(RedisFailure::Timeout { .. })), "{first:?}");
    assert!(started.elapsed() >= Duration::from_millis(500));
    let deadline = Instant::now() + PATIENCE;
    while !client.is_down() {
        assert!(Instant::now() < deadline);
        sleep(Duration::from_millis(1)).await;
    }
    let next = client.query::<i64>(&increment("a")).now_or_never();
    assert!(
        matches!(next, Some(Err(RedisFailure::Unavailable { .. }))),
        "{next:?}"
    );
    redis.thaw();
    until_answered(&client).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_became_a_replica_is_left() {
    let redis = Redis::start(&[]);
    let client = client(redis.port, json!({}));
    until_answered(&client).await;
    let mut ask = redis::cmd("CLIENT");
    ask.arg("ID");
    let before: i64 = client.query(&ask).await.expect("a number");
    redis.command(&["REPLICAOF", "127.0.0.1", "1"]);
    let refused = client.query::<i64>(&increment("a")).await;
    assert!(
        matches!(refused, Err(RedisFailure::Command { .. })),
        "{refused:?}"
    );
    redis.command(&["REPLICAOF", "NO", "ONE"]);
    let deadline = Instant::now() + PATIENCE;
    while client.query(&ask).await.is_ok_and(|id: i64| id == before) || client.is_down() {
        assert!(Instant::now() < deadline, "it is the same connection");
        sleep(Duration::from_millis(10)).await;
    }
    until_answered(&client).await;
}

#[tokio::test]
async fn refused_commands_are_reported_once_a_minute() {
    let client = client(1, json!({}));
    let due = [1_000, 1_059, 1_060, 1_061, 1_200].map(|now_s| client.is_report_due(now_s));
    assert_eq!(due, [true, false, true, false, true]);
}

#[tokio::test]
async fn a_server_that_sends_without_end_is_left() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let client = client(port, json!({}));
    let (mut stream, _) = listener.accept().await.expect("a connection");
    let mut read = [0; 64];
    assert!(stream.read(&mut read).await.expect("a command") > 0);
    stream.write_all(b"$1000000000\r\n").await.expect("sent");
    let chunk = vec![b'x'; 64 * 1024];
    let mut sent = 0;
    while stream.write_all(&chunk).await.is_ok() {
        sent += chunk.len();
        assert!(sent < 100 << 20, "it reads everything");
    }
    assert!(client.query::<i64>(&increment("a")).await.is_err());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_certificate_is_verified_if_that_is_configured() {
    let key = rcgen::generate_simple_self_signed(["redis.test".to_owned()]).expect("a certificate");
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("a file");
        path.to_str().expect("text").to_owned()
    };
    let (certificate, key) = (
        write("crt", key.cert.pem()),
        write("key", key.signing_key.serialize_pem()),
    );
    let port = troop_test_kit::ports::free().port();
    let tls_port = port.to_string();
    let arguments = [
        "--tls-port",
        &tls_port,
        "--tls-cert-file",
        &certificate,
        "--tls-key-file",
        &key,
        "--tls-ca-cert-file",
        &certificate,
        "--tls-auth-clients",
        "no",
    ];
    let _redis = Redis::start(&arguments);
    let tls = |verify: Option<bool>| json!({"ssl": true, "ssl_verify": verify, "server_name": "redis.test"});
    // Redis opens its TLS port after its plaintext port, so the first attempts may fail.
    assert_eq!(until_answered(&client(port, tls(Some(false)))).await, 1);
    for verify in [Some(true), None] {
        let refused = client(port, tls(verify)).query::<i64>(&increment("a")).await;
        assert!(refused.is_err_and(|error| error.to_string().contains("redis.ssl_verify")));
    }
}

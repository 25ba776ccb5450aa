//! Tests against a real LDAP directory, and against servers that refuse, do not respond or send invalid data.

use crate::ldap_auth::LdapAuth;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::{
    fs,
    net::TcpStream,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use troop_plugin_api::Handler;
use troop_plugins_testing::{TestExchange, TestResult, configured, consumer};

/// Debian's OpenLDAP with one user, `anna`, whose password is `secret`.
struct TestDirectory {
    child: Child,
    port: u16,
    tls_port: u16,
    _files: TempDir,
}

impl TestDirectory {
    fn start() -> Self {
        let files = tempfile::tempdir().expect("a directory");
        let path = |name: &str| files.path().join(name).to_str().expect("text").to_owned();
        let key = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        fs::write(path("crt"), key.cert.pem()).expect("a file");
        fs::write(path("key"), key.signing_key.serialize_pem()).expect("a file");
        fs::create_dir(path("db")).expect("a directory");
        let config = format!(
            "include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\n\
             pidfile {}\nTLSCertificateFile {}\nTLSCertificateKeyFile {}\n\
             database mdb\nsuffix \"dc=test\"\ndirectory {}\naccess to * by * auth\n",
            path("pid"),
            path("crt"),
            path("key"),
            path("db"),
        );
        fs::write(path("conf"), config).expect("a file");
        let entries = "dn: dc=test\nobjectClass: dcObject\nobjectClass: organization\no: test\ndc: test\n\n\
                       dn: cn=anna,dc=test\nobjectClass: person\ncn: anna\nsn: a\nuserPassword: secret\n";
        fs::write(path("ldif"), entries).expect("a file");
        let filled = Command::new("slapadd")
            .args(["-f", &path("conf"), "-l", &path("ldif")])
            .output()
            .expect("slapd is installed");
        assert!(
            filled.status.success(),
            "{}",
            String::from_utf8_lossy(&filled.stderr)
        );
        let [port, tls_port] = [(); 2].map(|()| troop_test_kit::ports::free().port());
        let addresses = format!("ldap://127.0.0.1:{port}/ ldaps://127.0.0.1:{tls_port}/");
        let child = Command::new("slapd")
            .args(["-d", "0", "-f", &path("conf"), "-h", &addresses])
            .stderr(Stdio::null())
            .spawn()
            .expect("slapd");
        let deadline = Instant::now() + Duration::from_secs(60);
        while TcpStream::connect(("127.0.0.1", tls_port)).is_err() {
            assert!(Instant::now() < deadline, "slapd does not start");
            sleep(Duration::from_millis(5));
        }
        TestDirectory {
            child,
            port,
            tls_port,
            _files: files,
        }
    }

    fn stop(&mut self) {
        self.child.kill().expect("a process");
        self.child.wait().expect("a process");
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        self.stop();
    }
}

fn handler(plugin: &LdapAuth, port: u16, changes: Value) -> std::sync::Arc<dyn Handler> {
    let mut config = json!({
        "ldap_host": "localhost", "ldap_port": port, "base_dn": "dc=test", "attribute": "cn",
    });
    let changes = changes.as_object().cloned().expect("an object");
    config.as_object_mut().expect("an object").extend(changes);
    configured(plugin, config)
}

async fn log_in(handler: &dyn Handler, credentials: &str) -> TestResult {
    let value = format!("ldap {}", STANDARD.encode(credentials));
    let exchange = TestExchange {
        target: "/x",
        headers: vec![("authorization", value.leak())],
        consumers: vec![consumer(5, "nobody")],
        ..TestExchange::default()
    };
    exchange.run_waiting(handler).await
}

async fn check(handler: &dyn Handler, credentials: &str, is_valid: bool) {
    let result = log_in(handler, credentials).await;
    let refused = (!is_valid).then(|| (401, "Unauthorized".to_owned()));
    assert_eq!(result.refused(), refused, "{credentials}: {result:?}");
}

#[tokio::test]
#[ignore = "needs OpenLDAP"]
async fn the_directory_decides_whether_a_password_is_right() {
    let directory = TestDirectory::start();
    let handler = handler(
        &LdapAuth::default(),
        directory.port,
        json!({"hide_credentials": true}),
    );
    let result = log_in(&*handler, "anna:secret").await;
    assert_eq!(result.refused(), None);
    assert_eq!(result.edit("x-credential-identifier"), Some(Some("anna")));
    assert_eq!(result.edit("x-consumer-id"), Some(None));
    assert_eq!(result.edit("authorization"), Some(None));
    for credentials in [
        "anna:wrong",
        "anna:",
        ":secret",
        "anna",
        "anna,dc=test:secret",
        "carl:secret",
    ] {
        check(&*handler, credentials, false).await;
    }
    let reply = log_in(&*handler, "anna:wrong")
        .await
        .action
        .expect("no failure")
        .expect("a reply");
    assert_eq!(reply.headers[0].1, "LDAP");
}

#[tokio::test]
#[ignore = "needs OpenLDAP"]
async fn clients_without_a_valid_password_can_be_anonymous() {
    let directory = TestDirectory::start();
    let changes = json!({"anonymous": "nobody", "header_type": "Basic", "realm": "r"});
    let handler = handler(&LdapAuth::default(), directory.port, changes);
    let result = log_in(&*handler, "anna:secret").await;
    assert_eq!(
        result.edit("x-anonymous-consumer"),
        Some(Some("true")),
        "it is another scheme"
    );
}

#[tokio::test]
#[ignore = "needs OpenLDAP"]
async fn answers_are_used_again_and_failures_are_not() {
    let mut directory = TestDirectory::start();
    let plugin = LdapAuth::default();
    let handler = handler(&plugin, directory.port, json!({}));
    check(&*handler, "anna:secret", true).await;
    check(&*handler, "anna:wrong", false).await;
    directory.stop();
    check(&*handler, "anna:secret", true).await;
    check(&*handler, "anna:wrong", false).await;
    let failed = log_in(&*handler, "anna:other")
        .await
        .action
        .expect_err("no server");
    assert_eq!(failed.to_string(), "cannot check a password");
}

#[tokio::test]
#[ignore = "needs OpenLDAP"]
async fn passwords_can_be_sent_over_tls() {
    let directory = TestDirectory::start();
    for (port, changes, works) in [
        (
            directory.tls_port,
            json!({"ldaps": true, "verify_ldap_host": false}),
            true,
        ),
        (
            directory.port,
            json!({"start_tls": true, "verify_ldap_host": false}),
            true,
        ),
        (directory.tls_port, json!({"ldaps": true}), false),
        (directory.port, json!({"start_tls": true}), false),
        (
            directory.port,
            json!({"ldaps": true, "verify_ldap_host": false}),
            false,
        ),
    ] {
        let handler = handler(&LdapAuth::default(), port, changes.clone());
        let failure = log_in(&*handler, "anna:secret").await.action.err();
        assert_eq!(failure.is_none(), works, "{changes}");
        let cause = failure.as_ref().and_then(std::error::Error::source);
        let names_field = cause.is_some_and(|cause| cause.to_string().contains("verify_ldap_host"));
        assert_eq!(names_field, changes["verify_ldap_host"].is_null(), "{changes}");
    }
}

/// Asserts that authentication fails when the server accepts a connection and sends `response` repeatedly.
async fn fails_with(response: &'static [u8]) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut sent = 0;
        while !response.is_empty() && stream.write_all(response).await.is_ok() {
            sent += response.len();
            assert!(sent < 100 << 20, "it reads everything");
        }
        if response.is_empty() {
            std::future::pending::<()>().await;
        }
    });
    let handler = handler(&LdapAuth::default(), port, json!({"timeout": 1_000}));
    let started = Instant::now();
    log_in(&*handler, "anna:secret")
        .await
        .action
        .expect_err("no answer");
    assert!(started.elapsed() < Duration::from_secs(30));
    server.abort();
    assert!(!server.await.is_err_and(|error| error.is_panic()));
}

#[tokio::test]
async fn a_server_that_is_silent_or_sends_nonsense_is_a_failure() {
    fails_with(b"").await;
    fails_with(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    // A response that declares a length of 2 GB.
    fails_with(b"\x30\x84\x7f\xff\xff\xff").await;
    // The server responds with an empty BER sequence.
    fails_with(b"\x30\x00").await;
}

#[tokio::test]
async fn a_server_that_accepts_passwords_only_over_tls_is_a_failure() {
    // Responses to the first bind with the result codes 8 (`strongerAuthRequired`) and 13 (`confidentialityRequired`).
    fails_with(b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x08\x04\x00\x04\x00").await;
    fails_with(b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x0d\x04\x00\x04\x00").await;
}

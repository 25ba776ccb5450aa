//! TLS and client certificates on the Admin API, and the commands that use them.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustix::process::Signal;
use std::{
    fs,
    path::{Path, PathBuf},
};
use troop_tests::{
    curl::curl,
    deadline::{DEADLINE, eventually},
    node::Node,
    ports, program,
    tls_files::TlsFiles,
};

/// A certificate authority that writes its certificates to `home`.
struct Authority<'h> {
    directory: &'h Path,
    issuer: Issuer<'static, KeyPair>,
    file: PathBuf,
}

impl<'h> Authority<'h> {
    fn new(directory: &'h Path) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::new(Vec::new()).expect("params");
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let file = directory.join("ca.crt");
        let certificate = params.self_signed(&key).expect("a certificate");
        fs::write(&file, certificate.pem()).expect("a file");
        Authority {
            directory,
            file,
            issuer: Issuer::new(params, key),
        }
    }

    /// Creates a certificate for 127.0.0.1. Returns the paths of the certificate and its key.
    fn sign(&self, name: &str) -> [String; 2] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("an address");
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let texts = [("crt", certificate.pem()), ("key", key.serialize_pem())];
        texts.map(|(kind, text)| {
            let path = self.directory.join(format!("{name}.{kind}"));
            fs::write(&path, text).expect("a file");
            path.display().to_string()
        })
    }
}

#[test]
fn the_admin_api_over_tls_requires_a_certificate_of_its_client_ca() {
    let directory = tempfile::tempdir().expect("a directory");
    let authority = Authority::new(directory.path());
    let ca = authority.file.display().to_string();
    let [certificate, key] = authority.sign("node");
    let [client_certificate, client_key] = authority.sign("client");
    let (open, mtls) = (ports::free(), ports::free());
    let (open_url, mtls_url) = (format!("https://{open}"), format!("https://{mtls}"));
    let health =
        |address: &str, flags: &[&str]| program::run(&[&["health", "--admin", address][..], flags].concat());

    let mut node = Node::new("alone", &[]);
    let plain = node.addresses().admin;
    node.set("admin_listen", &format!("{plain}, {open} http2 ssl"));
    node.set("admin_ssl_cert", &certificate);
    node.set("admin_ssl_cert_key", &key);
    node.start();
    node.wait_healthy();
    assert_eq!(
        health(&open_url, &["--admin-ca", &ca]).expecting(0).stdout,
        "healthy\n"
    );
    let untrusted = health(&open_url, &[]).expecting(3);
    assert!(untrusted.stderr.contains("--admin-ca"), "{untrusted:?}");
    assert_eq!(node.stop(), Some(0));

    // `0.0.0.0` is allowed because clients need a certificate.
    node.set("admin_listen", &format!("{plain}, {mtls} ssl, 0.0.0.0:0 ssl"));
    node.set("admin_ssl_client_ca", &ca);
    node.start();
    node.wait_healthy();
    let without_certificate = health(&mtls_url, &["--admin-ca", &ca]).expecting(3);
    assert!(
        without_certificate.stderr.contains("asks for a certificate"),
        "{without_certificate:?}"
    );
    let flags = [
        "--admin-ca",
        &ca,
        "--admin-cert",
        &client_certificate,
        "--admin-key",
        &client_key,
    ];
    assert_eq!(health(&mtls_url, &flags).expecting(0).stdout, "healthy\n");
    assert_eq!(node.stop(), Some(0));

    // Without client certificates, clients need a token.
    let port = ports::free().port();
    node.set("admin_listen", &format!("{plain}, 0.0.0.0:{port} ssl"));
    node.set("admin_ssl_client_ca", "");
    node.start();
    node.wait_healthy();
    let url = format!("https://127.0.0.1:{port}");
    let status = |flags: &[&str]| {
        let command = ["status", "--admin", &url, "--admin-ca", &ca];
        program::run(&[&command[..], flags].concat())
    };
    let refused = status(&[]).expecting(1);
    assert!(refused.stderr.contains("needs an Admin token"), "{refused:?}");
    let create = ["admin-token", "create", "monitor", "--role", "read-only"];
    let token = node.run_command(&create).expecting(0).stdout;
    let file = directory.path().join("token");
    fs::write(&file, token).expect("a file");
    status(&["--token-file", &file.display().to_string()]).expecting(0);
    assert_eq!(node.stop(), Some(0));

    node.set("admin_auth", "off");
    let refused = node.start_refused();
    assert!(
        refused.stderr.contains("needs TLS and a credential"),
        "{refused:?}"
    );
}

#[test]
fn a_replaced_client_ca_decides_who_may_connect() {
    let directories = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [old, new] = [0, 1].map(|at: usize| Authority::new(directories[at].path()));
    let (ca, clients) = (old.file.display().to_string(), old.directory.join("clients.crt"));
    fs::copy(&old.file, &clients).expect("a copy");
    let [certificate, key] = old.sign("node");
    let (old_client, new_client) = (old.sign("old"), new.sign("new"));
    let address = ports::free();
    let url = format!("https://{address}");
    let health = |[certificate, key]: &[String; 2]| {
        let client = ["--admin-cert", certificate, "--admin-key", key];
        let command = ["health", "--admin", &url, "--admin-ca", &ca];
        program::run(&[&command[..], &client[..]].concat()).code
    };

    let mut node = Node::new("alone", &[]);
    let plain = node.addresses().admin;
    node.set("admin_listen", &format!("{plain}, {address} ssl"));
    node.set("admin_ssl_cert", &certificate);
    node.set("admin_ssl_cert_key", &key);
    node.set("admin_ssl_client_ca", &clients.display().to_string());
    node.start();
    node.wait_healthy();
    assert_eq!(health(&old_client), Some(0));
    assert_ne!(health(&new_client), Some(0));
    fs::copy(&new.file, &clients).expect("a copy");
    node.signal(Signal::HUP);
    eventually(DEADLINE, "the new authority counts", || {
        let code = health(&new_client);
        (code == Some(0)).then_some(()).ok_or(format!("{code:?}"))
    });
    assert_ne!(health(&old_client), Some(0));
}

#[test]
fn an_unreadable_certificate_is_named_at_startup() {
    let mut node = Node::new("alone", &[]);
    let plain = node.addresses().admin;
    node.set("admin_listen", &format!("{plain}, 127.0.0.1:0 ssl"));
    node.set("admin_ssl_cert", "/nowhere/node.crt");
    node.set("admin_ssl_cert_key", "/nowhere/node.key");
    let refused = node.start_refused();
    assert!(refused.stderr.contains("admin_listen"), "{refused:?}");
    assert!(refused.stderr.contains("/nowhere/node.crt"), "{refused:?}");
}

#[test]
fn replaced_certificate_files_are_used_at_sighup_and_soon_without_it() {
    let all = [(); 3].map(|()| TlsFiles::make());
    all.iter().for_each(|files| files.add("node", "127.0.0.1"));
    let [old, new, last] = &all;
    let (admin, proxy) = (ports::free(), ports::free());
    let path = |files: &TlsFiles, name: &str| files.path(name).display().to_string();
    let mut node = Node::new("alone", &[]);
    let plain = node.addresses();
    node.set("admin_listen", &format!("{}, {admin} ssl", plain.admin));
    node.set("proxy_listen", &format!("{}, {proxy} ssl", plain.proxy));
    for name in ["ssl_cert", "admin_ssl_cert"] {
        node.set(name, &path(old, "node.pem"));
        node.set(&format!("{name}_key"), &path(old, "node.key"));
    }
    node.start();
    node.wait_healthy();
    for (files, has_signal) in [(new, true), (last, false)] {
        for name in ["node.pem", "node.key"] {
            fs::copy(files.path(name), old.path(name)).expect("a copy");
        }
        if has_signal {
            node.signal(Signal::HUP);
        }
        let authorities = path(files, "authorities.pem");
        for address in [admin, proxy] {
            let url = format!("https://{address}/");
            eventually(DEADLINE, "the new certificate is used", || {
                curl(&["--cacert", &authorities, &url]).map(drop)
            });
        }
    }
}

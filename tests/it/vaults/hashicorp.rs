//! The real HashiCorp Vault: both engines, every way of logging in, and TLS. The variable `VAULT` names its program.

use super::shop::{Process, Shop, add_vault, key, wait_for_key, wait_for_text, warning};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use std::{
    env, fs,
    net::SocketAddr,
    process::{Command, Stdio},
};
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    http_server::{HttpServer, response},
    node::Node,
    ports,
    tls_files::TlsFiles,
    wire::{self, Request},
};

struct Vault {
    address: SocketAddr,
    secure: SocketAddr,
    files: TlsFiles,
    _process: Process,
}

impl Vault {
    /// With the secret `team/shop` in `secret` (version 2), and the policy `shop` for it.
    fn start() -> Self {
        let (address, secure, files) = (ports::free(), ports::free(), TlsFiles::make());
        files.add("vault", "127.0.0.1");
        let listener = json!({
            "address": secure, "cluster_address": ports::free(),
            "tls_cert_file": files.path("vault.pem"), "tls_key_file": files.path("vault.key"),
        });
        let config = json!({"listener": [{"tcp": listener}]});
        fs::write(files.path("vault.json"), config.to_string()).expect("a file");
        let process = Command::new(env::var_os("VAULT").unwrap_or("vault".into()))
            .args(["server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token"])
            .arg(format!("-dev-listen-address={address}"))
            .arg(format!("-config={}", files.path("vault.json").display()))
            .env("HOME", files.directory())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let _process = Process(process.expect("Vault; `./ci test --all` installs it"));
        let vault = Vault {
            address,
            secure,
            files,
            _process,
        };
        let first = vault.request("secret/data/team/shop", &json!({"data": {"key": "first"}}));
        eventually(DEADLINE, "Vault is ready", || match wire::send(address, &first) {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let policy = r#"path "secret/data/team/*" { capabilities = ["read"] }"#;
        vault.post("sys/policy/shop", json!({"policy": policy}));
        vault
    }

    fn request(&self, path: &str, body: &Value) -> Request {
        Request::new("POST", &format!("/v1/{path}"))
            .header("X-Vault-Token", "root")
            .json(body)
    }

    #[track_caller]
    fn send(&self, request: &Request) -> Value {
        let response = wire::send(self.address, request).expect("a response");
        assert!(response.status < 300, "{response:?}");
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    #[track_caller]
    fn post(&self, path: &str, body: Value) -> Value {
        self.send(&self.request(path, &body))
    }

    fn set_key(&self, key: &str) {
        self.post("secret/data/team/shop", json!({"data": {"key": key}}));
    }

    fn config(&self, more: Value) -> Value {
        merged(json!({"port": self.address.port(), "kv": "v2", "ttl": 1}), more)
    }

    fn tokens(&self) -> usize {
        let request = Request::get("/v1/auth/token/accessors?list=true").header("X-Vault-Token", "root");
        self.send(&request)["data"]["keys"]
            .as_array()
            .expect("a list")
            .len()
    }
}

#[test]
#[ignore = "needs Vault"]
fn a_token_reads_both_engines_also_over_tls_and_while_vault_is_sealed() {
    let (vault, shop) = (Vault::start(), Shop::start());
    let mut node = Node::single(&[]);
    add_vault(
        &node,
        "hcv",
        "secure",
        vault.config(json!({"protocol": "https", "port": vault.secure.port(), "token": "root"})),
    );
    let refused = shop.publish(&node, "secure", "{vault://secure/team/shop/key}");
    assert!(
        refused.as_ref().is_some_and(|text| text.contains("certificate")),
        "{refused:?}"
    );

    vault.post("sys/mounts/old", json!({"type": "kv"}));
    vault.post("old/a%20b", json!({"key": "of version 1"}));
    node.stop();
    node.set(
        "trusted_certificates",
        &vault.files.path("authorities.pem").display().to_string(),
    );
    let port = vault.address.port().to_string();
    node.start_with_env(&[
        ("KONG_VAULT_HCV_PORT", &port),
        ("KONG_VAULT_HCV_MOUNT", "old"),
        ("KONG_VAULT_HCV_TOKEN", "{vault://env/own-token}"),
        ("OWN_TOKEN", "root"),
    ]);
    node.wait_healthy();
    wait_for_key(&node, "secure", Ok("first"));
    assert_eq!(shop.publish(&node, "old", "{vault://hcv/a%20b/key}"), None);
    assert_eq!(key(&node, "old").as_deref(), Ok("of version 1"));

    vault.set_key("second");
    wait_for_key(&node, "secure", Ok("second"));
    assert_eq!(
        shop.publish(&node, "pinned", "{vault://secure/team/shop/key#1}"),
        None
    );
    assert_eq!(key(&node, "pinned").as_deref(), Ok("first"));
    let missing = shop.publish(&node, "missing", "{vault://secure/team/none/key}");
    assert!(
        missing
            .expect("a warning")
            .contains("Vault has no secret secret/data/team/none")
    );

    vault.post("sys/seal", json!({}));
    wait_for_text(&node, "/troop/status", "it may be sealed");
    assert_eq!(key(&node, "secure").as_deref(), Ok("second"));
}

#[test]
#[ignore = "needs Vault"]
fn approle_logs_in_once_and_again_when_its_token_is_revoked() {
    let (vault, shop, node) = (Vault::start(), Shop::start(), Node::single(&[]));
    vault.post("sys/auth/apps", json!({"type": "approle"}));
    vault.post(
        "auth/apps/role/shop",
        json!({"token_policies": ["shop"], "role_id": "shop-role"}),
    );
    let wrapped = vault
        .request("auth/apps/role/shop/secret-id", &json!({}))
        .header("X-Vault-Wrap-TTL", "1h");
    let wrapper = vault.send(&wrapped)["wrap_info"]["token"]
        .as_str()
        .expect("a token")
        .to_owned();
    fs::write(vault.files.path("secret-id"), wrapper + "\n").expect("a file");
    let login =
        json!({"auth_method": "approle", "approle_auth_path": "apps", "approle_role_id": "shop-role"});
    let in_file =
        json!({"approle_secret_id_file": vault.files.path("secret-id"), "approle_response_wrapping": true});
    add_vault(&node, "hcv", "mine", vault.config(merged(login.clone(), in_file)));
    assert_eq!(shop.publish(&node, "shop", "{vault://mine/team/shop/key}"), None);
    let denied = shop.publish(&node, "denied", "{vault://mine/others/key}");
    assert!(
        denied
            .expect("a warning")
            .contains("Vault denies secret/data/others")
    );
    // The wrapping token is used up, so the login has to outlast this.
    let changed = node
        .admin()
        .patch("/vaults/mine", &json!({"config": {"ttl": 2}}))
        .expecting(200);
    assert!(warning(&changed).expect("a warning").contains("Vault denies"));
    assert_eq!(vault.tokens(), 2, "the root token and one of the node");

    vault.post("sys/leases/revoke-prefix/auth/apps/login", json!({}));
    vault.set_key("second");
    wait_for_key(&node, "shop", Ok("second"));
    assert_eq!(vault.tokens(), 2);

    let id = vault.post("auth/apps/role/shop/secret-id", json!({}))["data"]["secret_id"].clone();
    add_vault(
        &node,
        "hcv",
        "plain",
        vault.config(merged(login, json!({"approle_secret_id": id}))),
    );
    assert_eq!(
        shop.publish(&node, "plain", "{vault://plain/team/shop/key}"),
        None
    );
    assert_eq!(key(&node, "plain").as_deref(), Ok("second"));
}

/// Vault leaves the signature to the API of Kubernetes, which a server of the test plays.
#[test]
#[ignore = "needs Vault"]
fn a_service_account_of_kubernetes_logs_in_with_the_token_that_its_file_has_now() {
    let (vault, shop, node) = (Vault::start(), Shop::start(), Node::single(&[]));
    let kubernetes = HttpServer::start(|request| {
        let user = json!({"username": "system:serviceaccount:shop:troop", "uid": "1"});
        let is_valid = request.json()["spec"]["token"]
            .as_str()
            .is_some_and(|token| token.ends_with(".bmV3"));
        response(
            201,
            json!({"status": {"authenticated": is_valid, "audiences": ["vault"], "user": user}}).to_string(),
        )
    });
    let write_token = |signature: &str| {
        let account = json!({"namespace": "shop", "serviceaccount": {"name": "troop", "uid": "1"}});
        let claims = json!({"kubernetes.io": account, "aud": ["vault"], "iat": 1, "exp": 4_102_444_800_u64});
        let parts = [
            json!({"alg": "RS256"}).to_string(),
            claims.to_string(),
            signature.to_owned(),
        ];
        let token = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
        fs::write(vault.files.path("token"), token).expect("a file");
    };
    vault.post("sys/auth/kubernetes", json!({"type": "kubernetes"}));
    let host = format!("http://{}", kubernetes.address());
    vault.post(
        "auth/kubernetes/config",
        json!({"kubernetes_host": host, "disable_local_ca_jwt": true}),
    );
    let role = json!({
        "bound_service_account_names": "troop", "bound_service_account_namespaces": "shop",
        "audience": "vault", "token_policies": "shop", "token_ttl": 4, "token_max_ttl": 4,
    });
    vault.post("auth/kubernetes/role/shop", role);
    write_token("old");
    let login = json!({"auth_method": "kubernetes", "kube_role": "shop", "kube_api_token_file": vault.files.path("token")});
    add_vault(&node, "hcv", "mine", vault.config(login));
    let refused = shop.publish(&node, "shop", "{vault://mine/team/shop/key}");
    assert!(
        refused
            .expect("a warning")
            .contains("refuses the login at auth/kubernetes")
    );
    write_token("new");
    wait_for_key(&node, "shop", Ok("first"));
    let logins = kubernetes.requests().len();
    eventually(DEADLINE, "two more logins, as the tokens expire", || {
        (kubernetes.requests().len() >= logins + 2)
            .then_some(())
            .ok_or("none")
    });
    vault.set_key("second");
    wait_for_key(&node, "shop", Ok("second"));
}

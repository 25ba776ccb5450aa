//! Secrets Manager as moto imitates it, with its checks of signatures and policies. The variable `MOTO` names its server.

use super::shop::{Process, Shop, add_vault, key, wait_for_key};
use serde_json::{Value, json};
use std::{
    env,
    net::SocketAddr,
    process::{Command, Stdio},
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    ports,
    wire::{self, Request},
};

const ROLE: &str = "arn:aws:iam::123456789012:role/reader";

/// While moto checks nothing, it reads only service and region from a signature.
#[track_caller]
fn call(moto: SocketAddr, service: &str, request: Request) -> String {
    let scope = format!("Credential=test/20260101/eu-west-1/{service}/aws4_request");
    let request = request.header(
        "Authorization",
        &format!("AWS4-HMAC-SHA256 {scope}, SignedHeaders=host, Signature=0"),
    );
    wire::send(moto, &request)
        .expect("a response")
        .expecting(200)
        .text()
}

fn manage_secret(moto: SocketAddr, action: &str, body: Value) {
    let request = Request::new("POST", "/")
        .header("X-Amz-Target", &format!("secretsmanager.{action}"))
        .header("Content-Type", "application/x-amz-json-1.1");
    call(moto, "secretsmanager", request.body(body.to_string()));
}

fn manage_rights(moto: SocketAddr, form: &str) -> String {
    let request = Request::new("POST", "/").header("Content-Type", "application/x-www-form-urlencoded");
    call(moto, "iam", request.body(format!("Version=2010-05-08&{form}")))
}

fn check_rights(moto: SocketAddr, is_on: bool) {
    let request = Request::new("POST", "/moto-api/reset-auth").header("Content-Type", "text/plain");
    wire::send(moto, &request.body(if is_on { "0" } else { "inf" }))
        .expect("a response")
        .expecting(200);
}

/// A user who may only assume a role, which may read secrets. Returns the id and the secret of the user's key.
fn add_user(moto: SocketAddr) -> [String; 2] {
    let policy = |statement: Value| json!({"Version": "2012-10-17", "Statement": [statement]});
    let allow = |action| policy(json!({"Effect": "Allow", "Action": action, "Resource": "*"}));
    let trust = policy(json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": "*"}}));
    for form in [
        "Action=CreateUser&UserName=node".to_owned(),
        format!(
            "Action=PutUserPolicy&UserName=node&PolicyName=p&PolicyDocument={}",
            allow("sts:AssumeRole")
        ),
        format!("Action=CreateRole&RoleName=reader&AssumeRolePolicyDocument={trust}"),
        format!(
            "Action=PutRolePolicy&RoleName=reader&PolicyName=p&PolicyDocument={}",
            allow("secretsmanager:*")
        ),
    ] {
        manage_rights(moto, &form);
    }
    let key = manage_rights(moto, "Action=CreateAccessKey&UserName=node");
    ["<AccessKeyId>", "<SecretAccessKey>"].map(|tag| {
        let (_, rest) = key.split_once(tag).expect("a key");
        rest.split('<').next().unwrap_or_default().to_owned()
    })
}

#[test]
#[ignore = "needs moto"]
fn secrets_are_read_with_a_role_and_rotate() {
    let (moto, shop) = (ports::free(), Shop::start());
    let process = Command::new(env::var_os("MOTO").unwrap_or("moto_server".into()))
        .args(["--host", "127.0.0.1", "--port", &moto.port().to_string()])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let _process = Process(process.expect("moto; `./ci test --before-release` installs it"));
    eventually(DEADLINE, "moto listens", || {
        wire::send(moto, &Request::get("/moto-api/"))
    });
    let [id, secret] = add_user(moto);
    let first = json!({"key": "first"}).to_string();
    manage_secret(
        moto,
        "CreateSecret",
        json!({"Name": "/team/shop", "SecretString": first}),
    );
    manage_secret(
        moto,
        "CreateSecret",
        json!({"Name": "binary", "SecretBinary": "c2VzYW1l"}),
    );
    check_rights(moto, true);

    let (mut node, url) = (Node::single(&[]), format!("http://{moto}"));
    node.stop();
    node.start_with_env(&[
        ("AWS_ACCESS_KEY_ID", &id),
        ("AWS_SECRET_ACCESS_KEY", &secret),
        ("AWS_SESSION_TOKEN", ""),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ENDPOINT_URL", &url),
        ("AWS_REGION", "eu-west-1"),
    ]);
    node.wait_healthy();
    let config = json!({"region": "eu-west-1", "endpoint_url": url, "sts_endpoint_url": url, "assume_role_arn": ROLE, "ttl": 1});
    add_vault(&node, "aws", "mine", config);
    shop.publish(&node, "shop", "{vault://mine//team/shop/key}");
    wait_for_key(&node, "shop", Ok("first"));
    shop.publish(&node, "binary", "{vault://mine/binary}");
    wait_for_key(&node, "binary", Ok("sesame"));
    let missing = shop.publish(&node, "missing", "{vault://mine/binary?region=us-east-2}");
    assert!(
        missing
            .as_ref()
            .is_some_and(|text| text.contains("has no secret binary in us-east-2")),
        "{missing:?}"
    );
    // The vault of the type has only the rights of the user.
    assert!(shop.publish(&node, "own", "{vault://aws/binary}").is_some());
    assert_eq!(key(&node, "own"), Err(500));

    check_rights(moto, false);
    wait_for_key(&node, "own", Ok("sesame"));
    let second = json!({"key": "second"}).to_string();
    manage_secret(
        moto,
        "PutSecretValue",
        json!({"SecretId": "/team/shop", "SecretString": second}),
    );
    wait_for_key(&node, "shop", Ok("second"));
    shop.publish(&node, "previous", "{vault://mine//team/shop/key#2}");
    wait_for_key(&node, "previous", Ok("first"));
}

//! What the settings of backups leave open comes from the variables and files that the tools of AWS read.

use serde_json::json;
use std::{
    env, fs,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;
use troop_tests::{
    curl::curl,
    deadline::{DEADLINE, eventually},
    http_server::{HttpServer, response},
    node::Node,
    ports,
    program::{self, Finished},
    s3::{ACCESS_KEY, BUCKET, SECRET_KEY},
    tls_files::TlsFiles,
};

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
    ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
];

/// In place of the metadata service of this machine.
const NO_METADATA: (&str, &str) = ("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1");

/// Lists the backups with these settings, this `~/.aws/config` and these variables, and none of the caller.
fn list(settings: &str, config: &str, variables: &[(&str, &str)]) -> Finished {
    let home = TempDir::new().expect("a directory");
    fs::create_dir(home.path().join(".aws")).expect("a directory");
    fs::write(home.path().join(".aws/config"), config).expect("a file");
    let conf = home.path().join("troop.conf");
    fs::write(
        &conf,
        format!("backup_target = s3://{BUCKET}/gateway\n{settings}"),
    )
    .expect("a file");
    let mut command = program::command();
    command.env_clear().env("HOME", home.path()).envs([NO_METADATA]);
    command.args(["snapshot", "list", "--conf"]).arg(conf);
    command.envs(variables.iter().copied());
    program::finish(command)
}

#[test]
fn the_region_is_that_of_the_settings_the_variables_or_the_profile() {
    let server = HttpServer::start(|_| response(200, "<ListBucketResult></ListBucketResult>"));
    let url = format!("http://{}", server.address());
    let config = "[default]\nregion = of-default\n[profile p]\nregion = of-profile\n";
    let (first, second) = (("AWS_REGION", "first"), ("AWS_DEFAULT_REGION", "second"));
    for (settings, config, variables, region) in [
        ("", config, vec![first, second], "first"),
        ("", config, vec![("AWS_REGION", ""), second], "second"),
        ("", config, vec![("AWS_PROFILE", "p")], "of-profile"),
        ("", config, vec![], "of-default"),
        ("", "", vec![], "us-east-1"),
        ("backup_s3_region = us-east-1", config, vec![first], "us-east-1"),
    ] {
        let variables = [&variables[..], &KEYS, &[("AWS_ENDPOINT_URL", &url)]].concat();
        list(settings, config, &variables).expecting(0);
        let request = server.requests().pop().expect("a request");
        let signature = request.header("Authorization").expect("a signature");
        assert!(signature.contains(&format!("/{region}/s3/")), "{signature}");
    }
}

#[test]
fn the_machine_is_not_asked_for_credentials_if_others_were_meant() {
    let machine = HttpServer::start(|_| response(404, ""));
    let url = format!("http://{}", machine.address());
    for (config, variable, reason) in [
        ("", ("AWS_EC2_METADATA_DISABLED", "true"), "no credentials"),
        ("", ("AWS_PROFILE", "misspelt"), "the profile misspelt"),
        (
            "[profile p]\nsso_session = s",
            ("AWS_PROFILE", "p"),
            "needs a login",
        ),
    ] {
        let variables = [
            variable,
            ("AWS_METADATA_ENDPOINT", &url),
            ("AWS_ENDPOINT_URL", &url),
        ];
        let refused = list("", config, &variables).expecting(1);
        assert!(refused.stderr.contains(reason), "{refused:?}");
        assert!(machine.requests().is_empty(), "{variable:?}");
    }
}

/// With TLS, in the region `eu-west-1`.
struct Minio {
    process: Child,
    url: String,
    /// The file with its CA.
    authority: String,
    _files: TlsFiles,
}

impl Minio {
    fn start() -> Self {
        let (files, address) = (TlsFiles::make(), ports::free().to_string());
        files.add("api", "127.0.0.1");
        fs::create_dir_all(files.path("data").join(BUCKET)).expect("a directory");
        fs::create_dir(files.path("certs")).expect("a directory");
        for (from, to) in [("api.pem", "certs/public.crt"), ("api.key", "certs/private.key")] {
            fs::copy(files.path(from), files.path(to)).expect("a file");
        }
        let process = Command::new(env::var_os("MINIO").unwrap_or("minio".into()))
            .args(["server", "--quiet", "--address", &address, "--certs-dir"])
            .args([files.path("certs"), files.path("data")])
            .envs([
                ("MINIO_ROOT_USER", ACCESS_KEY),
                ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ])
            .envs([
                ("MINIO_SITE_REGION", "eu-west-1"),
                ("MINIO_BROWSER", "off"),
                ("MINIO_UPDATE", "off"),
            ])
            .stdout(Stdio::null())
            .spawn();
        let minio = Minio {
            process: process.expect("MinIO; `./ci test --all` installs it"),
            url: format!("https://{address}"),
            authority: files.path("authorities.pem").display().to_string(),
            _files: files,
        };
        let health = format!("{}/minio/health/cluster", minio.url);
        eventually(DEADLINE, "MinIO is ready", || {
            curl(&["--insecure", "--fail", &health])
        });
        minio
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        program::end(&mut self.process);
    }
}

#[test]
#[ignore = "needs MinIO"]
fn minio_is_reached_by_the_variables_or_the_profile_alone() {
    let minio = Minio::start();
    let place = [
        ("AWS_ENDPOINT_URL_S3", &*minio.url),
        ("AWS_CA_BUNDLE", &minio.authority),
    ];
    let with_keys = [place, KEYS].concat();
    let mut node = Node::new("one", &[("backup_target", &format!("s3://{BUCKET}/gateway"))]);
    node.start_with_env(&[&with_keys[..], &[("AWS_REGION", "eu-west-1")]].concat());
    node.wait_healthy();
    node.run_command(&["snapshot", "backup"]).expecting(0);
    let check = |config: &str, variables: &[(&str, &str)]| {
        let listed = list("", config, variables).expecting(0);
        assert!(listed.stdout.contains(".snapshot"), "{listed:?}");
    };

    // The server names the region, which counts unless the settings name another.
    check("", &[&with_keys[..], &[("AWS_REGION", "us-west-2")]].concat());
    let refused = list("backup_s3_region = us-west-2", "", &with_keys).expecting(1);
    assert!(
        refused.stderr.contains("is in the region eu-west-1"),
        "{refused:?}"
    );

    let common = format!(
        "region = eu-west-1\nendpoint_url = {}\nca_bundle = {}",
        minio.url, minio.authority
    );
    let keys = json!({"Version": 1, "AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY});
    let config = format!(
        "[default]\n{common}\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n\
         [profile program]\n{common}\ncredential_process = echo '{keys}'\n\
         [profile role]\n{common}\nrole_arn = arn:aws:iam::1:role/backups\nsource_profile = default\n"
    );
    for profile in ["default", "program", "role"] {
        check(&config, &[("AWS_PROFILE", profile)]);
    }

    let agent = HttpServer::start(move |request| match request.header("Authorization") {
        Some("token") => response(200, keys.to_string()),
        _ => response(401, ""),
    });
    let url = format!("http://{}/", agent.address());
    let container = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*url),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "token"),
    ];
    check("", &[place, container].concat());
}

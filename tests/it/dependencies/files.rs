//! The scenes in which a node follows a file or writes a log.

use super::{
    scene::{Dependency, Failure, Scene},
    servers::{rising, site, site_with},
};
use serde_json::json;
use std::{fs, os::unix::fs::symlink, path::PathBuf};
use tempfile::TempDir;
use troop_tests::{countries::database, tls_files::TlsFiles};

struct FollowedFile {
    path: PathBuf,
    first: Vec<u8>,
    second: Option<Vec<u8>>,
    _directory: TempDir,
}

impl FollowedFile {
    fn new(first: Vec<u8>, second: Option<Vec<u8>>) -> Self {
        let directory = TempDir::new().expect("a directory");
        let mut file = FollowedFile {
            path: directory.path().join("file"),
            first,
            second,
            _directory: directory,
        };
        file.repair();
        file
    }

    fn name(&self) -> &str {
        self.path.to_str().expect("a path")
    }
}

impl Dependency for FollowedFile {
    fn fail(&mut self, failure: Failure) -> bool {
        match failure {
            Failure::Refuses => fs::remove_file(&self.path).expect("a file"),
            Failure::AnswersGarbage => {
                fs::write(&self.path, &self.first[..self.first.len() / 2]).expect("a file")
            }
            Failure::Hangs | Failure::RejectsCredentials => return false,
        }
        true
    }

    fn repair(&mut self) {
        fs::write(&self.path, &self.first).expect("a file");
    }

    fn change(&mut self) -> bool {
        let written = self
            .second
            .as_ref()
            .map(|second| fs::write(&self.path, second).expect("a file"));
        written.is_some()
    }
}

pub fn country_database() -> Scene {
    let [first, second] = ["DE", "FR"].map(|country| database(&[("127.0.0.0/8", country)]));
    let file = FollowedFile::new(first, Some(second));
    let config = json!({"database": file.name(), "allow": ["DE"]});
    Scene::new(site_with("country-restriction", &config), file).refusing_with(403)
}

/// `replaced_trust.rs` tests that new certificates take effect.
pub fn authorities() -> Scene {
    let file = FollowedFile::new(TlsFiles::make().read("authorities.pem").into(), None);
    Scene::new(site(&[("trusted_certificates", file.name())]), file).refusing_with(502)
}

pub fn certificate() -> Scene {
    let files = TlsFiles::make();
    files.add("client", "node.test");
    let file = FollowedFile::new(files.read("client.pem").into(), None);
    let key = file.path.with_file_name("key");
    fs::write(&key, files.read("client.key")).expect("a file");
    let key = key.to_str().expect("a path");
    let settings = [
        ("client_ssl", "on"),
        ("client_ssl_cert", file.name()),
        ("client_ssl_cert_key", key),
    ];
    Scene::new(site(&settings), file).refusing_with(502)
}

/// A log whose path leads to a full device while it fails. `blocked_logs.rs` tests logs that hang.
struct Log(FollowedFile);

impl Dependency for Log {
    fn fail(&mut self, failure: Failure) -> bool {
        if failure == Failure::Refuses {
            self.link_to("/dev/full".into());
        }
        failure == Failure::Refuses
    }

    fn repair(&mut self) {
        self.link_to(self.0.path.with_file_name("other"));
    }

    fn change(&mut self) -> bool {
        false
    }
}

impl Log {
    fn link_to(&self, target: PathBuf) {
        let link = self.0.path.with_file_name("link");
        symlink(target, &link).expect("a link");
        fs::rename(link, &self.0.path).expect("a link");
    }
}

fn log(start: impl FnOnce(&str) -> (troop_tests::node::Node, troop_tests::origin::Origin)) -> Scene {
    let file = FollowedFile::new(Vec::new(), None);
    let (site, path) = (start(file.name()), file.path.clone());
    let length = move || fs::metadata(&path).map_or(0, |file| file.len() as usize);
    Scene::new(site, Log(file)).observing(rising(length))
}

pub fn access_log() -> Scene {
    log(|path| site(&[("proxy_access_log", path)]))
}

pub fn file_log() -> Scene {
    log(|path| site_with("file-log", &json!({"path": path})))
}

//! The same properties of a directory and of a bucket.

use crate::sample::{head, snapshot};
use bytes::Bytes;
use std::{
    fs,
    io::{self, Read as _},
    path::Path,
    time::Duration,
};
use tempfile::TempDir;
use tokio::{sync::mpsc, time::timeout};
use troop_backup::{BackupName, Target, pipe::Piece, target::BackupRetention};
use troop_settings::{ConfFile, Sources, load};
use troop_tests::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};

fn target(conf: &str) -> Target {
    let file = Some(ConfFile {
        path: "troop.conf",
        text: conf,
    });
    let loaded = load(&Sources {
        file,
        ..Sources::default()
    });
    Target::of(&loaded.unwrap().settings).unwrap().unwrap()
}

fn directory(path: &Path) -> Target {
    target(&format!("backup_target = {}", path.display()))
}

fn bucket(server: &S3Server) -> Target {
    target(&format!(
        "backup_target = s3://{BUCKET}/eu/gateway\nbackup_s3_endpoint = {}\nbackup_s3_access_key = {ACCESS_KEY}\nbackup_s3_secret_key = {SECRET_KEY}",
        server.url()
    ))
}

fn pieces(parts: Vec<Piece>) -> mpsc::Receiver<Piece> {
    let (sender, receiver) = mpsc::channel(parts.len().max(1));
    for part in parts {
        sender.try_send(part).unwrap();
    }
    receiver
}

async fn store(target: &Target, revision: u64) -> BackupName {
    let name = BackupName::new(&head(revision));
    let (file, _) = snapshot(revision);
    let middle = file.len() / 2;
    let halves = [&file[..middle], &file[middle..]];
    let parts = halves.map(|half| Ok(Bytes::copy_from_slice(half)));
    target.write(&name, pieces(parts.into())).await.unwrap();
    name
}

async fn names(target: &Target) -> Vec<u64> {
    let backups = target.list().await.unwrap();
    backups.iter().map(|backup| backup.name.revision).collect()
}

/// The backup of revision `counted` is the last one that counts.
fn keeping(keep: usize, counted: u64) -> BackupRetention {
    BackupRetention {
        keep,
        counted_until_ms: head(counted).taken_at_ms,
    }
}

async fn check(target: &Target) {
    assert_eq!(names(target).await, [0u64; 0]);
    for revision in [1_000, 3_000, 2_000, 4_000] {
        let name = store(target, revision).await;
        assert_eq!(target.verify(&name).await.unwrap(), snapshot(revision).1);
    }
    assert_eq!(names(target).await, [1_000, 2_000, 3_000, 4_000]);

    // An incomplete file does not appear.
    let lost = || Err(io::Error::other("the node is gone"));
    let name = BackupName::new(&head(9_000));
    let parts = pieces(vec![Ok(Bytes::from_static(b"half")), lost()]);
    target.write(&name, parts).await.unwrap_err();
    assert_eq!(names(target).await.len(), 4);

    // Those of other clusters are not removed.
    assert_eq!(
        target
            .remove_old("ffffffff-0000", None, keeping(1, 4_000))
            .await
            .unwrap(),
        0
    );
    let cluster = head(0).cluster;
    assert_eq!(
        target
            .remove_old(&cluster, None, keeping(0, 4_000))
            .await
            .unwrap(),
        0
    );
    // Backups that are dated after the believed time displace no others.
    assert_eq!(
        target
            .remove_old(&cluster, None, keeping(2, 2_000))
            .await
            .unwrap(),
        0
    );
    assert_eq!(
        target
            .remove_old(&cluster, None, keeping(2, 3_000))
            .await
            .unwrap(),
        1
    );
    assert_eq!(
        target
            .remove_old(&cluster, None, keeping(2, 4_000))
            .await
            .unwrap(),
        1
    );
    assert_eq!(names(target).await, [3_000, 4_000]);
    // Two nodes may remove the same one.
    target.remove(&BackupName::new(&head(1_000))).await.unwrap();
    assert!(target.open("troop-none.snapshot").await.is_err());
}

/// Files that end at and behind the border of a part of 8 MiB are read as they were written.
async fn check_large_files(target: &Target) {
    for (revision, size) in [(1, 8 << 20), (2, (8 << 20) + 1)] {
        let file: Vec<u8> = (0..=250).cycle().take(size).collect();
        let name = BackupName::new(&head(revision));
        let parts = file
            .chunks(3 << 20)
            .map(|piece| Ok(Bytes::copy_from_slice(piece)));
        target.write(&name, pieces(parts.collect())).await.unwrap();
        let mut input = target.open(&name.to_string()).await.unwrap();
        let reading = tokio::task::spawn_blocking(move || {
            let mut read = Vec::new();
            input.read_to_end(&mut read).map(|_| read)
        });
        assert!(reading.await.unwrap().unwrap() == file, "{size}");
        target.remove(&name).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_object_lock_gets_a_checksum_of_each_part() {
    let server = S3Server::start();
    server.lock_objects();
    check(&bucket(&server)).await;
    check_large_files(&bucket(&server)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_keeps_complete_backups_and_removes_old_ones() {
    let dir = TempDir::new().unwrap();
    check(&directory(&dir.path().join("new/backups"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_gets_no_backup_that_nobody_waits_for() {
    let dir = TempDir::new().unwrap();
    let target = directory(dir.path());
    let (sender, pieces) = mpsc::channel(1);
    let name = BackupName::new(&head(1));
    let given_up = timeout(Duration::from_millis(50), target.write(&name, pieces)).await;
    assert!(given_up.is_err());
    sender.send(Ok(Bytes::from_static(b"more"))).await.unwrap();
    timeout(Duration::from_secs(60), sender.closed()).await.unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_keeps_complete_backups_and_removes_old_ones() {
    let server = S3Server::start();
    check(&bucket(&server)).await;
    assert!(
        server
            .names()
            .iter()
            .all(|name| name.starts_with("eu/gateway/troop-"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_the_server_damaged_is_found() {
    let server = S3Server::start();
    let target = bucket(&server);
    server.damage(true);
    let name = store(&target, 5).await;
    let error = target.verify(&name).await.unwrap_err().to_string();
    assert!(error.contains("cannot be used"), "{error}");
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let in_data_dir = "data_dir = /d\nbackup_target = /d/backups";
    let half_a_key = "backup_target = s3://backups\nbackup_s3_access_key = a";
    for (text, reason) in [
        (in_data_dir, "lost with it"),
        (half_a_key, "backup_s3_secret_key"),
    ] {
        let path = "troop.conf";
        let loaded = load(&Sources {
            file: Some(ConfFile { path, text }),
            ..Sources::default()
        });
        let error = Target::of(&loaded.unwrap().settings).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

/// `MINIO` names the server's binary.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn minio_keeps_complete_backups_and_removes_old_ones() {
    let program = std::env::var_os("MINIO").unwrap_or("minio".into());
    let dir = TempDir::new().unwrap();
    std::fs::create_dir(dir.path().join(BUCKET)).unwrap();
    let address = troop_tests::ports::free().to_string();
    let server = std::process::Command::new(program)
        .args(["server", "--quiet", "--address", &address])
        .arg(dir.path())
        .env("MINIO_ROOT_USER", ACCESS_KEY)
        .env("MINIO_ROOT_PASSWORD", SECRET_KEY)
        .spawn();
    let mut server = server.unwrap();
    let minio = target(&format!(
        "backup_target = s3://{BUCKET}/eu/gateway\nbackup_s3_endpoint = http://{address}\nbackup_s3_access_key = {ACCESS_KEY}\nbackup_s3_secret_key = {SECRET_KEY}"
    ));
    let until = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while minio.list().await.is_err() && std::time::Instant::now() < until {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let checked = tokio::spawn(async move {
        check(&minio).await;
        check_large_files(&minio).await;
    })
    .await;
    server.kill().unwrap();
    server.wait().unwrap();
    checked.unwrap();
}

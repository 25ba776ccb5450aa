//! CA certificates that are loaded from files named in the settings. They are reloaded shortly after a file is
//! replaced, and immediately on SIGHUP.

use anyhow::{Context, Error, Result, ensure};
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use troop_client::read_authorities;
use troop_stdx::PemSource;

/// A callback that installs the CA certificates, which it receives as PEM text.
type Apply = dyn Fn(&[u8]) -> Result<()> + Send + Sync;

pub struct CaFiles {
    setting: &'static str,
    /// Whether the operating system's trusted CAs are included.
    system: bool,
    sources: Vec<PemSource>,
    apply: Box<Apply>,
    /// A hash of the PEM text that was last loaded.
    applied: AtomicU64,
    /// A hash of the PEM text at the previous check for changes.
    seen: AtomicU64,
}

impl CaFiles {
    /// Reads the CA certificates and passes them to `apply`.
    pub fn read(
        setting: &'static str,
        (system, sources): (bool, Vec<PemSource>),
        apply: impl Fn(&[u8]) -> Result<()> + Send + Sync + 'static,
    ) -> Result<Arc<Self>> {
        let read = read_authorities(system, &sources);
        let found = fingerprint(&read);
        apply(&read.context(setting)?).context(setting)?;
        Ok(Arc::new(CaFiles {
            setting,
            system,
            sources,
            apply: Box::new(apply),
            applied: found.into(),
            seen: found.into(),
        }))
    }

    /// Reloads the CA certificates. If they are unusable, the error is logged and the current certificates stay in use.
    pub fn read_again(&self) {
        let setting = self.setting;
        let read = read_authorities(self.system, &self.sources);
        self.applied.store(fingerprint(&read), Relaxed);
        let what = format!("the files of {setting} cannot be read again");
        let whole = read.map_err(Error::from).and_then(if_whole);
        match whole.and_then(|pem| (self.apply)(&pem)) {
            Ok(()) => {
                troop_telemetry::background::succeeded(&what);
                tracing::info!(setting, "certificate authorities were read again");
            }
            Err(error) => {
                let error = format!("{error:#}");
                troop_telemetry::background::failed(&what, &error);
                tracing::error!(
                    setting,
                    error,
                    "certificate authorities not read again; keeping those in use"
                );
            }
        }
    }

    /// Reloads the CA certificates if a file has changed since they were loaded. A change takes effect only once two
    /// consecutive calls see the same content, because the file may still be being written.
    pub fn read_if_replaced(&self) {
        let found = fingerprint(&read_authorities(self.system, &self.sources));
        let is_complete = self.seen.swap(found, Relaxed) == found;
        if is_complete && self.applied.load(Relaxed) != found {
            self.read_again();
        }
    }
}

/// Refuses a bundle in which a certificate is cut off, because the CAs from there on would no longer be trusted.
fn if_whole(pem: Vec<u8>) -> Result<Vec<u8>> {
    let text = String::from_utf8_lossy(&pem);
    let [begun, ended] =
        ["BEGIN", "END"].map(|mark| text.matches(&format!("-----{mark} CERTIFICATE-----")).count());
    ensure!(begun == ended, "a certificate is incomplete");
    Ok(pem)
}

fn fingerprint(read: &io::Result<Vec<u8>>) -> u64 {
    let mut hasher = DefaultHasher::new();
    match read {
        Ok(pem) => pem.hash(&mut hasher),
        Err(error) => error.to_string().hash(&mut hasher),
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, sync::Mutex};

    fn pem(text: &str) -> String {
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    }

    #[test]
    fn a_replaced_file_is_applied_once_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("ca.pem");
        fs::write(&file, pem("AAAA")).unwrap();
        let applied = Arc::new(Mutex::new(Vec::new()));
        let list = Arc::clone(&applied);
        let sources = vec![PemSource::File(file.clone())];
        let files = CaFiles::read("trusted_certificates", (false, sources), move |text| {
            let text = String::from_utf8(text.to_vec())?;
            list.lock().unwrap().push(text.trim_start().to_owned());
            Ok(())
        });
        let files = files.unwrap();
        let seen = || applied.lock().unwrap().clone();
        files.read_if_replaced();
        assert_eq!(seen(), [pem("AAAA")]);
        fs::write(&file, pem("BBBB")).unwrap();
        files.read_if_replaced();
        assert_eq!(seen().len(), 1);
        files.read_if_replaced();
        files.read_if_replaced();
        assert_eq!(seen(), [pem("AAAA"), pem("BBBB")]);
        fs::write(&file, pem("AAAA") + "-----BEGIN CERTIFICATE-----\nBB").unwrap();
        (0..3).for_each(|_| files.read_if_replaced());
        assert_eq!(seen().len(), 2);
        fs::remove_file(&file).unwrap();
        (0..3).for_each(|_| files.read_if_replaced());
        assert_eq!(seen().len(), 2);
    }

    #[test]
    fn an_unreadable_file_and_its_setting_are_named() {
        let sources = vec![PemSource::File("/no/such.pem".into())];
        let refused = CaFiles::read("tracing_ca_cert", (false, sources), |_| Ok(()));
        let error = format!("{:#}", refused.err().unwrap());
        assert!(
            error.starts_with("tracing_ca_cert: /no/such.pem: No such file"),
            "{error}"
        );
    }
}

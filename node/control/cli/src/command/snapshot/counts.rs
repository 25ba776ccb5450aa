//! Sends the quotas, budgets and usage of a snapshot file to a running cluster, for `troop snapshot apply`.

use std::io::Write;
use std::path::Path;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use troop_api_types::usage::{UsageImport, UsageOrigin};
use troop_backup::SnapshotReader;
use troop_encryption::LedgerKeys;
use troop_store::{Key, Table};
use uuid::Uuid;

use crate::args::{KeyArgs, Target, UsageChoice};
use crate::error::CommandError;
use crate::progress::Progress;

use super::files::{open, unusable};

/// The size of the rows in one request, which is well below the Admin API's limit for a body.
const REQUEST_BYTES: usize = 256 << 10;

/// The key under which a ledger stores its encryption keys. It precedes the keys of all rows.
const KEY_OF_KEYS: [u8; 9] = [1, 0, 0, 0, 0, 0, 0, 0, 0];

/// The first byte of the keys of rows. What lies below belongs to one node.
const FIRST_ROW: u8 = 16;

pub(super) struct Counts<'a> {
    pub file: &'a Path,
    pub key: &'a KeyArgs,
    pub choice: UsageChoice,
}

impl Counts<'_> {
    /// Uploads the snapshot's quotas, budgets and usage if the cluster is empty or `--with-usage` is set, and prints a note
    /// on whether it has done so.
    pub fn apply(&self, is_empty: bool, target: &Target, errors: &mut dyn Write) -> Result<(), CommandError> {
        let UsageChoice {
            with_usage,
            without_usage,
        } = self.choice;
        if without_usage {
            return Ok(());
        }
        if !is_empty && !with_usage {
            let note = "the cluster keeps its own quotas, budgets and usage; --with-usage adds those of the snapshot";
            return Ok(writeln!(errors, "troop: note: {note}")?);
        }
        // A snapshot in an edge's folder `diverged` has no counts. Importing it would add nothing but a gap to every report.
        if !is_empty && self.has_no_counts()? {
            return Ok(());
        }
        match self.send(target, errors) {
            Ok(()) => writeln!(
                errors,
                "troop: note: the counts of the snapshot were merged into those of the cluster"
            )?,
            // The role may change only the configuration.
            Err(CommandError::Refused {
                status: 403, message, ..
            }) if !with_usage => {
                let message = troop_stdx::escaped(&message);
                writeln!(
                    errors,
                    "troop: warning: the node has refused the quotas, budgets and usage of the snapshot ({message}); an admin can repeat the command with --with-usage"
                )?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Whether the snapshot was written without the ledger.
    fn has_no_counts(&self) -> Result<bool, CommandError> {
        let unusable = |reason: &dyn std::fmt::Display| unusable(self.file, reason);
        let mut reader = SnapshotReader::open(open(self.file)?).map_err(|error| unusable(&error))?;
        if !reader.head().lacks_usage {
            return Ok(false);
        }
        while reader.next_block().map_err(|error| unusable(&error))?.is_some() {
            if !reader.take_ledger().is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn send(&self, target: &Target, errors: &mut dyn Write) -> Result<(), CommandError> {
        let unusable = |reason: &dyn std::fmt::Display| unusable(self.file, reason);
        let post = |request: &UsageImport| target.post("/troop/usage/import", &json!(request)).map(drop);
        let mut reader = SnapshotReader::open(open(self.file)?).map_err(|error| unusable(&error))?;
        let mut origin = UsageOrigin {
            cluster: reader.head().cluster.parse().unwrap_or_default(),
            ancestors: Vec::new(),
            taken_at: reader.head().usage_complete_s(),
        };
        // `snapshot salvage` writes no id if the node's identity is damaged, and quotas are stored under hashes of that id.
        if origin.cluster.is_nil() {
            let warning = "the snapshot does not name its cluster, so its quotas may begin anew; budgets and usage are not affected";
            writeln!(errors, "troop: warning: {warning}")?;
        }
        let (mut keys, mut request) = (LedgerKeys::default(), UsageImport::default());
        let (mut bytes, mut sent, mut progress) = (0, 0, Progress::start());
        while let Some((table, pairs)) = reader.next_block().map_err(|error| unusable(&error))? {
            let rows = pairs.into_iter().filter(|_| table == Table::Rows);
            origin
                .ancestors
                .extend(rows.filter_map(|(key, _)| ancestor_in(&Key::from_bytes(key))));
            for (key, stored) in reader.take_ledger() {
                if key[..] == KEY_OF_KEYS {
                    keys = match LedgerKeys::read(&stored, &troop_encryption::Keys::new(Vec::new())) {
                        Ok(plain) => plain,
                        Err(_) => LedgerKeys::read(&stored, &*self.key.load()?).map_err(|reason| {
                            unusable(&format!("its usage cannot be read, because {reason}"))
                        })?,
                    };
                } else if key.first() >= Some(&FIRST_ROW) {
                    let value = keys.open(&key, stored.to_vec());
                    let value = value.ok_or_else(|| unusable(&"its usage cannot be decrypted"))?;
                    bytes += key.len() + value.len();
                    request.rows.push((STANDARD.encode(key), STANDARD.encode(value)));
                }
                if bytes >= REQUEST_BYTES {
                    post(&request)?;
                    (sent, bytes) = (sent + std::mem::take(&mut request.rows).len(), 0);
                    progress.show(&format!("sending quotas and usage: {sent} rows"));
                }
            }
        }
        request.origin = Some(origin);
        post(&request)
    }
}

/// Returns the cluster that a row names as one from which the snapshot's cluster was restored.
fn ancestor_in(key: &Key) -> Option<Uuid> {
    Uuid::try_parse_ascii(key.strip_prefix(&Key::system("ancestor", b""))?).ok()
}

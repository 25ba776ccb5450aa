//! Files of one line in the data directory: what a node has to know at its next start.

use std::{fs, io, path::Path};
use troop_cluster::durable::{write_private, write_public};

/// Replaces the content. After a power failure, either the old or the new one is there.
pub fn write(path: &Path, content: &str) -> io::Result<()> {
    write_public(path, format!("{content}\n").as_bytes())
}

/// The same for a secret, which only the user of the node can read.
pub fn write_secret(path: &Path, content: &str) -> io::Result<()> {
    write_private(path, format!("{content}\n").as_bytes())
}

/// Empty if the file does not exist or cannot be read.
pub fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn the_last_content_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("progress");
        let mut contents = vec![read(&path)];
        for content in ["begun", "finished"] {
            write(&path, content).unwrap();
            contents.push(read(&path));
        }
        assert_eq!(contents, ["", "begun", "finished"]);
    }

    #[test]
    fn nobody_else_can_read_a_secret() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        fs::write(path.with_extension("draft"), "of a node that crashed").unwrap();
        write_secret(&path, "secret").unwrap();
        assert_eq!(read(&path), "secret");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

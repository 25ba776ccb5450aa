//! Reads files whose paths are in a plugin's configuration. Anyone who may configure the plugin chooses the path for
//! all nodes, so devices, pipes and huge files are refused: reading them could exhaust a node's memory or never end.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

/// The size limit for a file. CA bundles and `.proto` files are smaller than a megabyte.
const SIZE_MAX_BYTES: u64 = 16 << 20;

/// Reads a text file, such as a PEM or `.proto` file.
///
/// # Errors
/// The file cannot be read as text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let path = path.as_ref();
    check(path)?;
    // The read is limited too, because some system files, such as those in `/proc`, do not report their real length.
    let bytes = troop_text::read_bytes(File::open(path)?, SIZE_MAX_BYTES)?;
    Ok(troop_text::decode_lines(&bytes)?.into_owned())
}

/// Checks the file's type and size without opening it, because opening a pipe blocks until it has a writer.
///
/// # Errors
/// The file does not exist, is not a regular file, or is too large.
pub fn check(path: &Path) -> io::Result<()> {
    let file = fs::metadata(path)?;
    if !file.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    if file.len() > SIZE_MAX_BYTES {
        let text = format!("it has more than {} MiB", SIZE_MAX_BYTES >> 20);
        return Err(io::Error::other(text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_files_of_limited_size_are_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        fs::write(path, "text").unwrap();
        assert_eq!(read(path).unwrap(), "text");
        file.as_file().set_len(SIZE_MAX_BYTES + 1).unwrap();
        assert_eq!(read(path).unwrap_err().to_string(), "it has more than 16 MiB");
        assert_eq!(
            read("/dev/null").unwrap_err().to_string(),
            "it is no regular file"
        );
    }
}

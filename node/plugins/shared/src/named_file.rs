//! Files that a plugin's configuration names. Whoever may configure the plugin chooses the path, for all nodes. So
//! devices, pipes and huge files are refused: reading them takes the memory of the node, or never ends.

use std::{
    fs::{self, File},
    io,
    path::Path,
};
use troop_text::Syntax;

/// Certificate authorities and `.proto` files have less than a megabyte.
const SIZE_MAX_BYTES: u64 = 16 << 20;

/// Reads certificate authorities.
///
/// # Errors
/// The file cannot be read as text.
pub fn read(path: &str) -> io::Result<String> {
    read_as(Path::new(path), Syntax::Pem)
}

/// # Errors
/// The file cannot be read as text.
pub fn read_as(path: &Path, syntax: Syntax) -> io::Result<String> {
    check(path)?;
    // Some files of the system have an end, but no length.
    let bytes = troop_text::read_bytes(File::open(path)?, SIZE_MAX_BYTES)?;
    Ok(troop_text::from_bytes(&bytes, syntax)?.into_owned())
}

/// Looks before the file is opened: opening a pipe waits for its other end.
///
/// # Errors
/// There is no such file, or it is not of a kind that is read.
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

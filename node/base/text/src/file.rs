//! Reads files with a size limit, because a path may name a device that never ends.

use crate::decode::{decode, decode_lines};
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

/// The default size limit for files. The largest such file, a system's bundle of trusted CA certificates, is smaller
/// than one megabyte.
pub const FILE_MAX_BYTES: u64 = 32 << 20;

/// Reads a file, and returns its text with line feeds.
///
/// # Errors
/// Fails if the file cannot be opened, is larger than [`FILE_MAX_BYTES`], or is not text ([`NotText`](crate::NotText)).
/// The error does not include the path.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = read_bytes(File::open(path)?, FILE_MAX_BYTES)?;
    Ok(decode_lines(&bytes)?.into_owned())
}

/// Reads a file that holds a single value, such as a token, whose line ends must stay as they are.
///
/// # Errors
/// As for [`read`].
pub fn read_value(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = read_bytes(File::open(path)?, FILE_MAX_BYTES)?;
    Ok(decode(&bytes)?.into_owned())
}

/// Reads the whole input. An input that is too large is an error instead of being truncated.
///
/// # Errors
/// Fails if the input cannot be read, or is larger than `max_bytes` ([`io::ErrorKind::FileTooLarge`]).
pub fn read_bytes(input: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = input.take(max_bytes + 1).read_to_end(&mut bytes);
    let (kind, reason) = match read {
        Ok(length) if length as u64 <= max_bytes => return Ok(bytes),
        Ok(_) if max_bytes >= 1 << 20 && max_bytes.is_multiple_of(1 << 20) => (
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {} MiB", max_bytes >> 20),
        ),
        Ok(_) => (
            io::ErrorKind::FileTooLarge,
            format!("it is longer than {max_bytes} bytes"),
        ),
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => (
            error.kind(),
            "it is a directory; Docker makes one if the file to mount does not exist".to_owned(),
        ),
        Err(error) => return Err(error),
    };
    Err(io::Error::new(kind, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_read_whole_or_not_at_all() {
        assert_eq!(read_bytes(&b"abc"[..], 3).unwrap(), b"abc");
        let refused = read_bytes(&b"abcd"[..], 3).unwrap_err();
        assert_eq!(refused.to_string(), "it is longer than 3 bytes");
        let refused = read_bytes(io::repeat(b'a'), 1 << 20).unwrap_err();
        assert_eq!(refused.to_string(), "it is larger than 1 MiB");
    }

    #[test]
    fn a_directory_is_explained() {
        let refused = read(".").unwrap_err().to_string();
        assert!(refused.starts_with("it is a directory; Docker"), "{refused}");
    }
}

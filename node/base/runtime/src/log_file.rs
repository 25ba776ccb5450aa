//! Opens log files. The paths of standard output and standard error are not opened. The descriptors that the process
//! already has are used instead, because under systemd they are sockets, which cannot be opened by path, and in a
//! container another user may own them.

use std::{
    fs::{File, Metadata, OpenOptions, read_link},
    io::{self, stderr, stdout},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    },
    path::Path,
    sync::Arc,
};
use troop_telemetry::LineOutput;

/// A file or pipe that takes whole lines.
#[derive(Debug)]
pub struct OpenLog {
    file: File,
    inode: (u64, u64),
    output: Arc<LineOutput>,
}

/// Opens a file to append to it. `mode` applies if it is created.
pub fn open_log_file(path: &Path, mode: u32) -> io::Result<OpenLog> {
    let file = match standard_stream(path) {
        Some(stream) => File::from(stream?),
        None => OpenOptions::new()
            .append(true)
            .create(true)
            .mode(mode)
            .open(path)?,
    };
    let seen = file.metadata()?;
    Ok(OpenLog {
        file,
        inode: (seen.dev(), seen.ino()),
        output: LineOutput::of(&seen, || ends_within_line(path, &seen)),
    })
}

impl OpenLog {
    pub fn write(&self, lines: &[u8]) -> io::Result<()> {
        self.output.write(&self.file, lines)
    }

    /// Whether `path` no longer leads to this file. If that cannot be told, the file counts as not rotated.
    pub fn is_rotated(&self, path: &Path) -> bool {
        match std::fs::metadata(path) {
            Ok(seen) => (seen.dev(), seen.ino()) != self.inode,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }
}

/// Whether an earlier writer has left half a line in a regular file.
fn ends_within_line(path: &Path, seen: &Metadata) -> bool {
    let Some(end) = seen.len().checked_sub(1).filter(|_| seen.is_file()) else {
        return false;
    };
    let mut last = [0];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut last, end));
    read.is_ok() && last != *b"\n"
}

/// Returns a duplicate of standard output or standard error if `path` names it, directly or through a symlink.
/// Container images often have such symlinks in place of log files.
fn standard_stream(path: &Path) -> Option<io::Result<OwnedFd>> {
    named_stream(path).or_else(|| named_stream(&read_link(path).ok()?))
}

fn named_stream(path: &Path) -> Option<io::Result<OwnedFd>> {
    match path.to_str()? {
        "/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1" => Some(stdout().as_fd().try_clone_to_owned()),
        "/dev/stderr" | "/dev/fd/2" | "/proc/self/fd/2" => Some(stderr().as_fd().try_clone_to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn half_a_line_of_an_earlier_process_is_ended() {
        let directory = tempfile::tempdir().unwrap();
        for (name, before, after) in [
            ("a", "", "new\n"),
            ("b", "x\n", "x\nnew\n"),
            ("c", "x", "x\nnew\n"),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, before).unwrap();
            open_log_file(&path, 0o600).unwrap().write(b"new\n").unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), after);
        }
    }

    #[test]
    fn long_lines_of_two_logs_stay_whole_in_one_pipe() {
        use std::{io::BufRead, os::fd::AsRawFd};
        const LINE_BYTES: usize = 200_000;
        let (reader, writer) = io::pipe().unwrap();
        let mut writers = Vec::new();
        for (folder, letter) in [("/proc/self/fd", b'a'), ("/dev/fd", b'b')] {
            let log = open_log_file(&Path::new(folder).join(writer.as_raw_fd().to_string()), 0).unwrap();
            let line = [vec![letter; LINE_BYTES], b"\n".to_vec()].concat();
            writers.push(std::thread::spawn(move || {
                (0..50).for_each(|_| log.write(&line).unwrap())
            }));
        }
        drop(writer);
        let lines = Vec::from_iter(
            io::BufReader::with_capacity(1_000, reader)
                .lines()
                .map(Result::unwrap),
        );
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        assert_eq!(lines.len(), 100);
        assert!(lines.iter().all(|line| *line == line[..1].repeat(LINE_BYTES)));
    }

    #[test]
    fn a_link_to_a_standard_stream_means_the_stream() {
        let directory = tempfile::tempdir().expect("a directory");
        for (target, is_stream) in [("/dev/stdout", true), ("/dev/stderr", true), ("/dev/null", false)] {
            let link = directory.path().join(target.replace('/', "-"));
            symlink(target, &link).expect("a link");
            assert_eq!(standard_stream(&link).is_some(), is_stream, "{target}");
        }
        assert!(standard_stream(&directory.path().join("none")).is_none());
    }
}

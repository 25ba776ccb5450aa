//! Keeps the lines of logs whole. All logs of this process that lead to one file or pipe take turns, however their paths
//! are spelt, because a pipe mixes long writes. After a write that ended within a line, the next one starts a new line.

use std::{
    collections::BTreeMap,
    fs::Metadata,
    io::{self, ErrorKind, Write},
    os::unix::fs::MetadataExt as _,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// The state that all writers of one file or pipe share.
#[derive(Debug, Default)]
pub struct LineOutput {
    turn: Mutex<()>,
    is_within_line: AtomicBool,
}

impl LineOutput {
    /// Returns the output for an open file. `is_within_line` is asked only if the process is not writing to it yet.
    pub fn of(file: &Metadata, is_within_line: impl FnOnce() -> bool) -> Arc<Self> {
        static OUTPUTS: Mutex<BTreeMap<(u64, u64), Arc<LineOutput>>> = Mutex::new(BTreeMap::new());
        let output = Arc::new(LineOutput::default());
        // No other writer may begin before the end of the file has been examined. That may hang, so it happens without
        // the lock of all outputs.
        let turn = output.turn.lock();
        {
            let mut outputs = OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner);
            outputs.retain(|_, known| Arc::strong_count(known) > 1);
            let known = outputs
                .entry((file.dev(), file.ino()))
                .or_insert_with(|| Arc::clone(&output));
            if !Arc::ptr_eq(known, &output) {
                return Arc::clone(known);
            }
        }
        output.is_within_line.store(is_within_line(), Relaxed);
        drop(turn);
        output
    }

    /// Writes whole lines. It blocks while another log writes to the same output.
    ///
    /// # Errors
    /// Fails if not all of the lines could be written.
    pub fn write(&self, mut stream: impl Write, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_within_line.load(Relaxed) {
            stream.write_all(b"\n")?;
            self.is_within_line.store(false, Relaxed);
        }
        let mut rest = lines;
        while !rest.is_empty() {
            match stream.write(rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    let is_cut = written < rest.len() && rest[written - 1] != b'\n';
                    self.is_within_line.store(is_cut, Relaxed);
                    rest = &rest[written..];
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        stream.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_after_a_full_disk_starts_a_line() {
        for (room, expected) in [(0, "c\n"), (3, "aa\nc\n"), (4, "aa\nb\nc\n")] {
            let (output, mut disk) = (LineOutput::default(), vec![0; room]);
            output.write(&mut disk[..], b"aa\nbb\n").unwrap_err();
            output.write(&mut disk, b"c\n").unwrap();
            assert_eq!(String::from_utf8(disk).unwrap(), expected);
        }
    }
}

//! What is kept of a request body, to send it with its length or again: in memory, or the beginning in a file and the
//! rest in memory.

use crate::body_files::{BodyFile, BodyFiles, Purpose};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::{
    io,
    sync::Arc,
    task::{Context, Poll},
};

/// Files are read in parts of this size, and written in such after the first one: large enough that the change of
/// threads does not count, small enough for thousands of slow uploads.
pub(crate) const PART_BYTES: usize = 256 * 1024;

/// Smaller chunks are put together up to this size. Each takes some 64 bytes besides its content, and a client can
/// send single bytes, or nothing as often as it likes.
const SMALL_MAX_BYTES: usize = 4 * 1024;

type PartRead = BoxFuture<'static, io::Result<Bytes>>;

#[derive(Default)]
pub(crate) struct ReplayBuffer {
    /// Why the body is buffered, which decides how much disk space its temporary file may take.
    pub purpose: Purpose,
    file: Option<Arc<BodyFile>>,
    /// 0 without a file.
    file_bytes: usize,
    /// What follows the content of the file. Each with the position behind it, from the start of the body.
    chunks: Vec<(usize, Bytes)>,
    /// Small chunks that follow.
    small: Vec<u8>,
    /// Bytes in `chunks` and `small`.
    memory_bytes: usize,
    /// The part of the file that is being read, and its position.
    reading: Option<(usize, PartRead)>,
    /// It was too small and is empty.
    overflowed: bool,
}

impl ReplayBuffer {
    /// A whole body.
    pub fn of(body: Bytes) -> Self {
        let mut buffer = ReplayBuffer::default();
        if !body.is_empty() {
            buffer.push(body);
        }
        buffer
    }

    pub fn push(&mut self, chunk: Bytes) {
        self.memory_bytes += chunk.len();
        // Nearly all bodies have one chunk, which needs no copy.
        if chunk.len() >= SMALL_MAX_BYTES || self.chunks.is_empty() {
            self.end_small();
            self.add(chunk);
        } else {
            self.small.extend_from_slice(&chunk);
            if self.small.len() >= SMALL_MAX_BYTES {
                self.end_small();
            }
        }
    }

    fn end_small(&mut self) {
        let small = std::mem::take(&mut self.small);
        self.add(small.into());
    }

    fn add(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            let start = self.chunks.last().map_or(self.file_bytes, |(end, _)| *end);
            self.chunks.push((start + chunk.len(), chunk));
        }
    }

    /// Keeps the next chunk if at most `memory_max_bytes` are in memory then. Otherwise nothing is kept from now on.
    pub fn keep(&mut self, chunk: &Bytes, memory_max_bytes: usize) {
        if !self.overflowed && self.memory_bytes + chunk.len() > memory_max_bytes {
            self.overflowed = true;
            self.chunks = Vec::new();
            self.small = Vec::new();
            self.memory_bytes = 0;
            self.close_file();
        }
        if !self.overflowed {
            self.push(chunk.clone());
        }
    }

    /// What is in memory, as one chunk.
    pub fn joined(&mut self) -> Bytes {
        self.end_small();
        if let [(_, only)] = &self.chunks[..] {
            return only.clone();
        }
        let chunks: Vec<&[u8]> = self.chunks.iter().map(|(_, chunk)| &chunk[..]).collect();
        Bytes::from(chunks.concat())
    }

    pub fn has_overflowed(&self) -> bool {
        self.overflowed
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn bytes(&self) -> u64 {
        (self.file_bytes + self.memory_bytes) as u64
    }

    /// What begins at `position`, counted in bytes from the start of the body; `None` behind the last byte.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>, position: usize) -> Poll<Option<io::Result<Bytes>>> {
        match &self.file {
            Some(file) if position < self.file_bytes => {
                let mut reading: PartRead = match self.reading.take() {
                    Some((start, reading)) if start == position => reading,
                    // The body is sent again, from its start.
                    _ => {
                        let length = PART_BYTES.min(self.file_bytes - position);
                        Box::pin(Arc::clone(file).read(position, length))
                    }
                };
                let read = reading.as_mut().poll(cx);
                if read.is_pending() {
                    self.reading = Some((position, reading));
                }
                read.map(Some)
            }
            _ => Poll::Ready(self.in_memory(position).map(Ok)),
        }
    }

    fn in_memory(&self, position: usize) -> Option<Bytes> {
        let at = self.chunks.partition_point(|(end, _)| *end <= position);
        if let Some((end, chunk)) = self.chunks.get(at) {
            // Small chunks may have been put together since a part of them was read.
            return Some(chunk.slice(chunk.len() - (end - position)..));
        }
        let start = self.chunks.last().map_or(self.file_bytes, |(end, _)| *end);
        let rest = self.small.get(position.checked_sub(start)?..)?;
        (!rest.is_empty()).then(|| Bytes::copy_from_slice(rest))
    }

    /// Moves what is in memory to the file. Returns false if that is not possible; then it stays in memory.
    pub async fn move_to_file(&mut self, files: &Arc<BodyFiles>) -> bool {
        let bytes = self.file_bytes + self.memory_bytes;
        if bytes > files.file_max_bytes {
            return false;
        }
        self.end_small();
        let chunks = self.chunks.iter().map(|(_, chunk)| chunk.clone()).collect();
        let written = files
            .write(self.file.clone(), self.file_bytes, chunks, self.purpose)
            .await;
        match written {
            Ok(file) => {
                self.file = Some(file);
                self.file_bytes = bytes;
                self.chunks.clear();
                self.memory_bytes = 0;
                true
            }
            Err(error) => {
                files.log_failure(&error);
                false
            }
        }
    }

    fn close_file(&mut self) {
        self.reading = None;
        self.file_bytes = 0;
        if let Some(file) = self.file.take() {
            file.close();
        }
    }
}

impl Drop for ReplayBuffer {
    fn drop(&mut self) {
        self.close_file();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    fn read_from(buffer: &mut ReplayBuffer, mut position: usize) -> String {
        let mut cx = Context::from_waker(Waker::noop());
        let mut text = String::new();
        while let Poll::Ready(Some(chunk)) = buffer.poll_chunk(&mut cx, position) {
            let chunk = chunk.expect("there is no file");
            position += chunk.len();
            text += std::str::from_utf8(&chunk).expect("text");
        }
        text
    }

    #[test]
    fn small_and_empty_chunks_take_no_more_memory_than_large_ones() {
        let (mut buffer, mut body) = (ReplayBuffer::default(), String::new());
        for number in 0..10_000 {
            let chunk = match number {
                5_000 => "x".repeat(SMALL_MAX_BYTES),
                _ if number % 2 == 0 => number.to_string(),
                _ => String::new(),
            };
            body += &chunk;
            buffer.keep(&chunk.into(), usize::MAX);
            if number == 9 {
                assert_eq!(read_from(&mut buffer, 3), "68");
            }
        }
        assert!(buffer.chunks.len() < 10, "{}", buffer.chunks.len());
        assert_eq!(buffer.bytes(), body.len() as u64);
        for position in [0, 1, 3, 5_000, body.len() - 1, body.len()] {
            assert_eq!(read_from(&mut buffer, position), body[position..], "{position}");
        }
    }

    #[test]
    fn nothing_is_kept_of_a_body_that_does_not_fit() {
        let mut buffer = ReplayBuffer::default();
        for chunk in ["one", "two", "three"] {
            buffer.keep(&chunk.into(), 6);
        }
        assert!(buffer.has_overflowed());
        for position in [0, 3, 11] {
            assert_eq!(read_from(&mut buffer, position), "");
        }
    }
}

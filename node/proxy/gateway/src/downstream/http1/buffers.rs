//! Buffers for reading and writing, used by one connection after the other. A connection has one only while it
//! holds bytes, so few are needed at once, and a worker keeps no more than [`SPARE_MAX`] of each kind.

use bytes::BytesMut;
use std::cell::RefCell;

const SPARE_MAX: usize = 16;

/// Size of a read: a head and a small body at once.
pub(super) const READ_BYTES: usize = 8 * 1024;

/// A larger write buffer is freed.
const WRITE_SPARE_MAX_BYTES: usize = 32 * 1024;

thread_local! {
    static READ: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
    static WRITE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn take_read_buffer() -> BytesMut {
    let spare = READ.try_with(|spare| spare.borrow_mut().pop()).ok().flatten();
    spare.unwrap_or_else(|| BytesMut::with_capacity(READ_BYTES))
}

/// `buffer` is empty.
pub(super) fn return_read_buffer(buffer: BytesMut) {
    // A part that was split off would keep the whole buffer, and a grown one is rarely needed.
    if (READ_BYTES / 2..=READ_BYTES).contains(&buffer.capacity()) {
        // At the end of the thread there is no place to keep it.
        let _ = READ.try_with(|spare| keep(&mut spare.borrow_mut(), buffer));
    }
}

pub(super) fn take_write_buffer() -> Vec<u8> {
    let spare = WRITE.try_with(|spare| spare.borrow_mut().pop()).ok().flatten();
    spare.unwrap_or_default()
}

/// `buffer` is empty.
pub(super) fn return_write_buffer(buffer: Vec<u8>) {
    if (1..=WRITE_SPARE_MAX_BYTES).contains(&buffer.capacity()) {
        let _ = WRITE.try_with(|spare| keep(&mut spare.borrow_mut(), buffer));
    }
}

fn keep<T>(spare: &mut Vec<T>, buffer: T) {
    if spare.len() < SPARE_MAX {
        spare.push(buffer);
    }
}

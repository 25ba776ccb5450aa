//! Replaces the functions of the C library through which a run could depend on the real machine: clocks, randomness and
//! syncs. The linker prefers these definitions, so they also serve RocksDB, the TLS library and Rust's standard library.
//!
//! Only the thread of the simulation is affected. RocksDB's background threads keep the real clock.

#![allow(
    unsafe_code,
    reason = "only exported symbols can replace those of the C library"
)]

use super::{clock, disk, machine::Machine};
use libc::{c_int, c_long, c_uint, c_void, clockid_t, off_t, timespec};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use std::{cell::RefCell, mem::ManuallyDrop, slice, sync::OnceLock};

/// The environment in which the TLS library takes no randomness from the processor, on x86-64 and on arm64.
pub const WITHOUT_HARDWARE_RANDOMNESS: [(&str, &str); 2] = [
    ("OPENSSL_ia32cap", "~0x4000000000000000:~0x0"),
    ("OPENSSL_armcap", "~0x20000"),
];

thread_local! {
    /// Only the thread of the simulation has a generator. It has no destructor, since it may be used while a thread ends.
    static RANDOMNESS: RefCell<Option<ManuallyDrop<StdRng>>> = const { RefCell::new(None) };
}

type Syscall = unsafe extern "C" fn(c_long, ...) -> c_long;

/// Makes the calling thread that of the simulation.
pub fn take_over(seed: u64) {
    RANDOMNESS.set(Some(ManuallyDrop::new(StdRng::seed_from_u64(seed))));
    clock::start();
}

/// Ends the process without running destructors, which RocksDB's threads would not survive.
pub fn exit(status: u8) -> ! {
    // SAFETY: The function has no preconditions.
    unsafe { libc::_exit(status.into()) }
}

fn is_simulated() -> bool {
    RANDOMNESS.with_borrow(Option::is_some)
}

fn real_syscall() -> Syscall {
    static NEXT: OnceLock<Syscall> = OnceLock::new();
    // SAFETY: The next definition of this symbol is the C library's, which has this signature.
    *NEXT.get_or_init(|| unsafe {
        std::mem::transmute::<*mut c_void, Syscall>(libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()))
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, out: *mut timespec) -> c_int {
    if !is_simulated() {
        // SAFETY: The arguments are the caller's.
        return unsafe { real_syscall()(libc::SYS_clock_gettime, clock, out) } as c_int;
    }
    let time = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => clock::wall(),
        _ => clock::monotonic(),
    };
    let (tv_sec, tv_nsec) = (time.as_secs() as libc::time_t, time.subsec_nanos().into());
    // SAFETY: The caller passes room for one time.
    unsafe { out.write(timespec { tv_sec, tv_nsec }) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    RANDOMNESS.with_borrow_mut(|generator| match generator {
        Some(_) if length == 0 => 0,
        Some(generator) => {
            // SAFETY: The caller passes room for this many bytes.
            generator.fill_bytes(unsafe { slice::from_raw_parts_mut(buffer.cast(), length) });
            length as isize
        }
        // SAFETY: The arguments are the caller's.
        None => unsafe { real_syscall()(libc::SYS_getrandom, buffer, length, flags) as isize },
    })
}

/// The TLS library asks for randomness by the number of the system call. Linux passes the variadic arguments of the
/// original like these fixed ones.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    // SAFETY: The arguments are the caller's.
    unsafe {
        match number {
            libc::SYS_getrandom => getrandom(a as *mut c_void, b, c as c_uint) as c_long,
            _ => real_syscall()(number, a, b, c, d, e, f),
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn fsync(file: c_int) -> c_int {
    let Err(error) = disk::sync(file, Machine::current().filter(|_| is_simulated())) else {
        return 0;
    };
    // SAFETY: Each thread has a valid place for its error number.
    unsafe { *libc::__errno_location() = error.raw_os_error().unwrap_or(libc::EIO) };
    -1
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    fsync(file)
}

/// RocksDB would reserve megabytes for each write-ahead log.
#[unsafe(no_mangle)]
extern "C" fn fallocate(_file: c_int, _mode: c_int, _offset: off_t, _length: off_t) -> c_int {
    0
}

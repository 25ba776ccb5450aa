//! What a process needs from the operating system: tasks, signals and sockets.
//! The crate starts no async runtime; the program decides which threads exist.
//!
//! * [`TaskSet`] names every spawned task and waits for all of them.
//! * [`Shutdown`] tells all tasks to drain and then to stop.
//! * [`Listener`] accepts connections over TCP or a unix socket ([`SocketFile`]); each is a [`Socket`].
//! * [`splice()`] moves bytes between two connections inside the kernel.
//! * [`bind_port`] binds a TCP or UDP port, or takes one of systemd ([`inherit_sockets`]).
//! * [`service_manager`] tells systemd that the process is ready, reloads or stops.
//! * [`DiskReads`] runs reads that may wait for the disk; [`free_disk_bytes`] is its free space.
//! * [`disk_reserve`] keeps space for starts and urgent writes on a full disk.
//! * [`open_log_file`] opens a file, or standard output, for a log.
//! * [`available_memory_bytes`] and [`used_memory_bytes`] are the memory of this process.
//! * [`freed_memory`] returns memory to the system early.
//! * [`Activity`] shows a watchdog what a thread does; [`coarse_ms`] and [`thread_cpu_time`] measure it.
//! * [`running_timeout()`] is a timeout that a pause of the process does not use up.
//! * [`is_http_2`] detects HTTP/2 on a connection without TLS.
//! * [`hostname()`] is the name of this machine.

mod activity;
pub mod blocking;
mod disk_reads;
pub mod disk_reserve;
mod disk_space;
mod forward_io;
pub mod freed_memory;
mod hostname;
mod inherited;
mod listener;
mod log_file;
mod memory;
mod port;
mod preface;
mod running_timeout;
pub mod service_manager;
mod shutdown;
mod signals;
mod socket;
mod splice;
mod task_set;
mod thread_clocks;
mod unix_socket;

pub use activity::{Activity, Calls, Sites};
pub use disk_reads::{DiskReadError, DiskReads};
pub use disk_space::free_disk_bytes;
pub use hostname::hostname;
pub use inherited::{close_unused_sockets, inherit_sockets, inherited_tcp, is_inherited_udp};
pub use listener::{BoundListener, Listener};
pub use log_file::{OpenLog, open_log_file};
pub use memory::{available_memory_bytes, used_memory_bytes};
pub use port::{PortOptions, bind_port, bind_udp};
pub use preface::is_http_2;
pub use running_timeout::running_timeout;
pub use shutdown::Shutdown;
pub use signals::{Reloads, SignalError, catch_reload_signals, listen_for_rotation, listen_to_signals};
pub use socket::Socket;
pub use splice::{PlainTcp, SPLICE_MAX_BYTES, splice};
pub use task_set::TaskSet;
pub use thread_clocks::{ProcessorWaits, coarse_ms, thread_cpu_time};
pub use unix_socket::{SocketFile, UnixSocketError, bind_unix};

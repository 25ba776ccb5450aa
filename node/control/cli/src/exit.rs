//! Exit codes. Scripts and supervisors depend on them, so a code keeps its meaning.

pub const OK: u8 = 0;
/// The node refused the request, or it failed.
pub const FAILED: u8 = 1;
/// The command line or the settings are wrong; nothing was tried.
pub const USAGE: u8 = 2;
/// No node answers at the address.
pub const UNREACHABLE: u8 = 3;
/// `start`: this node was removed from its cluster. A supervisor must not start it again.
pub const REMOVED: u8 = 4;
/// A change is not finished, or its outcome is unknown: check before it is repeated.
pub const UNKNOWN: u8 = 7;
/// `--fail-on-impact`: the change would do harm.
pub const HARMFUL_IMPACT: u8 = 8;
/// `--fail-on-impact`: whether it would cannot be told.
pub const UNKNOWN_IMPACT: u8 = 9;
/// `config diff` or `snapshot diff` found a difference. The same number as for a wrong command line, as `diff` tools
/// have it; errors of the command line are on standard error.
pub const DIFFERS: u8 = 2;
/// `health`: the node drains. Clients should use another one.
pub const NOT_READY: u8 = 5;
/// `health`: the process must be restarted. A node whose configuration cannot be changed at the moment ends
/// with [`FAILED`] instead: a restart would not help.
pub const NOT_LIVE: u8 = 6;
/// A guarded change was undone, or a roll-out aborted.
pub const UNDONE: u8 = 10;
/// A guarded change should have been undone, and is still in effect.
pub const UNDO_FAILED: u8 = 11;
/// A change could not be judged. A guarded one stays, and a roll-out waits for a confirmation.
pub const INCONCLUSIVE: u8 = 12;

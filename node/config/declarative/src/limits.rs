//! Limits of documents. They guard against the wrong file, an endless one, or one whose aliases expand to
//! billions of values.

/// The longest text. An export has every field of every record: a service with a route and a plugin takes 1.2 KiB, so
/// this is the export of 200,000 of each. `troop config diff` needs 1 GB of memory for 28,000 of each.
pub const DOCUMENT_MAX_BYTES: usize = 256 * 1024 * 1024;

/// The deepest nesting. The deepest that any schema asks for is about ten.
pub const DEPTH_MAX: usize = 64;

/// What all aliases of one text may expand to, and what all its anchors within others may hold, in bytes of text and
/// [`NODE_BYTES`] for each value.
pub const UNFOLDED_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Approximate cost of a value besides its text.
pub const NODE_BYTES: usize = 64;

/// Further warnings are dropped; a file with more duplicates than this has one mistake, made often.
pub const WARNINGS_MAX: usize = 100;

/// Errors reported with their path: more than anyone corrects before the next try.
pub const DIAGNOSTICS_MAX: usize = 100;

/// Invalid records after which the others are not validated. The errors of one take some KiB in their three forms.
pub const INVALID_RECORDS_MAX: usize = 1_000;

/// Objects of a packed document that are unpacked together: one entity with those nested in it, and all that is
/// no collection. They take 70 MB or more.
pub const UNPACKED_OBJECTS_MAX: usize = 100_000;

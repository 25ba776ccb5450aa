//! Size limits for documents. They protect against loading the wrong file, an endless file, or a file whose YAML
//! aliases expand to billions of values.

/// The maximum size of a document. In an export, a service with a route and a plugin takes 1.2 KiB, so this allows
/// 200,000 of each. `troop config diff` needs 1 GB of memory for 28,000 of each.
pub const DOCUMENT_MAX_BYTES: usize = 256 * 1024 * 1024;

/// The maximum nesting depth of a document. The deepest schema needs about ten levels.
pub const DEPTH_MAX: usize = 64;

/// The limit on the total size to which the YAML aliases of one text may expand, and on the total size of anchors
/// nested in other anchors. The size is the bytes of text plus [`NODE_BYTES`] for each value.
pub const UNFOLDED_MAX_BYTES: usize = 32 * 1024 * 1024;

/// The approximate memory cost of one value, not counting its text.
pub const NODE_BYTES: usize = 64;

/// The maximum number of warnings for a document. A file with more than this usually repeats a single mistake.
pub const WARNINGS_MAX: usize = 100;

/// The maximum number of errors that are reported with their path. It is more than anyone fixes before trying again.
pub const DIAGNOSTICS_MAX: usize = 100;

/// Validation stops after this many invalid entities. The errors of one entity take several KiB, because they are kept
/// in three formats.
pub const INVALID_RECORDS_MAX: usize = 1_000;

/// The maximum number of JSON objects that are held as parsed values at once when a large document is loaded from
/// compact text. It applies to one entity with its nested entities, and to everything outside the collections. That
/// many objects take 70 MB or more.
pub const UNPACKED_OBJECTS_MAX: usize = 100_000;

/// The same limit for the entries of lists and of large maps. A stored entity is too small to have as many.
pub const UNPACKED_ENTRIES_MAX: usize = 500_000;

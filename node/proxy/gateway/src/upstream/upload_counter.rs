//! A service may respond before an upload has ended. The rest of the upload then passes while the response is read.

/// Counts the part of an upload that arrives after the response has begun.
pub(crate) trait UploadCounter {
    fn count_upload(&self, bytes: u64);
}

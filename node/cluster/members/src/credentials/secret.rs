//! Values that must not appear in logs. `Debug` prints a constant and there is no `Display`; the value is
//! read with [`Secret::expose`], which is easy to search for.
//!
//! Memory is not wiped: the TLS library, the allocator and the kernel hold copies that cannot be reached from
//! here.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret<T>(T);

impl<T> Secret<T> {
    pub const fn new(value: T) -> Self {
        Secret(value)
    }

    pub const fn expose(&self) -> &T {
        &self.0
    }

    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_of_an_outer_struct_shows_no_secret() {
        #[derive(Debug)]
        struct Around {
            #[expect(dead_code, reason = "read by Debug only")]
            key: Secret<String>,
        }
        let shown = format!(
            "{:?}",
            Around {
                key: Secret::new("hunter2".into())
            }
        );
        assert_eq!(shown, "Around { key: [secret] }");
    }

    #[test]
    fn a_secret_can_be_read_back() {
        let secret = Secret::new(vec![1, 2]);
        assert_eq!(secret.expose(), &[1, 2]);
        assert_eq!(secret.into_inner(), vec![1, 2]);
    }
}

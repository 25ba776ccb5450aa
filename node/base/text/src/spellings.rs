//! Lists the forms in which a file may hold the same secret. Keys are derived from every byte of a secret, and earlier
//! releases treated a byte order mark and carriage returns as part of it. Data that they encrypted can be decrypted
//! only with that form.

use crate::lines::{BOM, with_line_feeds};

/// Returns the variants of `secret` with and without a byte order mark and carriage returns. The clean form comes
/// first, and `secret` itself is included.
pub fn spellings(secret: &str) -> Vec<String> {
    let clean = with_line_feeds(secret).trim().to_owned();
    let windows = clean.replace('\n', "\r\n");
    let (marked, both) = (format!("{BOM}{clean}"), format!("{BOM}{windows}"));
    let mut all = Vec::new();
    for form in [clean, marked, windows, both, secret.to_owned()] {
        if !all.contains(&form) {
            all.push(form);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_leads_to_the_clean_one_and_back() {
        assert_eq!(spellings("key"), ["key", "\u{feff}key"]);
        assert_eq!(spellings("\u{feff}key"), spellings("key"));
        assert_eq!(spellings("\u{feff}a\r\nb"), spellings("a\nb"));
        let odd = "\u{feff}\r\n key";
        assert_eq!(spellings(odd), ["key", "\u{feff}key", odd]);
    }
}

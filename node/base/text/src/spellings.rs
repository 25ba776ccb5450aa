//! The forms in which files hold one secret. Keys are derived from every byte of a secret, and earlier releases took a
//! byte order mark and carriage returns for a part of it. What they encrypted needs the form that they read.

use crate::clean::{BOM, with_line_feeds};

/// The clean form first, then the others, among them `secret` itself.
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

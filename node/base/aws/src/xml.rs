//! Reads elements from the XML that AWS sends. Reading stops where a document is malformed.

use quick_xml::{Reader, escape::unescape, events::Event};

/// The inner XML of each element with this name, without white space around it. Entities stay as they are, so that the
/// content can be searched further or copied into a request.
pub fn elements<'x>(xml: &'x str, name: &str) -> impl Iterator<Item = &'x str> {
    let mut reader = Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) if start.local_name().as_ref() == name => {
                    let inner = reader.read_to_end(start.name()).ok()?;
                    return xml.get(inner.start as usize..inner.end as usize).map(str::trim);
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

/// The inner XML of the first element with this name.
pub fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    elements(xml, name).next()
}

/// The text of the first element with this name, with its entities decoded.
pub fn text(xml: &str, name: &str) -> Option<String> {
    Some(unescape(element(xml, name)?).ok()?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_found_whatever_surrounds_them() {
        let xml = r#"<?xml version="1.0"?><r xmlns="n"><!-- <a>0</a> --><a id="1"> x&amp;y </a><a/><a><a>z</a></a></r>"#;
        assert_eq!(Vec::from_iter(elements(xml, "a")), ["x&amp;y", "", "<a>z</a>"]);
        assert_eq!(text(xml, "a").as_deref(), Some("x&y"));
        assert_eq!(element("<r><a>cut off", "a"), None);
    }
}

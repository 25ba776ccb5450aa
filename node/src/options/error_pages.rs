//! Reads the error templates that the settings name, before anything starts, so that an invalid template
//! prevents the start.

use anyhow::{Context, Result};
use std::{fs::File, path::Path};
use troop_gateway::{ERROR_TEMPLATE_MAX_BYTES, ErrorPages, ErrorTemplate};
use troop_settings::Settings;

/// Returns the error pages: Kong's default pages, overridden by any templates that the settings name.
pub fn read(settings: &Settings) -> Result<ErrorPages> {
    let mut pages = ErrorPages {
        default_type: settings.error_default_type,
        ..ErrorPages::default()
    };
    for (name, path, page) in [
        (
            "error_template_html",
            &settings.error_template_html,
            &mut pages.html,
        ),
        (
            "error_template_json",
            &settings.error_template_json,
            &mut pages.json,
        ),
        (
            "error_template_plain",
            &settings.error_template_plain,
            &mut pages.plain,
        ),
        ("error_template_xml", &settings.error_template_xml, &mut pages.xml),
    ] {
        if let Some(path) = path {
            let template = template(&settings.data_dir.join(path));
            *page = template.with_context(|| format!("{name} = {}", path.display()))?;
        }
    }
    Ok(pages)
}

fn template(path: &Path) -> Result<ErrorTemplate> {
    let file = File::open(path).context("the file cannot be opened")?;
    let bytes = troop_text::read_bytes(file, ERROR_TEMPLATE_MAX_BYTES as u64);
    let bytes = bytes.context("the file cannot be read")?;
    Ok(troop_text::decode(&bytes)?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_settings::{Sources, load};

    /// Reads a file with this content as the HTML template.
    fn check(content: Option<&[u8]>, expected: Result<(), &str>) {
        let folder = tempfile::tempdir().expect("a folder");
        if let Some(content) = content {
            std::fs::write(folder.path().join("page.html"), content).expect("a file");
        }
        let mut settings = load(&Sources::default()).expect("the defaults").settings;
        settings.data_dir = folder.path().to_owned();
        settings.error_template_html = Some("page.html".into());
        let outcome = read(&settings).map_err(|error| format!("{error:#}"));
        match (outcome, expected) {
            (Ok(pages), Ok(())) => assert_ne!(pages.html, ErrorPages::default().html),
            (Err(message), Err(part)) => {
                assert!(
                    message.starts_with("error_template_html = page.html: "),
                    "{message}"
                );
                assert!(message.contains(part), "{message}");
            }
            (outcome, expected) => panic!("{outcome:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn only_valid_templates_are_accepted() {
        check(Some(b"<h1>%s</h1>"), Ok(()));
        check(Some(b"\xff\xfe%\0s\0"), Ok(()));
        check(None, Err("cannot be opened"));
        check(Some(b"\xff%s"), Err("not in UTF-8"));
        check(Some(b"<td width=\"50%\">"), Err("line 1: a percent sign"));
        check(Some(&vec![b'x'; 1 << 20]), Err("is longer than 65536 bytes"));
    }
}

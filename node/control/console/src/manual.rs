//! Renders the manual of this version as HTML. The manual is embedded in the binary, so that links to it work offline.
//! Images are omitted, and links to pages that are not embedded become plain text.

use maud::Html;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html::push_html};
use std::collections::HashMap;

/// The pages of the manual, as pairs of a path such as `guides/routing` and its Markdown source.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/manual.rs"));
/// The configuration of the website, which has a line such as `"/old.html" = "../new.html"` for each removed page.
const BOOK: &str = include_str!("../../../../docs/book.toml");
pub(crate) const CONTENTS: &str = "SUMMARY";

/// Returns the title and the rendered HTML of a page of the manual.
pub(crate) fn page(path: &str) -> Option<(String, Html)> {
    let (_, markdown) = PAGES.iter().find(|(page_path, _)| *page_path == path)?;
    let markdown = if path == CONTENTS {
        markdown
            .replace("\n# ", "\n## ")
            .replacen("# Summary", "# Manual", 1)
    } else {
        (*markdown).to_owned()
    };
    let title = markdown.lines().find_map(|line| line.strip_prefix("# "));
    Some((title.unwrap_or(path).to_owned(), rendered(path, &markdown)))
}

/// Returns whether the manual has this page and anchor, such as `reference/plugins#cors`.
pub(crate) fn has(place: &str) -> bool {
    let (path, anchor) = place.split_once('#').unwrap_or((place, ""));
    let page = PAGES.iter().find(|(page_path, _)| *page_path == path);
    page.is_some_and(|(_, markdown)| {
        let mut headings = markdown.lines().filter(|line| line.starts_with('#'));
        anchor.is_empty() || headings.any(|line| anchor_of(line.trim_start_matches('#')) == anchor)
    })
}

/// Returns the console's address of the page that has replaced a removed page.
pub(crate) fn replacement_of(path: &str) -> Option<String> {
    let key = format!("\"/{path}.html\" = \"");
    let link = BOOK
        .lines()
        .find_map(|line| line.strip_prefix(&key)?.strip_suffix('"'))?;
    address(path, &link.replace(".html", ".md"))
}

fn rendered(path: &str, markdown: &str) -> Html {
    let events: Vec<Event<'_>> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    let (mut shown, mut anchors) = (Vec::new(), HashMap::new());
    let (mut is_in_picture, mut is_link_left_out) = (false, false);
    for (at, mut event) in events.iter().cloned().enumerate() {
        match &mut event {
            Event::Start(Tag::Image { .. }) => is_in_picture = true,
            Event::End(TagEnd::Image) => {
                is_in_picture = false;
                continue;
            }
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&events[at..], &mut anchors).into()),
            Event::Start(Tag::Link { dest_url, .. }) => match address(path, dest_url) {
                Some(address) => *dest_url = address.into(),
                None => {
                    is_link_left_out = true;
                    continue;
                }
            },
            Event::End(TagEnd::Link) if is_link_left_out => {
                is_link_left_out = false;
                continue;
            }
            // Column alignment would be rendered as inline styles, which the Content Security Policy forbids.
            Event::Start(Tag::Table(alignments)) => alignments.clear(),
            Event::Html(_) => continue,
            Event::InlineHtml(text) if &**text != "<br>" => event = Event::Text(text.clone()),
            _ => {}
        }
        if !is_in_picture {
            shown.push(event);
        }
    }
    let mut html = String::new();
    push_html(&mut html, shown.into_iter());
    Html::from_already_escaped(html)
}

/// Returns the anchor for the heading at the start of `events`. As in mdBook, a repeated anchor gets a numeric suffix.
fn anchor(events: &[Event<'_>], used: &mut HashMap<String, u32>) -> String {
    let heading = events
        .iter()
        .take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_))));
    let words = heading.filter_map(|event| match event {
        Event::Text(text) | Event::Code(text) => Some(&**text),
        _ => None,
    });
    let anchor = anchor_of(&words.collect::<String>());
    let count = used.entry(anchor.clone()).or_default();
    *count += 1;
    match *count {
        1 => anchor,
        count => format!("{anchor}-{}", count - 1),
    }
}

fn anchor_of(heading: &str) -> String {
    let anchor = heading.trim().to_lowercase().replace(' ', "-");
    anchor.replace(
        |letter: char| !letter.is_alphanumeric() && !"-_".contains(letter),
        "",
    )
}

/// Resolves a Markdown link on the manual page `from` to a console URL. Returns `None` if the target is not in the
/// embedded manual.
fn address(from: &str, link: &str) -> Option<String> {
    if link.starts_with('#') || link.starts_with("https://") {
        return Some(link.to_owned());
    }
    let (file, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    let mut segments: Vec<&str> = from.split('/').collect();
    segments.pop();
    for segment in file.strip_suffix(".md")?.split('/') {
        match segment {
            ".." => drop(segments.pop()?),
            "." => {}
            segment => segments.push(segment),
        }
    }
    let path = segments.join("/");
    has(&path).then(|| format!("/manual/{path}{anchor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_pages_of_the_console_or_stay_text() {
        let markdown = "## A `b`\n\n[one](../reference/plugins.md#cors) [two](../../../CHANGELOG.md) ![three](x.png) <i>\n\n## A b";
        assert_eq!(
            rendered("guides/routing", markdown).into_string(),
            "<h2 id=\"a-b\">A <code>b</code></h2>\n<p><a href=\"/manual/reference/plugins#cors\">one</a> two  &lt;i&gt;</p>\n<h2 id=\"a-b-1\">A b</h2>\n"
        );
    }

    #[test]
    fn the_address_of_a_removed_page_leads_to_its_replacement() {
        assert_eq!(
            replacement_of("guides/expressions").unwrap(),
            "/manual/guides/routing#expressions"
        );
        assert_eq!(replacement_of("guides/routing"), None);
    }

    #[test]
    fn a_place_is_a_page_or_one_of_its_headings() {
        assert!(has("guides/console") && has("reference/plugins#key-auth"));
        assert!(!has("internals/manual") && !has("reference/plugins#my-own"));
    }

    #[test]
    fn the_contents_link_to_the_pages_of_every_folder() {
        let (title, contents) = page(CONTENTS).unwrap();
        let contents = contents.into_string();
        assert_eq!(title, "Manual");
        assert!(contents.contains("href=\"/manual/guides/console\""));
        assert!(contents.contains("href=\"/manual/kubernetes/ingress\""));
    }
}

//! Extracts links and headings from Markdown, with the parser that mdBook uses.

use std::collections::BTreeSet;
use std::ops::Range;

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd};

/// A link or image with a relative URL.
pub(crate) struct Link {
    /// The URL's byte range in the page.
    pub(crate) span: Range<usize>,
    /// The target's path from the repository root; `None` if it is outside the repository.
    pub(crate) path: Option<String>,
    /// The anchor with its `#`, or an empty string.
    pub(crate) anchor: String,
}

fn parser(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES | Options::ENABLE_TASKLISTS | Options::ENABLE_FOOTNOTES)
}

/// Returns the relative links in `text`, in source order. `page` is its path from the repository root.
pub(crate) fn links(page: &str, text: &str) -> Vec<Link> {
    let link = |url: &str, element: Range<usize>| {
        let start = element.start + text[element].rfind(url)?;
        let (path, anchor) = url.split_at(url.find('#').unwrap_or(url.len()));
        let span = start..start + url.len();
        (!path.contains(':')).then(|| Link { span, path: resolve(page, path), anchor: anchor.to_owned() })
    };
    let (parser, mut links) = (parser(text), Vec::new());
    for (_, definition) in parser.reference_definitions().iter() {
        links.extend(link(&definition.dest, definition.span.clone()));
    }
    for (event, element) in parser.into_offset_iter() {
        if let Event::Start(
            Tag::Link { link_type: LinkType::Inline, dest_url, .. }
            | Tag::Image { link_type: LinkType::Inline, dest_url, .. },
        ) = event
        {
            links.extend(link(&dest_url, element));
        }
    }
    links.sort_by_key(|link| link.span.start);
    links
}

fn resolve(page: &str, relative: &str) -> Option<String> {
    if relative.is_empty() {
        return Some(page.to_owned());
    }
    if relative.starts_with('/') {
        return None;
    }
    let mut components: Vec<&str> = page.split('/').collect();
    components.pop();
    for component in relative.split('/').filter(|component| !matches!(*component, "" | ".")) {
        if component == ".." {
            components.pop()?;
        } else {
            components.push(component);
        }
    }
    Some(components.join("/"))
}

/// Returns the text of each heading, without markup.
pub(crate) fn headings(text: &str) -> Vec<String> {
    let (mut headings, mut current) = (Vec::new(), String::new());
    for event in parser(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => current.clear(),
            Event::Text(text) | Event::Code(text) => current.push_str(&text),
            Event::End(TagEnd::Heading(_)) => headings.push(current.clone()),
            _ => {}
        }
    }
    headings
}

/// Returns the anchors that GitHub and mdBook generate for the headings, each with its `#`.
pub(crate) fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in headings(text) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let (mut anchor, mut duplicates) = (format!("#{slug}"), 0);
        while !anchors.insert(anchor) {
            duplicates += 1;
            anchor = format!("#{slug}-{duplicates}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchors_drop_punctuation_and_number_duplicates() {
        let anchors = anchors("# The host's `DNS`\n## A\n```\n# comment\n```\n## A\n");
        assert_eq!(Vec::from_iter(anchors), ["#a", "#a-1", "#the-hosts-dns"]);
    }
}

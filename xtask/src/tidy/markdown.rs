//! Extracts the links, the anchors of headings and the table cells from a Markdown page.
//!
//! Invariant: anchors equal the ones that GitHub generates.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::tidy::source::line_of;

/// The parts of a page that the rules check.
#[derive(Debug, Default)]
pub(super) struct Page {
    /// The line and the target of each link and image.
    pub(super) links: Vec<(usize, String)>,
    pub(super) anchors: Vec<String>,
    /// The line and the visible text of each table cell.
    pub(super) cells: Vec<(usize, String)>,
}

impl Page {
    pub(super) fn parse(text: &str) -> Self {
        let mut page = Self::default();
        // The visible text since the last heading or cell began.
        let mut visible = String::new();
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            let line = || line_of(text, range.start);
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push((line(), dest_url.into_string()));
                }
                Event::Start(Tag::Heading { .. } | Tag::TableCell) => visible.clear(),
                Event::Text(part) | Event::Code(part) => visible.push_str(&part),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&visible),
                Event::End(TagEnd::TableCell) => page.cells.push((line(), visible.clone())),
                _ => {}
            }
        }
        page
    }

    /// A repeated heading gets a number: `name`, `name-1`, `name-2`.
    fn add_anchor(&mut self, heading: &str) {
        let mut base = heading.to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let (mut anchor, mut repeats) = (base.clone(), 0);
        while self.anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
        self.anchors.push(anchor);
    }
}

#[cfg(test)]
mod tests {
    use super::Page;

    #[test]
    fn anchors_drop_punctuation_and_number_repeats() {
        let page = Page::parse("# 8. Order, and `a_b`\n\n## Next\n\n## Next\n\n```\n# code\n```\n");
        assert_eq!(page.anchors, ["8-order-and-a_b", "next", "next-1"]);
    }
}

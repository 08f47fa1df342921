//! Builds HTML.
//!
//! Invariant: all text that is not a literal of this program goes through [`Markup::text`], which escapes it.

/// HTML under construction.
#[derive(Debug, Default)]
pub(super) struct Markup {
    html: String,
}

impl Markup {
    /// Adds a literal with markup.
    pub(super) fn raw(&mut self, html: &'static str) -> &mut Self {
        self.html.push_str(html);
        self
    }

    /// Adds escaped text.
    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        for letter in text.chars() {
            match letter {
                '&' => self.html.push_str("&amp;"),
                '<' => self.html.push_str("&lt;"),
                '>' => self.html.push_str("&gt;"),
                '"' => self.html.push_str("&quot;"),
                '\'' => self.html.push_str("&#39;"),
                // These characters could reverse the order of the text that follows.
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => self.html.push('\u{fffd}'),
                letter => self.html.push(letter),
            }
        }
        self
    }

    pub(super) fn finish(self) -> String {
        self.html
    }
}

#[cfg(test)]
mod tests {
    use super::Markup;

    #[test]
    fn f24_text_cannot_become_markup() {
        let mut markup = Markup::default();
        markup.raw("<p title=\"").text("\"'><script>&").raw("\">");
        assert_eq!(markup.finish(), "<p title=\"&quot;&#39;&gt;&lt;script&gt;&amp;\">");
    }
}

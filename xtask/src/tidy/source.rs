//! The code of a Rust file without its comments and literals, as the compiler's lexer sees it.
//!
//! Invariant: `code` has the length and the line breaks of the original text, with blanks for every comment and
//! every string or character. So offsets and line numbers are the same.

use ra_ap_rustc_lexer::{FrontmatterAllowed, LiteralKind, TokenKind, tokenize};

/// The source text of a Rust file.
#[derive(Debug)]
pub(crate) struct Source {
    code: String,
}

impl Source {
    /// The result for invalid Rust is unspecified, because the compiler will report that.
    pub(crate) fn of(text: &str) -> Self {
        let mut code = String::with_capacity(text.len());
        for token in tokenize(text, FrontmatterAllowed::No) {
            let part = &text[code.len()..code.len() + token.len as usize];
            match token.kind {
                TokenKind::Literal { kind: LiteralKind::Int { .. } | LiteralKind::Float { .. }, .. } => {
                    code += part
                }
                TokenKind::Literal { .. }
                | TokenKind::LineComment { .. }
                | TokenKind::BlockComment { .. } => {
                    code += &Vec::from_iter(part.split('\n').map(|line| " ".repeat(line.len()))).join("\n");
                }
                _ => code += part,
            }
        }
        Self { code }
    }

    /// The code, with blanks for everything else.
    pub(crate) fn code(&self) -> &str {
        &self.code
    }

    /// The line of a byte of the code, counted from 1.
    pub(crate) fn line_of(&self, offset: usize) -> usize {
        1 + self.code[..offset].matches('\n').count()
    }

    /// The offsets at which `word` is a separate word in the code.
    pub(crate) fn places_of(&self, word: &str) -> Vec<usize> {
        let (code, in_word) = (&self.code, |c: char| c.is_alphanumeric() || c == '_');
        let is_alone =
            |&at: &usize| !code[..at].ends_with(in_word) && !code[at + word.len()..].starts_with(in_word);
        code.match_indices(word).map(|(at, _)| at).filter(is_alone).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Source;

    #[test]
    fn only_comments_strings_and_characters_are_hidden() {
        for (text, code) in [
            ("//! head\nfn f() {} // tail\n/* one\n/* inner */ two */ struct S;\n", "fn f() {} struct S;"),
            (r#"a("x // y \" unsafe", b"z", r"unsafe\" + 1)"#, "a( , , + 1)"),
            ("f(r##\"a \"# b\"##, br#\"c\"#, cr\"d\", \"two\nlines\")", "f( , , , )"),
            ("fn f<'a>(r#type: &'a str) { 'b: loop {} }", "fn f<'a>(r#type: &'a str) { 'b: loop {} }"),
            (r#"['"', '\'', 'é', '日', b'/', '\u{1F600}', x]"#, "[ , , , , , , x]"),
        ] {
            assert_eq!(Vec::from_iter(Source::of(text).code().split_whitespace()).join(" "), code);
        }
        for text in ["/* never", "\"never", "r#\"never", "'", "'\\", "\"\\", "/", "r#", "é"] {
            assert_eq!(Source::of(text).code().len(), text.len(), "{text}");
        }
    }

    #[test]
    fn a_word_is_found_only_on_its_own_and_keeps_its_line() {
        let source = Source::of("unsafe_code unsafe /*é\n*/ notunsafe unsafe");
        assert_eq!(source.places_of("unsafe"), [12, 37]);
        assert_eq!(source.line_of(37), 2);
    }
}

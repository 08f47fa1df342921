//! Finds two kinds of banned words.
//!
//! Markers of unfinished work are banned in comments: finish the work, or file an issue. Private jargon is
//! banned in comments, identifiers, paths and pages, because a newcomer knows only the field's terms.

use crate::finding::Finding;
use crate::tidy::source::places_of;
use crate::tidy::tree::File;

/// Words that comments must not contain, with exact capitals. Clippy checks the code.
const BANNED: &[&str] = &["for now", "For now", "FIXME", "XXX", "HACK", "TODO", "todo!"];

/// Each private word, and the field's term for it.
const JARGON: &[(&str, &str)] = &[
    ("bell", "condition variable"),
    ("contest", "merging iterator"),
    ("crowd", "collision bucket, or expected group size"),
    ("lookout", "health monitor"),
    ("scribe", "log writer"),
    ("steward", "maintenance tasks"),
    ("weave", "comparison merge"),
];

/// The defects of one file.
pub(crate) fn findings(file: &File) -> Vec<Finding> {
    let mut found = unfinished_work(file);
    found.extend(jargon(file));
    found
}

fn jargon(file: &File) -> Vec<Finding> {
    let mut lines = vec![(1, file.path.as_str())];
    if let Some(source) = &file.source {
        lines.extend((1..).zip(source.code().lines()));
        lines.extend(source.comments().iter().map(|comment| (comment.line, comment.text.as_str())));
    } else if file.is_markdown() || file.is_python() || file.path.ends_with(".proto") {
        lines.extend((1..).zip(file.text.lines()));
    }
    let mut found = Vec::new();
    for (line, text) in lines {
        let lower = text.to_ascii_lowercase();
        for (word, term) in JARGON {
            if lower.contains(word) && parts(text).iter().any(|part| is_form_of(part, word)) {
                let problem = format!("`{word}` is private jargon");
                found.push(Finding::new(
                    "words",
                    &file.path,
                    line,
                    problem,
                    format!("use the field's term: {term}"),
                ));
            }
        }
    }
    found
}

/// The words of `text` in lower case, with snake case and camel case names split up.
fn parts(text: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut characters = text.chars().peekable();
    let mut after_lower = false;
    while let Some(c) = characters.next() {
        if c.is_uppercase() && (after_lower || characters.peek().is_some_and(|next| next.is_lowercase())) {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
        after_lower = c.is_lowercase();
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

fn is_form_of(part: &str, word: &str) -> bool {
    part.strip_prefix(word).is_some_and(|ending| ["", "s", "d", "ed"].contains(&ending))
}

fn unfinished_work(file: &File) -> Vec<Finding> {
    let mut found = Vec::new();
    for comment in file.source.iter().flat_map(|source| source.comments()) {
        for word in BANNED.iter().filter(|word| !places_of(&comment.text, word).is_empty()) {
            let problem = format!("a comment says `{word}`");
            let remedy = "finish the work, or state the limit and its reason";
            found.push(Finding::new("words", &file.path, comment.line, problem, remedy));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::findings;
    use crate::tidy::tree::File;

    fn lines(text: &str) -> Vec<usize> {
        findings(&File::new("a.rs", text.to_owned())).into_iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn every_banned_word_is_found_in_every_kind_of_comment() {
        for word in ["for now", "For now", "FIXME", "XXX", "HACK", "TODO", "todo!"] {
            let text = format!("//! {word}\n/// so {word}, x\nfn f() {{}} // {word}\n/*\n {word} */\n");
            assert_eq!(lines(&text), [1, 2, 3, 5], "{word}");
        }
    }

    #[test]
    fn jargon_is_found_in_comments_and_in_every_kind_of_name() {
        let text = "// A Bell.\nfn run_contest() {}\nstruct IOScribe;\nconst CROWDS_MAX: u8 = 1;\ntype WeaveOf = u8;\n";
        let mut found = lines(text);
        found.sort_unstable();
        assert_eq!(found, [1, 2, 3, 4, 5]);
    }

    #[test]
    fn jargon_is_found_in_pages_and_paths_and_gets_the_fields_term() {
        let found = findings(&File::new("steward/a.md", "\nThe lookout.\n".to_owned()));
        let advice: Vec<_> = found.iter().map(|finding| (finding.line, finding.remedy.as_str())).collect();
        assert_eq!(
            advice,
            [(1, "use the field's term: maintenance tasks"), (2, "use the field's term: health monitor")]
        );
    }

    #[test]
    fn a_word_that_only_contains_jargon_is_left_alone() {
        assert_eq!(lines("// describe, labelled, belly\nfn subscribe(_: Subscribed) {}\n"), [0_usize; 0]);
    }

    #[test]
    fn strings_code_and_longer_words_are_left_alone() {
        assert_eq!(
            lines("const A: &str = \"FIXME\";\nfn XXX() {}\n// HACKER, for nowhere, xxx\n"),
            [0_usize; 0]
        );
    }
}

//! The rules that `git grep` checks: each forbids the lines that match a pattern.
//!
//! The patterns are POSIX extended expressions, because git may lack Perl's. This file is exempt, because it
//! spells out what they forbid.

use std::path::Path;

use crate::error::{Error, Result};
use crate::finding::Finding;
use crate::run::Task;

struct Rule<'a> {
    name: &'static str,
    /// Arguments of `git grep`.
    search: &'a [&'a str],
    paths: &'a [&'a str],
    problem: &'a str,
    remedy: &'a str,
}

/// Each private word, and the field's term for it. A newcomer knows only the field's terms.
pub(super) const JARGON: &[(&str, &str)] = &[
    ("bell", "condition variable"),
    ("contest", "merging iterator"),
    ("crowd", "collision bucket, or expected group size"),
    ("lookout", "health monitor"),
    ("scribe", "log writer"),
    ("steward", "maintenance tasks"),
    ("weave", "comparison merge"),
];

const DECLARATION: &str = r"^(pub(\(.*\))? )?(mod [^{]*;|use |extern crate |compile_error!)";
const PRINT: &str = r"(println!|writeln!|write_all)\(";

const RULES: &[Rule] = &[
    Rule {
        name: "words",
        // A loop may have a variable `now`.
        search: &[
            "-w",
            "-e",
            "[Ff]or now|FIXME|XXX|HACK|TODO|todo!",
            "--and",
            "--not",
            "-e",
            "^ *for now in [^/]*$",
        ],
        paths: &["*.rs"],
        problem: "a marker of unfinished work",
        remedy: "finish the work, or state the limit and its reason",
    },
    Rule {
        name: "roots",
        // rustfmt begins every item of the top level in the first column.
        search: &["-e", "^[A-Za-z_:]", "--and", "--not", "-e", DECLARATION],
        paths: &["*/lib.rs", "*/mod.rs"],
        problem: "code in a file of declarations",
        remedy: "move it to a file named after it, and re-export it here",
    },
    // The test runner hides such a line, or the tasks do not recognise it, and the test then counts as passed.
    Rule {
        name: "skips",
        search: &["-i", "-e", r#""(\\n)?skipp(ed|ing)"#, "--and", "-e", PRINT],
        paths: &["*/tests/*.rs", "*tests.rs"],
        problem: "a test prints its own skip",
        remedy: "call the function `skip` that all tests share",
    },
    Rule {
        name: "cell",
        search: &["-e", r"^ *\|", "--and", "-e", r"\| *(([^ |]|\\\|)+ +){25}[^ |]"],
        paths: &["docs/*.md"],
        problem: "a table cell has more than 25 words",
        remedy: "move the explanation into prose",
    },
];

/// The findings in the files under `root` that git tracks or would track.
pub(crate) fn findings(root: &Path) -> Result<Vec<Finding>> {
    let mut found = Vec::new();
    for rule in RULES {
        found.extend(grep(root, rule)?);
    }
    for (word, term) in JARGON {
        let upper = word.to_uppercase();
        let capital = format!("{}{}", &upper[..1], &word[1..]);
        // The word may be a part of a name in snake case or camel case. The plain search before that saves time.
        let plain = format!("{word}|{capital}|{upper}");
        let part =
            format!("((^|[^A-Za-z]){word}|{capital})(s|e?d)?([^a-z]|$)|(^|[^A-Z]){upper}(S|E?D)?([^A-Z]|$)");
        let rule = Rule {
            name: "words",
            search: &["-e", &plain, "--and", "-e", &part],
            paths: &["*.rs", "*.md", "*.py", "*.pyi", "*.proto"],
            problem: &format!("`{word}` is private jargon"),
            remedy: &format!("use the field's term: {term}"),
        };
        found.extend(grep(root, &rule)?);
    }
    Ok(found)
}

fn grep(root: &Path, rule: &Rule) -> Result<Vec<Finding>> {
    let options = ["grep", "--untracked", "--extended-regexp", "--line-number", "--null", "--no-color"];
    let arguments = [&options, rule.search, &["--", concat!(":!", file!())], rule.paths].concat();
    let lines = match Task::program("git", &arguments).variable("LC_ALL", "C").directory(root).answer() {
        // No line matches.
        Err(Error::Answer { status, output, .. }) if status.code() == Some(1) && output.is_empty() => {
            String::new()
        }
        answer => answer?,
    };
    let finding = |line: &str| {
        let mut fields = line.split('\0');
        let (path, number) = (fields.next().unwrap_or(line), fields.next().and_then(|it| it.parse().ok()));
        Finding::new(rule.name, path, number.unwrap_or(1), rule.problem, rule.remedy)
    };
    Ok(lines.lines().map(finding).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Asserts that each line of `bad` is found, and no line of `good`.
    fn check(path: &str, bad: &str, good: &str) -> Vec<Finding> {
        let root = tempfile::tempdir().unwrap();
        Task::program("git", &["init", "--quiet"]).directory(root.path()).answer().unwrap();
        fs::create_dir_all(root.path().join(path).with_file_name("")).unwrap();
        fs::write(root.path().join(path), format!("{bad}\n{good}\n")).unwrap();
        let mut found = findings(root.path()).unwrap();
        found.sort();
        let places = found.iter().map(|finding| (finding.path.as_str(), finding.line));
        assert!(places.eq((1..=bad.lines().count()).map(|line| (path, line))), "{bad}\n{found:#?}");
        found
    }

    #[test]
    fn banned_words_are_found_in_every_kind_of_comment_and_name() {
        for word in ["for now", "For now", "FIXME", "XXX", "HACK", "TODO", "todo!"] {
            let bad = format!("//! {word}\n/// so {word}, x\nfor now in a {{}} // {word}\n {word} */");
            check("a.rs", &bad, "// HACKER, for nowhere, xxx\n  for now in 0..9 {");
        }
        let bad = "// A Bell.\nfn run_contest() {}\nstruct IOScribe;\nconst CROWDS_MAX: u8;\ntype WeaveOf;";
        check("a.rs", bad, "// describe, labelled, belly\nfn subscribe(_: Subscribed) { SUBSCRIBE }");
        assert_eq!(check("a.md", "The lookout.", "")[0].remedy, "use the field's term: health monitor");
    }

    #[test]
    fn a_root_has_only_declarations() {
        let code = "pub struct S {\nimpl S {}\nconst A: u8 = 1;\nmod tests {\npub(crate) fn g() {}\n\
            static B: S;\nmacro_rules! m {\nextern \"C\" {}";
        let declarations = "//! Head.\n#![forbid(unsafe_code)]\nmod a;\n#[cfg(test)]\npub mod b;\n\
            pub(crate) mod c;\npub use a::{\n    One,\n};\nuse b::*;\nextern crate core;\ncompile_error!(\"x {\");";
        check("a/src/lib.rs", code, declarations);
        check("a/src/b/mod.rs", code, declarations);
        check("a/src/main.rs", "", code);
        check("a/src/libs.rs", "", code);
    }

    #[test]
    fn only_one_function_announces_a_skip() {
        let skips = "println!(\"\\nskipped: no root\");\neprintln!(\"Skipping: no disk\");";
        check("crates/a/tests/integration/b.rs", skips, "assert!(errors.contains(\"skipped: a link\"));");
        check("testing/testkit/src/skip.rs", "", skips);
        check("crates/a/src/import.rs", "", skips);
    }

    #[test]
    fn a_cell_fails_one_word_past_its_limit() {
        let line = |words: usize| format!("| c | word `d\\|e` {}| f |", "word ".repeat(words - 2));
        check("docs/guide/a.md", &line(26), &line(25));
    }
}

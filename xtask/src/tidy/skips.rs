//! Finds tests that announce a skip by themselves. The test runner hides such a line, or the tasks do not
//! recognise it, and the test then counts as passed.

use crate::finding::Finding;
use crate::tidy::tree::File;

/// The file with the function that all tests call.
const HOME: &str = "crates/traits/tests/support/skip.rs";

/// The defects of one file.
pub(crate) fn findings(file: &File) -> Vec<Finding> {
    if file.path == HOME || !(file.path.contains("/tests/") || file.path.ends_with("tests.rs")) {
        return Vec::new();
    }
    let announces = |line: &str| {
        let line = line.to_lowercase().replace("\"\\n", "\"");
        let prints = ["println!(", "writeln!(", "write_all("].iter().any(|call| line.contains(call));
        prints && ["\"skipped", "\"skipping"].iter().any(|start| line.contains(start))
    };
    let finding = |(number, _)| {
        Finding::new(
            "skips",
            &file.path,
            number,
            "a test prints its own skip",
            format!("call `skip` of {HOME}"),
        )
    };
    (1..).zip(file.text.lines()).filter(|(_, line)| announces(line)).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::{HOME, findings};
    use crate::tidy::tree::File;

    #[test]
    fn only_one_function_announces_a_skip() {
        let text = r#"println!("\nskipped: no root");
            eprintln!("Skipping: no disk");
            assert!(errors.contains("skipped: a link"));"#;
        let lines =
            |path| Vec::from_iter(findings(&File::new(path, text.to_owned())).iter().map(|it| it.line));
        assert_eq!(lines("crates/a/tests/integration/b.rs"), [1, 2]);
        assert!(lines(HOME).is_empty() && lines("crates/a/src/import.rs").is_empty());
    }
}

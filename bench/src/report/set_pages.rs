//! Divides the tables of one data set into pages of the manual.
//!
//! Invariant: every table is on exactly one page, whole and in its original order.

/// Leaves a margin for the heading below the limit of `cargo xtask tidy`.
const WORDS_MAX: usize = 2800;

/// The folder of these pages, beside the main page.
pub(super) const FOLDER: &str = "tables";

/// A page of tables.
pub(super) struct SetPage {
    pub(super) file: String,
    pub(super) title: String,
    pub(super) text: String,
}

/// The pages of a data set. Each one begins with its title and `introduction`.
pub(super) fn paginate(name: &str, title: &str, introduction: &str, tables: &[String]) -> Vec<SetPage> {
    let words = |text: &str| text.split_whitespace().count();
    let mut parts: Vec<String> = Vec::new();
    for table in tables {
        match parts.last_mut() {
            Some(part) if words(part) + words(table) <= WORDS_MAX => part.push_str(table),
            _ => parts.push(table.clone()),
        }
    }
    let page = |(number, part): (usize, &String)| {
        let (file, title) = match parts.len() {
            1 => (format!("{name}.md"), title.to_owned()),
            count => (format!("{name}-part-{number}.md"), format!("{title}, part {number} of {count}")),
        };
        let text = format!("# {title}\n\n{introduction}\n\n{}\n", part.trim_end());
        SetPage { file, title, text }
    };
    (1..).zip(&parts).map(page).collect()
}

#[cfg(test)]
mod tests {
    use super::{WORDS_MAX, paginate};

    #[test]
    fn a_table_that_does_not_fit_begins_the_next_page() {
        let tables = ["a ".repeat(WORDS_MAX - 1), "b\n\n".to_owned(), "c\n\n".to_owned()];
        assert_eq!(paginate("set", "Set", "Intro.", &tables[..2])[0].file, "set.md");
        let pages = paginate("set", "Set", "Intro.", &tables);
        assert_eq!(
            pages.iter().map(|page| &page.file).collect::<Vec<_>>(),
            ["set-part-1.md", "set-part-2.md"]
        );
        assert!(pages[0].text.ends_with("a b\n"));
        assert_eq!(pages[1].text, "# Set, part 2 of 2\n\nIntro.\n\nc\n");
    }
}

//! Puts figures into a page of the documentation.
//!
//! Invariant: a page changes only between the two marks of one block.

use std::fs;
use std::path::Path;

/// The rest of this line names the block and, after a comma, the command that writes its figures.
const BEGIN: &str = "<!-- figures: begin";
const END: &str = "<!-- figures: end -->";

/// Writes `figures` into one block of a page.
pub(crate) fn write_block(page: &Path, block: &str, figures: &str) -> Result<(), String> {
    let name = page.display();
    let old = fs::read_to_string(page).map_err(|error| format!("{name}: {error}"))?;
    let new = replace_figures(&old, block, figures).map_err(|reason| format!("{name} {reason}"))?;
    fs::write(page, new).map_err(|error| format!("{name}: {error}"))?;
    println!("Published in {name}.");
    Ok(())
}

/// The page with new figures in `block`, whose name may be empty.
///
/// An error continues a sentence that begins with the name of the page.
fn replace_figures(page: &str, block: &str, figures: &str) -> Result<String, String> {
    let begin = if block.is_empty() { format!("{BEGIN},") } else { format!("{BEGIN} {block},") };
    let replaced = page.split_once(&begin).and_then(|(before, rest)| {
        let (command, rest) = rest.split_once('\n')?;
        let (_, after) = rest.split_once(END)?;
        Some(format!("{before}{begin}{command}\n\n{}\n\n{END}{after}", figures.trim()))
    });
    replaced.ok_or_else(|| format!("lacks the lines `{begin} … -->` and `{END}`, in this order"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_the_marks_is_replaced() {
        let page = format!("before\n{BEGIN}, by me -->\nold\n{END}\nafter\n");
        let once = replace_figures(&page, "", "new\n").unwrap();
        assert_eq!(once, format!("before\n{BEGIN}, by me -->\n\nnew\n\n{END}\nafter\n"));
        assert_eq!(replace_figures(&once, "", "new").unwrap(), once);
        let named = |text: &str| text.replace(BEGIN, &format!("{BEGIN} a"));
        assert_eq!(
            replace_figures(&(page.clone() + &named(&page)), "a", "new").unwrap(),
            page + &named(&once)
        );
        assert!(replace_figures("no marks", "", "new").is_err());
        assert!(replace_figures(&format!("{END}\n{BEGIN}, -->\n"), "", "new").is_err());
    }
}

//! `prune`: drops old commits from the batch log, so that compaction can free their space.
//!
//! Invariant: keys and values do not change.

use std::time::Duration;

use pentad_engine::Retention;
use serde_json::json;

use crate::args::{Global, PruneArgs};
use crate::error::Result;
use crate::human;
use crate::output::Output;
use crate::place::Kept;
use crate::session;

/// Prunes the batch log and prints what remains.
pub(crate) fn run(global: &Global, arguments: &PruneArgs) -> Result<()> {
    // Refused before the store is opened, which would shut out its writer.
    if matches!(kept(arguments), Kept::Window(_)) && global.bucket()?.is_some() {
        return Err(session::not_in_a_bucket("pruning by bytes or seconds"));
    }
    let (pruned, oldest) = session::alter(global, |place| place.prune(kept(arguments)))?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "pruned": pruned, "oldest_batch": oldest }))?;
    } else {
        output.line(&summary(pruned, oldest))?;
    }
    output.finish()
}

/// The commits that the arguments retain; all commits if there are no arguments.
fn kept(arguments: &PruneArgs) -> Kept {
    match arguments {
        PruneArgs { keep_bytes: Some(bytes), .. } => Kept::Window(Retention::Bytes(*bytes)),
        PruneArgs { keep_seconds: Some(seconds), .. } => {
            Kept::Window(Retention::Age(Duration::from_secs(*seconds)))
        }
        PruneArgs { before: Some(before), .. } => Kept::From(*before),
        PruneArgs { keep: Some(keep), .. } => Kept::Newest(*keep),
        _ => Kept::From(0),
    }
}

fn summary(pruned: u64, oldest: Option<u64>) -> String {
    let kept = oldest.map_or("none is kept".to_owned(), |oldest| format!("the oldest kept is {oldest}"));
    format!("forgot {}; {kept}", human::counted(pruned, "commit", "commits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_what_is_left() {
        assert_eq!(summary(1, Some(2)), "forgot 1 commit; the oldest kept is 2");
        assert_eq!(summary(0, None), "forgot 0 commits; none is kept");
    }
}

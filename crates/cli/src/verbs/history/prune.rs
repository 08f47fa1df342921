//! `prune`: drops old commits from the batch log, so that compaction can free their space.
//!
//! Invariant: keys and values do not change.

use std::time::Duration;

use pentad_engine::Retention;
use pentad_keyspace::{Address, wait};
use serde_json::json;

use crate::args::{Global, PruneArgs};
use crate::error::{Failure, Result};
use crate::place::session::{Access, Session};
use crate::terminal::output::Output;
use crate::text::human;

/// Prunes the batch log and prints what remains.
pub(crate) fn run(global: &Global, arguments: &PruneArgs) -> Result<()> {
    let session = Session::of(global)?;
    let age = arguments.keep_seconds.map(|seconds| Retention::Age(Duration::from_secs(seconds)));
    let window = arguments.keep_bytes.map(Retention::Bytes).or(age);
    // Refused before the store is opened, which could shut out the writer of a bucket.
    if window.is_some() {
        if matches!(session.address, Address::Cluster(_)) {
            let text = "a cluster cannot prune by bytes or seconds: use --before or --keep";
            return Err(Failure::Usage(text.to_owned()));
        }
        session.check_directory("pruning by bytes or seconds")?;
    }
    let (pruned, oldest) = session.open(Access::Write, |place| {
        let pruned = match (window.zip(place.store.as_ref()), arguments.keep) {
            (Some((window, store)), _) => store.set_retention(window)?,
            (None, Some(count)) => wait(place.prune((place.extent()?.sequence + 1).saturating_sub(count)))?,
            (None, None) => wait(place.prune(arguments.before.unwrap_or(0)))?,
        };
        Ok((pruned, place.extent()?.oldest_commit))
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "pruned": pruned, "oldest_batch": oldest }))?;
    } else {
        output.line(&summary(pruned, oldest))?;
    }
    output.finish()
}

fn summary(pruned: u64, oldest: Option<u64>) -> String {
    let kept = oldest.map_or("none is kept".to_owned(), |oldest| format!("the oldest kept is {oldest}"));
    format!("pruned {}; {kept}", human::counted(pruned, "commit", "commits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_what_is_left() {
        assert_eq!(summary(1, Some(2)), "pruned 1 commit; the oldest kept is 2");
        assert_eq!(summary(0, None), "pruned 0 commits; none is kept");
    }
}

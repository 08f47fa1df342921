//! `compact`: frees the space of overwritten and deleted entries, in a directory, a bucket or some nodes.
//!
//! A compaction leaves alone the segments whose commits the store still retains, as `pentad log` lists them.
//! `--prune` discards all those commits first.
//!
//! A compaction also skips a segment with a damaged value. It *holds back* the log segments that follow such
//! a segment, because the log must have no gap. Without damage, it holds back only the log that a continuous
//! backup has not copied yet.

use std::path::Path;

use pentad_client::wire::CompactRequest;
use pentad_engine::{CompactReport, ErrorKind};
use pentad_keyspace::files::HELD_FOR_BACKUP;
use serde_json::json;

use super::verify::REPLACE_REPLICA;
use crate::args::{CompactArgs, Global};
use crate::error::{Failure, Result};
use crate::place::bucket;
use crate::place::nodes::Nodes;
use crate::place::session::{self, Access};
use crate::terminal::interrupt;
use crate::terminal::output::{Output, warn};
use crate::terminal::progress::Progress;
use crate::text::human;

/// Compacts the store, or the store of each named node, and prints the result. Fails if damage prevented some
/// of the work, or with `--prune` a backup.
pub(crate) fn run(global: &Global, arguments: &CompactArgs) -> Result<()> {
    if let Some(endpoints) = global.endpoints() {
        return compact_nodes(global, &Nodes::connect(global, endpoints)?, arguments.prune);
    }
    if let Some(url) = global.bucket()? {
        return bucket::compact(global, &url, arguments.prune);
    }
    compact_directory(global, arguments.prune)
}

fn compact_directory(global: &Global, prune: bool) -> Result<()> {
    let path = global.store()?;
    interrupt::watch()?;
    let progress = Progress::new("compacting", Some(0));
    let (pruned_commits, report) = session::files(global, global.options(), Access::Write, |store| {
        let pruned_commits = if prune { store.prune(store.sequence().next())? } else { 0 };
        let result = store.compact_with(&mut |done| {
            progress.set(done.done_bytes, done.total_bytes);
            interrupt::flow()
        });
        progress.clear();
        let report = result.map_err(|error| match error.kind() {
            ErrorKind::Cancelled => Failure::Interrupted.after("the store is unchanged".to_owned()),
            _ => error.into(),
        })?;
        Ok((pruned_commits, report))
    })?;
    // Damage decides the exit code, even if the output has failed.
    let printed = print(global, None, &report, pruned_commits);
    if report.damaged_segments > 0 {
        return Err(not_compacted(path, report.damaged_segments, report.held_back_segments));
    }
    check_erased(prune, &report)?;
    printed
}

/// Prunes once for the whole cluster, if asked to, and then compacts the named nodes one after the other.
fn compact_nodes(global: &Global, nodes: &Nodes<'_>, prune: bool) -> Result<()> {
    let mut pruned_commits = 0;
    if prune {
        pruned_commits =
            nodes.wait("pruning", async |client, _| Ok(client.keyspace().prune(u64::MAX).await?))?;
        warn(&format!("pruned {} on all members", human::counted(pruned_commits, "commit", "commits")));
    }
    nodes.each("compact", |address| {
        // With `catch_up`, the node first waits until it has applied the prune.
        let done = nodes.wait("compacting", async |client, progress| {
            client.cluster().compact(address, CompactRequest { catch_up: prune }, progress).await
        })?;
        let report = CompactReport {
            segments_before: done.segments_before,
            segments_after: done.segments_after,
            bytes_before: done.bytes_before,
            bytes_after: done.bytes_after,
            entries: done.entries,
            damaged_segments: done.damaged_segments,
            held_back_segments: done.held_back_segments,
        };
        let printed = print(global, Some(address), &report, pruned_commits);
        if prune {
            warn_of_raft_log(nodes, address)?;
        }
        match report.damaged_segments {
            0 => check_erased(prune, &report).and(printed),
            segments => Err(Failure::Damage(format!(
                "{} not compacted because of damaged values; `pentad verify` lists them; {REPLACE_REPLICA}",
                human::counted(segments, "segment", "segments")
            ))),
        }
    })
}

/// Fails if a backup has kept some of the pruned commits. A user may prune in order to erase deleted values.
fn check_erased(prune: bool, report: &CompactReport) -> Result<()> {
    if prune && is_held_for_backup(report) {
        return Err(Failure::Incomplete(
            "deleted values remain; repeat this command after the backup's next round".to_owned(),
        ));
    }
    Ok(())
}

/// Warns unless the Raft log of the node is empty. A user may prune in order to erase deleted values, and the
/// Raft log can still hold them.
fn warn_of_raft_log(nodes: &Nodes<'_>, address: &str) -> Result<()> {
    match nodes.wait("checking", async |client, _| client.cluster().status_of(address).await) {
        // A standalone server has no Raft log. Its status names no store of a node.
        Ok(status) if status.node.as_ref().is_none_or(|node| node.store_id.is_empty()) => {}
        // The node has purged its whole Raft log.
        Ok(status) if status.purged_index >= status.last_log_index => {}
        Ok(_) => warn(&format!(
            "{address}: deleted values may remain in the Raft log; to erase them, run the node with \
             --log-entries-kept 0, and repeat this command"
        )),
        Err(Failure::Interrupted) => return Err(Failure::Interrupted),
        Err(failure) => {
            warn(&format!("{address}: cannot tell whether a Raft log keeps deleted values: {failure}"))
        }
    }
    Ok(())
}

/// Prints the report of one compaction. `node` is the address of the node, and `None` for a directory.
fn print(global: &Global, node: Option<&str>, report: &CompactReport, pruned_commits: u64) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        let mut object = json!({
            "segments_before": report.segments_before,
            "segments_after": report.segments_after,
            "bytes_before": report.bytes_before,
            "bytes_after": report.bytes_after,
            "entries": report.entries,
            "damaged_segments": report.damaged_segments,
            "held_back_segments": report.held_back_segments,
            "pruned_commits": pruned_commits,
        });
        if let Some(node) = node {
            object["node"] = node.into();
        }
        output.json(&object)?;
    } else {
        let node_label = node.map_or(String::new(), |node| format!("{node}: "));
        output.line(&format!("{node_label}{}", summary(report)))?;
    }
    let printed = output.finish();

    // The user must learn that a backup holds segments back. For a directory, the engine has warned of that.
    // If nothing was compacted, the summary says so.
    let is_explained = node.is_none() || (!global.json && report.segments_before == 0);
    if is_held_for_backup(report) && !is_explained {
        let segments = human::counted(report.held_back_segments, "segment", "segments");
        warn(&format!("{segments} not compacted: {HELD_FOR_BACKUP}"));
    }
    printed
}

/// Whether segments were held back for a continuous backup, and not because of damage.
fn is_held_for_backup(report: &CompactReport) -> bool {
    report.damaged_segments == 0 && report.held_back_segments > 0
}

/// The report for people. `segments_before` counts the segments that were compacted, so it may be zero.
fn summary(report: &CompactReport) -> String {
    if report.segments_before == 0 && is_held_for_backup(report) {
        return format!("nothing to compact: {HELD_FOR_BACKUP}");
    }
    if report.segments_before == 0 {
        // Without this text, zeros would look like a failure after a large delete.
        let text = "nothing to compact: a segment is kept while `log` lists one of its commits, which \
                    usually covers the newest 64 MiB; --prune discards those commits. If the disk has no \
                    space for a copy, segments without garbage stay too";
        return text.to_owned();
    }
    format!(
        "compacted {} into {}: {} instead of {}, {} kept",
        human::counted(report.segments_before, "segment", "segments"),
        human::count(report.segments_after),
        human::bytes(report.bytes_after),
        human::bytes(report.bytes_before),
        human::counted(report.entries, "entry", "entries"),
    )
}

/// The failure for a directory with damaged segments.
fn not_compacted(path: &Path, damaged_segments: u64, held_back_segments: u64) -> Failure {
    let held_back = match held_back_segments {
        0 => String::new(),
        _ => {
            format!(", and {} after that because the log must have no gap", human::count(held_back_segments))
        }
    };
    Failure::Damage(format!(
        "{} of {} not compacted because of damaged values{held_back}; `pentad verify` lists them, `pentad \
         repair` copies the rest into a new store",
        human::counted(damaged_segments, "segment", "segments"),
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_that_had_nothing_to_do_says_why() {
        assert!(summary(&CompactReport::default()).starts_with("nothing to compact: "));
        let report = CompactReport {
            segments_before: 2,
            segments_after: 1,
            bytes_before: 4096,
            bytes_after: 1024,
            entries: 1,
            ..CompactReport::default()
        };
        assert_eq!(summary(&report), "compacted 2 segments into 1: 1.0 KiB instead of 4.0 KiB, 1 entry kept");
    }

    #[test]
    fn f03_segments_that_damage_kept_from_compaction_are_not_passed_over_in_silence() {
        // One segment is damaged. First no segment is held back behind it, and then three are.
        assert_eq!(
            not_compacted(Path::new("demo"), 1, 0).to_string(),
            "1 segment of demo not compacted because of damaged values; `pentad verify` lists them, `pentad \
             repair` copies the rest into a new store"
        );
        assert!(
            not_compacted(Path::new("demo"), 1, 3).to_string().contains("values, and 3 after that because")
        );
    }
}

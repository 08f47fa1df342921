//! `stats`: shows the size of the store.
//!
//! The report is built in two forms at once, as lines for people and as a JSON object. It has these parts:
//!
//! 1. The figures of the store. A local directory has the engine's statistics, and its unusual settings. A
//!    server or a bucket has only the number of keys and the range of its commits.
//! 2. The size of each namespace.
//! 3. On a terminal, bar charts of the space and of the largest prefixes.
//!
//! Counters that begin at zero with every open (commits, groups, syncs) say nothing about a store that was
//! opened just for this command, so they are left out.

use std::time::Duration;

use pentad_engine::{Retention, ScrubStats, Sequence, Stats, Store};
use pentad_keyspace::{ErrorKind, Status, wait};
use serde_json::{Value, json};

use super::bound;
use super::charts;
use super::space::Space;
use super::verify::{damage_line, damage_object};
use crate::args::{AsOf, Global, StatsArgs};
use crate::error::Result;
use crate::place::Place;
use crate::place::session;
use crate::terminal;
use crate::terminal::output::Output;
use crate::text::human;
use crate::text::time::rfc3339;

/// The width of one of the two columns on a terminal.
const HALF_COLUMNS: usize = 34;
/// The spaces that must stay free between the two columns.
const SPACING_COLUMNS: usize = 2;

/// The two forms of the report.
struct Report {
    /// For people. The first line has the number of keys.
    lines: Vec<String>,
    /// For programs.
    object: Value,
}

pub(crate) fn run(global: &Global, arguments: &StatsArgs) -> Result<()> {
    let report = session::read(global, arguments.reading, AsOf::default(), |place| {
        let mut report = match &place.store {
            Some(store) => report_of_directory(store)?,
            None => report_of_server_or_bucket(place)?,
        };
        let spaces = Space::of_all(place)?;
        report.lines.extend(spaces.iter().map(Space::row).map(line));
        report.object["namespaces"] = spaces.iter().map(Space::object).collect();
        if !global.json
            && let Some(columns) = terminal::columns()
        {
            report.lines = lay_out_for_terminal(&report.lines, place, &spaces, columns);
        }
        Ok(report)
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&report.object)?;
    } else {
        for line in &report.lines {
            output.line(line)?;
        }
    }
    output.finish()
}

/// Arranges the `lines` for a terminal that is `columns` wide, and adds the charts.
fn lay_out_for_terminal(lines: &[String], place: &Place, spaces: &[Space], columns: usize) -> Vec<String> {
    let mut screen = in_two_columns(lines, columns);
    screen.extend(charts::lines(place, spaces, columns));
    if !terminal::has_room_for(&screen) {
        // The first line scrolls off the screen, so the number of keys is repeated at the end.
        screen.extend([String::new(), lines[0].clone()]);
    }
    screen
}

/// Puts the short lines at the beginning into two columns, so that the whole report fits a usual screen. The
/// first half of them goes to the left, and the second half to the right. Five short lines `a` to `e` become
/// the three lines `a c`, `b d` and `e`.
fn in_two_columns(lines: &[String], columns: usize) -> Vec<String> {
    let short_lines = lines.iter().take_while(|line| line.len() + SPACING_COLUMNS <= HALF_COLUMNS).count();
    let pairs = if columns >= 2 * HALF_COLUMNS { short_lines / 2 } else { 0 };
    let mut arranged = Vec::new();
    for index in 0..pairs {
        arranged.push(format!("{:<HALF_COLUMNS$}{}", lines[index], lines[pairs + index]));
    }
    arranged.extend_from_slice(&lines[2 * pairs..]);
    arranged
}

/// The few figures that every backend has.
fn report_of_server_or_bucket(place: &Place) -> Result<Report> {
    let Status { sequence, oldest_commit, oldest_view, entries } = place.extent()?;
    // In a damaged store, the fault says why some namespaces may be missing.
    let fault = match wait(place.namespaces(place.consistency())) {
        // A token for one namespace cannot list the others.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
        namespaces => namespaces?.fault,
    };
    let mut rows = vec![
        ("keys", human::count(entries)),
        ("last commit", human::count(sequence)),
        ("oldest kept", commit_or_none(oldest_commit.map(Sequence))),
    ];
    if place.capabilities().history {
        rows.push(("readable from", commit_or_none(oldest_view.map(Sequence))));
    }
    if let Some(fault) = &fault {
        rows.push(("namespaces", fault.clone()));
    }
    let object = json!({
        "keys": entries,
        "sequence": sequence,
        "oldest_batch": oldest_commit,
        "oldest_readable": oldest_view,
        "namespaces_fault": fault,
    });
    Ok(Report { lines: rows.into_iter().map(line).collect(), object })
}

/// The engine's statistics, and those settings of the store that differ from the defaults.
fn report_of_directory(store: &Store) -> Result<Report> {
    let stats = store.stats();
    let mut lines = lines(&stats);
    let mut object = object(&stats);
    if let Some(retention) = describe_retention(store.retention()) {
        lines.push(line(("retention", retention.clone())));
        object["retention"] = retention.into();
    }
    if store.compression() == pentad_engine::Compression::Lz4 {
        lines.push(line(("compression", "LZ4".to_owned())));
        object["compression"] = "lz4".into();
    }
    if store.alignment() == pentad_engine::Alignment::CacheLine {
        lines.push(line(("alignment", "64 bytes".to_owned())));
        object["alignment"] = 64.into();
    }
    if let Some(bound) = store.size_bound() {
        let size = store.size_bytes()?;
        lines.push(line(("size", bound::describe(Some(bound), size))));
        object["bound"] = bound::object(Some(bound), size);
    }
    // The time of a store never runs backwards, so it is ahead of a wall clock that was set back.
    let seconds = store.clock_offset().as_secs();
    if seconds > 0 {
        let behind = humantime::format_duration(Duration::from_secs(seconds));
        lines.push(line(("clock", format!("{behind} behind the latest time that the store has seen"))));
        object["clock_offset_seconds"] = seconds.into();
    }
    Ok(Report { lines, object })
}

/// Says how many commits the store retains. `None` for the default.
fn describe_retention(retention: Retention) -> Option<String> {
    Some(match retention {
        Retention::Automatic => return None,
        Retention::All => "all commits".to_owned(),
        Retention::Commits(count) => human::counted(count, "commit", "commits"),
        Retention::Age(age) => humantime::format_duration(age).to_string(),
        Retention::Bytes(bytes) => human::bytes(bytes),
        other => format!("{other:?}"),
    })
}

/// Formats a label and its value as a line.
fn line((label, value): (&str, String)) -> String {
    format!("{label:<16}{value}")
}

/// The engine's statistics for people: the rows, and then one line for each damage that the scrub has found.
fn lines(stats: &Stats) -> Vec<String> {
    let mut lines = Vec::from_iter(rows(stats).into_iter().map(line));
    if let Some(scrub) = &stats.scrub {
        lines.extend(scrub.findings.iter().map(|damage| damage_line("damaged", damage)));
    }
    lines
}

/// The rows of a local directory. Some labels are too short to explain themselves:
///
/// | label | meaning |
/// | --- | --- |
/// | oldest kept | the oldest commit whose changes can be listed |
/// | readable from | the oldest commit whose state can be read |
/// | incl. reserve | the part of "on disk" that is kept so that a full disk can be emptied |
/// | live | the bytes that a reader can reach, at older commits too |
/// | incl. history | the part of "live" that belongs to replaced, deleted or expired entries |
/// | dead | the bytes that no reader can reach, and that compaction can free |
/// | linked | the files that the store shares with a record log, such as the Raft log |
fn rows(stats: &Stats) -> Vec<(&'static str, String)> {
    let mut rows = vec![
        ("keys", human::count(stats.keys)),
        ("last commit", human::count(stats.sequence.0)),
        ("oldest kept", commit_or_none(stats.oldest_batch)),
        ("readable from", commit_or_none(stats.oldest_on_disk)),
        ("on disk", human::bytes(stats.disk_bytes)),
        ("incl. reserve", human::bytes(stats.reserve_bytes)),
        ("live", human::bytes(stats.live_bytes)),
        ("incl. history", human::bytes(stats.held_bytes)),
        ("dead", human::bytes(stats.dead_bytes)),
        ("in the log", human::bytes(stats.log_bytes)),
        ("compacted", human::bytes(stats.compacted_bytes)),
        ("in streams", human::bytes(stats.stream_bytes)),
        ("segments", human::count(stats.segments)),
        ("streams", human::count(stats.stream_segments)),
        ("index in memory", human::bytes(stats.index_bytes)),
        ("checkpoint", checkpoint_row(stats)),
    ];
    if stats.linked_bytes > 0 {
        rows.push(("linked", human::bytes(stats.linked_bytes)));
    }
    if stats.recovered_tail_bytes > 0 {
        let bytes = human::bytes(stats.recovered_tail_bytes);
        rows.push(("unfinished tail", format!("{bytes}, never acknowledged; the next writer drops them")));
    }
    if let Some(fault) = &stats.namespaces_fault {
        rows.push(("namespaces", fault.clone()));
    }
    if let Some(scrub) = &stats.scrub {
        rows.push(("scrub", scrub_row(scrub)));
    }
    rows
}

fn commit_or_none(sequence: Option<Sequence>) -> String {
    sequence.map_or("none".to_owned(), |sequence| human::count(sequence.0))
}

/// Describes the checkpoint of the indexes, and how much of the log an open must replay after it.
fn checkpoint_row(stats: &Stats) -> String {
    let log_to_replay = human::bytes(stats.checkpoint_age_bytes);
    let state = match stats.checkpoint_bytes {
        0 => format!("none; an open reads {log_to_replay}"),
        bytes => format!("{}; an open reads {log_to_replay} after it", human::bytes(bytes)),
    };
    match &stats.checkpoint_failure {
        Some(failure) => format!("{state}; the last attempt failed: {failure}"),
        None => state,
    }
}

/// Describes the scrub, which reads the whole store again and again in the background to find damage.
fn scrub_row(scrub: &ScrubStats) -> String {
    let passes = match scrub.last_pass {
        Some(time) => {
            let full_passes = human::counted(scrub.passes, "full pass", "full passes");
            format!("{full_passes}, the last ended {}", rfc3339(time))
        }
        None => "no full pass yet".to_owned(),
    };
    format!(
        "{} found; {} of {} read; {passes}",
        human::counted(scrub.found, "damaged region", "damaged regions"),
        human::bytes(scrub.done_bytes),
        human::bytes(scrub.total_bytes),
    )
}

/// The engine's statistics for programs.
fn object(stats: &Stats) -> Value {
    json!({
        "keys": stats.keys,
        "sequence": stats.sequence.0,
        "oldest_batch": stats.oldest_batch.map(u64::from),
        "oldest_readable": stats.oldest_on_disk.map(u64::from),
        "tail": stats.tail.0,
        "disk_bytes": stats.disk_bytes,
        "reserve_bytes": stats.reserve_bytes,
        "live_bytes": stats.live_bytes,
        "held_bytes": stats.held_bytes,
        "dead_bytes": stats.dead_bytes,
        "hiding_bytes": stats.hiding_bytes,
        "log_bytes": stats.log_bytes,
        "compacted_bytes": stats.compacted_bytes,
        "stream_bytes": stats.stream_bytes,
        "linked_bytes": stats.linked_bytes,
        "segments": stats.segments,
        "stream_segments": stats.stream_segments,
        "index_bytes": stats.index_bytes,
        "checkpoint_bytes": stats.checkpoint_bytes,
        "checkpoint_age_bytes": stats.checkpoint_age_bytes,
        "checkpoint_failure": stats.checkpoint_failure,
        "unfinished_tail_bytes": stats.recovered_tail_bytes,
        "namespaces_fault": stats.namespaces_fault,
        "scrub": stats.scrub.as_ref().map(scrub_object),
    })
}

fn scrub_object(scrub: &ScrubStats) -> Value {
    let findings: Vec<_> = scrub.findings.iter().map(damage_object).collect();
    json!({
        "bytes_per_second": scrub.bytes_per_second,
        "done_bytes": scrub.done_bytes,
        "total_bytes": scrub.total_bytes,
        "passes": scrub.passes,
        "last_pass_ns": scrub.last_pass.map(|time| time.0),
        "found": scrub.found,
        "findings": findings,
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Seek as _, Write as _};

    use pentad_engine::Options;

    use super::*;

    #[test]
    fn f03_what_a_scrub_found_is_in_the_words_and_in_the_json() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("store");
        // The scrub may read 1 GiB per second, so a pass takes no time.
        let store = Options::new().scrub(1 << 30).open(&dir).unwrap();
        store.put("key", "a value").unwrap();

        // Overwrite three bytes inside the identity file, and wait for a full pass.
        let mut identity = std::fs::OpenOptions::new().write(true).open(dir.join("identity")).unwrap();
        identity.seek(std::io::SeekFrom::Start(40)).unwrap();
        identity.write_all(b"rot").unwrap();
        let stats = loop {
            let stats = store.stats();
            if stats.scrub.as_ref().is_some_and(|scrub| scrub.passes > 0) {
                break stats;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        };

        // Both forms of the report show the finding.
        let (_, row) = rows(&stats).into_iter().find(|(name, _)| *name == "scrub").unwrap();
        assert!(
            row.starts_with("1 damaged region found; ") && row.contains("1 full pass, the last"),
            "{row}"
        );
        let scrub = &object(&stats)["scrub"];
        assert_eq!((&scrub["found"], &scrub["passes"]), (&1.into(), &1.into()));
        assert!(scrub["findings"][0]["file"].as_str().unwrap().ends_with("identity"), "{scrub}");
        assert!(scrub["last_pass_ns"].as_u64().unwrap() > 0);

        // Without a scrub, the JSON field is null and the row is missing.
        assert_eq!(object(&Stats::default())["scrub"], Value::Null);
        assert!(rows(&Stats::default()).iter().all(|(name, _)| *name != "scrub"));
    }
}

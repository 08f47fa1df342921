//! `stats`: shows the size of the store.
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
use crate::output::Output;
use crate::place::Place;
use crate::session;
use crate::terminal;
use crate::text::human;
use crate::text::time::rfc3339;

/// The width of one of the two columns on a terminal.
const HALF_COLUMNS: usize = 34;

/// Prints the sizes.
pub(crate) fn run(global: &Global, arguments: &StatsArgs) -> Result<()> {
    let (lines, object) = session::read(global, arguments.reading, AsOf::default(), |place| {
        let (mut lines, mut object) = place.store.as_ref().map_or_else(|| of_keyspace(place), of_store)?;
        let spaces = Space::of_all(place)?;
        lines.extend(spaces.iter().map(Space::row).map(line));
        object["namespaces"] = spaces.iter().map(Space::object).collect();
        if !global.json
            && let Some(columns) = terminal::columns()
        {
            let keys = lines[0].clone();
            lines = in_two_columns(&lines, columns);
            lines.extend(charts::lines(place, &spaces, columns));
            if !terminal::has_room_for(&lines) {
                // The first line scrolls off the screen, so the number of keys is repeated at the end.
                lines.extend([String::new(), keys]);
            }
        }
        Ok((lines, object))
    })?;
    let mut output = Output::new();
    if global.json {
        output.json(&object)?;
    } else {
        for line in lines {
            output.line(&line)?;
        }
    }
    output.finish()
}

/// Puts the first rows side by side, as long as they are short. So the whole report fits a usual screen.
fn in_two_columns(rows: &[String], columns: usize) -> Vec<String> {
    let short = rows.iter().take_while(|row| row.len() + 2 <= HALF_COLUMNS).count();
    let half = if columns >= 2 * HALF_COLUMNS { short / 2 } else { 0 };
    let pairs = (0..half).map(|at| format!("{:<HALF_COLUMNS$}{}", rows[at], rows[half + at]));
    pairs.chain(rows[2 * half..].iter().cloned()).collect()
}

/// The statistics that every backend has.
fn of_keyspace(place: &Place) -> Result<(Vec<String>, Value)> {
    let Status { sequence, oldest_commit, oldest_view, entries } = place.extent()?;
    let fault = match wait(place.namespaces(place.consistency())) {
        // A token for one namespace cannot list the others.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
        namespaces => namespaces?.fault,
    };
    let mut rows = vec![
        ("keys", human::count(entries)),
        ("last commit", human::count(sequence)),
        ("oldest kept", commit(oldest_commit.map(Sequence))),
    ];
    if place.capabilities().history {
        rows.push(("readable from", commit(oldest_view.map(Sequence))));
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
    Ok((rows.into_iter().map(line).collect(), object))
}

/// The sizes and the unusual settings of a store, for people and for programs.
fn of_store(store: &Store) -> Result<(Vec<String>, Value)> {
    let stats = store.stats();
    let mut lines = lines(&stats);
    let mut object = object(&stats);
    if let Some(retention) = retention(store.retention()) {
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
    let seconds = store.clock_offset().as_secs();
    if seconds > 0 {
        let behind = humantime::format_duration(Duration::from_secs(seconds));
        lines.push(line(("clock", format!("{behind} behind the latest time that the store has seen"))));
        object["clock_offset_seconds"] = seconds.into();
    }
    Ok((lines, object))
}

/// A retention other than the default, in words.
fn retention(retention: Retention) -> Option<String> {
    Some(match retention {
        Retention::Automatic => return None,
        Retention::All => "all commits".to_owned(),
        Retention::Commits(count) => human::counted(count, "commit", "commits"),
        Retention::Age(age) => humantime::format_duration(age).to_string(),
        Retention::Bytes(bytes) => human::bytes(bytes),
        other => format!("{other:?}"),
    })
}

fn line((name, value): (&str, String)) -> String {
    format!("{name:<16}{value}")
}

/// The sizes of a store for people.
fn lines(stats: &Stats) -> Vec<String> {
    let rows = rows(stats).into_iter().map(line);
    let findings = stats.scrub.iter().flat_map(|scrub| &scrub.findings);
    rows.chain(findings.map(|damage| damage_line("damaged", damage))).collect()
}

fn rows(stats: &Stats) -> Vec<(&'static str, String)> {
    let mut rows = vec![
        ("keys", human::count(stats.keys)),
        ("last commit", human::count(stats.sequence.0)),
        ("oldest kept", commit(stats.oldest_batch)),
        ("readable from", commit(stats.oldest_on_disk)),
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

fn commit(sequence: Option<Sequence>) -> String {
    sequence.map_or("none".to_owned(), |sequence| human::count(sequence.0))
}

fn checkpoint_row(stats: &Stats) -> String {
    let age = human::bytes(stats.checkpoint_age_bytes);
    let state = match stats.checkpoint_bytes {
        0 => format!("none; an open reads {age}"),
        bytes => format!("{}; an open reads {age} after it", human::bytes(bytes)),
    };
    match &stats.checkpoint_failure {
        Some(failure) => format!("{state}; the last attempt failed: {failure}"),
        None => state,
    }
}

fn scrub_row(scrub: &ScrubStats) -> String {
    let last = scrub.last_pass.map_or("no full pass yet".to_owned(), |time| {
        format!(
            "{}, the last ended {}",
            human::counted(scrub.passes, "full pass", "full passes"),
            rfc3339(time)
        )
    });
    format!(
        "{} found; {} of {} read; {last}",
        human::counted(scrub.found, "damaged region", "damaged regions"),
        human::bytes(scrub.done_bytes),
        human::bytes(scrub.total_bytes),
    )
}

/// The sizes of a store for programs.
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
        let store = Options::new().scrub(1 << 30).open(&dir).unwrap();
        store.put("key", "a value").unwrap();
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
        let (_, row) = rows(&stats).into_iter().find(|(name, _)| *name == "scrub").unwrap();
        assert!(
            row.starts_with("1 damaged region found; ") && row.contains("1 full pass, the last"),
            "{row}"
        );
        let scrub = &object(&stats)["scrub"];
        assert_eq!((&scrub["found"], &scrub["passes"]), (&1.into(), &1.into()));
        assert!(scrub["findings"][0]["file"].as_str().unwrap().ends_with("identity"), "{scrub}");
        assert!(scrub["last_pass_ns"].as_u64().unwrap() > 0);
        assert_eq!(object(&Stats::default())["scrub"], Value::Null);
        assert!(rows(&Stats::default()).iter().all(|(name, _)| *name != "scrub"));
    }
}

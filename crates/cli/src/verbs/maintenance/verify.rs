//! `verify`: reads everything, even in a store that refuses to open, and reports damage. It changes nothing.
//!
//! For a directory, the engine reads the files in this process. With `--endpoints`, each named node verifies
//! its own replica. Both yield a `VerifyReport`, which this file prints. The report may also name a *torn
//! tail*: an unfinished write at the end of the log. That write was never acknowledged, so it is not damage.
//!
//! `repair`, `restore` and `stats` format their damage with `damage_line` and `damage_object` too.

use std::path::Path;
use std::time::{Duration, Instant};

use pentad_client::wire::{self, Verified};
use pentad_engine::{Damage, ErrorKind, Sequence, TornTail, VerifyReport, escape_key};
use serde_json::{Map, Value, json};

use crate::args::Global;
use crate::error::{Failure, Result, with_creation_hint};
use crate::place::bucket;
use crate::place::node_directory::store_to_read;
use crate::place::nodes::Nodes;
use crate::terminal::interrupt;
use crate::terminal::output::Output;
use crate::terminal::progress::Progress;
use crate::text::human;
use crate::text::json::insert_bytes;

/// The remedy for damage on a running node.
pub(super) const REPLACE_REPLICA: &str =
    "if the other members are intact, remove this one and let it join again with an empty directory";

/// Verifies the store, or the store of each named node. Fails if there is damage.
pub(crate) fn run(global: &Global) -> Result<()> {
    if let Some(endpoints) = global.endpoints() {
        let nodes = Nodes::connect(global, endpoints)?;
        return nodes.each("verify", |address| verify_node(global, &nodes, address));
    }
    if let Some(url) = global.bucket()? {
        return bucket::verify(global, &url);
    }
    verify_directory(global)
}

fn verify_directory(global: &Global) -> Result<()> {
    // If `--store` names the directory of a node, this finds the store inside it.
    let path = &*store_to_read(global.store()?)?;
    let begun = Instant::now();
    interrupt::watch()?;
    let progress = Progress::new("verifying", Some(0));
    let result = pentad_engine::verify(path, &global.options(), &mut |done| {
        progress.set(done.done_bytes, done.total_bytes);
        interrupt::flow()
    });
    progress.clear();
    let report = result.map_err(|error| match error.kind() {
        ErrorKind::Cancelled => Failure::Interrupted.after("not everything was read".to_owned()),
        _ => with_creation_hint(error),
    })?;
    // Damage decides the exit code, even if the output has failed.
    let printed = print(global, None, &report, begun.elapsed());
    if report.damage.is_empty() { printed } else { Err(damaged_directory(path, &report.damage)) }
}

fn verify_node(global: &Global, nodes: &Nodes<'_>, address: &str) -> Result<()> {
    let begun = Instant::now();
    let (Verified { segments, frames, entries, bytes }, wire_damage) =
        nodes.wait("verifying", async |client, progress| client.cluster().verify(address, progress).await)?;
    let damage = wire_damage.into_iter().map(damage_from_wire).collect();
    let report = VerifyReport { segments, frames, entries, bytes, torn_tail: None, damage };
    let printed = print(global, Some(address), &report, begun.elapsed());
    if report.damage.is_empty() {
        return printed;
    }
    Err(Failure::Damage(format!(
        "the replica is damaged in {}; nothing was changed; {REPLACE_REPLICA}",
        human::counted(report.damage.len() as u64, "region", "regions")
    )))
}

fn damage_from_wire(damage: wire::Damage) -> Damage {
    let wire::Damage { file, offset, sequence, key, what } = damage;
    Damage { file: file.into(), offset, sequence: sequence.map(Sequence), key, what }
}

/// The failure for a damaged directory, with the remedy. A checkpoint holds only the indexes, so damage there
/// loses no data.
fn damaged_directory(path: &Path, damage: &[Damage]) -> Failure {
    let is_in_checkpoint =
        |region: &Damage| region.file.extension().is_some_and(|extension| extension == "checkpoint");
    let remedy = if damage.iter().all(is_in_checkpoint) {
        "stop all its users and remove its `*.checkpoint` files; the next open rebuilds the indexes from \
         the log"
    } else {
        "`pentad repair` copies the rest into a new store"
    };
    Failure::Damage(format!(
        "{} is damaged in {}; nothing was changed; {remedy}",
        path.display(),
        human::counted(damage.len() as u64, "region", "regions")
    ))
}

/// Prints a report. `node` is the address of the node, and `None` for a directory.
fn print(global: &Global, node: Option<&str>, report: &VerifyReport, time: Duration) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        let mut object = object(report);
        if let Some(node) = node {
            object["node"] = node.into();
        }
        output.json(&object)?;
        return output.finish();
    }
    let node_label = node.map_or(String::new(), |node| format!("{node}: "));
    for damage in &report.damage {
        output.line(&damage_line(&format!("{node_label}damaged"), damage))?;
    }
    if let Some(TornTail { file, offset, bytes }) = &report.torn_tail {
        output.line(&format!(
            "torn tail: {} offset {offset}: {} of an unfinished write, never acknowledged; the next writer \
             drops them",
            file.display(),
            human::counted(*bytes, "byte", "bytes"),
        ))?;
    }
    let verdict = if report.damage.is_empty() { "sound" } else { "read" };
    output.line(&format!(
        "{node_label}{verdict}: {} in {} and {}, {} in {}",
        human::counted(report.entries, "entry", "entries"),
        human::counted(report.frames, "frame", "frames"),
        human::counted(report.segments, "segment", "segments"),
        human::bytes(report.bytes),
        human::duration(time),
    ))?;
    output.finish()
}

/// Formats a damaged region as a line that begins with `label`.
pub(super) fn damage_line(label: &str, damage: &Damage) -> String {
    let mut line = format!("{label}: {} offset {}", damage.file.display(), damage.offset);
    if let Some(sequence) = damage.sequence {
        line.push_str(&format!(" sequence {sequence}"));
    }
    if let Some(key) = &damage.key {
        line.push_str(&format!(" key {}", escape_key(key)));
    }
    format!("{line}: {}", damage.what)
}

fn object(report: &VerifyReport) -> Value {
    let torn_tail = report.torn_tail.as_ref().map(|tail| {
        let mut object = Map::new();
        insert_bytes(&mut object, "file", tail.file.as_os_str().as_encoded_bytes());
        object.insert("offset".to_owned(), tail.offset.into());
        object.insert("bytes".to_owned(), tail.bytes.into());
        object
    });
    let damage: Vec<_> = report.damage.iter().map(damage_object).collect();
    json!({
        "segments": report.segments,
        "frames": report.frames,
        "entries": report.entries,
        "bytes": report.bytes,
        "torn_tail": torn_tail,
        "damage": damage,
    })
}

/// Formats a damaged region as JSON. An unknown sequence or key is `null`.
pub(super) fn damage_object(damage: &Damage) -> Map<String, Value> {
    let mut object = Map::new();
    insert_bytes(&mut object, "file", damage.file.as_os_str().as_encoded_bytes());
    object.insert("offset".to_owned(), damage.offset.into());
    object.insert("sequence".to_owned(), damage.sequence.map(u64::from).into());
    match &damage.key {
        Some(key) => insert_bytes(&mut object, "key", key),
        None => {
            object.insert("key".to_owned(), Value::Null);
        }
    }
    object.insert("what".to_owned(), damage.what.clone().into());
    object
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn damage() -> Damage {
        Damage {
            file: "demo/0001.log".into(),
            offset: 4096,
            sequence: Some(Sequence(7)),
            key: Some(Bytes::from_static(b"k\xff")),
            what: "the payload does not match its checksum".to_owned(),
        }
    }

    #[test]
    fn f03_damage_is_named_by_file_offset_sequence_and_key() {
        insta::assert_snapshot!(
            damage_line("damaged", &damage()),
            @r#"damaged: demo/0001.log offset 4096 sequence 7 key "k\xff": the payload does not match its checksum"#
        );
        let nameless = Damage { sequence: None, key: None, ..damage() };
        insta::assert_snapshot!(
            damage_line("damaged", &nameless),
            @"damaged: demo/0001.log offset 4096: the payload does not match its checksum"
        );
    }

    #[test]
    fn the_json_report_keeps_its_schema() {
        let torn_tail = Some(TornTail { file: "demo/0002.log".into(), offset: 64, bytes: 312 });
        let report = VerifyReport {
            segments: 2,
            frames: 9,
            entries: 8,
            bytes: 5000,
            torn_tail,
            damage: vec![damage(), Damage { sequence: None, key: None, ..damage() }],
        };
        insta::assert_snapshot!(format!("{:#}", object(&report)));
    }
}

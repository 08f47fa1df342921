//! Generates the three modules of Pentad's own protocol.
//!
//! A new field breaks no peer, but it breaks Rust programs that name all fields of its message. So the released
//! modules `wire` and `wire::latest` leave later additions out, and `wire::complete` has them all.

use std::path::{Path, PathBuf};

use prost_types::FileDescriptorSet;

const FILES: [&str; 7] = [
    "pentad/v1/command.proto",
    "pentad/v1/turn.proto",
    "pentad/v1/view.proto",
    "pentad/v1/keys.proto",
    "pentad/v1/cluster.proto",
    "pentad/v1/peer.proto",
    "pentad/v1/maintenance.proto",
];

/// Messages and services, with their added fields and calls.
type Additions = &'static [(&'static str, &'static [&'static str])];

/// The additions of `wire::latest` to `wire`. A message is also listed if it contains a listed one.
const OF_LATEST: Additions = &[
    ("AppendRequest", &["time_ns"]),
    ("AppendResponse", &["is_full"]),
    ("Cluster", &["Backup"]),
    ("Command", &["large_write"]),
    ("MembersResponse", &["writability"]),
    ("Peer", &["Digest"]),
    ("RaftEntry", &[]),
    ("StatusResponse", &["puts_refused", "disk_free_bytes", "replica", "differing"]),
    ("VoteResponse", &["time_ns", "is_time_of_leader"]),
];

/// The same for `wire::complete`. New additions go here.
const OF_COMPLETE: Additions = &[
    ("AppendRequest", &["acknowledged", "former_cluster_ids"]),
    ("AppendResponse", &["applied_index", "version", "level", "sync_ms"]),
    ("Call", &["view", "turn"]),
    ("Calls", &[]),
    ("Command", &["extended_write", "commands", "merging_write", "known_level"]),
    ("CommandResult", &[]),
    ("Condition", &["range", "staged_value"]),
    ("ForwardRequest", &[]),
    ("Greeting", &["level", "join", "stays_learner"]),
    ("JoinRequest", &["level"]),
    ("Keys", &[]),
    ("MembersResponse", &["health"]),
    (
        "Operation",
        &["put_hashed", "delete_with_hashed", "delete_hashed", "put_staged", "stage", "staged_write", "tail"],
    ),
    ("Peer", &["Relay"]),
    ("Replies", &[]),
    ("Reply", &["view", "turn"]),
    (
        "StatusResponse",
        &[
            "health",
            "why_no_commits",
            "former_cluster_ids",
            "serves_bucket",
            "evicted_entries",
            "undo_limit",
            "size_max",
        ],
    ),
    ("VoteRequest", &["transfer_from"]),
    ("WatchWithinRequest", &["in_pieces"]),
    ("Write", &["merges_hashes"]),
    ("WriteRequest", &["turn", "can_wait", "waits_for_locks"]),
    ("WriteResult", &["tail", "last_sequence"]),
];

/// The files whose last messages only `wire::complete` has, each with the last message that `wire` has too.
const LAST_RELEASED: [(&str, Option<&str>); 5] = [
    ("pentad/v1/command.proto", Some("LeaderHint")),
    ("pentad/v1/keys.proto", Some("Reply")),
    ("pentad/v1/peer.proto", Some("DigestResponse")),
    ("pentad/v1/turn.proto", None),
    ("pentad/v1/view.proto", None),
];

fn added(additions: Additions, item: &str) -> Option<&'static [&'static str]> {
    additions.iter().find(|(name, _)| *name == item).map(|(_, added)| *added)
}

pub(crate) fn generate(proto: &Path, out: &Path) -> crate::Result {
    let descriptors = protox::compile(FILES, [proto])?;
    // The reflection service returns these descriptors unchanged.
    crate::write_descriptors(&descriptors, out)?;
    let mut latest = without(OF_COMPLETE, descriptors.clone());
    let unreleased = take_unreleased(&mut latest);
    let is_latest = |item: &str| added(OF_LATEST, item).is_some();
    let is_complete = |item: &str| {
        is_latest(item) || added(OF_COMPLETE, item).is_some() || unreleased.iter().any(|name| name == item)
    };
    generate_part(descriptors, is_complete, out.join("complete"))?;
    generate_part(latest.clone(), is_latest, out.join("latest"))?;
    Ok(tonic_prost_build::configure().bytes(".").out_dir(out).compile_fds(without(OF_LATEST, latest))?)
}

fn without(additions: Additions, mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    for file in &mut descriptors.file {
        for message in &mut file.message_type {
            remove_last(added(additions, message.name()), &mut message.field, |field| field.name());
        }
        for service in &mut file.service {
            remove_last(added(additions, service.name()), &mut service.method, |method| method.name());
        }
    }
    descriptors
}

/// Removes the messages and enums that only `wire::complete` has, and returns their names.
fn take_unreleased(descriptors: &mut FileDescriptorSet) -> Vec<String> {
    let mut names = Vec::new();
    for file in &mut descriptors.file {
        let Some((_, last)) = LAST_RELEASED.iter().find(|(name, _)| *name == file.name()) else { continue };
        let kept = file.message_type.iter().position(|message| Some(message.name()) == *last);
        names.extend(file.message_type.drain(kept.map_or(0, |last| last + 1)..).filter_map(|item| item.name));
        if last.is_none() {
            names.extend(file.enum_type.drain(..).filter_map(|item| item.name));
        }
    }
    names
}

/// Comments are found by position, so additions have to stand last.
fn remove_last<T>(added: Option<&[&str]>, items: &mut Vec<T>, name: fn(&T) -> &str) {
    let added = added.unwrap_or_default();
    let last = items.split_off(items.len() - added.len());
    assert_eq!(
        Vec::from_iter(last.iter().map(name)),
        added,
        "additions stand last in their message or service"
    );
}

/// Generates the items that `is_listed` accepts. All others refer to `wire`.
fn generate_part(
    mut descriptors: FileDescriptorSet,
    is_listed: impl Fn(&str) -> bool,
    out: PathBuf,
) -> std::io::Result<()> {
    std::fs::create_dir_all(&out)?;
    let mut builder = tonic_prost_build::configure().bytes(".").out_dir(out);
    for file in &mut descriptors.file {
        file.service.retain(|service| is_listed(service.name()));
        let messages = file.message_type.iter().map(|message| message.name());
        let names = messages.chain(file.enum_type.iter().map(|list| list.name()));
        for name in names.filter(|name| !is_listed(name)) {
            builder = builder.extern_path(format!(".pentad.v1.{name}"), format!("crate::wire::{name}"));
        }
    }
    builder.compile_fds(descriptors)
}

//! Generates Rust code from the `.proto` files, without needing `protoc`.
//!
//! A new field breaks no peer, but it breaks Rust programs that name all fields of its message. So the module
//! `wire` leaves such additions out, and `wire::latest` has the complete form of the affected items.

use std::path::PathBuf;

use prost_types::FileDescriptorSet;

const FILES: [&str; 5] = [
    "pentad/v1/command.proto",
    "pentad/v1/keys.proto",
    "pentad/v1/cluster.proto",
    "pentad/v1/peer.proto",
    "pentad/v1/maintenance.proto",
];

/// The fields and calls that messages and services have gained since 0.1.0. A message is also listed if it
/// contains a listed one.
const ADDITIONS: &[(&str, &[&str])] = &[
    ("AppendRequest", &["time_ns", "acknowledged", "former_cluster_ids"]),
    ("AppendResponse", &["is_full", "applied_index", "version"]),
    ("Cluster", &["Backup"]),
    ("Command", &["large_write"]),
    ("MembersResponse", &["writability", "health"]),
    ("Peer", &["Digest"]),
    ("RaftEntry", &[]),
    (
        "StatusResponse",
        &[
            "puts_refused",
            "disk_free_bytes",
            "replica",
            "differing",
            "health",
            "why_no_commits",
            "former_cluster_ids",
        ],
    ),
    ("VoteResponse", &["time_ns", "is_time_of_leader"]),
];

fn additions(item: &str) -> Option<&'static [&'static str]> {
    ADDITIONS.iter().find(|(name, _)| *name == item).map(|(_, added)| *added)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    // The reflection service returns these descriptors unchanged.
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("pentad.v1.bin"), prost::Message::encode_to_vec(&descriptors))?;
    generate_stable(descriptors.clone())?;
    Ok(generate_latest(descriptors, out.join("latest"))?)
}

fn generate_stable(mut descriptors: FileDescriptorSet) -> std::io::Result<()> {
    for file in &mut descriptors.file {
        for message in &mut file.message_type {
            remove_last(additions(message.name()), &mut message.field, |field| field.name());
        }
        for service in &mut file.service {
            remove_last(additions(service.name()), &mut service.method, |method| method.name());
        }
    }
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)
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

fn generate_latest(mut descriptors: FileDescriptorSet, out: PathBuf) -> std::io::Result<()> {
    std::fs::create_dir_all(&out)?;
    let mut builder = tonic_prost_build::configure().bytes(".").out_dir(out);
    for file in &mut descriptors.file {
        file.service.retain(|service| additions(service.name()).is_some());
        let messages = file.message_type.iter().map(|message| message.name());
        let names = messages.chain(file.enum_type.iter().map(|list| list.name()));
        for name in names.filter(|name| additions(name).is_none()) {
            builder = builder.extern_path(format!(".pentad.v1.{name}"), format!("crate::wire::{name}"));
        }
    }
    builder.compile_fds(descriptors)
}

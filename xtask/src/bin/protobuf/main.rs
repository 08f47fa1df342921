//! Generates Rust code from the `.proto` files, for `cargo xtask protobuf`. It needs no `protoc`.
//!
//! The arguments are the folder of a crate, and an empty directory for its code. This is a separate program, so that
//! the other tasks do not wait for the build of the generators.
#![forbid(unsafe_code)]

use std::path::{Path, PathBuf};

use prost::Message as _;
use prost_types::FileDescriptorSet;

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

fn main() -> Result {
    let arguments = Vec::from_iter(std::env::args_os().skip(1).map(PathBuf::from));
    let [folder, out] = &arguments[..] else { return Err("usage: protobuf CRATE OUTPUT".into()) };
    let proto = folder.join("proto");
    match folder.file_name().and_then(|name| name.to_str()) {
        Some("protocol") => generate_pentad(&proto, out),
        Some("etcd") => generate_etcd(&proto, out),
        Some("d-engine") => generate_d_engine(&proto, out),
        _ => Err(format!("{} has no generator for {}", file!(), proto.display()).into()),
    }
}

fn generate_pentad(proto: &Path, out: &Path) -> Result {
    let names = ["command", "turn", "view", "keys", "cluster", "peer", "maintenance"];
    let descriptors = protox::compile(names.map(|name| format!("pentad/v1/{name}.proto")), [proto])?;
    // The reflection service returns them unchanged.
    write_descriptors(&descriptors, out)?;
    Ok(tonic_prost_build::configure().bytes(".").out_dir(out).compile_fds(descriptors)?)
}

fn generate_etcd(proto: &Path, out: &Path) -> Result {
    let descriptors = protox::compile(["etcd.proto"], [proto])?;
    // The JSON gateway reads them at run time.
    write_descriptors(&descriptors, out)?;
    let builder = tonic_prost_build::configure().bytes(".").out_dir(out);
    Ok(builder.enum_attribute("AlarmAction", "#[non_exhaustive]").compile_fds(descriptors)?)
}

fn generate_d_engine(proto: &Path, out: &Path) -> Result {
    let descriptors = protox::compile(["client.proto", "cluster.proto"], [proto])?;
    let builder = tonic_prost_build::configure().bytes(".").out_dir(out);
    Ok(builder.build_client(false).compile_fds(descriptors)?)
}

fn write_descriptors(descriptors: &FileDescriptorSet, out: &Path) -> Result {
    Ok(std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?)
}

//! Generates Rust from `proto/etcd.proto`, without a `protoc` on the machine.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["etcd.proto"], ["proto"])?;
    // The JSON gateway reads them at run time.
    let path = std::path::Path::new(&std::env::var("OUT_DIR")?).join("descriptors");
    std::fs::write(path, prost::Message::encode_to_vec(&descriptors))?;
    let builder = tonic_prost_build::configure().bytes(".").build_client(true);
    builder.enum_attribute("AlarmAction", "#[non_exhaustive]").compile_fds(descriptors)?;
    Ok(())
}

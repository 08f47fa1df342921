//! Finds the two source files in the published crates, and declares a module for each.
//!
//! Invariant: the lock files in `interop` choose the versions and hold their checksums.

use std::env;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

fn main() -> Result<(), Box<dyn Error>> {
    let mut modules = module("../../interop", "zlayer-agent", "kv")?;
    if env::var_os("CARGO_FEATURE_ROCKSDB").is_some() {
        modules += &module("../../interop/exoware-2026.4", "exoware-simulator", "rocks")?;
    }
    println!("cargo::rerun-if-changed=build.rs");
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("modules.rs"), modules)?)
}

/// Declares the module `name` of `package`, which is a dependency of `workspace`.
fn module(workspace: &str, package: &str, name: &str) -> Result<String, Box<dyn Error>> {
    let output = Command::new(env::var("CARGO")?)
        .args(["metadata", "--format-version=1", "--locked", "--all-features"])
        .args(["--filter-platform", &env::var("TARGET")?])
        .current_dir(workspace)
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("cargo metadata failed in {workspace}").into());
    }
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let found = metadata["packages"].as_array().into_iter().flatten().find(|found| found["name"] == package);
    let found = found.ok_or_else(|| format!("{workspace} does not depend on {package}"))?;
    let manifest = found["manifest_path"].as_str().ok_or("a package has no manifest")?;
    let path = Path::new(manifest).with_file_name(format!("src/{name}.rs"));
    Ok(format!(
        "#[allow(warnings, clippy::all)] #[path = {path:?}] pub mod {name};\n\
         pub const {}_VERSION: &str = {};\n",
        name.to_uppercase(),
        found["version"]
    ))
}

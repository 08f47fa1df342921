//! Sets `PENTAD_VERSION` for `--version`: the version of the package, and the commit if it is known.
//!
//! A build without git names the commit in the variable `PENTAD_COMMIT`, or none.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=PENTAD_COMMIT");
    let given = std::env::var("PENTAD_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(checked_out).map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=PENTAD_VERSION={}{commit}", env!("CARGO_PKG_VERSION"));
}

/// The commit of the repository that tracks this file. Unpacked sources may lie inside another repository.
fn checked_out() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Each commit and each checkout changes one of these. Cargo would take a missing one for changed.
    for name in ["HEAD", "logs/HEAD", "reftable"] {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

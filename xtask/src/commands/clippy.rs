//! Runs the lints of `[workspace.lints]` on all targets and treats warnings as errors. `packages` checks the
//! crates as their users build them.

use crate::error::Result;
use crate::workspace::Workspace;

/// Runs clippy.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    // Neither `cargo test` nor `--all-targets` includes the last three.
    let targets = ["--all-targets", "--test", "crash", "--test", "chaos", "--test", "upgrade"];
    let arguments = [&["clippy", "--locked", "--workspace"], &targets[..], &["--", "--deny", "warnings"]];
    workspace.cargo(&arguments.concat()).run()?;
    Ok(String::new())
}

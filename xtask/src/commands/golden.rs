//! Writes the golden store images anew. Never part of `ci`, because later versions must still open the
//! existing images.

use crate::error::Result;
use crate::workspace::Workspace;

/// Makes the golden test write the images instead of comparing them.
pub(crate) fn perform(workspace: &Workspace) -> Result<()> {
    workspace
        .cargo(&["test", "--package", "pentad-engine", "--test", "integration", "--locked", "golden::"])
        .variable("PENTAD_WRITE_GOLDEN", "1")
        .run_tests()?;
    println!(
        "Wrote the images. Check the changes with `git status`, and explain them in docs/format.md; then run `cargo xtask ci`."
    );
    Ok(())
}
